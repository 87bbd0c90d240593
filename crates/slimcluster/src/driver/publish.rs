//! Publishes the state of the node to the application, and logs its changes.
//!
//! After each iteration, the event loop passes in the status and the events of the core (the pure Raft and SWIM logic).
//! This module converts them to the public types, and adds the health problems from outside the core. The result is a
//! `View`: an immutable copy of the status and the members, which any thread can read. Building one is costly, so that
//! happens only after a change, or every 500 ms.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, SystemTime};

use slimcluster_core::health::{Cause, Causes};
use slimcluster_core::io;
use slimcluster_core::node::Node;
use slimcluster_core::raft::Raft;
use slimcluster_core::{Instant, NodeId};

use super::group::DiskReport;
use super::hooks::LoopHooks;
use super::inbox::Request;
use super::net::{Encryption, key_name};
use super::problem_log::ProblemLog;
use super::shared::{Shared, View};
use crate::log;
use crate::status::events::{Event, EventKind};
use crate::status::{
    Condition, HttpServer, Leader, Member, MemberState, Problem, Receiving, Stage, Status, StoredLog, build_of,
};

pub(super) struct Publisher {
    shared: Arc<Shared>,
    /// The status that was last published, without the parts that change all the time.
    last: Option<io::Status>,
    /// The problems outside the core that were last published.
    last_added: Vec<Problem>,
    /// Their causes, as the core knows them.
    host_causes: Causes,
    /// When the members were last refreshed. They are refreshed after each event, and regularly for `last_seen`.
    members_at: Instant,
    /// These events wait for the next view, so that their receivers find the members that they name.
    events: Vec<Event>,
    /// The leader that was last known.
    last_leader: Option<NodeId>,
    /// Logs the health problems that last.
    problems: ProblemLog,
    /// The problems of other threads, as of the last refresh. Reading them in each iteration would contend for their
    /// locks.
    thread_problems: Vec<Problem>,
    /// The last report of the state machines on disk, and when the next one is due.
    disks: DiskReport,
    disks_due: Instant,
    /// When the present stage is logged, unless it was.
    stage_due: Option<Instant>,
    logged_stage: Option<Stage>,
}

/// Asking each state machine on disk in each iteration would slow every command down with each further database.
const DISKS_REFRESH: Duration = Duration::from_millis(100);
/// The log mentions a missing state machine only after this time.
const ATTACHED_WITHIN: Duration = Duration::from_secs(5);
// `last_seen` is only for people, so it may be this old.
const MEMBERS_REFRESH: Duration = Duration::from_millis(500);

impl Publisher {
    pub fn new(shared: Arc<Shared>) -> Self {
        Publisher {
            shared,
            last: None,
            last_added: Vec::new(),
            host_causes: Causes::default(),
            members_at: Instant::ZERO,
            events: Vec::new(),
            last_leader: None,
            problems: ProblemLog::default(),
            thread_problems: Vec::new(),
            disks: DiskReport::default(),
            disks_due: Instant::ZERO,
            stage_due: None,
            logged_stage: None,
        }
    }

    /// Logs an event of the core, and queues it for the subscribers.
    pub fn event(&mut self, now: Instant, node: &Node, event: io::Event) {
        let since_start = Duration::from_micros(now.as_micros());
        let member = if let io::Event::Flapping { member, .. } = &event { Some(member) } else { event.member() };
        // The log line names the id of the member only if its name is ambiguous.
        let ambiguous_id = member.filter(|member| self.has_duplicate_name(member)).map(|member| member.id);
        let kind = self.kind(node, event);
        let mut text = kind.to_string();
        if let EventKind::LeaderChanged(leader) = &kind {
            text += &self.former_leader(node, leader.as_ref());
        } else if let Some(id) = ambiguous_id {
            text += &format!(" (id {id}; another member has the same name)");
        }
        self.log_event(&kind, &text);
        // Show it in the list of recent events on the dashboard, too.
        self.shared.note(text, Some(kind.clone()));
        self.events.push(Event { at: self.shared.started() + since_start, since_start, kind });
    }

    /// The leader must know the trouble of this node before it gives it a vote.
    fn tell_core_of_causes(&mut self) {
        // Each node repeats that the memory of another voter is full, which is not its own trouble.
        let others = self
            .last_added
            .iter()
            .filter_map(|problem| problem.kind.cause())
            .filter(|cause| *cause != Cause::MemoryFull);
        let causes = others
            .chain(self.shared.memory.own_problem().as_deref().and_then(|problem| problem.kind.cause()))
            .collect();
        if std::mem::replace(&mut self.host_causes, causes) != causes {
            // The push fails only if the node has stopped.
            let _ = self.shared.inbox.push(Request::HostCauses(causes));
        }
    }

    /// Publishes a new view if the status has changed, or if the members are due for a refresh.
    pub fn view(
        &mut self,
        now: Instant,
        node: &Node,
        encryption: &Encryption,
        datagrams_dropped: u64,
        services: &mut impl LoopHooks,
    ) {
        let mut status = node.status();
        // A peer with another cluster key may be the reason for the wait, so mention it.
        if let Stage::Forming { waiting } | Stage::WaitingForLeader { waiting } = &mut status.stage
            && let Some(conflict) = encryption.conflict()
        {
            *waiting = format!("{waiting}; {conflict}");
        }
        let refresh = self.last.is_none() || !self.events.is_empty() || now.since(self.members_at) >= MEMBERS_REFRESH;
        if refresh {
            // Look for a voter that has announced full memory.
            self.shared.memory.check_voters(node);
            // A blocked log output, and a storage that cannot check its files.
            self.thread_problems = Problem::of_blocked_log().into_iter().chain(self.verify_problem()).collect();
        }
        // The health problems that the core does not know of.
        let mut added = self.thread_problems.clone();
        self.shared.memory.add_problem(&mut added);
        services.add_problems(now, &mut added);
        if now >= self.disks_due {
            self.disks = self.shared.disks.report();
            self.disks_due = now + DISKS_REFRESH;
        }
        added.extend_from_slice(&self.disks.problems);
        status.receiving = self.disks.receiving.or(status.receiving);
        // A problem that is being replaced is listed twice for a moment.
        added.dedup();
        // Publish the commit index in every iteration, because it causes no new view.
        self.shared.commit_index.store(status.commit.0, Ordering::Relaxed);
        // The indices and the progress of a transfer change all the time. Leave them out of the comparison, so that
        // they alone cause no new view.
        let commit = std::mem::take(&mut status.commit);
        let applied = std::mem::take(&mut status.applied);
        let receiving = status.receiving;
        status.receiving = receiving.map(|receiving| Receiving { bytes: 0, ..receiving });
        let changed = self.last.as_ref() != Some(&status) || self.last_added != added;
        if !changed && !refresh {
            return;
        }
        if self.last.as_ref().is_none_or(|last| last.stage != status.stage) {
            // A starting node usually meets a command of a state machine just before its program attaches that.
            let may_pass =
                matches!(status.stage, Stage::WaitingForMachine { .. }) && self.shared.applied().halted.is_none();
            self.stage_due = Some(if may_pass { now + ATTACHED_WITHIN } else { now });
        }
        if self.stage_due.take_if(|due| *due <= now).is_some() && self.logged_stage.as_ref() != Some(&status.stage) {
            self.log_stage(&status.stage);
            self.logged_stage = Some(status.stage.clone());
        }
        if status.ready {
            self.shared.disks.backlogs().on_caught_up();
            self.shared.was_ready.store(true, Ordering::Relaxed);
        }
        self.last = Some(status.clone());
        status = io::Status { commit, applied, receiving, ..status };
        let before = self.shared.view.load();
        let mut view = make_view(node, &self.shared, status);
        view.status.problems.extend_from_slice(&added);
        // The condition says which work this node takes, and these problems may limit that, too.
        view.status.condition.add_reported(&added);
        self.last_added = added;
        self.tell_core_of_causes();
        // Between two refreshes, keep the members and the counters of the previous view.
        if !refresh {
            view.members = Arc::clone(&before.members);
            view.dropped = Arc::clone(&before.dropped);
            view.status.keys_heard.clone_from(&before.status.keys_heard);
        } else {
            view.dropped = dropped(node, encryption, datagrams_dropped);
            view.status.keys_heard = encryption.keys_heard();
            self.members_at = now;
        }
        if !view.configuration.voters().eq(before.configuration.voters()) {
            let text = format!("the voters are now {}", view.status.voters.join(", "));
            log!(INFO, node = self.shared.settings.node_name, "{text}");
            self.shared.note(text, None);
        }
        self.problems.update(now, &self.shared.settings.node_name, &view.status.problems);
        // A refresh that has changed only `last_seen` or the counters must not wake the watchers of the status.
        let differs = changed || !same_members(&before.members, &view.members);
        drop(before);
        // The services learn of the new state first, before any caller can see the view.
        services.before_view(node);
        self.shared.view.store(Arc::new(view));
        self.events.drain(..).for_each(|event| self.shared.emit(event));
        if differs {
            self.shared.announce_change();
        }
    }

    /// The problem of a storage whose background check for damage cannot run.
    fn verify_problem(&self) -> Option<Problem> {
        let error = self.shared.verify_error.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        let remedy = "Check the owner of the data directory, and its disk. The node tries again each second";
        Some(Problem::custom("verify_failed", format!("this node cannot check or repair its files: {error}"), remedy))
    }

    /// Publishes the final view. If the disk hangs, `hung_storage` names the storage that the process still holds.
    pub fn stopped(&self, reason: &str, hung_storage: Option<String>) {
        let mut view = View::clone(&self.shared.view.load());
        // If consensus stopped earlier because of a failure, keep that reason.
        let mut reason = match view.status.stage {
            Stage::Stopped { reason } => reason,
            _ => reason.to_owned(),
        };
        if let Some(storage) = hung_storage {
            reason += &format!("; its disk does not answer, so this process still holds {storage}");
            log!(ERROR, node = self.shared.settings.node_name, "{reason}");
        }
        view.status.stage = Stage::Stopped { reason };
        view.status.problems = Problem::of_stage(&view.status.stage).into_iter().collect();
        // Only a leader tells how many voters and which zones may fail, and a stopped node hears no leader.
        view.status.tolerates = None;
        view.status.critical_zones = None;
        view.status.role = io::Role::None;
        view.status.leader = None;
        view.status.ready = false;
        view.status.receiving = None;
        self.shared.view.store(Arc::new(view));
        self.shared.announce_change();
        self.shared.end_events();
        log!(INFO, node = self.shared.settings.node_name, "the node has stopped");
    }

    /// Converts an event of the core. A stop of consensus is also recorded as the failure of this node.
    fn kind(&self, node: &Node, event: io::Event) -> EventKind {
        let member = |member| Member::new(member, node.id(), self.shared.started());
        match event {
            io::Event::Joined(who) => EventKind::Joined(member(who)),
            io::Event::Left(who) => EventKind::Left(member(who)),
            io::Event::Failed(who) => EventKind::Failed(member(who)),
            io::Event::Suspected(who) => EventKind::Suspected(member(who)),
            io::Event::StatusChanged(who) => EventKind::StatusChanged(member(who)),
            io::Event::AddressChanged(who) => EventKind::AddressChanged(member(who)),
            io::Event::MetaChanged(who) => EventKind::MetaChanged(member(who)),
            io::Event::Flapping { member: who, count } => EventKind::Flapping { member: member(who), count },
            io::Event::Isolated => EventKind::Isolated,
            io::Event::Reconnected => EventKind::Reconnected,
            io::Event::LeaderChanged(leader) => {
                // The event does not say when the leader was elected, so `make_leader` gets `None` for that.
                let members = make_members(node, &self.shared);
                EventKind::LeaderChanged(
                    leader.map(|leader| make_leader(node, &self.shared, members.iter(), leader, None)),
                )
            }
            io::Event::Formed(uuid) => EventKind::Formed(uuid),
            io::Event::Damaged(text) => EventKind::Damaged(text),
            io::Event::Repaired(text) => EventKind::Repaired(text),
            io::Event::IdentityClash(text) | io::Event::IdentityOutdated(text) => EventKind::IdentityClash(text),
            io::Event::Warning(text) => EventKind::Warning(text),
            io::Event::ConsensusStopped(reason) => {
                self.shared.failed.send_replace(Some(reason.as_str().into()));
                // No state machine will change any more, so the callers that wait for one must get their error.
                self.shared.wake_watchers();
                EventKind::ConsensusStopped(reason)
            }
        }
    }

    fn log_event(&self, kind: &EventKind, text: &str) {
        let node = self.shared.settings.node_name.as_str();
        match kind {
            EventKind::Failed(_)
            | EventKind::Flapping { .. }
            | EventKind::Isolated
            | EventKind::Warning(_)
            | EventKind::IdentityClash(_) => {
                log!(WARN, node, "{text}")
            }
            EventKind::ConsensusStopped(_) | EventKind::Damaged(_) => log!(ERROR, node, "{text}"),
            _ => log!(INFO, node, "{text}"),
        }
    }

    /// Whether another member has the same name. A node that has lost its data returns with a new id, and its old id
    /// stays a member for a while.
    fn has_duplicate_name(&self, member: &io::Member) -> bool {
        self.shared.view.load().members.iter().any(|other| other.name == member.name && other.id != member.id)
    }

    /// A suffix for the log line about a new leader: the former leader and its state, which often explains the change.
    fn former_leader(&mut self, node: &Node, leader: Option<&Leader>) -> String {
        let new = leader.map(|leader| leader.id);
        let members = node.members();
        let former = members.iter().find(|member| Some(member.id) == self.last_leader && self.last_leader != new);
        // Keep the last leader while none is known, so that the line about its successor can still name it.
        self.last_leader = new.or(self.last_leader);
        let Some(former) = former else { return String::new() };
        let state = match former.state {
            _ if former.restarting => " and is restarting",
            MemberState::Alive => "",
            MemberState::Suspect => " and does not answer",
            MemberState::Dead => " and is dead",
            MemberState::Left => " and has left",
        };
        format!("; {} led before{state}", former.name)
    }

    fn log_stage(&self, stage: &Stage) {
        let text = match stage {
            Stage::Forming { waiting } => format!("no cluster yet: {waiting}"),
            Stage::WaitingForLeader { waiting } => format!("waiting for a leader: {waiting}"),
            Stage::WaitingForMachine { waiting } => format!("nothing is applied: {waiting}"),
            Stage::Working => "working".to_owned(),
            Stage::Stopped { reason } => format!("stopped: {reason}"),
        };
        log!(INFO, node = self.shared.settings.node_name, "{text}");
        self.shared.note(text, None);
    }
}

fn make_view(node: &Node, shared: &Shared, status: io::Status) -> View {
    let members = make_members(node, shared);
    let own = node.id();
    let self_node = members.iter().find(|member| member.is_self).cloned();
    let configuration = node.raft().map(Raft::configuration).cloned().unwrap_or_default();
    let names = |ids: &mut dyn Iterator<Item = NodeId>| {
        let mut names: Vec<_> = ids.filter_map(|id| configuration.get(id)).map(|node| node.name.clone()).collect();
        names.sort_unstable();
        names
    };
    let only_linked = make_only_linked(node, shared, configuration.nodes().iter().map(|peer| peer.id));
    let voters = names(&mut configuration.voters());
    let learners = names(&mut configuration.learners());
    let elected = status
        .leader_age
        .and_then(|(observed_at, led_for)| (shared.started() + observed_at.since(Instant::ZERO)).checked_sub(led_for));
    View {
        own,
        status: Status {
            problems: Problem::of_stage(&status.stage)
                .into_iter()
                .chain(status.problems.iter().map(Problem::of_core))
                .collect(),
            condition: Condition(status.condition),
            tolerates: status.tolerates,
            critical_zones: status.critical_zones.as_deref().map(<[String]>::to_vec),
            stage: status.stage,
            role: status.role,
            term: status.term,
            leader: status
                .leader
                .map(|leader| make_leader(node, shared, only_linked.iter().chain(&members), leader, elected)),
            uuid: status.uuid,
            voters,
            learners,
            voters_wanted: configuration.voters_wanted(),
            next_change: status.outlook.as_deref().map(str::to_owned),
            commit_index: status.commit,
            applied_index: status.applied,
            ready: status.ready,
            // `Shared::status` knows these.
            log: StoredLog::default(),
            snapshot: None,
            machines: Vec::new(),
            receiving: status.receiving,
            damage: status.damage.as_deref().map(str::to_owned),
            key: shared.settings.key_name(),
            keys_accepted: shared.settings.ring.accepted().map(key_name).collect(),
            keys_heard: Vec::new(),
            build: build_of(&shared.settings.meta),
        },
        self_node: self_node.unwrap_or_else(|| shared.view.load().self_node.clone()),
        members: members.into(),
        only_linked,
        dropped: Arc::default(),
        configuration,
        links: status.links,
    }
}

/// Describes the peers that have a connection to this node although gossip misses them, as when UDP is blocked.
fn make_only_linked(node: &Node, shared: &Shared, peers: impl Iterator<Item = NodeId>) -> Vec<Member> {
    let describe = |mut peer: io::Member| {
        // The peer's description dates from the start of its connection, perhaps before its HTTP server ran. Prefer the
        // gossiped one if that knows of the server.
        let knows_more = |it: &io::Member| {
            (it.id, it.generation) == (peer.id, peer.generation)
                && HttpServer::of(&it.meta) > HttpServer::of(&peer.meta)
        };
        if let Some(gossiped) = node.members().into_iter().find(knows_more) {
            peer.meta = gossiped.meta;
        }
        Member::new(peer, node.id(), shared.started())
    };
    peers.filter_map(|peer| node.only_linked(peer)).map(describe).collect()
}

fn make_members(node: &Node, shared: &Shared) -> Vec<Member> {
    let started = shared.started();
    let mut members: Vec<Member> =
        node.members().into_iter().map(|member| Member::new(member, node.id(), started)).collect();
    members.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
    members
}

fn make_leader<'a>(
    node: &Node,
    shared: &Shared,
    mut members: impl Iterator<Item = &'a Member>,
    leader: io::LeaderInfo,
    elected: Option<SystemTime>,
) -> Leader {
    let member = members.find(|member| member.id == leader.id);
    // Until the leader has told its age, keep the time at which this node first saw it lead.
    let before = shared.view.load();
    let known = before.status.leader.as_ref().filter(|known| (known.id, known.term) == (leader.id, leader.term));
    Leader {
        id: leader.id,
        name: member.map_or_else(|| leader.id.to_string(), |member| member.name.clone()),
        term: leader.term,
        http: member.and_then(|member| member.http.clone()),
        is_self: leader.id == node.id(),
        since: elected.or(known.map(|known| known.since)).unwrap_or_else(SystemTime::now),
    }
}

/// The number of refused messages for each reason.
fn dropped(node: &Node, encryption: &Encryption, datagrams: u64) -> Arc<[(String, u64)]> {
    let own = (datagrams > 0).then(|| ("datagram: too long, or the node was too busy".to_owned(), datagrams));
    node.drops().map(|(reason, count)| (reason.to_owned(), count)).chain(own).chain(encryption.refusals()).collect()
}

/// Whether the members are equal, apart from `last_seen`.
fn same_members(a: &[Member], b: &[Member]) -> bool {
    let strip = |member: &Member| Member { last_seen: member.joined_at, ..member.clone() };
    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| strip(a) == strip(b))
}
