//! The promise that a swap for zones does no harm.
//!
//! One run cannot suffer every loss. So the check compares the old and the new voters on paper, by the true state of
//! the machines and links. It has two premises. The number of voters is odd, and at least three: two voters in two
//! zones survive less than in one. And a fault counts only if the leader has had the time to learn of it.

use slimcluster_core::LogId;
use slimcluster_core::health::Cause;
use slimcluster_core::log::configuration::{Configuration, Standing};
use slimcluster_core::raft::{Fitness, Role};

use super::faults::Ailment;
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::SECOND;
use crate::run::parameters::NODES_MAX;
use crate::special::fleet::Fleet;

pub const SWAP_DOES_NO_HARM: &str = "a swap does no harm";

/// A learner needs 3 s to notice a silent link, and as long to tell the leader.
const FAULT_KNOWN_WITHIN: u64 = 10 * SECOND;
/// A node's end, or its own finding, is known by then.
const NEWS_KNOWN_WITHIN: u64 = 2 * SECOND;

#[derive(Default)]
pub(crate) struct SwapCheck {
    /// When each place last ran without being unfit.
    last_sound: [u64; NODES_MAX],
    /// When a node was last stopping. That forces changes which look like swaps.
    last_stop: u64,
    checked: LogId,
}

impl SwapCheck {
    pub(in crate::special) fn on_step(fleet: &mut Fleet, place: usize) -> Verdict {
        let (Some(check), Some(process)) = (&mut fleet.scenario.swaps, &fleet.places[place].process) else {
            return Ok(());
        };
        let Some(raft) = process.node.raft() else { return Ok(()) };
        if raft.fitness() != Fitness::Unfit {
            check.last_sound[place] = fleet.now;
        }
        if process.is_stopping {
            check.last_stop = fleet.now;
        }
        let entry = raft.configured_at();
        if raft.role() != Role::Leader || entry.term != raft.term() || entry == check.checked {
            return Ok(());
        }
        check.checked = entry;
        if fleet.now < check.last_stop + NEWS_KNOWN_WITHIN {
            return Ok(());
        }
        let truth = Truth { last_sound: check.last_sound, fleet };
        truth.harm_of(raft.configuration()).map_or(Ok(()), |harm| Err(Violation::of(SWAP_DOES_NO_HARM, harm)))
    }
}

/// The machines and links, with the faults that are old enough.
struct Truth<'a> {
    fleet: &'a Fleet,
    last_sound: [u64; NODES_MAX],
}

impl Truth<'_> {
    /// `None` if the configuration begins no swap for zones, or a harmless one.
    fn harm_of(&self, joint: &Configuration) -> Option<String> {
        let Fleet { places, checkers, .. } = self.fleet;
        // A voter whose disk was emptied has no place.
        let with = |standing| -> Vec<usize> {
            let standing_of = |place: usize| Some(joint.get(checkers.stores[place].node()?)?.standing);
            (0..NODES_MAX).filter(|place| standing_of(*place) == Some(standing)).collect()
        };
        let (&[old], &[new]) = (&with(Standing::Demoting)[..], &with(Standing::Incoming)[..]) else { return None };
        let merits =
            |place: usize| (joint.chosen_voters().contains(&places[place].name), places[place].settings.returns);
        let count = joint.voters().count();
        if merits(old) != merits(new) || count < 3 || count.is_multiple_of(2) {
            return None;
        }
        let swap = format!("n{} takes the vote of n{}", new + 1, old + 1);
        // All nodes refuse new data while the memory of a voter is full.
        if self.has(new, Ailment::OfHost(Cause::MemoryFull), NEWS_KNOWN_WITHIN + SECOND) {
            return Some(format!("{swap}, although its memory is full"));
        }
        let [before, after] = [old, new].map(|voter| [with(Standing::Voter), vec![voter]].concat());
        let zone_of = |place: usize| {
            (0..NODES_MAX).filter(|it| places[*it].settings.zone == places[place].settings.zone).collect()
        };
        let mut losses = (0..NODES_MAX).flat_map(|place| [vec![place], zone_of(place)]);
        let fatal = losses.find(|lost| self.survives(&before, count, lost) && !self.survives(&after, count, lost))?;
        let names = |places: &[usize]| Vec::from_iter(places.iter().map(|place| format!("n{}", place + 1))).join(" ");
        let working: Vec<usize> = after.into_iter().filter(|place| self.works(*place)).collect();
        Some(format!(
            "{swap}, so the loss of {} is now fatal. Of {count} voters, {} work",
            names(&fatal),
            names(&working)
        ))
    }

    /// Whether a remaining voter has links to a majority of the `count` voters.
    fn survives(&self, voters: &[usize], count: usize, lost: &[usize]) -> bool {
        let remaining = || voters.iter().copied().filter(|place| !lost.contains(place) && self.works(*place));
        remaining().any(|one| remaining().filter(|other| !self.is_cut(one, *other)).count() > count / 2)
    }

    fn works(&self, place: usize) -> bool {
        self.fleet.now < self.last_sound[place] + NEWS_KNOWN_WITHIN
            && !self.has(place, Ailment::HungDisk, FAULT_KNOWN_WITHIN)
    }

    fn has(&self, place: usize, ailment: Ailment, time: u64) -> bool {
        let patient = self.fleet.scenario.faults.patient.filter(|it| it.place == place && it.ailment == ailment);
        patient.and_then(|it| it.since).is_some_and(|since| since + time <= self.fleet.now)
    }

    fn is_cut(&self, one: usize, other: usize) -> bool {
        // A process that is younger than the cut has never had the link.
        let starts =
            [one, other].into_iter().filter_map(|place| Some(self.fleet.places[place].process.as_ref()?.began));
        let known_until = starts.fold(self.fleet.now.saturating_sub(FAULT_KNOWN_WITHIN), u64::max);
        let mut cuts = self.fleet.scenario.faults.cuts.iter();
        cuts.any(|(ends, since)| [[one, other], [other, one]].contains(ends) && *since <= known_until)
    }
}
