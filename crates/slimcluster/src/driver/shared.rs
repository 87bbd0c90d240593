//! The state that all threads of a node share: the event loop, its workers, and the application's handles.
//!
//! Information flows out of the event loop through the `View`, an immutable copy of the status and the members. Values
//! that change with every command, such as the applied index, have fields of their own. Requests flow into the loop
//! through the inbox. The *core* is the pure Raft and SWIM logic that the loop runs.

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant, SystemTime};

use slimcluster_core::health::Cause;
use slimcluster_core::io::Meta;
use slimcluster_core::log::configuration::Configuration;
use slimcluster_core::log::storage::Stored;
use slimcluster_core::machine::{StateMachine, Typed};
use slimcluster_core::raft::ReadMark;
use slimcluster_core::{Index, LogTime, MachineId, NodeId};
use tokio::sync::{broadcast, watch};

use super::group::{Disks, Wakers};
use super::inbox::{Inbox, Request};
use super::known_format::KnownFormat;
use super::late_attach::LateAttach;
use super::memory_watch::MemoryState;
use super::stall_detector::StallDetector;
use super::stop::{Stop, StopPhase};
use super::timings::Timings;
use crate::base::clock::Clock;
use crate::base::latest::Latest;
use crate::settings::Settings;
use crate::status::events::{EVENTS_KEPT, Event, EventKind, Events};
use crate::status::versions::KnownVersions;
use crate::status::{Member, MemberState, Problem, Stage, Status, build_of, tags_of};

pub(crate) struct Shared {
    pub(super) settings: Settings,
    /// The wall-clock time at which the node started.
    started: Mutex<SystemTime>,
    pub(super) inbox: Inbox,
    /// Notices a blocked event loop. It also has the clock of the node.
    pub(super) stall_detector: StallDetector,
    pub(super) view: Latest<Arc<View>>,
    /// Counts the changes of the view. New indices, counters or `last_seen` alone do not count.
    pub(super) changes: watch::Sender<u64>,
    /// How far the log is applied. Readers wait for this index, so it is published at once, without waiting for a view.
    pub(super) applied: watch::Sender<AppliedState>,
    /// Whether this node has caught up since it started. From then on, its state includes everything that it showed
    /// before a restart.
    pub(super) was_ready: AtomicBool,
    /// Whether a linearizable read has succeeded. It proves the same, and can come before the node is ready.
    pub(super) has_read_latest: AtomicBool,
    /// The ids that the log has assigned to the attached state machines, by name.
    pub(super) machines: watch::Sender<BTreeMap<String, MachineId>>,
    /// The state machines that this process has attached, by name.
    pub(super) attached: Mutex<BTreeMap<String, Attached>>,
    /// Detects a program that attaches a state machine only after it has waited for the cluster, which would hang at
    /// its next start.
    pub(super) late_attach: LateAttach,
    /// The on-disk state machines, with their threads.
    pub(super) disks: Disks,
    /// The latest measurement of the memory.
    pub(super) memory: MemoryState,
    /// The format version of the log, and the nodes that cannot read newer ones.
    pub(super) format: Latest<Arc<KnownFormat>>,
    /// The versions of the state machines on all nodes.
    pub(super) versions: Mutex<KnownVersions>,
    /// Every reader of a state machine holds this lock for reading. The event loop applies commands itself only if it
    /// gets the write lock at once, so it never waits for a slow reader.
    pub(super) readers: RwLock<()>,
    /// The HTTP address and the tags that the application has last asked to advertise.
    pub(super) meta: Mutex<Meta>,
    /// Why the storage or consensus has failed, if it has.
    pub(super) failed: watch::Sender<Option<Arc<str>>>,
    /// The progress of the shutdown.
    pub(super) stop: Stop,
    /// The encrypted connections between nodes that carry forwarded HTTP requests.
    #[cfg(feature = "http")]
    pub(super) forwarded_streams: super::ForwardedStreams,
    /// The current commit index. `view` may have an older index, because it is not replaced after every command.
    pub(super) commit_index: AtomicU64,
    /// A mark has a leader's term, commit index and lease, with which other threads serve reads. The first mark is the
    /// latest one. The second is the last one of the previous term, which may still confirm a read that began then. The
    /// loop updates them before it carries out each output.
    pub(super) read_marks: Mutex<[ReadMark; 2]>,
    /// What the storage holds. It changes with every write, so it is not part of `view`.
    pub(super) stored: Mutex<Stored>,
    /// Why the background check of the storage cannot do its work.
    pub(super) verify_error: Mutex<Option<String>>,
    /// Whether an operator has drained this node.
    pub(super) drained: watch::Sender<bool>,
    /// The time from each submit to its outcome.
    pub(super) commits: Timings,
    /// The time of each write of the log, with its sync.
    pub(super) syncs: Timings,
    /// The channel to the subscribers of events. `None` after the node has stopped.
    events: Mutex<Option<broadcast::Sender<Event>>>,
    /// The last events, the oldest first.
    pub(super) history: Mutex<VecDeque<Note>>,
}

/// A state machine that the application has attached.
pub(crate) struct Attached {
    /// Its `Typed<S>`, or `()` for a machine on disk.
    pub machine: Box<dyn Any + Send + Sync>,
    pub wakers: Arc<Wakers>,
}

/// An entry in the dashboard's list of recent events.
pub(crate) struct Note {
    pub since_start: Duration,
    pub text: String,
    pub kind: Option<EventKind>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct AppliedState {
    pub index: Index,
    /// The last entry that has changed a state which the replicas compare by digest.
    pub changed_at: Index,
    /// The earliest deadline of the state machines.
    #[cfg_attr(not(feature = "testing"), expect(dead_code, reason = "a test waits until the deadlines have passed"))]
    pub deadline: Option<LogTime>,
    /// Why apply has failed permanently, if it has.
    pub halted: Option<Arc<str>>,
}

/// A consistent copy of the status and the members. Its log indices may be old, because they change with every command.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct View {
    /// The id of this node.
    pub own: NodeId,
    pub status: Status,
    pub members: Arc<[Member]>,
    /// The voters and learners that have a connection to this node although gossip misses them, as when UDP is blocked.
    pub only_linked: Vec<Member>,
    pub self_node: Member,
    /// The number of refused messages for each reason.
    pub dropped: Arc<[(String, u64)]>,
    pub configuration: Configuration,
    /// The peers whose connections have had errors.
    pub links: Arc<[(NodeId, slimcluster_core::io::LinkHealth)]>,
}

impl View {
    /// The newest description of a node, also if no datagram passes.
    pub fn peer(&self, node: NodeId) -> Option<&Member> {
        self.only_linked.iter().chain(&*self.members).find(|member| member.id == node)
    }
}

impl Shared {
    /// The view has only this node, until the event loop publishes one.
    pub fn new(settings: Settings, own: NodeId, address: SocketAddr) -> Self {
        let started = SystemTime::now();
        let self_node = Member {
            id: own,
            name: settings.node_name.clone(),
            address,
            http: settings.meta.http.clone(),
            ops: None,
            server: None,
            build: build_of(&settings.meta),
            tags: tags_of(&settings.meta),
            state: MemberState::Alive,
            restarting: false,
            is_self: true,
            joined_at: started,
            last_seen: started,
        };
        let stage = Stage::Forming { waiting: "starting".to_owned() };
        let status = Status { key: settings.key_name(), build: self_node.build.clone(), ..Status::in_stage(stage) };
        let members = Arc::new([self_node.clone()]);
        let (dropped, configuration) = Default::default();
        let view = View {
            own,
            status,
            members,
            only_linked: Vec::new(),
            self_node,
            dropped,
            configuration,
            links: Arc::default(),
        };
        Shared {
            meta: Mutex::new(settings.meta.clone()),
            settings,
            started: Mutex::new(started),
            inbox: Inbox::default(),
            stall_detector: StallDetector::new(),
            view: Latest::new(Arc::new(view)),
            changes: watch::Sender::new(0),
            applied: watch::Sender::default(),
            read_marks: Mutex::default(),
            was_ready: AtomicBool::new(false),
            has_read_latest: AtomicBool::new(false),
            machines: watch::Sender::default(),
            format: Latest::default(),
            versions: Mutex::default(),
            attached: Mutex::default(),
            late_attach: LateAttach::default(),
            disks: Disks::default(),
            memory: MemoryState::default(),
            readers: RwLock::default(),
            failed: watch::Sender::default(),
            stop: Stop::default(),
            commit_index: AtomicU64::new(0),
            stored: Mutex::default(),
            verify_error: Mutex::default(),
            #[cfg(feature = "http")]
            forwarded_streams: Default::default(),
            drained: watch::Sender::new(false),
            commits: Timings::default(),
            syncs: Timings::default(),
            events: Mutex::new(Some(broadcast::Sender::new(EVENTS_KEPT))),
            history: Mutex::default(),
        }
    }

    /// The start time of this node, computed from the present wall clock. All dates in the status derive from it, so
    /// none stays in the future after the clock was corrected.
    pub fn started(&self) -> SystemTime {
        let mut known = self.started.lock().unwrap_or_else(PoisonError::into_inner);
        let present = SystemTime::now().checked_sub(self.clock().elapsed()).unwrap_or(*known);
        // The two clocks are not read at the same moment, and that jitter must not look like a change of the members.
        if present.duration_since(*known).unwrap_or_else(|earlier| earlier.duration()) > Duration::from_secs(1) {
            *known = present;
        }
        *known
    }

    /// The monotonic clock of the node.
    pub fn clock(&self) -> Clock {
        self.stall_detector.clock
    }

    /// The status of the last view, updated with the values that change between two views.
    pub fn status(&self) -> Status {
        let view = self.view.load();
        let mut status = view.status.clone();
        // The version of each state machine on each voter and learner.
        status.machines = self.versions.lock().unwrap_or_else(PoisonError::into_inner).show(&view.configuration);
        let applied = self.applied.borrow().index;
        // The apply thread is ahead of the view, but never reports entry 1, which forms the cluster. So take the larger
        // index. Applied entries are always committed.
        status.applied_index = status.applied_index.max(applied);
        status.commit_index = Index(self.commit_index.load(Ordering::Relaxed)).max(status.applied_index);
        let stored = *self.stored.lock().unwrap_or_else(PoisonError::into_inner);
        status.log = stored.log;
        status.snapshot = stored.snapshot;
        let stall_problems = self.stall_detector.problems(self.clock().now());
        if !stall_problems.is_empty() && !matches!(status.stage, Stage::Stopped { .. }) {
            // The event loop is blocked, so all other problems in its last view may be outdated.
            status.problems = stall_problems.into_iter().chain(Problem::of_blocked_log()).collect();
            status.tolerates = None;
            status.critical_zones = None;
            status.condition.add_reported(&status.problems);
        }
        // Other threads begin a shutdown or a drain, and must see the effect without waiting for the event loop. With a
        // stop delay, `/readyz` fails from the first phase of the shutdown on, so that load balancers notice it in
        // time.
        let unready_from =
            if self.settings.stop_delay.is_zero() { StopPhase::ServersEnd } else { StopPhase::HandsOver };
        status.condition.0.add_if(self.stop.has_reached(unready_from), Cause::Stopping);
        status.condition.0.add_if(*self.drained.borrow(), Cause::Drained);
        status
    }

    /// Changes the HTTP address or the tags, and tells the other members.
    pub fn advertise<T>(&self, change: impl FnOnce(&mut Meta) -> T) -> T {
        let mut meta = self.meta.lock().unwrap_or_else(PoisonError::into_inner);
        let before = meta.clone();
        let result = change(&mut meta);
        if *meta != before {
            // The push fails only if the node has stopped.
            let _ = self.inbox.push(Request::Advertise(meta.clone()));
        }
        result
    }

    /// Tells the watchers of the status if `change` returns true.
    pub fn change_versions(&self, change: impl FnOnce(&mut KnownVersions) -> bool) {
        let has_changed = change(&mut self.versions.lock().unwrap_or_else(PoisonError::into_inner));
        if has_changed {
            self.announce_change();
        }
    }

    /// The nodes whose builds lack `machine` or its `variant`, as the applied log states them.
    pub fn nodes_without(&self, machine: &str, variant: &str) -> Vec<NodeId> {
        let known = self.versions.lock().unwrap_or_else(PoisonError::into_inner);
        known.of(machine).map(|versions| versions.nodes_without(variant)).unwrap_or_default()
    }

    /// The state machines for which the build of some node lists this variant of a command.
    pub fn machines_with(&self, variant: &str) -> Vec<String> {
        self.versions.lock().unwrap_or_else(PoisonError::into_inner).names_with(variant)
    }

    /// Whether this node has a reason to think that it misses commands.
    pub fn may_be_outdated(&self) -> bool {
        let status = &self.view.load().status;
        let is_behind = status.condition.0.has(Cause::Behind);
        is_behind || status.leader.is_none() || status.waiting().is_some() || self.stall_detector.is_stalled()
    }

    /// Why consensus or apply has stopped on this node.
    pub fn why_failed(&self) -> String {
        let halted = self.applied.borrow().halted.as_deref().map(str::to_owned);
        halted
            .or_else(|| self.status().waiting().map(str::to_owned))
            .unwrap_or_else(|| "its status says why".to_owned())
    }

    /// The names of these nodes. A node that is neither a member nor in the configuration is named by its id.
    pub fn names_of(&self, nodes: &[NodeId]) -> Vec<String> {
        let view = self.view.load();
        let name = |node: &NodeId| match view.members.iter().find(|member| member.id == *node) {
            Some(member) if member.state == MemberState::Dead => format!("{} (dead or lost its disk)", member.name),
            Some(member) => member.name.clone(),
            None => match view.configuration.get(*node) {
                Some(known) => format!("{} (dead or lost its disk)", known.name),
                None => format!("a lost node ({node})"),
            },
        };
        nodes.iter().map(name).collect()
    }

    pub fn subscribe(&self) -> Events {
        let events = self.events.lock().unwrap_or_else(PoisonError::into_inner);
        let receiver = match &*events {
            Some(events) => events.subscribe(),
            // The node has stopped, so the stream has already ended.
            None => broadcast::Sender::new(1).subscribe(),
        };
        Events::new(receiver, self.clock())
    }

    pub fn emit(&self, event: Event) {
        if let Some(events) = &*self.events.lock().unwrap_or_else(PoisonError::into_inner) {
            // The send fails if there are no subscribers.
            let _ = events.send(event);
        }
    }

    /// Keeps `text` for the dashboard.
    pub fn note(&self, text: String, kind: Option<EventKind>) {
        let mut history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        if history.len() == NOTES_KEPT {
            history.pop_front();
        }
        history.push_back(Note { since_start: self.clock().elapsed(), text, kind });
    }

    pub fn end_events(&self) {
        // Dropping the sender ends the stream of each subscriber.
        self.events.lock().unwrap_or_else(PoisonError::into_inner).take();
    }

    /// Registers a state machine, so that a later `replicate` with the same name returns the same one.
    pub fn attach<S: StateMachine>(&self, name: &str, machine: Typed<S>) {
        let mut attached = self.attached.lock().unwrap_or_else(PoisonError::into_inner);
        attached.insert(name.to_owned(), Attached { machine: Box::new(machine), wakers: Arc::default() });
    }

    /// Wakes the callers that watch a state machine. Call this when no machine will change any more.
    pub fn wake_watchers(&self) {
        let attached = self.attached.lock().unwrap_or_else(PoisonError::into_inner);
        attached.values().for_each(|attached| attached.wakers.wake_all());
    }

    /// When a call that begins now must have its answer.
    pub fn deadline(&self) -> Instant {
        Instant::now() + self.settings.request_timeout.now()
    }

    /// Wakes the watchers of the status.
    pub fn announce_change(&self) {
        self.changes.send_modify(|count| *count += 1);
    }
}

/// The number of recent events on the dashboard.
const NOTES_KEPT: usize = 50;

#[cfg(test)]
pub mod tests {
    use super::*;

    /// Lets tests run a thread of a node without the node.
    pub fn shared() -> Shared {
        let consensus = Some(crate::Raft::nodes(1));
        let settings = Settings { node_name: "n1".to_owned(), consensus, ..Settings::new("test".to_owned()) };
        Shared::new(settings, NodeId(1), SocketAddr::from(([127, 0, 0, 1], 7_000)))
    }
}
