//! The steps that a test performs on a store, and the states that recovery may find after a crash.

use std::hash::{DefaultHasher, Hash, Hasher};

use slimcluster_core::log::configuration::{Configuration, ConfiguredNode, Standing};
use slimcluster_core::log::snapshots::SnapshotStore as _;
use slimcluster_core::log::storage::{Abandoned, Baseline, Identity, KnownPeer, Phase, Recovered, Write};
use slimcluster_core::{
    ClusterUuid, Durability, Generation, GroupId, HardState, Index, LogTime, NodeId, Nonce, Run, Term,
};
use slimcluster_wal::{Wal, WalError};

use super::disk::MemoryDisk;
use super::{Author, CLUSTER, FRESH, entries, open, runs};

/// One call of the store. A few steps are enough to fill a segment. `salt` makes the data of each step different.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Op {
    Append,
    /// Three runs in one batch, each in its own sectors. The first run is the same for every `salt`.
    Batch,
    /// A run that replaces the last entry.
    Splice,
    Vote,
    /// One batch with a new term and vote, a run that replaces the last entry, and a run after it.
    Elect,
    /// A new identity. While the log is empty, it forms the cluster. Later, it only adds an abandoned node id.
    Adopt,
    Idle,
    /// A run of half a segment. The second or third one starts the next segment.
    Fill,
    Prepare,
    Peers,
    /// A snapshot of the state at the founding of the cluster, in place of the last one.
    Snapshot,
    /// A run of nearly a whole segment. Only one trace uses it, because it can be torn in very many ways.
    Flood,
}

impl Op {
    pub const ALL: [Op; 11] = [
        Op::Append,
        Op::Batch,
        Op::Splice,
        Op::Vote,
        Op::Elect,
        Op::Adopt,
        Op::Idle,
        Op::Fill,
        Op::Prepare,
        Op::Peers,
        Op::Snapshot,
    ];

    /// Performs the step. The data that it writes depends only on `expected` and `salt`.
    pub fn perform(self, salt: u8, wal: &mut Wal, expected: &mut Expectation) -> Result<(), WalError> {
        let batch = self.announce(salt, expected);
        match self {
            Op::Idle => wal.idle()?,
            Op::Prepare => drop(wal.prepare_segment()?),
            Op::Peers => wal.remember_peers(&expected.last().peers)?,
            Op::Snapshot => {
                if let Some(baseline) = expected.last().snapshot.clone() {
                    wal.snapshots().write(baseline.last.index, 0, &snapshot_piece(&baseline))?;
                    wal.keep_snapshot(&baseline)?;
                }
            }
            _ => wal.write(&batch)?,
        }
        expected.acknowledge();
        Ok(())
    }

    /// Adds the states that the step may leave. Returns the batch for [`Wal::write`], or an empty one for other calls.
    pub fn announce(self, salt: u8, expected: &mut Expectation) -> Vec<Write> {
        let Point { identity, hard_state, mut author, .. } = expected.last().clone();
        let next = HardState { term: Term(hard_state.term.0 + 1), vote: Some(NodeId(u128::from(salt % 3))) };
        let batch = match self {
            Op::Append => vec![runs(&[author.append(&[&[salt]])])],
            Op::Batch => {
                let first = author.append(&[&[1; 500]]);
                let second = author.append(&[&[salt; 300], b"and"]);
                let third = author.append(&[&[salt; 200]]);
                vec![runs(&[first, second]), runs(&[third])]
            }
            Op::Splice => vec![runs(&[over_the_last(&mut author, 0, salt)])],
            Op::Vote => vec![Write { hard_state: Some(next), ..runs(&[]) }],
            Op::Elect => {
                let run = over_the_last(&mut author, next.term.0, salt);
                let behind = author.append(&[&[salt; 10]]);
                vec![Write { hard_state: Some(next), ..runs(&[run, behind]) }]
            }
            Op::Adopt => vec![Write { identity: Some(adopted(identity, &author, salt)), ..runs(&[]) }],
            Op::Fill => vec![runs(&[author.append(&[&[salt; 1900]])])],
            Op::Flood => vec![runs(&[author.append(&[&[salt; 3500]])])],
            Op::Idle | Op::Prepare => Vec::new(),
            Op::Peers => {
                expected.add(|point| point.peers = vec![peer(salt)]);
                Vec::new()
            }
            Op::Snapshot => {
                let founding = author.log.baseline();
                if founding.last.index > Index(0) {
                    let taken = Baseline { log_time: LogTime(u64::from(salt)), ..founding.clone() };
                    expected.add(|point| point.snapshot = Some(taken));
                }
                Vec::new()
            }
        };
        expected.announce(&batch);
        batch
    }
}

/// A run of a later term that replaces the last entry, or becomes the first one.
fn over_the_last(author: &mut Author, term: u64, salt: u8) -> Run {
    let (base, last) = (author.log.base(), author.log.last());
    author.splice(term.max(last.term.0 + 1), last.index.0.max(base.index.0 + 1), &[&[salt; 3]])
}

fn adopted(mut identity: Identity, author: &Author, salt: u8) -> Identity {
    if identity.phase == Phase::Fresh && author.runs.is_empty() {
        let (id, name, durability) = (identity.node, "a".into(), Durability::Fsync);
        let voter = ConfiguredNode { id, name, durability, standing: Standing::Voter };
        let founders = Configuration::new(vec![voter]).unwrap();
        identity.phase = Phase::Formed { uuid: ClusterUuid(u128::from(salt)), founders };
    } else {
        identity.abandoned.push(Abandoned { node: NodeId(u128::from(salt)), set: Vec::new() });
    }
    identity
}

/// The only piece of a snapshot. It takes several sectors.
fn snapshot_piece(baseline: &Baseline) -> Vec<u8> {
    vec![baseline.log_time.0 as u8; 700]
}

pub fn peer(salt: u8) -> KnownPeer {
    let address = ([127, 0, 0, 1], 1000 + u16::from(salt)).into();
    let name = format!("peer {salt}");
    KnownPeer { id: NodeId(u128::from(salt)), name, address, generation: Generation(1), nonce: Nonce(9) }
}

/// One state of the store.
#[derive(Clone, Debug)]
pub struct Point {
    /// The store may have a higher generation, because an open may raise it and then crash.
    pub identity: Identity,
    pub hard_state: HardState,
    pub author: Author,
    pub peers: Vec<KnownPeer>,
    pub snapshot: Option<Baseline>,
}

/// The states that a store may recover: the last one that is known to be durable, and all that were written later.
#[derive(Clone, Debug)]
pub struct Expectation(Vec<Point>);

impl Default for Expectation {
    fn default() -> Self {
        let identity = Identity {
            node: FRESH.node,
            store: FRESH.store,
            cluster_id: CLUSTER.to_owned(),
            generation: Generation(0),
            phase: Phase::Fresh,
            abandoned: Vec::new(),
        };
        let (hard_state, author, peers) = (HardState::default(), Author::default(), Vec::new());
        Expectation(vec![Point { identity, hard_state, author, peers, snapshot: None }])
    }
}

impl Expectation {
    /// The newest state, durable or not.
    pub fn last(&self) -> &Point {
        &self.0[self.0.len() - 1]
    }

    pub fn write(&mut self, wal: &mut Wal, batch: &[Write]) -> Result<(), WalError> {
        self.announce(batch);
        wal.write(batch)?;
        self.acknowledge();
        Ok(())
    }

    /// Adds the states that a batch may leave. Recovery may find the state after any part of it: the new identity, then
    /// the last term and vote, then each run.
    pub fn announce(&mut self, batch: &[Write]) {
        for identity in batch.iter().filter_map(|write| write.identity.clone()) {
            self.add(|point| {
                let log = identity.phase.founding_log(GroupId::DEFAULT);
                if log.base() != point.author.log.base() {
                    point.author = Author { log, runs: Vec::new() };
                }
                point.identity = identity;
            });
        }
        if let Some(hard_state) = batch.iter().filter_map(|write| write.hard_state).next_back() {
            self.add(|point| point.hard_state = hard_state);
        }
        for run in batch.iter().flat_map(|write| &write.runs) {
            self.add(|point| point.author.put(run));
        }
    }

    fn add(&mut self, change: impl FnOnce(&mut Point)) {
        let mut point = self.last().clone();
        change(&mut point);
        self.0.push(point);
    }

    /// Notes that everything announced so far is durable.
    pub fn acknowledge(&mut self) {
        self.0.drain(..self.0.len() - 1);
    }

    /// Notes that the store has written nothing since the last acknowledgement.
    pub fn withdraw(&mut self) {
        self.0.truncate(1);
    }

    /// Returns the recovered state if it is one of the expected ones.
    pub fn find(&self, recovered: &Recovered) -> Option<Point> {
        let identity = &recovered.identity;
        let is = |point: &&Point| {
            *identity == Identity { generation: identity.generation, ..point.identity.clone() }
                && identity.generation > point.identity.generation
                && recovered.hard_state == point.hard_state
                && recovered.log == point.author.log
                && recovered.peers == point.peers
                && recovered.snapshots.last() == point.snapshot.as_ref()
                && entries(&recovered.tail) == entries(&point.author.runs)
        };
        self.0.iter().find(is).map(|point| Point { identity: identity.clone(), ..point.clone() })
    }

    /// Checks that the recovered state is an expected one. From now on, only that state is expected.
    pub fn check(&mut self, recovered: &Recovered) {
        let found = self.find(recovered);
        self.0 = vec![found.unwrap_or_else(|| panic!("recovered {recovered:?}\nexpected one of {:?}", self.0))];
    }

    pub fn reopen(&mut self, disk: &MemoryDisk) -> Wal {
        let (wal, recovered) = open(disk).unwrap();
        self.check(&recovered);
        wal
    }

    /// Opens and checks the store that a crash left. Its data must survive a power loss, and so must a write after it.
    pub fn check_crash(mut self, disk: &MemoryDisk) {
        let wal = self.reopen(disk);
        self.last().author.check(&wal).unwrap();
        if let Some(baseline) = &self.last().snapshot {
            let snapshot = wal.snapshots().open(baseline.last.index).unwrap();
            assert_eq!(snapshot.read(0).unwrap(), snapshot_piece(baseline));
        }
        disk.lose_power();
        let mut wal = self.reopen(disk);
        let run = self.last().author.clone().append(&[b"after the crash"]);
        self.write(&mut wal, &[runs(&[run])]).unwrap();
        disk.lose_power();
        self.reopen(disk);
    }

    /// A hash of the states. Equal hashes count as equal expectations.
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        format!("{self:?}").hash(&mut hasher);
        hasher.finish()
    }
}
