//! The work of a group at the end of a turn, which is one iteration of the node's event loop.
//!
//! The group checks its deadlines, carries out the outputs of Raft, answers the application, and sends waiting
//! requests to the leader. `node/turn.rs` calls these steps, and decides their order.

use std::time::Duration;

use smallvec::SmallVec;

use super::commands::{self, Origin};
use super::configuration::Departure;
use super::group::{Group, GroupEvent};
use super::leadership::TransferStep;
use crate::base::mutants::mutant;
use crate::base::time::earliest;
use crate::context::Context;
use crate::health::{Cause, Problem};
use crate::io::warnings::Subject;
use crate::io::{Lane, Output};
use crate::log::proposal::{Outcome, Refused};
use crate::log::storage::Write;
use crate::raft::{self, LeaderInfo, Raft};
use crate::wire::message::{Change, ChangeRefusal, Forward, PeerMessage};
use crate::{Instant, LogTime, NodeId, Run, RunHeader, WallTime};

/// Time.
impl Group {
    /// Sets the date of new entries: this node's own, or that of most voters if its clock is wrong.
    pub(crate) fn set_wall_time(&mut self, cx: &mut Context, wall: WallTime) {
        if let Some(raft) = &mut self.state.raft {
            raft.set_wall_time(self.health.agree_on_date(cx, raft, wall));
        }
    }

    /// For tests: sets the date of new entries without a comparison with the peers.
    pub(crate) fn pretend_date(&mut self, wall: WallTime) {
        self.state.raft.iter_mut().for_each(|raft| raft.set_wall_time(wall));
    }

    /// For tests: moves the log time forward.
    pub(crate) fn skip_to(&mut self, now: Instant, time: LogTime) {
        self.state.raft.iter_mut().for_each(|raft| raft.skip_to(now, time));
    }

    pub(crate) fn poll_timeout(&self, cx: &Context) -> Option<Instant> {
        earliest([
            self.state.raft.as_ref().and_then(Raft::poll_timeout),
            self.state.next_tick(),
            self.proposals.poll_timeout(),
            self.first_commands.poll_timeout(),
            self.registration.poll_timeout(cx, &self.state, &self.proposals),
            self.locks.holder.poll_timeout(),
            self.reads.poll_timeout(),
            self.snapshots.poll_timeout(),
            self.changes.poll_timeout(cx, &self.state),
            self.tenures.poll_timeout(cx.now(), &self.state),
        ])
    }

    pub(crate) fn set_request_timeout(&mut self, now: Instant, timeout: Duration, leader_wait: Duration) {
        self.proposals.set_timeout(now, timeout, leader_wait);
        self.reads.set_leader_wait(now, leader_wait);
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        self.state.feed(now, raft::Input::Timeout);
        self.proposals.handle_timeout(now);
        self.reads.handle_timeout(now);
        self.locks.holder.handle_timeout(now);
    }

    /// Repeats or ends the open requests for configuration changes, if that is due. If it returns true, the node must
    /// call [`Group::poll_departure`], and call [`Group::reconcile`].
    pub(crate) fn follow_up_changes(&mut self, cx: &mut Context) -> bool {
        self.changes.begin_reads(cx.now(), &mut self.reads);
        self.changes.follow_up(cx, &mut self.state, &mut self.transfers)
    }

    /// The next event about the removal of this node from the cluster.
    pub(crate) fn poll_departure(&mut self) -> Option<Departure> {
        self.changes.poll_departure()
    }

    /// Makes the next change of the voters or learners that the cluster needs, if this node leads.
    pub(crate) fn reconcile(&mut self, cx: &Context) {
        self.changes.reconcile(cx, &mut self.state, &mut self.transfers);
    }

    /// Appends an empty entry if a deadline of a state machine needs the log time to advance, and demands a snapshot if
    /// the storage needs one.
    pub(crate) fn maintain_log(&mut self, cx: &mut Context) {
        if self.state.next_tick().is_some_and(|at| at <= cx.now()) {
            self.state.tick(cx.now());
        }
        self.snapshots.handle_timeout(cx, &self.state);
    }
}

/// The end of a turn.
impl Group {
    /// Whether [`Group::poll_event`] has anything to do.
    pub(crate) fn has_work(&self) -> bool {
        self.raft().is_some_and(Raft::has_work)
    }

    /// Carries out the outputs of Raft, up to the next one that concerns the node.
    pub(crate) fn poll_event(&mut self, cx: &mut Context) -> Option<GroupEvent> {
        let group = self.state.id;
        loop {
            let raft = self.state.raft.as_mut()?;
            match raft.poll_output()? {
                raft::Output::Send { to, message } => {
                    let mut peers = SmallVec::<NodeId, 4>::inline([to]);
                    // Equal messages for several peers are encoded only once.
                    while let Some(peer) = raft.poll_copy(&message) {
                        peers.push(peer);
                    }
                    cx.send_to_each(&peers, lane_of(&message), &PeerMessage::Raft { group, message });
                }
                raft::Output::Write { seq, hard_state, begins_after, runs } => {
                    self.health.on_write(cx.now(), seq);
                    cx.outbox_mut().write_for_raft(Write {
                        seq,
                        group,
                        identity: None,
                        hard_state,
                        begins_after,
                        runs,
                    });
                }
                raft::Output::Fetch { first, last, bytes_max } => {
                    cx.output(Output::Fetch { group, first, last, bytes_max });
                }
                raft::Output::Apply(runs) => cx.output(Output::Apply(runs)),
                raft::Output::OfferSnapshot { to } => self.sender.offer(cx, &self.snapshots, to),
                raft::Output::ReadReady { id, index } => self.reads.on_confirmed(cx, &self.state, id, Some(index)),
                raft::Output::ReadFailed { id } => self.reads.on_confirmed(cx, &self.state, id, None),
                raft::Output::LeaderChanged(leader) => return Some(self.on_leader_changed(cx.now(), leader)),
                raft::Output::ConfigurationChanged => return Some(GroupEvent::ConfigurationChanged),
                raft::Output::Fatal(fatal) => return Some(GroupEvent::Fatal(fatal.to_string())),
            }
        }
    }

    /// All open requests must be repeated, because only the previous leader got them.
    pub(super) fn on_leader_changed(&mut self, now: Instant, leader: Option<LeaderInfo>) -> GroupEvent {
        if self.state.leader.is_some() {
            self.state.leaderless_since = now;
        }
        self.state.leader = leader;
        self.state.caught_up_at = None;
        self.changes.on_leader_changed(now);
        self.health.on_leader_changed();
        if mutant!(EarlierCopyForgotten)
            && let Some(leader) = leader
        {
            self.proposals.on_term_applied(leader.term);
        }
        self.proposals.resume();
        self.reads.reset();
        self.registration.on_leader_changed();
        GroupEvent::LeaderChanged(leader)
    }

    /// Passes on lock events, outcomes and confirmed reads. Returns true if the locks have made new commands.
    pub(crate) fn emit_answers(&mut self, cx: &mut Context) -> bool {
        while let Some(event) = self.locks.holder.poll_event() {
            cx.output(Output::Lock(event));
        }
        self.first_commands.release(cx, &self.state, &mut self.proposals);
        let mut has_lock_commands = false;
        while let Some((number, proposal)) = self.locks.poll_proposal() {
            has_lock_commands = true;
            // A node that has stopped applying would never learn that it got a lock. Refusing its renewals lets its
            // locks go to other nodes.
            let is_stuck = self.health.condition().has(Cause::ApplyStuck);
            let refusal = self.refusal_unless_full(cx).or(if is_stuck { Some(Refused::Overloaded) } else { None });
            // A refusal overrides the proposal, which may itself be an error.
            match refusal.map_or(proposal, Err) {
                Ok(proposal) => self.proposals.submit(cx.now(), Origin::Locks(number), proposal),
                Err(refused) => self.on_outcomes(cx, Origin::Locks(number), vec![Outcome::NotCommitted(refused)]),
            }
        }
        while let Some((origin, outcomes)) = self.proposals.poll_answer() {
            self.on_outcomes(cx, origin, outcomes);
        }
        self.reads.flush(cx.outbox_mut());
        while let Some((request, index)) = self.reads.poll_answer_for_change() {
            self.changes.on_read(cx.now(), request, index);
        }
        has_lock_commands
    }

    fn on_outcomes(&mut self, cx: &mut Context, origin: Origin, outcomes: Vec<Outcome>) {
        match origin {
            Origin::Application(request) => {
                for outcome in &outcomes {
                    // Some refusals, such as overload, show as a health problem for a few seconds.
                    if let Outcome::NotCommitted(refused) = outcome {
                        self.health.recent.note_refusal(
                            cx.now(),
                            self.state.raft.as_ref(),
                            self.state.is_full(),
                            refused,
                        );
                    }
                }
                cx.output(Output::Submitted { request, outcomes });
            }
            Origin::Locks(first_number) => {
                for (number, outcome) in (first_number..).zip(outcomes) {
                    if let Some((waiter, refused)) = self.locks.on_outcome(cx.now(), number, outcome) {
                        cx.output(Output::LockRefused { waiter, refused });
                    }
                }
            }
        }
    }

    /// Sends everything that waits for the leader, or appends it if this node leads. Returns false if nothing went out.
    pub(crate) fn ask_leader(&mut self, cx: &mut Context) -> bool {
        self.state.update_caught_up(cx.now());
        let Some(leader) = self.state.reachable_leader(cx) else { return false };
        let mut has_sent = false;
        while let Some((number, kind, payload)) = self.registration.poll_entry(cx, &self.state, &mut self.proposals) {
            let run = Run::single(RunHeader::unplaced(self.state.id, kind, leader.term), payload);
            self.forward(cx, leader.id, number, run);
            has_sent = true;
        }
        for (number, run) in self.proposals.runs_for(cx.now(), leader.term) {
            self.forward(cx, leader.id, number, run);
            has_sent = true;
        }
        self.reads.ask_leader(cx, &mut self.state, leader.id) || has_sent
    }

    /// Sends log entries to the leader, or appends them if this node leads. `number` identifies this message in
    /// retries.
    pub(super) fn forward(&mut self, cx: &mut Context, leader: NodeId, number: u64, run: Run) {
        // The leader may forget its answers below `answered_below`, but never the one to this forward.
        let forward = Forward { run, number, answered_below: self.proposals.answered_below().min(number) };
        if let Some(response) = commands::forward(cx, &mut self.state, leader, forward) {
            self.on_forward_response(cx.now(), &response);
        }
    }

    /// Makes a finished snapshot permanent, and compacts the log, if that is possible now.
    pub(crate) fn keep_snapshot(&mut self, cx: &mut Context) {
        let now = cx.now();
        // A snapshot must not be deleted while a peer is still receiving it.
        self.snapshots.maybe_keep(cx, &self.state, |index| self.sender.is_sending(index, now));
        if let Some(freed) = self.snapshots.maybe_free_log(cx, &mut self.state) {
            self.sender.forget_before(freed);
        }
    }

    /// Tells the on-disk state machines how far the log is durable. Entries after the commit index may still be
    /// replaced, so they do not count.
    pub(crate) fn report_durable_index(&mut self, cx: &mut Context) {
        let (Some(last_reported), Some(raft)) = (&mut self.state.reported_durable, &self.state.raft) else { return };
        let durable = raft.durable_index().min(raft.commit_index());
        if std::mem::replace(last_reported, durable) < durable {
            cx.output(Output::Durable(durable));
        }
    }

    /// Starts, extends or ends the leader tasks, and begins a leadership transfer if this node should not lead.
    pub(crate) fn update_leadership(&mut self, cx: &mut Context) {
        let is_tenure_ending = cx.is_stopping() || self.transfers.is_under_way();
        self.observe(cx);
        // Leader tasks read the clock of their own node. A late clean-up is better than one that is years ahead.
        let may_begin_tenure = !self.health.condition().has(Cause::WrongDate) || mutant!(WrongDateLeads);
        self.tenures.update(cx, &mut self.state, may_begin_tenure, is_tenure_ending);
        self.step_down.consider(cx, &mut self.state, self.health.condition(), &mut self.transfers);
    }

    /// Updates the health condition from the present state.
    fn observe(&mut self, cx: &Context) {
        self.health.observe(cx.now(), &self.state.observation(cx, self.registration.is_announced()));
    }

    /// Returns true if the step has outputs. The node must take them, and call again.
    pub(crate) fn step_leadership_transfer(&mut self, cx: &mut Context) -> bool {
        if !self.transfers.has_work() {
            return false;
        }
        let step = self.transfers.step(cx, &mut self.state, &mut self.tenures);
        // The node has just given up the leadership, and must not win the election that follows.
        self.observe(cx);
        match step {
            TransferStep::None => return false,
            TransferStep::Taken => {}
            TransferStep::Failed { asker, successor } => {
                let reason = "it has not caught up within an election timeout".to_owned();
                let refusal = ChangeRefusal { reason, may_pass: false };
                self.changes.refuse(cx, &self.state, asker, Change::Lead(successor), refusal);
            }
        }
        true
    }

    /// Tells Raft how well this node is suited to lead. Returns true if that has changed.
    pub(crate) fn update_fitness(&mut self, cx: &Context) -> bool {
        let fitness = self.health.condition().fitness();
        let has_changed = self.raft().is_some_and(|raft| raft.fitness() != fitness);
        if has_changed {
            self.state.feed(cx.now(), raft::Input::Fitness(fitness));
        }
        has_changed
    }

    pub(crate) fn is_health_due(&self, cx: &Context) -> bool {
        self.health.is_due(cx.now(), || self.is_ready(cx))
    }

    pub(crate) fn update_health(&mut self, cx: &mut Context) {
        // These two repairs have no timer of their own: of damaged files, and of builds that would block commands.
        self.healing.poll(cx, &mut self.state, &mut self.snapshots);
        self.incompatible_nodes.correct_log(cx.now(), &mut self.state);
        if let Some(raft) = &mut self.state.raft {
            // The *paces* are the latencies of disks, processors and links.
            self.health.measure_paces(cx, raft, self.step_down.has_yielded(cx.now()));
        }
        // Slow commits lengthen the lease on which the locks depend.
        self.locks.holder.allow_for(self.state.timeouts().delays.commit());
        let observation = self.state.observation(cx, self.registration.is_announced());
        self.health.poll(cx, &observation, &self.incompatible_nodes.problems);
    }

    pub(crate) fn warn_of_problem(&mut self, cx: &mut Context, subject: Subject, problem: Problem) {
        cx.warn_of(subject, problem.to_string());
        self.health.recent.note(cx.now(), problem.kind, || problem.text);
    }
}

/// Chooses the send queue. Heartbeats and votes must not wait behind entries.
fn lane_of(message: &raft::Message) -> Lane {
    match message {
        raft::Message::AppendEntries(append) if !append.runs.is_empty() => Lane::Log,
        // The successor needs all entries before it asks for votes.
        raft::Message::Resign(_) => Lane::Log,
        _ => Lane::Control,
    }
}
