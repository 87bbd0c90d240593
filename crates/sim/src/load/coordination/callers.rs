//! The state of the callers of one process. It ends with the process.

use std::collections::BTreeMap;

use bytes::Bytes;
use slimcluster_core::coordination::{Allowance, Coordination, Observer, Owner, Position, Schedule};
use slimcluster_core::io::RequestId;
use slimcluster_core::machine::{Host, Typed};
use slimcluster_core::{Generation, Index, Instant, MachineId, NodeId, WallTime};

use super::ledger::{LEDGER, Ledger};
use super::watchers::Feed;
use crate::load::caller_kind::CallerKind;

/// The callers of one process.
pub struct Callers {
    pub(super) observer: Observer,
    pub(super) machine: Option<MachineId>,
    pub(super) ledger: Typed<Ledger>,
    pub(super) ledger_id: Option<MachineId>,
    pub(super) asked: BTreeMap<u64, Question>,
    last_request: u64,
    /// The callers that want or have a lock, by the number of their waiter.
    pub(super) waiters: BTreeMap<u64, Caller>,
    pub(super) last_waiter: u64,
    pub(super) keys: KeyCopy,
    pub(super) feed: Feed,
    pub(super) spenders: Spenders,
}

/// A command of a caller, and what it needs to judge the outcome.
pub(super) enum Question {
    Write,
    /// A write through a hold, with the fence and its token.
    Fenced(String, Index),
    /// The fenced command with this id.
    Line(u64),
    /// The note about the progress of a schedule.
    Note(String, Running),
    Permits {
        asked: Instant,
    },
    /// The call of this number about the searched key.
    Searched(usize),
}

impl Callers {
    pub fn new(host: &mut Host, node: NodeId, generation: Generation) -> Result<Self, String> {
        let observer = Observer::register(host, Owner { node, generation }).map_err(|error| error.to_string())?;
        let ledger = Typed::new();
        host.register(LEDGER, Box::new(ledger.clone())).map_err(|error| error.to_string())?;
        Ok(Callers {
            observer,
            machine: None,
            ledger,
            ledger_id: None,
            asked: BTreeMap::new(),
            last_request: 0,
            waiters: BTreeMap::new(),
            last_waiter: 0,
            keys: KeyCopy::default(),
            feed: Feed::default(),
            spenders: Spenders::default(),
        })
    }

    pub fn rename(&mut self, node: NodeId, generation: Generation) {
        self.observer.change_owner(Owner { node, generation });
    }

    pub(super) fn begin(&mut self, question: Question) -> RequestId {
        self.last_request += 1;
        self.asked.insert(self.last_request, question);
        CallerKind::Coordination.request(self.last_request)
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&Coordination) -> T) -> Option<T> {
        self.observer.machine().read(read).ok()
    }
}

/// A caller that wants a lock, or has it.
pub struct Caller {
    pub(super) lock: usize,
    /// The caller no longer wants the lock, and the node may not know that yet.
    pub(super) has_left: bool,
    /// The fencing token and the end, if the caller holds the lock.
    pub(super) hold: Option<(Index, Instant)>,
    /// The lock is a shard, and the caller has begun to use it.
    pub(super) is_owner: bool,
}

/// The keys as one process sees them.
#[derive(Default)]
pub struct KeyCopy {
    pub(super) values: BTreeMap<String, Bytes>,
    pub(super) position: Position,
}

/// The callers of one process that want permits.
#[derive(Default)]
pub struct Spenders {
    pub(super) allowance: Option<Allowance>,
    /// How many permits they still want.
    pub(super) wanted: u32,
    pub(super) is_asking: bool,
    /// Some caller of this process has got a permit.
    pub(super) is_served: bool,
}

/// The schedule on the process that runs it.
pub struct Running {
    pub(super) schedule: Schedule,
    /// The tenure of the process.
    pub(super) token: Index,
    pub(super) began: WallTime,
    /// If the expression has changed, this due time of the old one may still run.
    pub(super) changed_after: Option<WallTime>,
}
