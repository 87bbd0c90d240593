//! Upgrades: two builds of the state machine share a cluster. The operator deploys the new build one node at a time,
//! and sometimes goes back to the old one. A new key is rolled out in the same way.
//!
//! The operator waits until a node is ready before the next one. A node goes back only while another node works
//! with the old build, because nothing that needs the new build can be in force then.

use slimcluster_core::base::situations::{Situation, sometimes};

use crate::checkers::{Verdict, Violation};
use crate::cluster::node::keys::STEPS;
use crate::load::workload::Build;
use crate::run::trace::TraceEvent;
use crate::world::{Place, World};

impl World {
    /// Deploys the other build at `place`, if the operator may do so now.
    pub(crate) fn deploy(&mut self, place: usize) -> Verdict {
        for place in &mut self.places[..self.parameters.nodes] {
            if is_ready(place) {
                place.notes.announced = Some(place.notes.build);
            }
        }
        let is_settled = self.ours().iter().all(|place| place.notes.announced == Some(place.notes.build));
        if !is_settled || !is_ready(&self.places[place]) {
            return Ok(());
        }
        // The cluster does not wait for a node that it has removed, or is about to remove.
        let removes = self.processes().any(|process| process.changes > 0);
        let holds_back = |place: &Place| place.notes.build == Build::Old && is_ready(place) && !removes;
        self.places[place].notes.build = match self.places[place].notes.build {
            Build::Old => Build::New,
            Build::New if self.ours().iter().any(holds_back) => {
                sometimes(Situation::BackToTheOldBuild);
                Build::Old
            }
            Build::New => return Ok(()),
        };
        self.places[place].notes.was_upgraded = true;
        self.trace.event(
            self.now,
            TraceEvent::BuildChanged,
            [place as u64, self.places[place].notes.build as u64],
            || format!("n{} gets the {:?} build", place + 1, self.places[place].notes.build),
        );
        self.restart(place, false)
    }

    /// Whether commands that need the new build may be in force, although this node has the old one. The cluster does
    /// not wait for a node that was removed. This node may have been removed, or may have gone back to the old build
    /// because another node still had it, which was then removed.
    pub(crate) fn is_outdated(&self, place: usize) -> bool {
        let has_upgraded = self.ours().iter().any(|place| place.notes.was_upgraded);
        self.places[place].notes.build == Build::Old && has_upgraded && !self.checkers.has_only_founders(place)
    }

    /// The operator takes the next step of a key change on one node, and restarts it. All nodes take a step before any
    /// of them takes the next one.
    pub(crate) fn change_key(&mut self) -> Result<bool, Violation> {
        let next = (0..self.parameters.nodes).min_by_key(|place| self.places[*place].key_steps);
        let Some(place) = next.filter(|_| self.parameters.has_keys) else { return Ok(false) };
        self.places[place].key_steps += 1;
        if self.places[place].key_steps.is_multiple_of(STEPS) {
            sometimes(Situation::OldKeyGone);
        }
        self.restart(place, false)?;
        Ok(true)
    }

    /// The operator reads the reason why apply has halted on a node, and deploys the new build there.
    pub(crate) fn upgrade(&mut self, place: usize) -> Verdict {
        sometimes(Situation::RemovedNodeOutdated);
        self.places[place].notes.build = Build::New;
        self.restart(place, false)
    }
}

fn is_ready(place: &Place) -> bool {
    place.process.as_ref().is_some_and(|process| process.node.status().ready)
}
