//! One step of a node's event loop, and the execution of its outputs.

use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::io::Output;
use slimcluster_core::io::write_queue::Job;
use slimcluster_core::log::storage::{Baseline, Fetched};
use slimcluster_core::{Index, Run, WallTime, raft};

use super::gate::Gate;
use super::process::Process;
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::{FOREVER, MILLISECOND, SECOND};
use crate::cluster::network::Endpoint;
use crate::cluster::trouble::{CrashPoint, PlannedCrash};
use crate::cluster::{Cluster, Moment, Place, Scenario};
use crate::run::trace::{TraceEvent, digest};

/// A throttled process runs for this time between its pauses.
const THROTTLED_RUNS: u64 = 20 * MILLISECOND;

impl<S: Scenario> Cluster<S> {
    /// Handles everything that has arrived, then lets the node check its deadlines, then executes its outputs.
    pub(crate) fn step(&mut self, endpoint: Endpoint) -> Verdict {
        let now = self.now;
        let stands = self.places[endpoint.place].trouble.stands;
        let Some(process) = self.process(endpoint) else { return Ok(()) };
        process.alarms.remove(&now);
        if process.step_at != Some(now) {
            // The step was already taken, or moved to a later time.
            self.set_alarm(endpoint);
            return Ok(());
        }
        process.step_at = None;
        process.busy_until = process.busy_until.max(now + stands.saturating_sub(now % (stands + THROTTLED_RUNS)));
        if process.busy_until > now {
            let at = process.busy_until;
            self.wake(endpoint, at);
            return Ok(());
        }
        let was_paused = std::mem::take(&mut process.was_paused);
        if was_paused && self.is_succeeded(endpoint.place) {
            sometimes(Situation::LeaderWokeAfterFailOver);
        }
        self.handle_all(endpoint)?;
        S::on_moment(self, endpoint, Moment::InputHandled)?;
        self.carry_out(endpoint)?;
        S::on_moment(self, endpoint, Moment::Stepped)
    }

    fn handle_all(&mut self, endpoint: Endpoint) -> Verdict {
        let now = self.now;
        let Place { clock, process: Some(process), .. } = &mut self.places[endpoint.place] else { return Ok(()) };
        let time = process.time(clock, now);
        process.gate.as_ref().map_or(Ok(()), Gate::check)?;
        process.node.begin_turn(time, WallTime(clock.wall(now)));
        process.inbox_bytes = 0;
        while let Some(input) = process.inbox.pop_front() {
            process.handle(time, input);
            process.check_invariants()?;
        }
        process.node.end_turn();
        process.check_invariants()?;
        process.check_contacts(time)
    }

    fn carry_out(&mut self, endpoint: Endpoint) -> Verdict {
        while let Some(output) = self.process(endpoint).and_then(|process| process.node.poll_output()) {
            if let Some(power_loss) = self.dies_before_an_output(endpoint.place) {
                return self.crash_as_planned(endpoint, power_loss);
            }
            self.on_output(endpoint, output)?;
        }
        self.observe(endpoint)?;
        let now = self.now;
        let Place { clock, process: Some(process), .. } = &mut self.places[endpoint.place] else { return Ok(()) };
        let time = process.time(clock, now);
        process.check_leadership_transfer(time)?;
        process.end_step(time)?;
        self.plan_next_step(endpoint);
        Ok(())
    }

    pub(super) fn crash_as_planned(&mut self, endpoint: Endpoint, power_loss: bool) -> Verdict {
        self.crash(endpoint.place, power_loss)?;
        S::on_moment(self, endpoint, Moment::Crashed)
    }

    /// `Some` if the process dies before its next output. The value tells whether the machine loses power as well.
    fn dies_before_an_output(&mut self, place: usize) -> Option<bool> {
        let PlannedCrash { point: CrashPoint::AfterOutputs(left), power_loss } =
            self.places[place].trouble.crash.as_mut()?
        else {
            return None;
        };
        match left.checked_sub(1) {
            None => {
                sometimes(Situation::CrashBetweenOutputs);
                Some(*power_loss)
            }
            Some(fewer) => {
                *left = fewer;
                None
            }
        }
    }

    fn plan_next_step(&mut self, endpoint: Endpoint) {
        let now = self.now;
        let slow = self.places[endpoint.place].trouble.slow_until > now;
        let step = self.parameters.step;
        let mut cost = step + self.places[endpoint.place].timing.below(step + 1);
        if slow {
            cost = cost * 20 + self.places[endpoint.place].timing.below(20 * MILLISECOND);
        }
        let Some(process) = self.process(endpoint) else { return };
        process.busy_until = process.busy_until.max(now + cost);
        self.wake_at_deadline(endpoint);
    }

    /// Plans a step for the moment when the process's own clock reaches the node's deadline.
    pub(crate) fn wake_at_deadline(&mut self, endpoint: Endpoint) {
        let Some(Place { clock, process: Some(process), .. }) = self.places.get(endpoint.place) else { return };
        if let Some(deadline) = process.deadline.and_then(|deadline| process.world_time(clock, deadline)) {
            self.wake(endpoint, deadline);
        }
    }

    fn observe(&mut self, endpoint: Endpoint) -> Verdict {
        let Some(process) = self.places[endpoint.place].process.as_mut() else { return Ok(()) };
        let Some(raft) = process.node.raft() else { return Ok(()) };
        let is_elected = self.checkers.on_step(endpoint, raft)?;
        let elected = Moment::Elected(raft.id(), raft.term());
        let leads = (raft.role() == raft::Role::Leader).then(|| raft.term());
        if std::mem::replace(&mut process.leads, leads) != leads && self.parameters.has_leases {
            self.check_leases(endpoint.place)?;
        }
        if is_elected {
            self.stats.elections += 1;
            sometimes(Situation::LeaderElected);
            S::on_moment(self, endpoint, elected)?;
        }
        Ok(())
    }

    /// When a leader is elected, no earlier one has a lease by its own clock.
    fn check_leases(&self, elected: usize) -> Verdict {
        for (at, Place { process, clock, .. }) in self.places_beside(elected) {
            let is_earlier =
                |process: &&Process<S::App>| process.leads.is_some() && process.leads < self.places[elected].leads();
            let Some(process) = process.as_ref().filter(is_earlier) else { continue };
            sometimes(Situation::LeaseRanOutUnseen);
            let (node, now) = (&process.node, process.time(clock, self.now));
            if node.raft().and_then(|raft| raft.leased_index(now)).or(node.read_mark().leased_index(now)).is_some() {
                return Err(Violation::of(
                    "one lease",
                    format!("n{} is elected while n{} has a lease", elected + 1, at + 1),
                ));
            }
        }
        Ok(())
    }

    fn on_output(&mut self, endpoint: Endpoint, output: Output) -> Verdict {
        let now = self.now;
        self.trace_output(endpoint, &output);
        S::on_output(self, endpoint, &output)?;
        match output {
            Output::Datagram { to, bytes } => {
                self.checkers.on_datagram(endpoint, self.places[endpoint.place].settings.cluster_id, &bytes)?;
                let from = self.places[endpoint.place].address;
                let gate = self.process(endpoint).and_then(|process| process.gate.as_mut());
                let bytes = match gate {
                    Some(gate) => gate.seal(bytes),
                    None => bytes,
                };
                S::on_moment(self, endpoint, Moment::SendsDatagram(&bytes))?;
                self.network.send_datagram(now, endpoint.place, from, to, bytes);
            }
            Output::Connect { link, to } => self.network.connect(now, endpoint, link, to),
            Output::Frame { link, lane, bytes } => {
                self.check_frame(endpoint, link, &bytes)?;
                let gate = self.process(endpoint).and_then(|process| process.gate.as_mut());
                let bytes = match gate {
                    Some(gate) => gate.send(link, bytes),
                    None => bytes,
                };
                self.network.send_frame(now, endpoint, link, lane, bytes);
            }
            Output::Close(link) => {
                if let Some(gate) = self.process(endpoint).and_then(|process| process.gate.as_mut()) {
                    gate.forget(link);
                }
                self.network.close(now, endpoint, link);
            }
            Output::Write(write) => {
                let Cluster { places, checkers, .. } = self;
                if let Some(process) = places[endpoint.place].process.as_mut() {
                    let leads = process.node.raft().filter(|raft| raft.role() == raft::Role::Leader);
                    checkers.on_write(endpoint.place, leads.map(raft::Raft::term), &write)?;
                    process.jobs.push(Job::Write(write));
                }
                self.start_writing(endpoint);
            }
            Output::Fetch { group, first, last, bytes_max } => {
                self.stats.fetches += 1;
                let latency = self.parameters.write_latency;
                // Reads from a permanently slow disk take the usual time. Otherwise a leader would never finish reading
                // old entries for its peers.
                let slow_until = Some(self.places[endpoint.place].trouble.slow_disk_until).filter(|at| *at != FOREVER);
                let slow_for = slow_until.map_or(0, |at| at.saturating_sub(self.now)).min(2 * SECOND);
                let delay = self.draw(endpoint.place, latency) + slow_for / 4;
                let wanted = Fetched { group, first, runs: Vec::new() };
                self.try_later(delay, move |cluster| cluster.fetch(endpoint, wanted, last, bytes_max));
            }
            Output::Restore(baseline) => return self.on_restore(endpoint, baseline),
            Output::Apply(runs) => return self.on_apply(endpoint, runs),
            Output::KeepSnapshot(baseline) => {
                self.checkers.stores[endpoint.place].on_snapshot(&baseline);
                self.give_job(endpoint, Job::KeepSnapshot(baseline));
            }
            Output::GiveUpDamaged => self.give_job(endpoint, Job::GiveUpDamaged),
            Output::FreeLog(baseline) => self.give_job(endpoint, Job::FreeLog(baseline)),
            Output::TakeSnapshot { damaged } => {
                if let Some(process) = self.process(endpoint) {
                    process.host.demand_snapshot(damaged);
                }
                self.start_applying(endpoint);
            }
            Output::ReadPiece { to, index, piece } => {
                let delay = self.draw(endpoint.place, self.parameters.write_latency);
                self.later(delay, move |cluster| cluster.read_piece(endpoint, to, index, piece));
            }
            Output::Receive { index, piece } => {
                let delay = self.draw(endpoint.place, self.parameters.apply_latency);
                self.try_later(delay, move |cluster| cluster.receive(endpoint, index, piece));
            }
            Output::Renamed { node, generation } => {
                if let Some(process) = self.process(endpoint) {
                    process.host.change_owner(node, generation);
                }
                self.checkers.on_renamed(endpoint, node)?;
            }
            Output::RememberPeers(peers) => self.give_job(endpoint, Job::RememberPeers(peers)),
            Output::Changed { .. } => {
                if let Some(process) = self.process(endpoint) {
                    process.changes -= 1;
                }
            }
            Output::Event(event) => return self.check_event(endpoint.place, &event),
            Output::Stopped => {
                if let Some(process) = self.process(endpoint) {
                    process.stopped = true;
                }
            }
            // These concern only the scenario.
            Output::Discover | Output::Announce(_) | Output::Message(_) | Output::Durable(_) => {}
            Output::Submitted { .. } | Output::ReadReady { .. } | Output::RefuseRestore => {}
            Output::Lock(_) | Output::LockRefused { .. } | Output::Tenure(_) => {}
        }
        Ok(())
    }

    fn give_job(&mut self, endpoint: Endpoint, job: Job) {
        if let Some(process) = self.process(endpoint) {
            process.jobs.push(job);
        }
        self.start_writing(endpoint);
    }

    fn on_restore(&mut self, endpoint: Endpoint, baseline: Baseline) -> Verdict {
        let Some(process) = self.process(endpoint) else { return Ok(()) };
        let applied = baseline.last.index;
        process.next_apply = applied.next();
        if let Err(error) = process.host.restore(baseline)
            && !self.is_hurt(endpoint.place)
        {
            return Err(Violation::of("storage works", format!("n{}: {error}", endpoint.place + 1)));
        }
        if applied > Index(1) {
            sometimes(Situation::StateFromSnapshot);
            self.checkers.on_restored(endpoint, applied)?;
        }
        self.start_applying(endpoint);
        Ok(())
    }

    fn on_apply(&mut self, endpoint: Endpoint, runs: Vec<Run>) -> Verdict {
        let Cluster { places, checkers, now, .. } = self;
        let Some(process) = places[endpoint.place].process.as_mut() else { return Ok(()) };
        let Some(raft) = process.node.raft() else { return Ok(()) };
        checkers.on_apply((*now, endpoint.place), raft, process.next_apply, &runs)?;
        process.next_apply = runs.last().map_or(process.next_apply, |run| run.last().next());
        process.host.apply(runs);
        self.start_applying(endpoint);
        Ok(())
    }

    fn trace_output(&mut self, endpoint: Endpoint, output: &Output) {
        let (event, word) = match output {
            Output::Datagram { bytes, .. } => (TraceEvent::Datagram, digest(bytes)),
            Output::Frame { bytes, .. } => (TraceEvent::Frame, digest(bytes)),
            Output::Write(write) => (TraceEvent::Write, write.seq.0 ^ write.runs.len() as u64),
            Output::Apply(runs) => (TraceEvent::Apply, runs.first().map_or(0, |run| run.first().0)),
            Output::Connect { link, .. } => (TraceEvent::Connect, link.0),
            Output::Submitted { request, .. } => (TraceEvent::Submitted, request.0),
            Output::ReadReady { request, .. } => (TraceEvent::ReadReady, request.0),
            _ => (TraceEvent::OtherOutput, 0),
        };
        self.trace.event(self.now, event, [endpoint.place as u64, word], || {
            let what = match output {
                Output::Datagram { to, bytes } => format!("datagram of {} bytes to {to}", bytes.len()),
                Output::Frame { link, bytes, .. } => format!("frame of {} bytes on link {}", bytes.len(), link.0),
                other => format!("{other:?}"),
            };
            format!("n{} -> {what}", endpoint.place + 1)
        });
    }
}
