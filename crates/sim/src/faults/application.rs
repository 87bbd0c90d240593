//! Faults of the state machine. It panics on one command on every replica, panics on one replica only, or is not
//! deterministic. This file gives the orders, and [`super::sabotage`] carries them out.

use std::sync::atomic::Ordering;

use slimcluster_core::Index;
use slimcluster_core::base::random::Random;
use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::io::Stage;

use super::sabotage::{Orders, PANIC};
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::SECOND;
use crate::cluster::network::Endpoint;
use crate::load::workload::Build;
use crate::run::parameters::LOG_BYTES_MAX;
use crate::world::World;

/// `World::poison_from` is at most this many entries after the last applied entry.
const POISON_WITHIN: u64 = 30;

impl World {
    pub(crate) fn give_orders(&self, _endpoint: Endpoint, orders: &Orders) {
        if let Some(index) = self.scenario.poison_from {
            orders.poison_from(index);
        }
        #[cfg(feature = "mutants")]
        if self.options.mutant == Some(slimcluster_core::base::mutants::Mutant::ApplyForgets) && _endpoint.place == 0 {
            orders.forget_next();
        }
    }

    /// An upcoming command makes every replica panic, until the operator installs a better build.
    pub(crate) fn poison(&mut self, rng: &mut Random) -> Verdict {
        let formed = (0..self.parameters.nodes).find(|place| self.checkers.stores[*place].cluster().is_some());
        let (None, Some(formed)) = (self.scenario.poison_from, formed) else { return Ok(()) };
        self.checkers.expect_poison(formed)?;
        let from = Index(self.scenario.applied.0 + 1 + rng.below(POISON_WITHIN));
        self.scenario.poison_from = Some(from);
        for process in self.processes() {
            process.app.orders.poison_from(from);
        }
        // If the faults end first, their end already installs the better build.
        self.try_later(SECOND + rng.below(3 * SECOND), |world| match world.scenario.poison_from {
            Some(_) => world.roll_out(),
            None => Ok(()),
        });
        Ok(())
    }

    /// The operator restarts every process with a new build. This build survives the command on which the machine
    /// panicked. After the faults, it also gives more room to logs with a small limit.
    pub(crate) fn roll_out(&mut self) -> Verdict {
        if self.scenario.poison_from.take().is_some() {
            self.check_halted()?;
            self.checkers.lift_poison();
        } else if self.parameters.log_bytes_max == LOG_BYTES_MAX && !self.parameters.ends_upgraded {
            return Ok(());
        }
        for place in 0..self.parameters.nodes {
            if self.parameters.ends_upgraded {
                self.places[place].notes.build = Build::New;
            }
            if self.places[place].process.is_some() {
                self.restart(place, false)?;
            }
        }
        Ok(())
    }

    /// Makes one replica panic on its next command, if this command comes soon. Then the operator restarts the process.
    pub(crate) fn lone_panic(&mut self, place: usize, rng: &mut Random) {
        let Some(process) = &self.places[place].process else { return };
        process.app.orders.panic_next();
        let endpoint = process.endpoint;
        self.checkers.expect_lone_halt(endpoint);
        self.try_later(SECOND / 2 + rng.below(3 * SECOND), move |world| {
            let Some(process) = world.process(endpoint) else { return Ok(()) };
            process.app.orders.panics_next.store(false, Ordering::Relaxed);
            if process.app.orders.has_panicked() {
                world.check_halted()?;
                world.restart(place, false)?;
            }
            Ok(())
        });
    }

    /// A node whose machine has panicked must report the reason and keep everything else running.
    fn check_halted(&self) -> Verdict {
        let mut running = 0;
        let mut halted = 0;
        for process in self.processes() {
            running += 1;
            let is_told = process.inbox.is_empty() && process.app.orders.has_panicked();
            let Some(raft) = process.node.raft().filter(|_| is_told) else { continue };
            halted += 1;
            if raft.commit_index() > process.host.applied().next() {
                sometimes(Situation::CommittedBeyondAHalt);
            }
            match process.node.status().stage {
                Stage::WaitingForMachine { waiting } if waiting.contains(PANIC) => {}
                Stage::WaitingForLeader { .. } | Stage::Stopped { .. } => {}
                stage => {
                    let detail = format!("the machine of n{} has panicked: {stage:?}", process.endpoint.place + 1);
                    return Err(Violation::of("a halt is said", detail));
                }
            }
        }
        if halted > 1 && halted == running {
            sometimes(Situation::EveryReplicaHalted);
        } else if halted == 1 {
            sometimes(Situation::OneReplicaHalted);
        }
        Ok(())
    }
}
