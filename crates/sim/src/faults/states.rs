//! Faults of the machine on disk: an operator deletes its files, or its disk damages them.
//!
//! Some node must keep a state that the others can fetch. So only one state is harmed at a time, and only while all
//! logs are whole. No disk is destroyed until that state is sound again. Worlds in which the operator changes the
//! voters have no such faults, because the harmed node could become the only one with a command.

use slimcluster_core::base::random::Random;

use super::budget::DiskHealth;
use super::one_fault::FaultClass;
use crate::checkers::Violation;
use crate::world::World;

/// The reason why the state of a place may be unusable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Harm {
    /// The files are damaged, noticed or not.
    Damaged,
    /// The files are sound, but may lack commands that the snapshot of the node covers.
    Replaced,
}

impl World {
    /// Returns false if the fault is not allowed now, or there is nothing to hit.
    pub(crate) fn harm_state(&mut self, place: usize, class: FaultClass, rng: &mut Random) -> Result<bool, Violation> {
        self.renew_budget();
        let is_whole = |place| *self.scenario.budget.health(place) == DiskHealth::Whole && !self.is_repairing(place);
        let is_allowed =
            self.scenario.has_formed && self.scenario.budget.may_hurt(place) && self.checkers.outdated().is_none();
        if !is_allowed || self.is_state_harmed() || !(0..self.parameters.nodes).all(is_whole) {
            return Ok(false);
        }
        let disk = self.places[place].state_disk.clone();
        self.places[place].notes.harm = if class == FaultClass::LostState {
            self.restart(place, rng.chance(1, 2))?;
            disk.replace();
            Some(Harm::Replaced)
        } else {
            let hit = if rng.chance(1, 2) { disk.rot(rng) } else { disk.break_sector(rng) };
            hit.map(|_| Harm::Damaged)
        };
        Ok(self.is_state_harmed())
    }

    pub(crate) fn is_state_harmed(&self) -> bool {
        self.ours().iter().any(|place| place.notes.harm.is_some())
    }
}
