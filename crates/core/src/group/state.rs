//! The state that all parts of a group share: Raft, and how far the state machines and the storage have followed it.

use std::time::Duration;

use super::monitor::Observation;
use crate::base::mutants::mutant;
use crate::base::timeouts::Timeouts;
use crate::context::Context;
use crate::log::format::LogFormat;
use crate::machine::{Builds, REGISTERS_WITHIN, Waiting};
use crate::raft::{self, LeaderInfo, Raft, Role};
use crate::{GroupId, Index, Instant, LogTime, NodeId};

/// A request to the leader is repeated after this time without an answer.
pub(super) const ASK_AGAIN_AFTER: Duration = Duration::from_millis(500);
/// While a state machine has a deadline, the log gets an entry at least this often. A new leader continues from the log
/// time of the last entry, so a change of leader delays the deadline by at most this time, and by the time without a
/// leader.
const TICK_EVERY: Duration = Duration::from_secs(10);

pub(crate) struct State {
    pub(super) id: GroupId,
    /// `None` before the cluster has formed, and after consensus has stopped.
    pub(super) raft: Option<Raft>,
    pub(super) leader: Option<LeaderInfo>,
    /// While `leader` is `None`: when this node lost its last leader, or when it started.
    pub(super) leaderless_since: Instant,
    /// Since when this node has applied everything that its leader had committed before.
    pub(super) caught_up_at: Option<Instant>,
    /// Why consensus has stopped.
    pub(super) failure: Option<String>,
    /// Why the storage is full.
    pub(super) full: Option<String>,
    /// The damage in old files that is not healed yet.
    pub(super) damage: Option<String>,
    pub(super) applied: Index,
    /// How the commands at `applied` are encoded.
    pub(super) format: LogFormat,
    /// The commands that the build of each node can read, as announced in the log.
    pub(super) builds: Box<Builds>,
    /// The cluster was recovered, restored or founded in memory, and has not yet chosen the offset that keeps its new
    /// ids and fencing tokens above the lost ones (rule 50).
    pub(super) awaits_recovery_base: bool,
    /// The last [`Output::Durable`](crate::io::Output::Durable). `None` without a machine on disk.
    pub(super) reported_durable: Option<Index>,
    /// The earliest log time at which something expires in a state machine.
    pub(super) deadline: Option<LogTime>,
    /// Why the state machines do not apply the next entry.
    pub(super) waiting: Option<Waiting>,
    /// An on-disk state machine lacks disk space or a usable state.
    pub(super) has_disk_trouble: bool,
    /// This node was asked to give up the leadership, and leads again only if no other one can.
    pub(super) is_withdrawn: bool,
    /// When this node last began a leadership transfer because it could not lead.
    pub(super) stepped_down_at: Option<Instant>,
}

impl State {
    pub(super) fn new(id: GroupId) -> Self {
        State {
            id,
            raft: None,
            leader: None,
            leaderless_since: Instant::ZERO,
            caught_up_at: None,
            failure: None,
            full: None,
            damage: None,
            applied: Index(0),
            format: LogFormat::default(),
            builds: Box::default(),
            awaits_recovery_base: false,
            reported_durable: None,
            deadline: None,
            waiting: None,
            has_disk_trouble: false,
            is_withdrawn: false,
            stepped_down_at: None,
        }
    }

    pub(super) fn feed(&mut self, now: Instant, input: raft::Input) {
        if let Some(raft) = &mut self.raft {
            raft.handle(now, input);
        }
    }

    pub(super) fn timeouts(&self) -> Timeouts {
        self.raft.as_ref().map(Raft::timeouts).copied().unwrap_or_default()
    }

    pub(super) fn leads(&self) -> bool {
        self.raft.as_ref().is_some_and(|raft| raft.role() == Role::Leader)
    }

    pub(super) fn is_led_by(&self, node: NodeId) -> bool {
        self.leader.is_some_and(|leader| leader.id == node)
    }

    pub(super) fn reachable_leader(&self, cx: &Context) -> Option<LeaderInfo> {
        self.leader.filter(|leader| cx.can_send_to(leader.id))
    }

    pub(super) fn is_configured(&self, node: NodeId) -> bool {
        self.raft.as_ref().is_some_and(|raft| raft.configuration().contains(node))
    }

    pub(super) fn is_full(&self) -> bool {
        self.full.is_some()
    }

    /// Whether a state machine has halted, or was not attached in time after the start.
    pub(super) fn cannot_apply(&self, now: Instant) -> bool {
        match &self.waiting {
            Some(Waiting::Halted(_)) => true,
            // Instants count from the start of the node, and the application has 10 s to attach its state machines.
            Some(Waiting::Unregistered(_)) => now.since(Instant::ZERO) >= REGISTERS_WITHIN,
            None => false,
        }
    }

    /// The facts that `health` needs. `is_announced`: the log says which commands this build can read.
    pub(super) fn observation(&self, cx: &Context, is_announced: bool) -> Observation<'_> {
        let lacks_state = self.has_disk_trouble && !mutant!(LeaderWithoutStateStays);
        Observation {
            group: self.id,
            raft: self.raft.as_ref(),
            leader: self.leader,
            // After a failure, the stage says why the node stops.
            is_stopping: cx.is_stopping() && self.failure.is_none(),
            is_withdrawn: self.is_withdrawn,
            stepped_down_at: self.stepped_down_at,
            full: self.full.as_deref(),
            has_halted: lacks_state || self.cannot_apply(cx.now()) && !mutant!(HaltedLeaderStays),
            damage: self.damage.as_deref(),
            // Health must not count the wait for a state machine as slow apply.
            applied: if self.waiting.is_some() { None } else { Some(self.applied) },
            has_caught_up: self.caught_up_at.is_some(),
            is_announced,
        }
    }

    /// Sets `caught_up_at` once this node has applied everything that the leader had committed when this node began to
    /// follow it. This node's own commit index is not enough, because it never exceeds this node's log.
    pub(super) fn update_caught_up(&mut self, now: Instant) {
        // A new leader knows all earlier commits only once an entry of its own term is committed.
        if let Some(raft) = &self.raft
            && self.caught_up_at.is_none()
            && self.leader.is_some()
            && raft.term_at(raft.commit_index()) == Some(raft.term())
            && self.applied >= raft.commit_index().max(raft.initial_leader_commit())
        {
            self.caught_up_at = Some(now);
        }
    }

    /// When this leader must append an empty entry. Replicas learn the time only from entries, and deadlines must pass
    /// although no command comes. The next such entry waits until the last one is applied.
    pub(super) fn next_tick(&self) -> Option<Instant> {
        mutant!(DeadlineWithoutEntry => return None);
        let deadline = self.deadline?;
        let raft = self.raft.as_ref().filter(|raft| {
            self.applied >= raft.last().index && !raft.leadership().is_some_and(|led| led.is_handing_over)
        })?;
        // `reaches` converts a log time into a time of this node's clock. It is `None` unless this node leads.
        raft.reaches(deadline.min(raft.log_time() + TICK_EVERY))
    }

    /// Appends an empty entry if this node leads and a deadline needs the time. The next leader continues from it.
    pub(super) fn tick(&mut self, now: Instant) {
        if self.deadline.is_some()
            && let Some(raft) = &mut self.raft
        {
            raft.tick(now);
        }
    }
}
