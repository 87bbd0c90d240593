//! `Trial`, a test fixture that runs an on-disk state machine as a node does, but on one thread and without a cluster.
//!
//! It builds a log from the caller's commands, and uses the real parts of a node: the `Host` reads the log and queues
//! the commands in the `Backlog`, and the `Replica` applies them to the machine. A *bookmark* names the last command
//! that a state includes, and an *image* is a copy of the whole state.

use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use slimcluster_core::log::snapshots::MemorySnapshots;
use slimcluster_core::log::storage::Baseline;
use slimcluster_core::machine::disk::{
    Backlog, CODEC_DISK, Deferred, Fetch, Fetched, PieceRequest, PieceResponse, Replica, Trouble,
};
use slimcluster_core::machine::{Budget, Host, MachineEntry, ReadableCommands, SessionEntry, decode_reply};
use slimcluster_core::{
    Block, Generation, GroupId, Index, Instant, LogId, LogTime, MachineId, NodeId, Run, RunHeader, RunKind, SessionId,
    Term, WallTime,
};
use slimcluster_wal::MachineFiles;

use crate::disk::{Bookmark, DiskStateMachine, Erased, encode};

const NAME: &str = "machine";
const NODE: NodeId = NodeId(1);
/// The log indices of the entries that register the machine and open the client session. The commands follow them. The
/// index of each entry also serves as the id of the machine or session.
const REGISTRATION_INDEX: u64 = 2;
const SESSION_INDEX: u64 = 3;
/// The wall time of entry 0: 2026-01-01 at midnight, UTC. Each entry comes a second later.
const BEGINNING_MICROS: u64 = 1_767_225_600_000_000;

/// One copy of a machine, in a temporary folder. Use it to test your commands without a cluster.
///
/// All methods panic if the machine fails.
#[doc(alias = "fixture")]
pub struct Trial<M: DiskStateMachine> {
    make: Box<dyn Fn() -> M>,
    commands: Vec<Vec<u8>>,
    process: Option<Process<M>>,
    folder: TempFolder,
}

/// The parts that a restart replaces.
struct Process<M: DiskStateMachine> {
    host: Host,
    backlog: Arc<Backlog>,
    replica: Replica,
    reader: M::Reader,
    /// How many of the commands were passed to the host.
    commands_sent: usize,
}

struct TempFolder(PathBuf);

impl Drop for TempFolder {
    fn drop(&mut self) {
        // A folder that stays behind does no harm.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

impl<M: DiskStateMachine> Trial<M> {
    /// Opens a machine in an empty folder.
    pub fn new(make: impl Fn() -> M + 'static) -> Self {
        // `RandomState` has random keys, so the hash of 0 is a random number.
        let folder = std::env::temp_dir().join(format!("slimcluster-trial-{:016x}", RandomState::new().hash_one(0)));
        let mut trial = Trial { make: Box::new(make), commands: Vec::new(), process: None, folder: TempFolder(folder) };
        trial.restart(|_| ());
        trial
    }

    /// Gives the machine these commands at once, so that they are one batch. Returns their replies. The context of a
    /// command depends only on the number of commands before it.
    pub fn apply<'a>(&mut self, commands: impl IntoIterator<Item = &'a M::Command>) -> Vec<M::Reply> {
        let encoded = commands.into_iter().map(|command| encode::<M>(command).expect("a command can be encoded"));
        self.commands.extend(encoded);
        let replies = self.run_until_idle().into_iter().flatten().collect();
        assert_eq!(self.process().replica.trouble(), None, "the machine has failed");
        replies
    }

    /// Drops the machine, lets `change` work on its folder, and opens a new one. All commands come again, as from a
    /// log. Returns how many of them the machine has applied again.
    pub fn restart(&mut self, change: impl FnOnce(&Path)) -> usize {
        self.process = None;
        change(self.files().folder());
        let machine = (self.make)();
        let readable = ReadableCommands { version: M::VERSION, variants: machine.variants(), codecs: Vec::new() };
        // The backlog has no size limit, and its wake-up does nothing, because everything runs on this thread.
        let backlog = Arc::new(Backlog::new(usize::MAX, Box::new(|| ())));
        // `Deferred` stands in for the machine in the host, and only queues its commands. `readable` lists the commands
        // that this build can decode.
        let deferred = Deferred::new(Arc::clone(&backlog), readable, &machine.engine());
        let readable = Some(slimcluster_core::machine::Machine::readable(&deferred));
        // `u64::MAX` is the number of log bytes between two snapshots, so none is ever due.
        let mut host = Host::new(NODE, Generation(1), Arc::new(MemorySnapshots::default()), u64::MAX);
        // Begin after entry 1, which forms a real cluster and is never applied.
        host.restore(Baseline { last: LogId::new(Term(1), Index(1)), ..Baseline::default() }).expect("an empty state");
        host.register(NAME, Box::new(deferred)).expect("the only machine");
        // A real node writes these two entries before its first command. One registers the machine, and the other opens
        // the session in which the node numbers its commands.
        let announcement = MachineEntry { name: NAME.to_owned(), node: NODE, readable, format: None };
        let session = SessionEntry::Open { node: NODE, generation: Generation(1) };
        host.apply(vec![
            Run::single(header(RunKind::Machine, REGISTRATION_INDEX), announcement.encode()),
            Run::single(header(RunKind::Session, SESSION_INDEX), session.encode()),
        ]);
        let reader = machine.reader();
        // `Erased` adapts the typed machine to the replica. The last argument is a random number that is unique to this
        // replica.
        let erased = Box::new(Erased::new(machine, self.files(), Arc::default()));
        let replica = Replica::new(erased, Arc::clone(&backlog), Arc::default(), RandomState::new().hash_one(0));
        self.process = Some(Process { host, backlog, replica, reader, commands_sent: 0 });
        self.run_until_idle().iter().flatten().count()
    }

    /// The bookmark of the state. `None` if the machine has found damage, or has failed.
    pub fn bookmark(&self) -> Option<Bookmark> {
        self.process().replica.readable()
    }

    /// The reader of the machine.
    pub fn reader(&self) -> &M::Reader {
        &self.process().reader
    }

    /// Replaces the state by an image of `source`, as after damage. `meanwhile` runs once the image exists. The
    /// commands of `source` become those of this copy.
    pub fn import(&mut self, source: &mut Trial<M>, meanwhile: impl FnOnce(&mut Trial<M>)) {
        // A replica fetches an image only if it needs one, so declare its state damaged.
        self.process().backlog.report_damage("the trial replaces it".to_owned());
        self.run_until_idle();
        assert!(matches!(self.process().replica.trouble(), Some(Trouble::Unusable(_))), "the machine has failed");
        // An odd size shows that any part of an image can be read.
        let mut fetch = Fetch::new(Arc::clone(&self.process().backlog), Box::new(self.files().incoming()), 10_007);
        let mut meanwhile = Some(meanwhile);
        while let Some(request) = fetch.request(|| Instant::ZERO).expect("the temporary folder works") {
            let fetched =
                fetch.on_response(|| Instant::ZERO, &source.serve(&request)).expect("the temporary folder works");
            assert_ne!(fetched, Fetched::Nothing, "the machine gives no image, or cannot read it");
            meanwhile.take().into_iter().for_each(|meanwhile| meanwhile(source));
        }
        self.run_until_idle();
        assert_eq!(self.process().replica.trouble(), None, "the machine cannot use an image");
        self.commands.clone_from(&source.commands);
    }

    fn serve(&mut self, request: &PieceRequest) -> PieceResponse {
        // The first request only makes the replica create an image. The second one gets a piece of it.
        self.process().backlog.serve(|| Instant::ZERO, request);
        self.run_until_idle();
        self.process().backlog.serve(|| Instant::ZERO, request)
    }

    /// Passes the new commands to the machine, and runs it until it has no more work. Returns an item for each new
    /// command: its reply, or `None` if the state already included it.
    fn run_until_idle(&mut self) -> Vec<Option<M::Reply>> {
        let Process { host, backlog, replica, commands_sent, .. } = self.process.as_mut().expect("a machine runs");
        // Each command becomes a *run* (a batch of log entries) of its own. Its `Block` gives it a number in the
        // session.
        let run = |(number, bytes): (u64, &Vec<u8>)| {
            let block =
                Block { session: SessionId(SESSION_INDEX), first_number: number, count: 1, acked_below: number };
            let header = header(RunKind::Command, SESSION_INDEX + number);
            let header =
                RunHeader { codec: CODEC_DISK, command_version: 1, machine: MachineId(REGISTRATION_INDEX), ..header };
            Run::commands(header, vec![block], [&bytes[..]]).expect("a command fits")
        };
        host.apply((1..).zip(&self.commands).skip(*commands_sent).map(run).collect());
        *commands_sent = self.commands.len();
        while host.step(Budget { entries_max: usize::MAX, bytes_max: usize::MAX }).is_some() {}
        // A replica applies only entries that are durable in the log.
        backlog.on_durable(host.applied());
        let answers = std::iter::from_fn(|| replica.step(Instant::ZERO)).flat_map(|step| step.answers);
        answers.map(|answer| Some(decode_reply(&answer.reply?).expect("a reply can be decoded"))).collect()
    }

    fn process(&self) -> &Process<M> {
        self.process.as_ref().expect("a machine runs")
    }

    fn files(&self) -> MachineFiles {
        MachineFiles::new(&self.folder.0, NAME).expect("a plain name")
    }
}

/// The header of the log entry at `index`. The entries are one second apart.
fn header(kind: RunKind, index: u64) -> RunHeader {
    let log_time = LogTime(index * 1_000_000);
    let wall_time = WallTime(BEGINNING_MICROS + index * 1_000_000);
    RunHeader { first: Index(index), log_time, wall_time, ..RunHeader::unplaced(GroupId::DEFAULT, kind, Term(1)) }
}

impl<M: DiskStateMachine> std::fmt::Debug for Trial<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Trial").field("commands", &self.commands.len()).field("folder", &self.folder.0).finish()
    }
}
