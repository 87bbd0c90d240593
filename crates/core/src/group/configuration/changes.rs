//! Requests for another configuration or leader: this node asks until they are fulfilled, and fulfils them as leader.
//!
//! Before the leader changes the voters, it makes a *roll call*: a numbered heartbeat (*round*) that shows which nodes
//! answer right now. It decides by a `View` of all nodes. Its own *plan* is the change that the cluster needs without
//! any request.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::probation::Probations;
use super::reconcile::Step;
use super::roll_call::{Decision, RollCall, RollCalls};
use super::survey::{LastZones, view};
use super::view::View;
use crate::base::situations::{Situation, sometimes_if};
use crate::base::time::earliest;
use crate::context::Context;
use crate::group::leadership::LeadershipTransfers;
use crate::group::questions::Reader;
use crate::group::readiness::missing_voters;
use crate::group::reads::Reads;
use crate::group::state::{ASK_AGAIN_AFTER, State};
use crate::io::{Lane, Output, RequestId, Unchanged};
use crate::log::configuration::Configuration;
use crate::raft::Raft;
use crate::wire::message::{Change, ChangeRefusal, PeerMessage};
use crate::{Index, Instant, NodeId};

/// How often the leader checks for a change to make, and a node whether its request is fulfilled.
const CHECK_EVERY: Duration = Duration::from_millis(100);
/// The timeout of an operator's request. It allows for the removal of a crashed node, which must first be declared
/// dead, usually after 5 s.
const FULFILLED_WITHIN: Duration = Duration::from_secs(10);
/// A node that leaves waits less long, because its whole stop must take less than 10 s.
const REMOVED_WITHIN: Duration = Duration::from_secs(3);
/// A leader that should lose its vote first transfers the leadership. If it leads again within this time, it gives its
/// vote up without another transfer.
const HANDOVER_COUNTS_FOR: Duration = Duration::from_secs(60);
const PENDING_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Changes {
    pending: Vec<PendingChange>,
    /// This node waits for another one to take its vote, before it stops.
    is_giving_vote: bool,
    next_check: Option<Instant>,
    /// The change that this leader makes or waits for, in plain words.
    outlook: Option<Arc<str>>,
    departures: VecDeque<Departure>,
    roll_calls: RollCalls,
    /// How long each node has run without a crash.
    probations: Probations,
    pub(in crate::group) last_zones: LastZones,
    /// When this node last began a leadership transfer, because a better node should have its vote.
    handed_over: Option<Instant>,
}

/// An event about the removal of this node, on which the whole process must act.
#[derive(Debug)]
pub(crate) enum Departure {
    /// An operator removes this node. The process itself must leave, or it would join again.
    Ordered,
    /// This node has asked to leave. It is removed, or it stays.
    Ended { request: Option<RequestId>, result: Result<(), Unchanged> },
}

#[derive(Debug)]
struct PendingChange {
    change: Change,
    purpose: Purpose,
    /// When the request was last sent to a leader.
    asked: Option<Instant>,
    until: Instant,
    /// Why the leader has refused the latest request. After a request without an answer, the outcome is unknown.
    reason: Option<String>,
    read: ReadIndex,
}

/// An operator's request begins with a linearizable read, because the log of this node may be outdated.
///
/// For example, a node that has just joined replays old configurations, and one of them lacks the node that the
/// operator wants to remove. If it reported that as success, the operator would wipe a voter that is still needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadIndex {
    Unasked,
    Asked,
    /// The leader had committed this index when the request arrived.
    Known(Index),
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

impl PendingChange {
    fn is_fulfilled(&self, state: &State) -> bool {
        let is_up_to_date = match (self.purpose, self.read) {
            // The answer itself proves who leads, so a node that lags need not catch up.
            (Purpose::Answer(_), ReadIndex::Known(_)) if matches!(self.change, Change::Lead(_)) => true,
            (Purpose::Answer(_), ReadIndex::Known(index)) => {
                state.raft.as_ref().is_some_and(|raft| raft.commit_index() >= index)
            }
            (Purpose::Answer(_), _) => false,
            // These requests begin on a node that is in the configuration, and concern only that node.
            (Purpose::Leave(_) | Purpose::Stop, _) => true,
        };
        is_up_to_date && is_fulfilled(state, &self.change)
    }

    /// The error for a request without an answer. Only a request that was never sent has certainly changed nothing.
    fn unanswered(&self, reason: String) -> Unchanged {
        if self.asked.is_some() { Unchanged::Unknown(reason) } else { Unchanged::Unavailable(reason) }
    }

    /// Returns the result if the refusal is final. With `may_pass`, its reason is temporary, and this node asks again.
    fn refuse(&mut self, ChangeRefusal { reason, may_pass }: ChangeRefusal) -> Option<Result<(), Unchanged>> {
        if may_pass {
            self.reason = Some(reason);
            return None;
        }
        Some(Err(Unchanged::Refused(reason)))
    }
}

/// The side that asks.
impl Changes {
    pub(crate) fn request(&mut self, cx: &mut Context, state: &State, request: RequestId, change: Change) {
        if self.pending.len() >= PENDING_MAX {
            let result = Err(Unchanged::Unavailable("too many changes are waiting: try again later".to_owned()));
            return cx.output(Output::Changed { request, result });
        }
        self.add(cx.now(), change, Purpose::Answer(request), state.timeouts().with_commit(FULFILLED_WITHIN));
    }

    pub(crate) fn leave(&mut self, cx: &Context, state: &State, request: Option<RequestId>) {
        let timeout = REMOVED_WITHIN.max(state.timeouts().vote_given_away());
        self.add(cx.now(), Change::Remove(cx.id()), Purpose::Leave(request), timeout);
    }

    /// This node stops, and first waits for `change`.
    pub(crate) fn give_vote_away(&mut self, cx: &Context, state: &State, change: Change) {
        self.is_giving_vote = true;
        self.add(cx.now(), change, Purpose::Stop, state.timeouts().vote_given_away());
    }

    pub(crate) fn is_giving_vote(&self) -> bool {
        self.is_giving_vote
    }

    pub(crate) fn poll_departure(&mut self) -> Option<Departure> {
        self.departures.pop_front()
    }

    pub(crate) fn on_leader_changed(&mut self, now: Instant) {
        self.roll_calls.on_leader_changed();
        self.probations.on_leader_changed();
        self.next_check = Some(now);
    }

    /// Without requests, a leader needs no timer for its configuration. It checks it when it wakes for a heartbeat.
    pub(crate) fn poll_timeout(&self, cx: &Context, state: &State) -> Option<Instant> {
        let check = self.next_check.filter(|at| *at <= cx.now() || !self.pending.is_empty());
        earliest([check, self.roll_calls.poll_timeout(cx, state.raft.as_ref())])
    }

    /// Begins the read of each request that has none. A read fails if there is no leader for some time.
    pub(in crate::group) fn begin_reads(&mut self, now: Instant, reads: &mut Reads) {
        for pending in self.pending.iter_mut().filter(|pending| pending.read == ReadIndex::Unasked) {
            if let Purpose::Answer(request) = pending.purpose {
                pending.read = ReadIndex::Asked;
                // `false`: this is no lease read, so a quorum confirms it.
                reads.read(now, Reader::Change(request), false);
            }
        }
    }

    pub(crate) fn on_read(&mut self, now: Instant, request: RequestId, index: Option<Index>) {
        let mut asked = self.pending.iter_mut().filter(|pending| pending.read == ReadIndex::Asked);
        let Some(pending) = asked.find(|pending| pending.purpose == Purpose::Answer(request)) else { return };
        pending.read = index.map_or(ReadIndex::Unasked, ReadIndex::Known);
        if index.is_some() {
            self.next_check = Some(now);
        }
    }

    /// Repeats or ends the open requests. Returns false if it is not time for that. Otherwise [`Changes::reconcile`]
    /// must follow.
    pub(crate) fn follow_up(
        &mut self,
        cx: &mut Context,
        state: &mut State,
        transfers: &mut LeadershipTransfers,
    ) -> bool {
        while let Some(RollCall { decision, round, .. }) = self.roll_calls.take_ended(cx, state.raft.as_ref()) {
            match decision {
                Decision::Plan => self.carry_out_plan(cx, state, transfers, Some(round)),
                Decision::Request { from, change } => self.answer(cx, state, transfers, from, change, Some(round)),
            }
        }
        if self.next_check.is_none_or(|at| at > cx.now()) {
            return false;
        }
        for mut pending in std::mem::take(&mut self.pending) {
            match self.ask(cx, state, transfers, &mut pending) {
                Some(result) => self.end(cx, &pending, result),
                None => self.pending.push(pending),
            }
        }
        true
    }

    /// Returns the result if the request has ended.
    fn ask(
        &mut self,
        cx: &mut Context,
        state: &mut State,
        transfers: &mut LeadershipTransfers,
        pending: &mut PendingChange,
    ) -> Option<Result<(), Unchanged>> {
        let Some(raft) = &state.raft else {
            return Some(Err(pending.unanswered("this node takes no part in a cluster".to_owned())));
        };
        if pending.is_fulfilled(state) {
            return Some(Ok(()));
        }
        // The log shows the change, but may be outdated. The leader would write a needless entry for the request.
        let awaits_read = is_fulfilled(state, &pending.change);
        let is_stop = pending.purpose == Purpose::Stop;
        // If the whole cluster stops, its last nodes need not wait for a leader.
        let is_in_vain = is_stop && state.leader.is_none() && !raft.configuration().is_quorum(|id| cx.can_send_to(id));
        if cx.now() >= pending.until || is_in_vain {
            let late = || match state.leader {
                None => format!("there is no leader: {}", missing_voters(cx, state, raft)),
                Some(_) if awaits_read => "this node has not caught up with the leader: ask another node".to_owned(),
                Some(_) => "the leader has not made the change yet, and may still make it".to_owned(),
            };
            return Some(Err(pending.reason.take().map_or_else(|| pending.unanswered(late()), Unchanged::Refused)));
        }
        // A stop repeats its request without a pause. The leader ignores requests during another change, and the stop
        // has little time.
        let has_just_asked = pending.asked.is_some_and(|at| cx.now().since(at) < ASK_AGAIN_AFTER);
        // The answer to a last request might come too late, and turn a refusal into an unknown outcome.
        let keeps_refusal = pending.reason.is_some() && cx.now() + ASK_AGAIN_AFTER > pending.until;
        if awaits_read || !is_stop && (has_just_asked || keeps_refusal) {
            return None;
        }
        let leader = state.leader?.id;
        pending.asked = Some(cx.now());
        pending.reason = None;
        if leader == cx.id() {
            let refusal = self.fulfil(cx, state, transfers, leader, &pending.change, None).err()?;
            return pending.refuse(refusal);
        }
        let message = PeerMessage::Change { group: state.id, change: pending.change.clone() };
        cx.send(leader, Lane::Control, &message);
        None
    }

    pub(crate) fn on_refused(
        &mut self,
        cx: &mut Context,
        state: &State,
        from: NodeId,
        change: &Change,
        refusal: &ChangeRefusal,
    ) {
        if !state.is_led_by(from) {
            return cx.count_drop("a refused change of a node that does not lead");
        }
        for mut pending in std::mem::take(&mut self.pending) {
            match (pending.change == *change).then(|| pending.refuse(refusal.clone())).flatten() {
                Some(result) => self.end(cx, &pending, result),
                None => self.pending.push(pending),
            }
        }
    }

    /// Ends all requests, because this node stops.
    pub(crate) fn shut_down(&mut self, cx: &mut Context, state: &State) {
        for pending in std::mem::take(&mut self.pending) {
            let unanswered = || pending.unanswered("this node is stopping".to_owned());
            let result = if pending.is_fulfilled(state) { Ok(()) } else { Err(unanswered()) };
            self.end(cx, &pending, result);
        }
    }

    fn add(&mut self, now: Instant, change: Change, purpose: Purpose, timeout: Duration) {
        let (until, read) = (now + timeout, ReadIndex::Unasked);
        self.pending.push(PendingChange { change, purpose, asked: None, until, reason: None, read });
        self.next_check = Some(now);
    }

    fn end(&mut self, cx: &mut Context, pending: &PendingChange, result: Result<(), Unchanged>) {
        match pending.purpose {
            Purpose::Answer(request) => cx.output(Output::Changed { request, result }),
            Purpose::Leave(request) => self.departures.push_back(Departure::Ended { request, result }),
            Purpose::Stop => {
                sometimes_if(result.is_ok(), Situation::VoteGivenAway);
                self.is_giving_vote = false;
            }
        }
    }
}

/// The side of the leader.
impl Changes {
    pub(crate) fn outlook(&self) -> Option<Arc<str>> {
        self.outlook.clone()
    }

    /// Makes the next change that the cluster needs, if this node leads.
    pub(crate) fn reconcile(&mut self, cx: &Context, state: &mut State, transfers: &mut LeadershipTransfers) {
        self.carry_out_plan(cx, state, transfers, None);
        self.next_check = (!self.pending.is_empty() || state.leads()).then_some(cx.now() + CHECK_EVERY);
    }

    /// `round` is that of the roll call for the plan, if there has been one.
    fn carry_out_plan(
        &mut self,
        cx: &Context,
        state: &mut State,
        transfers: &mut LeadershipTransfers,
        round: Option<u64>,
    ) {
        let Some(mut view) = self.view(cx, state, round) else { return self.outlook = None };
        let (now, own) = (cx.now(), cx.id());
        // This writes into the view whether each node has run long enough without a crash.
        self.probations.judge(now, &state.timeouts(), &mut view);
        view.has_handed_over = self.handed_over.is_some_and(|at| now.since(at) < HANDOVER_COUNTS_FOR);
        let step = view.plan();
        if self.outlook.as_deref() != step.text() {
            self.outlook = step.text().map(Into::into);
        }
        match step {
            Step::Nothing | Step::Wait(_) => {}
            // A change that leaves the voters alone needs no roll call.
            Step::Change(next, _) if !view.moves_votes(&next) => change_to(now, state, &next),
            // The successor must keep its vote, and this leader its own until the tasks have ended.
            _ if transfers.is_under_way() => {}
            // When the roll call has ended, `follow_up` calls this function again with its round.
            _ if round.is_none() => self.call_roll(now, state, Decision::Plan),
            Step::Change(next, _) => {
                // `rebalance.rs` swaps voters only while all are past their probation, so this delays the next swap.
                self.probations.restart(own);
                change_to(now, state, &next);
            }
            Step::HandOver(successor, _) => {
                self.handed_over = Some(now);
                // After a refusal, the vote moves without a transfer.
                transfers.begin_for(cx, state, own, successor).unwrap_or_default();
            }
        }
    }

    pub(crate) fn on_request(
        &mut self,
        cx: &mut Context,
        state: &mut State,
        transfers: &mut LeadershipTransfers,
        from: NodeId,
        change: Change,
    ) {
        // The leader passes an operator's removal on to the node concerned, which then leaves by itself.
        if change == Change::Remove(cx.id()) && state.is_led_by(from) {
            self.order_departure(cx);
        } else {
            self.answer(cx, state, transfers, from, change, None);
        }
    }

    fn answer(
        &mut self,
        cx: &mut Context,
        state: &mut State,
        transfers: &mut LeadershipTransfers,
        from: NodeId,
        change: Change,
        round: Option<u64>,
    ) {
        if let Err(refusal) = self.fulfil(cx, state, transfers, from, &change, round) {
            self.refuse(cx, state, from, change, refusal);
        }
    }

    pub(crate) fn refuse(
        &mut self,
        cx: &mut Context,
        state: &State,
        asker: NodeId,
        change: Change,
        why: ChangeRefusal,
    ) {
        if asker == cx.id() {
            return self.on_refused(cx, state, asker, &change, &why);
        }
        let ChangeRefusal { reason, may_pass } = why;
        cx.send(asker, Lane::Control, &PeerMessage::ChangeRefused { group: state.id, change, reason, may_pass });
    }

    /// Fulfils a request of the node `from`, or fails with the reason why this is impossible. Does nothing if this node
    /// does not lead, or if an earlier change is under way. `from` asks again. `round` is that of the roll call for
    /// this request, if there has been one.
    fn fulfil(
        &mut self,
        cx: &mut Context,
        state: &mut State,
        transfers: &mut LeadershipTransfers,
        from: NodeId,
        change: &Change,
        round: Option<u64>,
    ) -> Result<(), ChangeRefusal> {
        let Some(view) = self.view(cx, state, round) else { return Ok(()) };
        // The next configuration, `Ok(None)` if there is none to write now, or a refusal.
        let decided = view.fulfil(change);
        // The refusal of `DoWithout` lets a voter stop, so it relies on the others as much as a change does.
        let is_about_votes = matches!(&decided, Ok(Some(next)) if view.moves_votes(next))
            || matches!(*change, Change::DoWithout(node) if view.configuration.is_voter(node));
        if is_about_votes && round.is_none() {
            self.call_roll(cx.now(), state, Decision::Request { from, change: change.clone() });
            return Ok(());
        }
        let next = decided?;
        match *change {
            Change::Lead(node) => transfers.begin_for(cx, state, from, node)?,
            // A running node would join again after its removal. So it is told to leave instead.
            Change::Remove(node) if node != from && view.may_be_running(node) => {
                if node == cx.id() {
                    self.order_departure(cx);
                } else {
                    cx.send(node, Lane::Control, &PeerMessage::Change { group: state.id, change: change.clone() });
                }
            }
            _ => next.iter().for_each(|next| change_to(cx.now(), state, next)),
        }
        Ok(())
    }

    /// After a roll call, this is also `None` if today's voters have no majority. Each change would need one.
    fn view<'a>(&self, cx: &Context, state: &'a State, round: Option<u64>) -> Option<View<'a>> {
        view(cx, state, &self.last_zones, self.is_giving_vote, round)
            .filter(|view| round.is_none() || view.has_majority())
    }

    fn call_roll(&mut self, now: Instant, state: &mut State, decision: Decision) {
        if let Some(raft) = &mut state.raft {
            self.roll_calls.begin(now, raft, decision);
        }
    }

    fn order_departure(&mut self, cx: &Context) {
        let is_leaving = self.pending.iter().any(|pending| matches!(pending.purpose, Purpose::Leave(_)));
        if !is_leaving && !cx.is_stopping() {
            self.departures.push_back(Departure::Ordered);
        }
    }
}

fn is_fulfilled(state: &State, change: &Change) -> bool {
    let Some(configuration) = state.raft.as_ref().and_then(Raft::committed_configuration) else { return false };
    let has_chosen = |voters: &[NodeId]| {
        let chosen = configuration.chosen_voters();
        let is_chosen = |id: &NodeId| configuration.get(*id).is_some_and(|node| chosen.contains(&node.name));
        chosen.len() == voters.len() && voters.iter().all(is_chosen)
    };
    match *change {
        // With `voters_wanted` at 0, the leader never changes the voters by itself, and the request leaves it so.
        Change::Voters(ref voters) => {
            configuration.voters().eq(voters.iter().copied())
                && [0, voters.len()].contains(&configuration.voters_wanted())
                && has_chosen(voters)
        }
        // Asking for a number of voters also clears the operator's choice of names.
        Change::KeepVoters(voters) => configuration.voters_wanted() == voters as usize && has_chosen(&[]),
        Change::Remove(node) => !configuration.contains(node),
        Change::Replace(node) => !configuration.is_voter(node),
        Change::Lead(node) => state.is_led_by(node),
        // The log cannot show this. The request ends with the leader's refusal, or with its timeout.
        Change::DoWithout(_) => false,
    }
}

fn change_to(now: Instant, state: &mut State, next: &Configuration) {
    if let Some(raft) = &mut state.raft {
        // This fails if an earlier change is under way. Then a later check tries again.
        raft.change(now, next).unwrap_or_default();
    }
}
