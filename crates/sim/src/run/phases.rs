//! The phases of a run. First, faults occur under load. Then a majority is healthy, while the rest is permanently
//! broken. Then all nodes are healthy. At last all nodes lose power, restart, and are checked.

use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::io::Stage;
use slimcluster_core::{Index, LogTime};

use crate::checkers::liveness::Served;
use crate::checkers::{Verdict, Violation, liveness};
use crate::cluster::clock::{MILLISECOND, SECOND};
use crate::cluster::disk::DiskFaults;
use crate::cluster::network::NetworkFaults;
use crate::cluster::trouble::Trouble;
use crate::load::workload::Wanted;
use crate::run::parameters::LOG_BYTES_MAX;
use crate::run::trace::TraceEvent;
use crate::world::Process;
use crate::world::phase::Phase;
use crate::world::{Trial, World};

/// A working majority must keep its leader for this long, about twelve of the longest election timeouts.
const STABLE_FOR: u64 = 5 * SECOND;
/// The load continues for this long after everything is healed.
const LOAD_AFTER: u64 = 4 * SECOND;
/// After the faults, everything must work within this time. A member that was declared dead takes longest, because such
/// members are tried again one at a time, about every ten seconds.
const SETTLED_WITHIN: u64 = 75 * SECOND;
/// The length of the phase without load. The log must not grow in this time.
const QUIET_FOR: u64 = 60 * SECOND;
/// After the quiet phase, every node must serve a write and a read within this time.
const SERVED_WITHIN: u64 = 2 * SECOND;
/// Everything must work within this time after the cold restart.
const RESTARTED_WITHIN: u64 = 30 * SECOND;
/// A cluster without a quorum is watched for this long, so that any wrong behaviour can show.
const RUINED_FOR: u64 = 10 * SECOND;
/// An upper bound for reading an entry back and applying it.
const REPLAY_OF_AN_ENTRY: u64 = 10 * MILLISECOND;
/// The interval between two checks whether a phase can end.
const LOOK: u64 = 100 * MILLISECOND;

impl World {
    /// Enters the next phase if the present one can end.
    pub(crate) fn on_phase(&mut self) -> Verdict {
        let Trial { phase, applied_before, .. } = self.scenario;
        let replay = replay_time(applied_before);
        self.trace.event(self.now, TraceEvent::PhaseEnd, [phase as u64, 0], || format!("end of phase {phase:?}?"));
        match phase {
            Phase::Faults if self.is_spared() => {
                let detail = "not every node knows of a cluster, and nothing has gone wrong";
                return Err(Violation::of("liveness of forming", detail));
            }
            Phase::Faults if self.now < self.scenario.faults_until => {}
            Phase::Faults => {
                self.end_faults();
                self.roll_out()?;
                self.end_unformed_namesakes()?;
                if self.begin_majority()? {
                    self.try_later(LOOK, World::on_phase);
                } else {
                    self.heal_all()?;
                }
            }
            Phase::Majority if self.has_lost_its_premise() => self.heal_all()?,
            Phase::Majority => {
                if self.majority_is_done()? {
                    if !self.scenario.stability.is_settled() {
                        sometimes(Situation::LedFromOutside);
                    }
                    self.heal_all()?;
                } else {
                    self.try_later(LOOK, World::on_phase);
                }
            }
            Phase::Healed => {
                self.scenario.phase = Phase::Settling;
                self.give_back_locks();
                self.try_later(LOOK, World::on_phase);
            }
            Phase::Settling | Phase::Restarted if self.scenario.budget.exceeded_at().is_some() => {
                match self.scenario.phase {
                    _ if self.now <= self.scenario.phase_began + RUINED_FOR => {}
                    // The restart checks each store: recovery must find all acknowledged data or name a damaged file.
                    Phase::Settling => self.restart_all()?,
                    _ => self.scenario.phase = Phase::Done,
                }
                self.try_later(LOOK, World::on_phase);
            }
            Phase::Settling => match self.missing() {
                None if self.parameters.quiet_minute && !self.scenario.was_quiet => {
                    self.enter(Phase::Quiet);
                    self.try_later(QUIET_FOR, World::on_phase);
                }
                None => {
                    self.stats.settled_after = self.now - self.scenario.phase_began;
                    self.restart_all()?;
                    self.try_later(LOOK, World::on_phase);
                }
                missing if self.scenario.was_quiet => self.look_again(missing, SERVED_WITHIN)?,
                missing => self.look_again(missing, SETTLED_WITHIN + replay)?,
            },
            // After short faults, the deadline for forming the cluster may come only now.
            Phase::Quiet if self.now < self.scenario.phase_began + QUIET_FOR => {}
            Phase::Quiet => {
                // The leader may still remove nodes that no longer exist, and a deadline may pass. It may have waited
                // for a node that lacked the state machine, until the leader removed this node.
                let own = 2 * (self.changes() - self.scenario.changes_before) + u64::from(self.scenario.had_deadline);
                if self.scenario.applied.0 > self.scenario.applied_before.0 + own {
                    let detail = format!("the log grew from {applied_before} to {} by itself", self.scenario.applied);
                    return Err(Violation::of("troubles leave no trace", detail));
                }
                if self.deadline().is_some() {
                    return Err(Violation::of("deadlines come", "one is still to come after a minute"));
                }
                self.check_no_problem_is_left()?;
                self.check_stores_at_rest()?;
                self.scenario.was_quiet = true;
                self.enter(Phase::Settling);
                self.try_later(LOOK, World::on_phase);
            }
            Phase::Restarted => match self.missing() {
                None => {
                    self.stats.restarted_after = self.now - self.scenario.phase_began;
                    self.audit()?;
                    self.scenario.phase = Phase::Done;
                }
                missing => self.look_again(missing, RESTARTED_WITHIN + replay)?,
            },
            Phase::Done => {}
        }
        Ok(())
    }

    fn look_again(&mut self, missing: Option<String>, limit: u64) -> Verdict {
        if self.now > self.scenario.phase_began + limit {
            return Err(Violation::of("convergence", missing.unwrap_or_default()));
        }
        self.ask_for_service(&vec![true; self.parameters.nodes]);
        self.ask_for_coordination()?;
        self.ask_on_disk();
        self.try_later(LOOK, World::on_phase);
        Ok(())
    }

    /// Asks each of these nodes for a write and then a read, unless it has already served them in this phase.
    fn ask_for_service(&mut self, places: &[bool]) {
        for place in (0..self.parameters.nodes).filter(|place| places[*place]) {
            let auditor = self.parameters.clients + place;
            let wanted = match self.scenario.served[place] {
                _ if self.scenario.clients[auditor].busy => continue,
                Served { write: false, .. } => Wanted::Command,
                Served { read: false, .. } => Wanted::Read,
                Served { .. } => continue,
            };
            self.submit(auditor, place, wanted);
        }
    }

    /// Checks that the majority works in time and keeps its leader. Returns true once both held for long enough.
    fn majority_is_done(&mut self) -> Result<bool, Violation> {
        let is_core = self.scenario.is_core.clone();
        if self.stats.majority_after == 0 {
            let processes: Vec<Option<&Process>> = self.ours().iter().map(|place| place.process.as_ref()).collect();
            let is_slow: Vec<bool> = self.ours().iter().map(|place| place.trouble.is_slow(self.now)).collect();
            let is_core = &is_core[..];
            let served = &self.scenario.served[..];
            let quorum = self.scenario.quorum;
            let majority = liveness::Majority { is_core, served, is_slow: &is_slow, network: &self.network, quorum };
            let is_late = self.now
                > self.scenario.phase_began + liveness::WORKS_WITHIN + replay_time(self.scenario.applied_before);
            let missing = if is_late { liveness::missing_at_last } else { liveness::missing };
            match missing(&processes, &majority) {
                None => {
                    self.stats.majority_after = self.now - self.scenario.phase_began;
                    self.scenario.majority_until = self.now.max(self.links_are_new()) + STABLE_FOR;
                }
                Some(missing) if is_late => {
                    return Err(Violation::of("liveness of a majority", missing));
                }
                Some(_) => self.ask_for_service(is_core),
            }
        }
        self.check_leader(&is_core)?;
        if let Some(attacker) = &self.scenario.attacker {
            attacker.check_held(&self.network, self.now, self.scenario.phase_began, &is_core)?;
        }
        Ok(self.stats.majority_after > 0 && self.now >= self.scenario.majority_until)
    }

    /// Once a working majority follows one of its own nodes, this leader must stay until the phase ends. The check
    /// waits until no process knows a higher term, because a candidate with a higher term may still depose the leader.
    /// It also waits until the majority can answer. A node that has dialled the leader in vain waits for some seconds.
    fn check_leader(&mut self, is_core: &[bool]) -> Verdict {
        if self.stats.majority_after == 0 || self.now < self.links_are_new() {
            return Ok(());
        }
        let core = || {
            let places = self.ours().iter().zip(is_core).filter(|(_, is_core)| **is_core);
            places.flat_map(|(place, _)| &place.process)
        };
        let rafts = core().filter_map(|process| process.node.raft());
        let views: Vec<_> = rafts.map(|raft| (raft.id(), raft.leader().map(|leader| (leader, raft.term())))).collect();
        if !self.scenario.stability.is_settled()
            && let Some((_, Some((leader, term)))) = views.first()
            && views.iter().all(|(_, view)| *view == Some((*leader, *term)))
            && views.iter().any(|(viewer, _)| viewer == leader)
            && core().all(|process| process.node.status().stage == Stage::Working)
            && self.processes().filter_map(|process| process.node.raft()).all(|raft| raft.term() <= *term)
        {
            self.scenario.stability.settle(*leader, *term);
            self.cut_from_leader(*leader);
        }
        views.into_iter().try_for_each(|(viewer, view)| self.scenario.stability.on_view(viewer, view))
    }

    /// The time at which the nodes have given up all connections that hang because of an earlier fault.
    fn links_are_new(&self) -> u64 {
        self.scenario.phase_began + self.parameters.network.stall_max.max(NetworkFaults::HEALTHY.stall_max)
    }

    fn heal_all(&mut self) -> Verdict {
        self.check_strangers()?;
        self.enter(Phase::Healed);
        self.heal_network();
        if let Some(attacker) = &mut self.scenario.attacker {
            attacker.withdraw(self.now, &mut self.network);
        }
        for place in 0..self.parameters.nodes {
            self.heal_place(place)?;
        }
        self.try_later(LOAD_AFTER, World::on_phase);
        Ok(())
    }

    /// Begins a phase after the faults. Only operations that begin from now on count for this phase.
    pub(crate) fn enter(&mut self, phase: Phase) {
        self.scenario.phase = phase;
        self.log_bytes_max = LOG_BYTES_MAX;
        self.scenario.phase_began = self.now;
        self.scenario.applied_before = self.scenario.applied;
        self.scenario.changes_before = self.changes();
        self.scenario.had_deadline = self.deadline().is_some();
        self.scenario.served.fill(Served::default());
    }

    fn deadline(&self) -> Option<LogTime> {
        self.processes().filter_map(|process| process.host.deadline()).min()
    }

    pub(crate) fn heal_network(&mut self) {
        self.network.heal(self.now);
        self.network.faults = NetworkFaults::HEALTHY;
    }

    pub(crate) fn heal_place(&mut self, place: usize) -> Verdict {
        let now = self.now;
        for disk in self.places[place].disks() {
            disk.set_faults(DiskFaults::default());
            disk.limit_space(None);
            disk.use_up_descriptors(0);
        }
        self.places[place].trouble = Trouble::default();
        self.places[place].clock.freeze(now, false);
        let Some(process) = self.places[place].process.as_ref() else {
            // Start sooner than the fault had planned.
            self.places[place].notes.start_planned = false;
            self.plan_start(place);
            return Ok(());
        };
        process.app.orders.withdraw();
        if process.stopped || process.is_stopping || process.app.has_failed_machine() {
            // The process is about to end anyway, and waiting for that would only take time.
            return self.restart(place, false);
        }
        let endpoint = process.endpoint;
        self.thaw(place);
        self.thaw_replica(endpoint);
        self.wake(endpoint, now);
        Ok(())
    }

    fn restart_all(&mut self) -> Verdict {
        self.enter(Phase::Restarted);
        (0..self.parameters.nodes).try_for_each(|place| self.restart(place, true))
    }
}

/// An upper bound for replaying the log on a node that applies one entry at a time. Pass the length that the log had
/// before the phase. Otherwise new load would postpone the deadline forever.
pub(crate) fn replay_time(log: Index) -> u64 {
    log.0 * REPLAY_OF_AN_ENTRY
}
