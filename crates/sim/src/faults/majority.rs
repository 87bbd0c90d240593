//! After the faults, a majority of the nodes is healthy and must work, while the others are permanently broken. This
//! module chooses the majority and breaks the others.

use slimcluster_core::NodeId;
use slimcluster_core::base::random::Random;
use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::log::configuration::Configuration;

use super::breakage::Breakage;
use super::budget::DiskHealth;
use crate::checkers::liveness::{Stability, chosen_without_vote};
use crate::checkers::storage::Store;
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::{FOREVER, SECOND};
use crate::run::plan::{Concern, stream};
use crate::run::trace::TraceEvent;
use crate::world::World;
use crate::world::phase::Phase;

/// The number of changes of a permanently flapping connection. No run is long enough for all of them.
const FLAPS: u32 = 1 << 30;
/// A leader notices a broken node after an election timeout. Its clock and its event loop may be slow.
const BREAKAGE_KNOWN_WITHIN: u64 = 2 * SECOND;

impl World {
    /// Heals a majority that has formed a cluster, and breaks the rest. Returns false if there is no such majority.
    pub(crate) fn begin_majority(&mut self) -> Result<bool, Violation> {
        let mut rng = stream(self.seed, Concern::Majority, 0);
        let Some(is_core) = self.choose_core(&mut rng) else {
            sometimes(Situation::NoMajorityFormed);
            return Ok(false);
        };
        self.enter(Phase::Majority);
        self.give_back_locks();
        self.scenario.stability = Stability::default();
        self.scenario.cut_from_leader.clear();
        self.heal_network();
        for place in (0..self.parameters.nodes).filter(|place| is_core[*place]) {
            self.heal_place(place)?;
        }
        let rest =
            (0..self.parameters.nodes).filter(|place| !is_core[*place] && !self.scenario.budget.is_spent(*place));
        let rest: Vec<usize> = rest.collect();
        let breakages = self.parameters.broken.clone();
        self.scenario.is_core = is_core;
        for (place, breakage) in rest.into_iter().zip(breakages) {
            self.break_for_good(place, breakage, &mut rng)?;
        }
        self.besiege_the_majority();
        Ok(true)
    }

    /// Chooses the healthy majority. Leaves out the nodes that cannot work, then random nodes, until as many are left
    /// out as the plan breaks. Returns `None` if no majority can work.
    fn choose_core(&mut self, rng: &mut Random) -> Option<Vec<bool>> {
        self.renew_budget();
        let nodes = self.parameters.nodes;
        let configuration = (0..nodes).find_map(|place| self.checkers.configuration(place))?;
        // A change that is under way, or begins soon, may need a voter that is about to break.
        let is_asked = self.processes().any(|process| process.changes > 0);
        let mut logged = self.checkers.stores.iter().filter_map(|store| store.accepted_log().configuration());
        let changes = |configuration: &Configuration| {
            let is_surplus = (1..configuration.voters().count()).contains(&configuration.voters_wanted());
            configuration.is_joint() || is_surplus || chosen_without_vote(configuration).next().is_some()
        };
        if changes(configuration) || logged.any(changes) || is_asked {
            return None;
        }
        let voters = configuration.voters().count();
        if voters < configuration.voters_wanted() && voters < nodes {
            // The leader may give a vote to a node that is about to break. Then the healthy nodes are no majority.
            return None;
        }
        let minority = (voters - 1) / 2;
        self.scenario.quorum = voters - minority;
        let can_work = |place: usize| {
            let is_voter = self.checkers.stores[place].node().is_some_and(|node| configuration.is_voter(node));
            let is_whole =
                *self.scenario.budget.health(place) == DiskHealth::Whole && self.places[place].notes.harm.is_none();
            is_voter && is_whole && self.checkers.stores[place].is_formed()
        };
        let mut is_core: Vec<bool> = (0..nodes).map(can_work).collect();
        let rest = voters - is_core.iter().filter(|is_core| **is_core).count();
        if rest > minority {
            return None;
        }
        let mut to_break = self.parameters.broken.len().min(minority).saturating_sub(rest);
        while to_break > 0 {
            let place = rng.below(nodes as u64) as usize;
            to_break -= usize::from(std::mem::replace(&mut is_core[place], false));
        }
        Some(is_core)
    }

    /// Whether a change of the voters has taken the majority from the healthy nodes. The leader may give a vote to a
    /// node that has just broken, because it cannot know that yet. Later, such a change is a fault of the leader.
    pub(crate) fn has_lost_its_premise(&self) -> bool {
        let stores = &self.checkers.stores[..self.parameters.nodes];
        let core = stores.iter().zip(&self.scenario.is_core).filter(|(_, is_core)| **is_core);
        let core: Vec<NodeId> = core.filter_map(|(store, _)| store.node()).collect();
        let latest = stores.iter().filter_map(|store| {
            let log = store.accepted_log();
            Some((log.last().0, log.configuration()?))
        });
        let latest = latest.max_by_key(|(last, _)| *last);
        self.now <= self.scenario.phase_began + BREAKAGE_KNOWN_WITHIN
            && latest.is_some_and(|(_, configuration)| !configuration.is_quorum(|voter| core.contains(&voter)))
    }

    fn break_for_good(&mut self, place: usize, breakage: Breakage, rng: &mut Random) -> Verdict {
        self.trace.event(self.now, TraceEvent::MajorityBroken, [place as u64, breakage as u64], || {
            format!("n{} is permanently broken: {breakage:?}", place + 1)
        });
        self.note_leader(place, Situation::LeaderBrokenForGood);
        let core: Vec<usize> = (0..self.parameters.nodes).filter(|other| self.scenario.is_core[*other]).collect();
        let out = |others: &[usize]| others.iter().map(|other| (place, *other)).collect::<Vec<_>>();
        let into = |others: &[usize]| others.iter().map(|other| (*other, place)).collect::<Vec<_>>();
        match breakage {
            Breakage::Crashed | Breakage::PoweredOff => {
                self.places[place].trouble.is_held_down = true;
                self.crash(place, breakage == Breakage::PoweredOff)?;
            }
            Breakage::Deaf => self.set_cuts(&into(&core), true),
            Breakage::Mute => self.set_cuts(&out(&core), true),
            Breakage::CutOff => self.set_cuts(&[out(&core), into(&core)].concat(), true),
            Breakage::CutFromSome => {
                let some: Vec<usize> = core.into_iter().filter(|_| rng.chance(1, 2)).collect();
                self.set_cuts(&[out(&some), into(&some)].concat(), true);
            }
            Breakage::CutFromLeader => self.scenario.cut_from_leader.push((place, rng.chance(1, 2))),
            Breakage::Flapping => {
                self.flap([out(&core), into(&core)].concat(), FLAPS, rng.fork(0), Phase::Majority);
            }
            Breakage::Frozen => {
                // A process that is down cannot be frozen. Keep it down instead.
                self.places[place].trouble.is_held_down = self.places[place].process.is_none();
                self.pause_until(place, FOREVER, true);
            }
            Breakage::SlowDisk => self.places[place].trouble.slow_disk_until = FOREVER,
            Breakage::StuckDisk => self.places[place].trouble.stuck_disk_until = FOREVER,
            Breakage::SlowNode => self.places[place].trouble.slow_until = FOREVER,
            Breakage::CrashLoop => {
                self.places[place].trouble.crash_loop = u32::MAX;
                self.restart(place, rng.chance(1, 2))?;
            }
        }
        Ok(())
    }

    /// Cuts the nodes with [`Breakage::CutFromLeader`] off from the leader that the majority follows.
    pub(crate) fn cut_from_leader(&mut self, leader: NodeId) {
        let leads = |store: &Store| store.node() == Some(leader);
        let Some(leader) = self.checkers.stores.iter().position(leads) else { return };
        for (place, both_ways) in self.scenario.cut_from_leader.clone() {
            self.set_cuts(&[(leader, place), (place, leader)][..1 + usize::from(both_ways)], true);
        }
    }
}
