//! Changes of the configuration: those that the application or another node asks for, and those of the leader itself.
//!
//! A request is a wish about the result, so it may be repeated. It is fulfilled when this node's own log says so.

use std::sync::Arc;
use std::time::Duration;

use super::io::{Lane, Member, MemberState, Output, RequestId, Unchanged};
use super::message::{Change, PeerMessage};
use super::node::{ASK_AGAIN, Node};
use super::reconcile::{Intent, Known, Presence, View};
use crate::raft::{Configuration, Raft, Role};
use crate::situations::{Situation, sometimes};
use crate::sorted::VecMap;
use crate::{Instant, NodeId};

/// How often the leader looks for a change to make, and a node whether its wish is fulfilled.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// A node that has crashed can be removed once it is declared dead, usually after 5 s.
const FULFILLED_WITHIN: Duration = Duration::from_secs(10);
/// A node that leaves or stops waits less long, because its whole stop must take less than 10 s.
const REMOVED_WITHIN: Duration = Duration::from_secs(3);
const GIVEN_AWAY_WITHIN: Duration = Duration::from_secs(2);
const WISHES_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Changes {
    pending: Vec<PendingChange>,
    /// Since when this node waits for another one to take its vote, before it stops.
    gives_vote_since: Option<Instant>,
    pub(super) next_look: Option<Instant>,
    /// What this leader does or waits for.
    pub(super) outlook: Option<Arc<str>>,
}

#[derive(Debug)]
struct PendingChange {
    change: Change,
    purpose: Purpose,
    asked: Option<Instant>,
    until: Instant,
    /// Why the leader cannot fulfil the wish now.
    reason: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    /// The application waits for the result.
    Answer(RequestId),
    /// This node stops once it is removed. Perhaps the application waits for that.
    Leave(Option<RequestId>),
    /// This node stops in any case, but first waits for the change.
    Stop,
}

/// Why a wish cannot be fulfilled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) reason: String,
    /// The wish may be fulfilled later, for example when a node answers again.
    pub(super) may_pass: bool,
}

impl PendingChange {
    fn unanswered(&self, reason: String) -> Unchanged {
        if self.asked.is_some() { Unchanged::Unknown(reason) } else { Unchanged::Unavailable(reason) }
    }
}

impl Changes {
    /// Without wishes, a leader needs no timer for its configuration. It checks it when it wakes for a heartbeat.
    pub(super) fn poll_timeout(&self, now: Instant) -> Option<Instant> {
        self.next_look.filter(|at| *at <= now || !self.pending.is_empty())
    }

    /// Whether this node must not stop yet.
    pub(super) fn delay_the_stop(&self) -> bool {
        self.gives_vote_since.is_some()
    }

    fn is_leaving(&self) -> bool {
        self.pending.iter().any(|pending| matches!(pending.purpose, Purpose::Leave(_)))
    }
}

impl Node {
    /// Handles a request of the application for another configuration.
    pub(super) fn change(&mut self, request: RequestId, change: Change) {
        if change == Change::Remove(self.identity.node) {
            self.leave(Some(request));
        } else if self.changes.pending.len() >= WISHES_MAX {
            let result = Err(Unchanged::Unavailable("too many changes are waiting: try again later".to_owned()));
            self.outputs.push_back(Output::Changed { request, result });
        } else {
            self.pending(change, Purpose::Answer(request));
        }
    }

    /// Stops this node once the cluster can do without it. Until then, it works as before.
    pub(super) fn leave(&mut self, request: Option<RequestId>) {
        let own = self.identity.node;
        if self.raft.as_ref().is_some_and(|raft| raft.configuration().contains(own)) {
            self.set_leaving(true);
            self.pending(Change::Remove(own), Purpose::Leave(request));
        } else {
            self.outputs.extend(request.map(|request| Output::Changed { request, result: Ok(()) }));
            self.stop(true);
        }
    }

    /// This voter stops. Another node should take its vote first.
    pub(super) fn give_vote_away(&mut self) {
        self.set_leaving(true);
        self.changes.gives_vote_since = Some(self.now);
        self.pending(Change::Replace(self.identity.node), Purpose::Stop);
    }

    /// Tells the leader that this node does not want to join again.
    fn set_leaving(&mut self, is_leaving: bool) {
        if let Some(bootstrap) = &mut self.bootstrap {
            bootstrap.set_leaving(is_leaving);
        }
        // The peers must hear this before the wish.
        self.drain_parts();
    }

    fn pending(&mut self, change: Change, purpose: Purpose) {
        let patience = match purpose {
            Purpose::Answer(_) => FULFILLED_WITHIN,
            Purpose::Leave(_) => REMOVED_WITHIN,
            Purpose::Stop => GIVEN_AWAY_WITHIN,
        };
        self.changes.pending.push(PendingChange {
            change,
            purpose,
            asked: None,
            until: self.now + patience,
            reason: None,
        });
        self.changes.next_look = Some(self.now);
    }

    pub(super) fn end_wishes(&mut self, reason: &str) {
        for pending in std::mem::take(&mut self.changes.pending) {
            let result =
                if self.is_fulfilled(&pending.change) { Ok(()) } else { Err(pending.unanswered(reason.to_owned())) };
            self.end_pending(&pending, result);
        }
    }

    fn end_pending(&mut self, pending: &PendingChange, result: Result<(), Unchanged>) {
        let request = match pending.purpose {
            Purpose::Answer(request) => Some(request),
            Purpose::Stop => {
                self.changes.gives_vote_since = None;
                if result.is_ok() {
                    sometimes(Situation::VoteGivenAway);
                }
                None
            }
            Purpose::Leave(request) => {
                match &result {
                    Ok(()) => self.stop(true),
                    Err(reason) => {
                        self.set_leaving(false);
                        self.warn(format!("this node does not leave: {reason}"));
                    }
                }
                request
            }
        };
        self.outputs.extend(request.map(|request| Output::Changed { request, result }));
    }

    /// Looks after the configuration if this node leads, and after the open wishes.
    pub(super) fn look_after_configuration(&mut self) {
        if self.changes.next_look.is_none_or(|at| at > self.now) {
            return;
        }
        for pending in std::mem::take(&mut self.changes.pending) {
            self.follow_up(pending);
        }
        let plan = self.view().map(|view| view.plan()).unwrap_or_default();
        if self.changes.outlook.as_deref() != plan.outlook.as_deref() {
            self.changes.outlook = plan.outlook.map(Into::into);
        }
        self.change_to(plan.next);
        let is_needed = !self.changes.pending.is_empty() || self.leads();
        self.changes.next_look = is_needed.then_some(self.now + LOOK_EVERY);
    }

    fn follow_up(&mut self, mut pending: PendingChange) {
        if self.raft.is_none() {
            return self
                .end_pending(&pending, Err(pending.unanswered("this node takes no part in a cluster".to_owned())));
        }
        if self.is_fulfilled(&pending.change) {
            return self.end_pending(&pending, Ok(()));
        }
        if self.now >= pending.until {
            let late = || match (self.leader, &self.raft) {
                (None, Some(raft)) => format!("there is no leader: {}", self.missing_voters(raft)),
                _ => "the leader has not made the change yet, and may still make it".to_owned(),
            };
            let reason = pending.reason.take().map_or_else(|| pending.unanswered(late()), Unchanged::Refused);
            return self.end_pending(&pending, Err(reason));
        }
        let is_due = pending.asked.is_none_or(|at| self.now.since(at) >= ASK_AGAIN);
        if let Some(leader) = self.leader.filter(|_| is_due) {
            pending.asked = Some(self.now);
            if leader.id != self.identity.node {
                let message = PeerMessage::Change { group: self.group, change: pending.change.clone() };
                if !self.links.send(leader.id, Lane::Control, &message) && self.links.is_up(leader.id) {
                    let reason = "the leader runs an older release, which cannot do this: upgrade it first".to_owned();
                    return self.end_pending(&pending, Err(Unchanged::Refused(reason)));
                }
            } else if let Err(refusal) = self.fulfil(self.identity.node, &pending.change) {
                return self.keep_or_end(pending, refusal);
            }
        }
        self.changes.pending.push(pending);
    }

    fn keep_or_end(&mut self, mut pending: PendingChange, Refusal { reason, may_pass }: Refusal) {
        if may_pass {
            pending.reason = Some(reason);
            self.changes.pending.push(pending);
        } else {
            self.end_pending(&pending, Err(Unchanged::Refused(reason)));
        }
    }

    fn is_fulfilled(&self, change: &Change) -> bool {
        let Some(configuration) = self.raft.as_ref().and_then(Raft::committed_configuration) else { return false };
        match *change {
            Change::Voters(ref voters) => {
                configuration.voters().eq(voters.iter().copied())
                    && [0, voters.len()].contains(&configuration.voters_wanted())
            }
            Change::KeepVoters(voters) => configuration.voters_wanted() == voters as usize,
            Change::Remove(node) => !configuration.contains(node),
            Change::Replace(node) => !configuration.is_voter(node),
            Change::Lead(node) => self.leader.is_some_and(|leader| leader.id == node),
        }
    }

    pub(super) fn on_change(&mut self, from: NodeId, change: Change) {
        let is_led = self.leader.is_some_and(|leader| leader.id == from);
        if change == Change::Remove(self.identity.node) && is_led {
            self.leave_for_an_operator();
        } else if let Err(refusal) = self.fulfil(from, &change) {
            self.refuse_change(from, change, refusal);
        }
    }

    pub(super) fn refuse_change(&mut self, asker: NodeId, change: Change, refusal: Refusal) {
        if asker == self.identity.node {
            return self.on_change_refused(asker, &change, &refusal);
        }
        let Refusal { reason, may_pass } = refusal;
        let message = PeerMessage::ChangeRefused { group: self.group, change, reason, may_pass };
        self.links.send(asker, Lane::Control, &message);
    }

    fn leave_for_an_operator(&mut self) {
        if !self.changes.is_leaving() && self.stopping.is_none() {
            self.warn("this node is about to leave, because an operator removes it".to_owned());
            self.leave(None);
        }
    }

    pub(super) fn on_change_refused(&mut self, from: NodeId, change: &Change, refusal: &Refusal) {
        if self.leader.is_none_or(|leader| leader.id != from) {
            return self.count_drop("a refused change of a node that does not lead");
        }
        for pending in std::mem::take(&mut self.changes.pending) {
            if pending.change == *change {
                self.keep_or_end(pending, refusal.clone());
            } else {
                self.changes.pending.push(pending);
            }
        }
    }

    /// Fulfils a wish of the node `from`, or fails with the reason why this is impossible. Does nothing if this node
    /// does not lead, or if an earlier change is under way. `from` asks again.
    fn fulfil(&mut self, from: NodeId, change: &Change) -> Result<(), Refusal> {
        let Some(view) = self.view() else { return Ok(()) };
        let next = view.fulfil(change)?;
        match *change {
            Change::Lead(node) => self.transfer_leadership(from, node)?,
            // The process itself must leave. Otherwise it would join again.
            Change::Remove(node) if node != from && view.is_present(node) => {
                if node == self.identity.node {
                    self.leave_for_an_operator();
                } else {
                    let message = PeerMessage::Change { group: self.group, change: change.clone() };
                    self.links.send(node, Lane::Control, &message);
                }
            }
            _ => self.change_to(next),
        }
        Ok(())
    }

    fn change_to(&mut self, next: Option<Configuration>) {
        if let (Some(next), Some(raft)) = (next, &mut self.raft) {
            // This fails if an earlier change is under way. Then a later look tries again.
            raft.change(self.now, &next).unwrap_or_default();
        }
    }

    pub(super) fn leads(&self) -> bool {
        self.raft.as_ref().is_some_and(|raft| raft.role() == Role::Leader)
    }

    /// The knowledge on which the leader decides. `None` if this node does not lead, or if a change is under way.
    fn view(&self) -> Option<View<'_>> {
        let raft = self.raft.as_ref().filter(|raft| raft.role() == Role::Leader && !raft.configuration().is_joint())?;
        let consensus = self.options.consensus.as_ref()?;
        let bootstrap = self.bootstrap.as_ref()?;
        let restarts_since = self.changes.gives_vote_since.filter(|_| self.options.returns);
        let members: VecMap<NodeId, _> = self.members().into_iter().map(|member| (member.id, member)).collect();
        let is_alive = |id: NodeId| {
            let is_here = |m: &Member| m.state <= MemberState::Suspect && !m.restarting && m.meta.consensus;
            members.get(&id).is_some_and(is_here)
        };
        let presence = |id: NodeId| {
            let silent = raft.peer(id).map(|peer| self.now.since(peer.contact)).unwrap_or_default();
            match members.get(&id) {
                Some(member) if member.state == MemberState::Left => Presence::Left,
                _ if silent < consensus.raft.election_timeout_max => Presence::Here,
                _ if is_alive(id) => Presence::Doubtful,
                _ => Presence::SilentFor(silent),
            }
        };
        let mut known: VecMap<NodeId, Known> = VecMap::new();
        for node in raft.configuration().nodes() {
            let (name, durability) = (node.name.clone(), node.durability);
            // A leader that restarts could not take its vote back from a learner that has just failed.
            let restart = restarts_since.filter(|_| !raft.configuration().is_voter(node.id));
            let has_answered = |contact| restart.is_none_or(|since| contact > since);
            let is_caught_up = raft.peer(node.id).is_some_and(|peer| peer.is_caught_up && has_answered(peer.contact));
            let restarts = members.get(&node.id).is_some_and(|member| member.restarting);
            let (presence, intent) = (presence(node.id), if restarts { Intent::Restarts } else { Intent::Stays });
            known.insert(node.id, Known { name, durability, may_vote: false, presence, is_caught_up, intent });
        }
        for (id, hello) in bootstrap.formed_with() {
            if let Some(known) = known.get_mut(&id) {
                known.may_vote = hello.may_vote;
                if hello.is_leaving && known.intent == Intent::Stays {
                    known.intent = Intent::Leaves;
                }
            } else if is_alive(id) && !hello.is_leaving {
                let (name, durability, may_vote) = (hello.name.clone(), hello.durability, hello.may_vote);
                let (presence, intent) = (Presence::Here, Intent::Stays);
                known.insert(id, Known { name, durability, may_vote, presence, is_caught_up: false, intent });
            }
        }
        let own = self.identity.node;
        if let Some(own) = known.get_mut(&own) {
            own.name.clone_from(&self.options.name);
            (own.presence, own.intent) = match (self.changes.delay_the_stop(), self.options.returns) {
                (false, _) => (Presence::Here, Intent::Stays),
                (true, true) => (Presence::Here, Intent::Restarts),
                (true, false) => (Presence::Left, Intent::Leaves),
            };
        }
        Some(View { configuration: raft.configuration(), own, known, replace_after: consensus.replace_after })
    }
}
