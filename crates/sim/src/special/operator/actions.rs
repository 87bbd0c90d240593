//! Carries out the steps of a plan, and remembers what the operator has asked for.

use std::collections::BTreeSet;

use slimcluster_core::io::{Change, Input, RequestId, Unchanged};
use slimcluster_core::log::configuration::Configuration;
use slimcluster_core::{Durability, NodeId};

use super::faults::Ailment;
use super::step::{Step, Verb};
use super::swaps::SwapCheck;
use crate::checkers::{Verdict, Violation};
use crate::cluster::Place;
use crate::cluster::clock::{MILLISECOND, SECOND};
use crate::run::parameters::NODES_MAX;
use crate::run::trace::TraceEvent;
use crate::special::fleet::{Fleet, Pod};

/// A node answers each request of the operator within this time, also without a leader.
const ANSWERS_WITHIN: u64 = 60 * SECOND;
/// A leader knows by then that a node has ended, and gives it no vote.
const END_KNOWN_WITHIN: u64 = SECOND;
/// The longest pause between two nodes of a zone that fails or returns.
const ZONE_PAUSE_MAX: u64 = 15 * SECOND;

pub(super) struct Operator<'a> {
    pub fleet: &'a mut Fleet,
    /// The nodes that the operator has started, and has neither removed nor scaled away.
    pub members: BTreeSet<usize>,
    /// The voters that the operator has chosen, with a positive answer.
    pub chosen: Vec<usize>,
    /// These, and the nodes of later requests with an unknown outcome.
    pub perhaps_chosen: Vec<usize>,
}

/// Founds the cluster of the plan, takes its steps, and brings all nodes back.
pub(in crate::special) fn operate(fleet: &mut Fleet) -> Verdict {
    let steps = fleet.parameters.steps.clone();
    let mut operator = Operator::found(fleet, 1)?;
    steps.iter().try_for_each(|step| operator.take(step))?;
    operator.check_restart()
}

impl<'a> Operator<'a> {
    pub(super) fn found(fleet: &'a mut Fleet, timeout_factor: u32) -> Result<Self, Violation> {
        let parameters = fleet.parameters.clone();
        let pod = Pod { seeds: (0..NODES_MAX).collect(), follows_pods: fleet.rng.chance(1, 2), ..Pod::default() };
        for place in fleet.add(NODES_MAX, parameters.founders(), Durability::Fsync, &pod) {
            let Place { name, settings, .. } = &mut fleet.places[place];
            *name = format!("n{}", place + 1);
            settings.returns = !parameters.passing.contains(&(place + 1));
            let is_in_new_zone = parameters.has_new_zone && place >= parameters.nodes;
            let zone = if is_in_new_zone { Some(parameters.zones) } else { place.checked_rem(parameters.zones) };
            settings.zone = zone.map(|zone| format!("z{}", zone + 1));
            settings.timeout_factor = timeout_factor;
        }
        fleet.scenario.swaps = Some(SwapCheck::default());
        let members: Vec<usize> = (0..parameters.nodes).collect();
        for nodes in [parameters.founders(), parameters.nodes] {
            fleet.start(&members[..nodes], SECOND);
            fleet.serve(&members[..nodes], &[])?;
            // Empty nodes would otherwise found a second cluster while the first one is down.
            fleet.places.iter_mut().for_each(|place| place.settings.node_count = 0);
        }
        Ok(Operator { fleet, members: members.into_iter().collect(), chosen: Vec::new(), perhaps_chosen: Vec::new() })
    }

    pub(super) fn take(&mut self, step: &Step) -> Verdict {
        let fleet = &mut *self.fleet;
        fleet.trace.event(fleet.now, TraceEvent::OperatorStep, [step.verb as u64, 0], || format!("operator: {step}"));
        fleet.stats.faults.count("operator-step");
        let numbers = &step.numbers[..];
        let number = numbers.first().copied().unwrap_or_default();
        let members: Vec<usize> = numbers.iter().copied().filter(|place| self.members.contains(place)).collect();
        match step.verb {
            Verb::Stop => self.stop(&members)?,
            Verb::StopInTurn => members.iter().try_for_each(|&place| self.stop(&[place]))?,
            Verb::Kill => members.iter().try_for_each(|&place| fleet.crash(place, false))?,
            Verb::PowerOff => members.iter().try_for_each(|&place| fleet.crash(place, true))?,
            Verb::Start => self.start(numbers)?,
            Verb::Drain => {
                for place in members {
                    self.ask(place, Input::HandOver { request: RequestId(0) })?;
                }
            }
            Verb::ScaleDown => {
                self.stop(&members)?;
                for place in members {
                    if self.empty_if_spare(place)? {
                        self.give_up(place);
                    }
                }
            }
            Verb::Remove => members.into_iter().try_for_each(|place| self.remove(place))?,
            Verb::Replace => {
                for place in members {
                    self.fleet.crash(place, false)?;
                    self.empty_if_spare(place)?;
                    self.start(&[place])?;
                }
            }
            Verb::Choose => {
                let ids: BTreeSet<NodeId> = members.iter().filter_map(|place| self.id(*place)).collect();
                let members = members.into_iter().filter(|place| self.id(*place).is_some()).collect();
                self.set_voters(Change::Voters(ids.into_iter().collect()), members)?;
            }
            Verb::Voters => self.set_voters(Change::KeepVoters(number as u32), Vec::new())?,
            Verb::Wait => fleet.run_for(number as u64 * SECOND)?,
            Verb::Check => self.check_health(&members)?,
            Verb::FailZone | Verb::StartZone => {
                for place in self.members_in_zones_of(numbers) {
                    if step.verb == Verb::FailZone {
                        self.fleet.crash(place, true)?
                    } else {
                        self.start(&[place])?
                    }
                    self.fleet.pause(ZONE_PAUSE_MAX)?;
                }
            }
            Verb::Cut => numbers.iter().filter(|other| **other != number).for_each(|&other| self.cut(number, other)),
            Verb::Trouble => {
                if let Some((&place, &ailment)) = numbers.first().zip(fleet.rng.pick(Ailment::ALL)) {
                    self.afflict(place, ailment)?;
                }
            }
            Verb::Heal => self.heal(numbers)?,
        }
        self.fleet.pause(100 * MILLISECOND)
    }

    /// Starts the nodes that are down, within a second. A passing disk is gone, if the cluster can spare it.
    pub(super) fn start(&mut self, places: &[usize]) -> Verdict {
        for &place in places {
            if self.fleet.node(place).is_none() {
                self.suspend_trouble(place);
            }
            if self.fleet.node(place).is_none() && self.is_passing(place) {
                self.empty_if_spare(place)?;
            }
        }
        self.members.extend(places);
        self.fleet.start(places, SECOND);
        self.fleet.run_for(SECOND)?;
        self.renew_trouble();
        Ok(())
    }

    /// A real host ends a stop that waits too long for the disk or for apply. The simulated one does not.
    fn stop(&mut self, places: &[usize]) -> Verdict {
        places.iter().for_each(|&place| self.suspend_trouble(place));
        self.fleet.stop(places)
    }

    /// The order is random. A node without a zone stands alone.
    fn members_in_zones_of(&mut self, places: &[usize]) -> Vec<usize> {
        let zones: Vec<String> = places.iter().filter_map(|place| self.zone(*place)).collect();
        let is_inside = |it: &usize| places.contains(it) || self.zone(*it).is_some_and(|zone| zones.contains(&zone));
        let mut inside: Vec<usize> = self.members.iter().copied().filter(is_inside).collect();
        self.fleet.rng.shuffle(&mut inside);
        inside
    }

    fn remove(&mut self, place: usize) -> Verdict {
        let Some(id) = self.id(place) else { return Ok(()) };
        match self.change(Change::Remove(id))? {
            Some(Ok(())) => {
                self.stop(&[place])?;
                self.fleet.empty_disks(place);
                self.give_up(place);
            }
            Some(Err(Unchanged::Unknown(_))) => self.chosen.retain(|chosen| *chosen != place),
            _ => {}
        }
        Ok(())
    }

    fn set_voters(&mut self, change: Change, chosen: Vec<usize>) -> Verdict {
        match self.change(change)? {
            Some(Ok(())) => (self.perhaps_chosen, self.chosen) = (chosen.clone(), chosen),
            Some(Err(Unchanged::Unknown(_))) => {
                self.chosen.clear();
                self.perhaps_chosen.extend(chosen);
            }
            _ => {}
        }
        Ok(())
    }

    /// Asks a random node for a change. Returns its answer, or `None` if no node runs.
    fn change(&mut self, change: Change) -> Result<Option<Result<(), Unchanged>>, Violation> {
        let running = self.running();
        let Some(&place) = self.fleet.rng.pick(&running) else { return Ok(None) };
        self.ask(place, Input::Change { request: RequestId(0), change })
    }

    fn ask(&mut self, place: usize, request: Input) -> Result<Option<Result<(), Unchanged>>, Violation> {
        self.fleet.scenario.answer = None;
        if self.fleet.tell(place, request) {
            self.fleet.wait("the operator gets an answer", ANSWERS_WITHIN, |fleet| {
                fleet.scenario.answer.is_none().then(|| format!("n{} gives none", place + 1))
            })?;
        }
        Ok(self.fleet.scenario.answer.take())
    }

    /// Empties the disk of a stopped node, unless some log needs the node for its majority. Returns whether it has.
    fn empty_if_spare(&mut self, place: usize) -> Result<bool, Violation> {
        self.fleet.run_for(END_KNOWN_WITHIN)?;
        let others = || (0..NODES_MAX).filter(|other| *other != place);
        let remains = |voter: NodeId| others().any(|other| self.id(other) == Some(voter));
        let stores = &self.fleet.checkers.stores[..NODES_MAX];
        let logs = stores.iter().filter(|store| store.is_formed());
        let mut configurations = logs.filter_map(|store| store.accepted_log().configuration());
        let is_spare = configurations.all(|configuration: &Configuration| configuration.is_quorum(remains));
        if is_spare {
            self.fleet.empty_disks(place);
        }
        Ok(is_spare)
    }

    fn give_up(&mut self, place: usize) {
        self.members.remove(&place);
        self.chosen.retain(|chosen| *chosen != place);
    }

    /// The id on the disk of a place.
    pub(super) fn id(&self, place: usize) -> Option<NodeId> {
        self.fleet.checkers.stores[place].node()
    }

    pub(super) fn is_passing(&self, place: usize) -> bool {
        !self.fleet.places[place].settings.returns
    }

    pub(super) fn zone(&self, place: usize) -> Option<String> {
        self.fleet.places[place].settings.zone.clone()
    }

    pub(super) fn running(&self) -> Vec<usize> {
        self.members.iter().copied().filter(|place| self.fleet.node(*place).is_some()).collect()
    }
}
