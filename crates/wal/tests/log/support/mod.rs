//! Code that the tests share: a log to write, a disk that fails on demand, and the states allowed after a crash.

pub mod disk;
pub mod model;
pub mod power;

use slimcluster_core::base::types::StoreId;
use slimcluster_core::log::storage::{LogSummary, Recovered, Write};
use slimcluster_core::{
    Block, GroupId, HardState, Index, LogTime, MachineId, NodeId, Run, RunHeader, RunKind, SessionId, Term, WallTime,
    WriteSeq,
};
use slimcluster_wal::{FreshIds, Options, Wal, WalError};

use disk::MemoryDisk;

pub const CLUSTER: &str = "shop";
pub const FRESH: FreshIds = FreshIds { node: NodeId(7), store: StoreId(0x1234_5678_9abc_def0_1122_3344_5566_7788) };
pub const FIRST_SEGMENT: &str = "log-0000000000000001";

/// The segments are small, so that even a short log has several.
pub fn options() -> Options {
    Options {
        segment_bytes: 4096,
        #[cfg(feature = "mutants")]
        mutant: crate::mutants::PLANTED.get(),
        ..Options::default()
    }
}

pub fn open(disk: &MemoryDisk) -> Result<(Wal, Recovered), WalError> {
    Wal::open(disk.process(), options(), CLUSTER, FRESH)
}

/// Creates a store on a new disk. The [`Author`] creates the contents of its log.
pub fn create(options: Options) -> (MemoryDisk, Author, Wal) {
    let disk = MemoryDisk::default();
    let (wal, _) = Wal::open(disk.process(), options, CLUSTER, FRESH).unwrap();
    (disk, Author::default(), wal)
}

/// Creates the runs (consecutive entries of one term) that a test writes, and remembers the expected log.
#[derive(Clone, Debug, Default)]
pub struct Author {
    pub log: LogSummary,
    pub runs: Vec<Run>,
}

impl Author {
    /// Creates a run of commands that begins at index `first` and replaces all entries from there on.
    pub fn splice(&mut self, term: u64, first: u64, commands: &[&[u8]]) -> Run {
        self.cut(first);
        let chain = self.runs.last().map_or(self.log.baseline().chain, Run::chain_end);
        let header = RunHeader {
            group: GroupId::DEFAULT,
            kind: RunKind::Command,
            codec: 1,
            command_version: 1,
            term: Term(term),
            first: Index(first),
            machine: MachineId(3),
            log_time: LogTime(first),
            wall_time: WallTime(9),
            chain,
        };
        let count = commands.len() as u32;
        let block = Block { session: SessionId(2), first_number: first, count, acked_below: 1 };
        let run = Run::commands(header, vec![block], commands.iter().copied()).unwrap();
        self.put(&run);
        run
    }

    pub fn put(&mut self, run: &Run) {
        self.cut(run.first().0);
        self.log.splice(run).unwrap();
        self.runs.push(run.clone());
    }

    fn cut(&mut self, first: u64) {
        while self.runs.last().is_some_and(|run| run.last().0 >= first) {
            let last = self.runs.pop().unwrap();
            self.runs.extend(last.slice(Index(0), Index(first - 1)));
        }
    }

    /// Creates a run at the end of the log, in the term of the last entry.
    pub fn append(&mut self, commands: &[&[u8]]) -> Run {
        let last = self.log.last();
        self.splice(last.term.0.max(1), last.index.0 + 1, commands)
    }

    /// Reads the log back in small pieces, and compares it with the runs that were written.
    pub fn check(&self, wal: &Wal) -> Result<(), WalError> {
        let (reader, last) = (wal.reader(), self.log.last().index);
        let mut read: Vec<Run> = Vec::new();
        let mut next = self.log.base().index.next();
        while next <= last {
            let fetched = reader.fetch(GroupId::DEFAULT, next, last, 300)?.runs;
            assert_eq!(fetched.first().map(Run::first), Some(next));
            next = fetched[fetched.len() - 1].last().next();
            read.extend(fetched);
        }
        assert!(entries(&read) == entries(&self.runs), "read {read:?}, written {:?}", self.runs);
        Ok(())
    }
}

/// The term, index and command of each entry.
pub fn entries(runs: &[Run]) -> Vec<(Term, Index, Vec<u8>)> {
    let entries =
        |run: &Run| run.entries().map(|entry| (run.term(), entry.index, entry.payload.to_vec())).collect::<Vec<_>>();
    runs.iter().flat_map(entries).collect()
}

pub fn runs(runs: &[Run]) -> Write {
    Write {
        seq: WriteSeq(1),
        group: GroupId::DEFAULT,
        identity: None,
        hard_state: None,
        begins_after: None,
        runs: runs.to_vec(),
    }
}

pub fn hard_state(term: u64, vote: u128) -> Write {
    let state = HardState { term: Term(term), vote: Some(NodeId(vote)) };
    Write { hard_state: Some(state), ..runs(&[]) }
}

/// If the test panics, prints which case it was checking.
pub struct Place<F: Fn() -> String>(pub F);

impl<F: Fn() -> String> Drop for Place<F> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", (self.0)());
        }
    }
}
