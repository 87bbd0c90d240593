//! Damaged disks: when the damage shows, and how the operator reacts.
//!
//! The disk knows its correct contents. [`super::budget`] knows how many disks may be destroyed.
//! [`crate::checkers::storage`] knows what the store has confirmed. This module combines the three. It does not know
//! how a store finds damage.

use slimcluster_core::NodeId;
use slimcluster_core::base::random::Random;
use slimcluster_core::base::situations::{Situation, sometimes, uncounted};
use slimcluster_core::base::types::StoreId;
use slimcluster_core::log::storage::{Damaged, Recovered};
use slimcluster_wal::{Damage, FreshIds, Wal, WalError};

use super::budget::DiskHealth;
use super::one_fault::FaultClass;
use crate::checkers::configurations::check_quorum;
use crate::checkers::storage::Store;
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::SECOND;
use crate::cluster::disk::Stray;
use crate::cluster::network::Endpoint;
use crate::run::parameters::CLUSTER_ID;
use crate::run::trace::TraceEvent;
use crate::world::phase::Phase;
use crate::world::{Notes, Place, World};

/// The files of the log start with this prefix, and their names sort in the order of the log.
const LOG_FILES: &str = "log-";

impl World {
    /// Once every vote belongs to a node that exists, the next disks may be destroyed. So a run may destroy all disks,
    /// one after the other.
    pub(crate) fn renew_budget(&mut self) {
        let configuration = (0..self.parameters.nodes).find_map(|place| self.checkers.configuration(place));
        let Some(configuration) = configuration.filter(|configuration| !configuration.is_joint()) else { return };
        let nodes: Vec<NodeId> =
            self.checkers.stores.iter().take(self.parameters.nodes).filter_map(Store::node).collect();
        let has_all = self.scenario.budget.exceeded_at().is_none() && self.checkers.outdated().is_none();
        if has_all && configuration.voters().all(|voter| nodes.contains(&voter)) {
            if (0..self.parameters.nodes).any(|place| *self.scenario.budget.health(place) == DiskHealth::Replaced) {
                sometimes(Situation::DiskReplacedForGood);
            }
            self.scenario.budget.renew();
        }
    }

    /// Notes the time at which no quorum of the voters was left.
    pub(crate) fn note_quorum(&mut self) {
        let configuration = (0..self.parameters.nodes).find_map(|place| self.checkers.configuration(place));
        let places = (0..self.parameters.nodes)
            .filter(|place| !self.scenario.budget.is_lost(*place) && !self.checkers.is_outdated(*place));
        let nodes: Vec<NodeId> = places.filter_map(|place| self.checkers.stores[place].node()).collect();
        let violation = |count| Violation::of("quorum", count);
        if configuration.is_some_and(|voters| check_quorum(voters, |voter| nodes.contains(&voter), violation).is_err())
        {
            self.scenario.budget.exceed(self.now);
        }
    }

    /// Returns false if the budget does not allow the damage, or there is nothing to hit.
    pub(crate) fn hurt_disk(&mut self, place: usize, class: FaultClass, rng: &mut Random) -> Result<bool, Violation> {
        self.renew_budget();
        // With an empty disk, a node may join the other cluster of the same name.
        let is_busy = self.is_repairing(place) || self.checkers.outdated().is_some() || self.is_state_harmed();
        if !self.scenario.has_formed || self.has_namesakes() || !self.scenario.budget.may_hurt(place) || is_busy {
            return Ok(false);
        }
        let newest = class == FaultClass::BitRot && rng.chance(1, 4);
        if newest {
            // Stop the process first, because its next record in the log would reveal that the newest batch is damaged.
            self.restart(place, true)?;
        }
        let disk = &self.places[place].disk;
        let hit = match class {
            FaultClass::BitRot if newest => disk.rot_newest(rng),
            FaultClass::BitRot => disk.rot(rng),
            FaultClass::BadSector => disk.break_sector(rng),
            FaultClass::PhantomWrite | FaultClass::MisdirectedWrite => {
                let is_phantom = class == FaultClass::PhantomWrite;
                disk.stray_next_sync(if is_phantom { Stray::Phantom } else { Stray::Misdirected });
                Some("the next write".to_owned())
            }
            _ => {
                sometimes(Situation::WipedVoter);
                self.crash(place, rng.chance(1, 2))?;
                self.replace_disk(place);
                return Ok(true);
            }
        };
        let Some(hit) = hit else { return Ok(false) };
        self.scenario.budget.hurt(place);
        self.trace.event(self.now, TraceEvent::Damage, [place as u64, class as u64], || {
            format!("n{}: {class} hits {hit}", place + 1)
        });
        Ok(true)
    }

    /// Runs before a damaged store is opened. Repairs and counts the one kind of damage that no single node can notice
    /// (see the top of this file). The store itself must find all other damage.
    pub(crate) fn judge_wounds(&mut self, place: usize) {
        if *self.scenario.budget.health(place) != DiskHealth::Wounded || !self.places[place].disk.is_wounded() {
            return;
        }
        let fresh = FreshIds { node: NodeId(0), store: StoreId(0) };
        // The real start cuts off the damaged end, even if a fault then stops it.
        let copy = self.places[place].disk.fork_without_faults();
        let opened = uncounted(|| Wal::open(copy.mount(), self.wal_options(), CLUSTER_ID, fresh));
        let Ok((_, recovered)) = opened else { return };
        let store = &self.checkers.stores[place];
        let log = self.places[place].disk.stores().pop_first().unwrap_or_default() + LOG_FILES;
        let is_at_the_end = store.lacks_only_the_last_batch(&recovered)
            || store.lacks_only_an_end(&recovered) && self.places[place].disk.is_astray_to_the_end(&log);
        if store.clone().on_opened(&recovered).is_err() && is_at_the_end {
            sometimes(Situation::LastBatchRotten);
            self.places[place].disk.heal();
            self.scenario.budget.exclude(place);
        }
    }

    /// Whether `error` is the right answer to a damaged disk: it reports damage or a bad sector, and names the file.
    pub(crate) fn is_wound(&self, place: usize, error: &WalError) -> bool {
        let is_wounded =
            *self.scenario.budget.health(place) == DiskHealth::Wounded && self.places[place].disk.is_wounded();
        is_wounded && names_a_file(error)
    }

    pub(crate) fn is_repairing(&self, place: usize) -> bool {
        self.places[place].disk.stores().len() > 1
    }

    /// A new store beside a damaged one counts like an empty disk.
    pub(crate) fn note_repair(&mut self, place: usize, recovered: &Recovered) -> Verdict {
        let Some(Damaged::Store { reason, .. }) = recovered.damaged.last() else { return Ok(()) };
        let before = self.checkers.stores[place].durable_identity();
        if before.is_some_and(|before| before.store == recovered.identity.store) {
            return Ok(());
        }
        if *self.scenario.budget.health(place) != DiskHealth::Wounded {
            return Err(Violation::of("recovery", format!("n{} leaves a sound store: {reason}", place + 1)));
        }
        sometimes(Situation::StoreBegunBesideDamage);
        // The new store has another folder for its machines.
        self.places[place].state_disk.replace();
        self.places[place].notes.damaged = self.checkers.stores[place].node();
        self.renew_budget();
        self.checkers.on_replaced(place);
        self.scenario.budget.replace(place);
        self.note_quorum();
        Ok(())
    }

    /// A false alarm would cost a snapshot and a leadership transfer, and send the operator after a sound disk.
    pub(crate) fn check_found_damage(&self, place: usize, reason: &str) -> Verdict {
        let disk = &self.places[place].disk;
        if *self.scenario.budget.health(place) == DiskHealth::Wounded || self.is_hurt(place) || disk.is_dead() {
            return Ok(());
        }
        Err(Violation::of("sound files verify", format!("n{}: {reason}", place + 1)))
    }

    /// A damaged store is given up only after it has lost its vote.
    pub(crate) fn check_given_up(&self, place: usize) -> Verdict {
        let Place { process, notes: Notes { damaged, .. }, .. } = &self.places[place];
        let raft = process.as_ref().and_then(|process| process.node.raft());
        if raft.zip(*damaged).is_some_and(|(raft, old)| raft.configuration().is_voter(old)) {
            return Err(Violation::of("a needed store stays", format!("n{} gives up {damaged:?}, a voter", place + 1)));
        }
        Ok(())
    }

    /// The node stays down, or the operator replaces its disk and starts a new node.
    pub(crate) fn lose_store(&mut self, place: usize, error: &WalError) {
        self.renew_budget();
        sometimes(Situation::DamagedStoreRefused);
        self.trace.event(self.now, TraceEvent::StoreRefused, [place as u64, 0], || {
            format!("n{} is refused its store: {error}", place + 1)
        });
        self.scenario.budget.lose(place);
        self.note_quorum();
        if self.scenario.phase == Phase::Faults && !self.has_namesakes() && self.places[place].rng.chance(1, 2) {
            self.replace_disk(place);
        }
    }

    pub(crate) fn replace_disk(&mut self, place: usize) {
        self.trace.event(self.now, TraceEvent::DiskEmptied, [place as u64, 0], || {
            format!("n{} gets an empty disk", place + 1)
        });
        self.empty_disks(place);
        self.scenario.budget.replace(place);
        self.note_quorum();
        self.plan_start(place);
    }

    /// A supervisor restarts a process that has stopped because of its disk.
    pub(crate) fn restart_soon(&mut self, endpoint: Endpoint) {
        let delay = self.places[endpoint.place].rng.below(2 * SECOND);
        self.restart_after(delay, endpoint);
    }

    pub(crate) fn note_space(&self, place: usize, is_full: bool) {
        sometimes(match (is_full, self.places[place].leads().is_some()) {
            (true, true) => Situation::NoRoomAtLeader,
            (true, false) => Situation::NoRoomAtFollower,
            (false, _) => Situation::RoomAgain,
        });
    }

    /// Stops and restarts a node whose store has failed.
    pub(crate) fn on_storage_failed(&mut self, endpoint: Endpoint) {
        if let Some(process) = self.process(endpoint) {
            process.stopped = true;
        }
        self.note_leader(endpoint.place, Situation::DiskOfALeaderFailed);
        self.restart_soon(endpoint);
    }
}

fn names_a_file(error: &WalError) -> bool {
    matches!(error, WalError::Damaged(Damage { file, .. }) | WalError::Io { file, .. } if !file.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_that_names_no_file_is_found() {
        let refused = |file: &str| WalError::Io {
            directory: "n1".to_owned(),
            file: file.to_owned(),
            operation: "read",
            source: std::io::Error::other("bad sector"),
        };
        assert!(names_a_file(&refused("hard_state")));
        assert!(!names_a_file(&refused("")));
        assert!(!names_a_file(&WalError::NoStore { directory: "n1".to_owned() }), "no damage");
    }
}
