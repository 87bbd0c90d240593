//! The effects of the second cluster on ours, and the checks that the two clusters never mix.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;

use slimcluster_core::base::random::Random;
use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::io::{Event, Input, MemberState, Output, Stage};
use slimcluster_core::machine::{Host, Typed};
use slimcluster_core::node::Node;
use slimcluster_core::wire::message::PeerMessage;
use slimcluster_core::{Durability, NodeId};

use super::cluster::{Kind, Presence};
use crate::checkers::{Verdict, Violation};
use crate::cluster::Settings;
use crate::cluster::clock::MILLISECOND;
use crate::cluster::network::Endpoint;
use crate::faults::budget::DiskHealth;
use crate::load::register_machine::{MACHINE, Registers};
use crate::world::phase::Phase;
use crate::world::{App, World};

impl World {
    pub(crate) fn add_strangers(&mut self) {
        let Some(strangers) = &self.scenario.strangers else { return };
        let count = strangers.places();
        let settings = Settings { cluster_id: strangers.cluster_id(), ..Settings::new(count, Durability::Fsync) };
        for number in 1..=count {
            let place = self.add_place(settings.clone());
            self.places[place].name = format!("s{number}");
            self.places[place].address.set_ip(Ipv4Addr::new(10, 77, 0, number as u8).into());
        }
    }

    /// Starts the second cluster, lets it meet ours, or restarts one of its nodes.
    pub(crate) fn meet_strangers(&mut self, rng: &mut Random) -> Verdict {
        let are_working = self.idle_stranger().is_none();
        let Some(strangers) = &mut self.scenario.strangers else { return Ok(()) };
        match (strangers.presence, strangers.kind) {
            (Presence::Awaited, Kind::Foreigners) => {
                strangers.presence = Presence::Met;
                self.stranger_places().try_for_each(|place| self.start_now(place))
            }
            (Presence::Awaited, Kind::Namesakes) => {
                let mut places = 0..self.parameters.nodes;
                let is_formed = |place: usize| {
                    self.checkers.stores[place].is_formed() && *self.scenario.budget.health(place) == DiskHealth::Whole
                };
                if !places.all(is_formed) {
                    return Ok(());
                }
                strangers.presence = Presence::Apart;
                self.cut_off_strangers(true);
                self.stranger_places().try_for_each(|place| self.start_now(place))
            }
            (Presence::Apart, _) => {
                if are_working {
                    sometimes(Situation::NamesakesMet);
                    strangers.presence = Presence::Met;
                    self.cut_off_strangers(false);
                }
                Ok(())
            }
            (Presence::Met, _) => self.restart_stranger(rng),
            (Presence::Gone, _) => Ok(()),
        }
    }

    pub(crate) fn has_namesakes(&self) -> bool {
        let strangers = self.scenario.strangers.as_ref();
        strangers.is_some_and(|strangers| strangers.kind == Kind::Namesakes && strangers.presence != Presence::Gone)
    }

    /// The faults are over. Namesakes that have no cluster yet leave, because they would join ours.
    pub(crate) fn end_unformed_namesakes(&mut self) -> Verdict {
        self.check_strangers()?;
        let Some(strangers) = &mut self.scenario.strangers else { return Ok(()) };
        if strangers.kind == Kind::Foreigners || strangers.presence == Presence::Met {
            return Ok(());
        }
        strangers.presence = Presence::Gone;
        self.stranger_places().try_for_each(|place| self.crash(place, false))
    }

    /// No node may count a node of the other cluster as a voter.
    pub(crate) fn check_strangers(&self) -> Verdict {
        let Some(strangers) = &self.scenario.strangers else { return Ok(()) };
        for (node, is_theirs) in self.nodes_of_both() {
            let Some(raft) = node.raft() else { continue };
            if let Some(voter) = raft.configuration().voters().find(|voter| strangers.ids.contains(voter) != is_theirs)
            {
                let detail = format!("node {} counts {voter}, which is of another cluster", node.id());
                return Err(Violation::of("clusters never mix", detail));
            }
        }
        Ok(())
    }

    /// After the last fault, the second cluster must work, and no node may list a member of the other cluster.
    pub(crate) fn missing_to_strangers(&self) -> Option<String> {
        let strangers = self.scenario.strangers.as_ref().filter(|strangers| strangers.presence == Presence::Met)?;
        for (node, is_theirs) in self.nodes_of_both() {
            let mut members = node.members().into_iter().filter(|member| member.state <= MemberState::Suspect);
            if let Some(member) = members.find(|member| strangers.ids.contains(&member.id) != is_theirs) {
                return Some(format!("node {} lists {}, which is of another cluster", node.id(), member.name));
            }
        }
        self.idle_stranger().map(|place| format!("n{} of the second cluster is not working", place + 1))
    }

    /// Returns the addresses of the second cluster that our nodes find among their seeds, once the two clusters can
    /// talk to each other. After the faults, the operator removes those of namesakes.
    pub(crate) fn stranger_addresses(&self) -> impl Iterator<Item = SocketAddr> {
        let have_met = self.scenario.strangers.as_ref().is_some_and(|strangers| strangers.presence == Presence::Met);
        let are_listed = have_met && (self.scenario.phase == Phase::Faults || !self.has_namesakes());
        self.places[self.stranger_places()].iter().filter(move |_| are_listed).map(|place| place.address)
    }

    /// Checks a message if it goes from one cluster to the other.
    pub(crate) fn check_said_across(&self, from: Endpoint, to: Option<Endpoint>, message: &PeerMessage) -> Verdict {
        let is_across =
            to.is_some_and(|to| to.place < self.places.len() && self.is_stranger(to) != self.is_stranger(from));
        match &self.scenario.strangers {
            Some(strangers) if is_across => strangers.check_said(message),
            _ => Ok(()),
        }
    }

    pub(crate) fn check_seen_across(&self, at: Endpoint, event: &Event) -> Verdict {
        self.scenario.strangers.as_ref().map_or(Ok(()), |strangers| strangers.check_seen(self.is_stranger(at), event))
    }

    pub(crate) fn is_stranger(&self, endpoint: Endpoint) -> bool {
        self.stranger_places().contains(&endpoint.place)
    }

    /// A stranger has a state machine, but no clients.
    pub(crate) fn new_stranger(&mut self, host: &mut Host, node: NodeId) -> Result<App, String> {
        self.scenario.strangers.iter_mut().for_each(|strangers| strangers.ids.extend([node]));
        host.register(MACHINE, Box::new(Typed::<Registers>::new())).map_err(|error| error.to_string())?;
        Ok(App::default())
    }

    pub(crate) fn on_output_of_stranger(&mut self, at: Endpoint, output: &Output) -> Verdict {
        match output {
            Output::Discover => {
                let found = Input::Discovered(self.places.iter().rev().map(|place| place.address).collect());
                self.later(MILLISECOND, move |world| world.deliver(at, found));
            }
            Output::Renamed { node, .. } => {
                self.scenario.strangers.iter_mut().for_each(|strangers| strangers.ids.extend([*node]));
            }
            Output::Event(event) => self.check_seen_across(at, event)?,
            _ => {}
        }
        Ok(())
    }

    fn stranger_places(&self) -> Range<usize> {
        self.parameters.nodes..self.places.len()
    }

    /// Each running node, and whether it belongs to the second cluster.
    fn nodes_of_both(&self) -> impl Iterator<Item = (&Node, bool)> {
        let processes = self.places.iter().flat_map(|place| &place.process);
        processes.map(|process| (&process.node, self.is_stranger(process.endpoint)))
    }

    fn idle_stranger(&self) -> Option<usize> {
        self.stranger_places().find(|place| self.status(*place).is_none_or(|status| status.stage != Stage::Working))
    }

    /// Restarts a node of the second cluster. In half of the cases, this node swaps addresses with one of ours.
    fn restart_stranger(&mut self, rng: &mut Random) -> Verdict {
        self.check_strangers()?;
        let theirs = self.parameters.nodes + rng.below(self.stranger_places().len() as u64) as usize;
        let ours = rng.below(self.parameters.nodes as u64) as usize;
        if rng.chance(1, 2) {
            sometimes(Situation::AddressOfAnotherCluster);
            self.restart(ours, false)?;
            let address = self.places[ours].address;
            self.places[ours].address = std::mem::replace(&mut self.places[theirs].address, address);
        }
        self.crash(theirs, rng.chance(1, 3))?;
        self.start_now(theirs)
    }

    fn cut_off_strangers(&mut self, cut: bool) {
        for theirs in self.stranger_places() {
            for ours in 0..self.parameters.nodes {
                self.set_cuts(&[(ours, theirs), (theirs, ours)], cut);
            }
        }
    }
}
