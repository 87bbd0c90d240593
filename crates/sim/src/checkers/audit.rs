//! Checks that need the whole world: messages, disks, and the end of a run. At the end, every node must work, and no
//! acknowledged entry may be missing.

use bytes::Bytes;
use slimcluster_core::io::{LinkId, Problem, ProblemKind};
use slimcluster_core::situations::uncounted;
use slimcluster_core::types::StoreId;
use slimcluster_core::wire::{Assembler, decode_peer_message};
use slimcluster_core::{GroupId, Index, NodeId};
use slimcluster_wal::{FreshIds, Wal};

use super::configurations::check_quorum;
use super::liveness::not_converged;
use super::{Verdict, Violation};
use crate::run::parameters::CLUSTER_ID;
use crate::world::World;
use crate::world::network::Endpoint;
use crate::world::node::process::Process;
use crate::world::phase::Phase;

/// Longer messages carry commands or entries. To save time, the checkers do not see them.
const BODY_BYTES_MAX: usize = 512;
/// At least this many acknowledgements lie between two checks of the disks.
const APART: u64 = 32;
/// The distance between checks grows by one for every `APART_SHARE` acknowledgements: a check reads the whole log.
const APART_SHARE: u64 = 4;

impl World {
    /// Decodes a message that a node sends, and shows it to the checkers.
    pub(crate) fn check_frame(&mut self, endpoint: Endpoint, link: LinkId, frame: &Bytes) -> Verdict {
        let assembled = Assembler::default().push(frame).ok().flatten();
        let Some(assembled) = assembled.filter(|assembled| assembled.body.len() <= BODY_BYTES_MAX) else {
            // A long message, or a part of one.
            self.overhear_frame(frame, None);
            return Ok(());
        };
        let Ok(message) = decode_peer_message(assembled) else {
            let detail = format!("n{} sends {} bytes that nobody can read", endpoint.place + 1, frame.len());
            return Err(Violation::of("messages", detail));
        };
        self.overhear_frame(frame, Some(&message));
        let receiver = self.network.other_end(endpoint, link);
        self.check_said_to_stranger(receiver, &message)?;
        let peer = receiver.and_then(|receiver| Some((receiver.place, self.process(receiver)?.node.id())));
        let Some(node) = self.process(endpoint).map(|process| process.node.id()) else { return Ok(()) };
        self.checkers.on_message((endpoint.place, node), link, peer, &message)
    }

    /// Checks that a majority would still hold an acknowledged entry if every machine lost power now.
    ///
    /// [`crate::checkers::storage`] trusts what the store reports. This check opens copies of the disks instead. That
    /// costs a hundred times more, so only some acknowledgements are checked.
    pub(crate) fn check_media(&mut self, place: usize, index: Index, chain: u64) -> Verdict {
        if self.stats.acknowledged < self.next_media_check {
            return Ok(());
        }
        self.next_media_check = self.stats.acknowledged + APART + self.stats.acknowledged / APART_SHARE;
        self.stats.media_checks += 1;
        let Some(configuration) = self.checkers.configuration_at(place, index) else { return Ok(()) };
        let holds = |place: &usize| {
            let store = &self.checkers.stores[*place];
            // A damaged disk may have lost the entry. It only had to hold the entry before the damage.
            let is_hurt = self.places.get(*place).is_none_or(|place| place.disk.is_wounded());
            if is_hurt {
                store.durable_log().holds(index, chain)
            } else {
                uncounted(|| self.medium_holds(*place, index, chain))
            }
        };
        let mut holders = Vec::new();
        let mut verdict = Ok(());
        for place in 0..self.checkers.stores.len() {
            let voter = self.checkers.stores[place].node().filter(|node| configuration.is_voter(*node));
            holders.extend(voter.filter(|_| holds(&place)));
            verdict = check_quorum(
                configuration,
                |node| holders.contains(&node),
                |count| {
                    Violation::of(
                        "quorum durability",
                        format!("{index} was acknowledged, the media of {count} hold it"),
                    )
                },
            );
            // A quorum is enough, so do not open the other disks.
            if verdict.is_ok() {
                break;
            }
        }
        verdict
    }

    fn medium_holds(&self, place: usize, index: Index, chain: u64) -> bool {
        let fresh = FreshIds { node: NodeId(0), store: StoreId(0) };
        let image = self.places[place].disk.image();
        let Ok((wal, recovered)) = Wal::open(image.mount(), self.wal_options(), CLUSTER_ID, fresh) else {
            return false;
        };
        let baseline = recovered.log.baseline();
        if index <= baseline.last.index {
            // The hash of the baseline covers all entries before it.
            return index < baseline.last.index || baseline.chain == chain;
        }
        let fetched = wal.reader().fetch(GroupId::DEFAULT, index, index, 1);
        fetched.is_ok_and(|fetched| fetched.runs.first().and_then(|run| run.chain_at(index)) == Some(chain))
    }

    /// Returns a reason why the cluster does not work yet, or `None` if it works.
    pub(crate) fn missing(&self) -> Option<String> {
        let processes: Vec<Option<&Process>> = self.places.iter().map(|place| place.process.as_ref()).collect();
        let is_lost: Vec<bool> = (0..self.parameters.nodes).map(|place| self.budget.is_lost(place)).collect();
        if let Some(missing) = not_converged(&processes, &is_lost) {
            return Some(missing);
        }
        if let Some(missing) = self.attacker.as_ref().and_then(|attacker| attacker.missing(&self.network)) {
            return Some(missing);
        }
        if let Some(place) = (0..self.parameters.nodes).find(|place| !is_lost[*place] && self.is_repairing(*place)) {
            return Some(format!("n{} has not given up its damaged store", place + 1));
        }
        if let Some(missing) = self.missing_to_strangers() {
            return Some(missing);
        }
        if let Some(missing) = self.missing_coordination().or_else(|| self.missing_on_disk()) {
            return Some(missing);
        }
        let members = self.served.iter().enumerate().filter(|(place, _)| !is_lost[*place]);
        let mut waiting = members.filter_map(|(place, served)| Some((place, served.missing()?)));
        waiting.next().map(|(place, what)| format!("no fresh {what} was served at n{}", place + 1))
    }

    /// A minute after the last fault, a node may report only what is still true.
    pub(crate) fn check_no_problem_is_left(&self) -> Verdict {
        let has_lost_nodes = (0..self.parameters.nodes).any(|place| self.budget.is_lost(place));
        let may_last = |problem: &&Problem| match problem.kind {
            ProblemKind::FewVoters => true,
            ProblemKind::WrongDate | ProblemKind::DatesDiffer => {
                self.places.iter().any(|place| !place.clock.shows_the_date())
            }
            ProblemKind::OtherCluster => self.has_namesakes(),
            ProblemKind::VoterSilent | ProblemKind::VoterStopped => has_lost_nodes,
            _ => false,
        };
        for process in self.places.iter().flat_map(|place| &place.process) {
            if let Some(problem) = process.node.status().problems.iter().find(|problem| !may_last(problem)) {
                let detail = format!("n{} still reports: {problem}", process.endpoint.place + 1);
                return Err(Violation::of("troubles leave no trace", detail));
            }
        }
        Ok(())
    }

    /// Checks that every node of the cluster holds all acknowledged entries, and that all nodes have the same state.
    pub(crate) fn audit(&mut self) -> Verdict {
        self.check_strangers()?;
        let states = self.places.iter().flat_map(|place| &place.process).map(|process| {
            let mut state = Vec::new();
            process.host.write_snapshot(&mut state).map(|()| state)
        });
        let states = states
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| Violation::of("equal replicas", error.to_string()))?;
        if states.windows(2).any(|pair| pair[0] != pair[1]) {
            return Err(Violation::of("equal replicas", "the states of two nodes differ after the same entries"));
        }
        for place in (0..self.parameters.nodes).filter(|place| !self.budget.is_lost(*place)) {
            if let Some(process) = &self.places[place].process {
                self.workload.audit(process.endpoint)?;
            }
            self.checkers.audit(place)?;
        }
        self.stats.changes = self.changes();
        self.records.searched.check()?;
        self.audit_on_disk()?;
        self.audit_stores()?;
        self.workload.finish()
    }

    /// How often the cluster has changed its configuration.
    pub(crate) fn changes(&self) -> u64 {
        (0..self.parameters.nodes).map(|place| self.checkers.changes(place)).max().unwrap_or_default()
    }

    /// Whether an operation that began at `began` shows that the cluster works in the present phase.
    pub(crate) fn is_fresh(&self, began: u64) -> bool {
        self.phase != Phase::Faults && began >= self.phase_began
    }
}
