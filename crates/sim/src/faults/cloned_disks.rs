//! Cloned disks: a node is rolled back, or a second process with its id runs on another machine.
//!
//! Only a peer that has met a later process of the node can notice a clone. So the model covers the clones that *every*
//! peer can notice. As soon as this is no longer so, the operator replaces the clone by an empty disk. The checkers
//! demand that a process on a clone sends no Raft message under the old id.

use slimcluster_core::NodeId;
use slimcluster_core::base::random::Random;
use slimcluster_core::base::situations::{Situation, sometimes, uncounted};
use slimcluster_wal::inspect;

use super::budget::DiskHealth;
use crate::checkers::storage::Store;
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::SECOND;
use crate::cluster::disk::SimDisk;
use crate::run::trace::TraceEvent;
use crate::world::World;
use crate::world::phase::Phase;

impl World {
    /// Clones a disk between two processes, and plans a start from the clone. Returns false if the disk is not sound.
    pub(crate) fn clone_disk(&mut self, source: usize, mut rng: Random) -> Result<bool, Violation> {
        if !self.may_clone() || !self.scenario.budget.may_hurt(source) {
            return Ok(false);
        }
        self.restart(source, true)?;
        let copy = (self.places[source].disks().map(SimDisk::image), self.checkers.stores[source].clone());
        let target = if rng.chance(1, 2) { source } else { rng.below(self.parameters.nodes as u64) as usize };
        self.try_later(SECOND + rng.below(8 * SECOND), move |world| world.start_from(copy, source, target));
        Ok(true)
    }

    fn may_clone(&mut self) -> bool {
        self.renew_budget();
        let is_sound = |place| *self.scenario.budget.health(place) == DiskHealth::Whole && !self.is_repairing(place);
        let is_time = self.scenario.phase == Phase::Faults
            && self.scenario.has_formed
            && !self.has_namesakes()
            && !self.is_state_harmed();
        is_time && self.checkers.outdated().is_none() && (0..self.parameters.nodes).all(is_sound)
    }

    fn start_from(&mut self, copy: ([SimDisk; 2], Store), source: usize, target: usize) -> Verdict {
        let ([disk, state_disk], store) = copy;
        let Some(node) = store.node().filter(|_| self.may_clone() && self.is_noticed(&disk, target)) else {
            return Ok(());
        };
        sometimes(if source == target { Situation::DiskRolledBack } else { Situation::DiskCloned });
        self.trace.event(self.now, TraceEvent::DiskCloned, [target as u64, 0], || {
            format!("n{} gets a clone of {node:?}", target + 1)
        });
        self.crash(target, true)?;
        self.places[target].disk.replace_by(&disk);
        self.places[target].state_disk.replace_by(&state_disk);
        self.checkers.on_copied(target, store, node);
        self.scenario.budget.replace(target);
        self.note_quorum();
        self.plan_start(target);
        Ok(())
    }

    /// Whether all other nodes know durably of a process that is later than the last one on this disk.
    fn is_noticed(&self, disk: &SimDisk, place: usize) -> bool {
        let read = |disk: SimDisk| {
            let found = uncounted(|| inspect(disk.mount(), &mut |_| {})).ok()?;
            Some(((found.identity.node, found.identity.generation), found.peers))
        };
        let Some(((node, generation), _)) = read(disk.fork_without_faults()) else { return false };
        let knows = |other: usize| {
            read(self.places[other].disk.image()).is_some_and(|((own, _), peers)| {
                own == node
                    || peers.iter().any(|peer| peer.id == node && peer.generation > generation && peer.nonce.0 > 0)
            })
        };
        self.is_configured_everywhere(node, place)
            && (0..self.parameters.nodes).filter(|other| *other != place).all(knows)
    }

    /// A node forgets the peers outside its configuration.
    fn is_configured_everywhere(&self, node: NodeId, except: usize) -> bool {
        let has = |store: &Store| store.accepted_log().configuration().is_some_and(|found| found.contains(node));
        (0..self.parameters.nodes).all(|place| place == except || has(&self.checkers.stores[place]))
    }

    /// Replaces a clone that is outside the model now. A start raises its generation.
    pub(crate) fn watch_clone(&mut self, starts: Option<usize>) -> Verdict {
        let Some((place, node)) = self.checkers.outdated() else { return Ok(()) };
        let is_unnoticed = starts == Some(place) && !self.is_noticed(&self.places[place].disk, place);
        if is_unnoticed || !self.is_configured_everywhere(node, place) {
            self.crash(place, true)?;
            self.replace_disk(place);
        }
        Ok(())
    }
}
