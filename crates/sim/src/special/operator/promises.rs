//! The promises about health and about restarts.

use slimcluster_core::health::Cause;
use slimcluster_core::io::{Stage, Status};

use super::actions::Operator;
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::{MILLISECOND, SECOND};
use crate::run::parameters::NODES_MAX;
use crate::special::fleet::Fleet;

pub const GREEN_IS_TRUE: &str = "green is true";
pub const RED_SAYS_WHY: &str = "red says why";
/// The first part of the promise that a restart changes nothing for long.
pub const CHOSEN_VOTERS_VOTE: &str = "chosen voters vote";
/// Its second part.
pub const VOTES_LAST: &str = "votes rest on lasting disks";
/// Its third part.
pub const VOTES_SPREAD: &str = "votes spread over the zones";

/// A cluster that can work does so within this time. Members that were declared dead are tried about every 10 s.
const WORKS_WITHIN: u64 = 30 * SECOND;
/// A working cluster has settled after this time, in which the leader repeats its report about the voters.
const SETTLES_WITHIN: u64 = 6 * SECOND;
/// Health shows a cut link or a troubled node by then. A hung apply takes longest, with 10 s.
const FAULTS_SHOW_WITHIN: u64 = 12 * SECOND;
/// The votes are in their places by then. A voter that never returns keeps its vote for a minute.
const VOTES_RETURN_WITHIN: u64 = 90 * SECOND;
/// A leader that has a vote to move does so within this time.
const AT_REST_AFTER: u64 = 8 * SECOND;

impl Operator<'_> {
    /// Tests the promise about green health or the one about red health, whichever applies.
    pub(super) fn check_health(&mut self, victims: &[usize]) -> Verdict {
        let has_faults = !self.fleet.scenario.faults.is_empty();
        if has_faults {
            self.fleet.run_for(FAULTS_SHOW_WITHIN)?;
        }
        let works = self.works()?;
        if works {
            self.fleet.run_for(SETTLES_WITHIN)?;
        }
        let running = self.running();
        let is_green = |place: &&usize| self.fleet.status(**place).is_some_and(|status| status.tolerates > Some(0));
        let Some(green) = running.iter().find(is_green) else {
            if works {
                return Ok(());
            }
            self.heal_all()?;
            return if has_faults && self.works()? { Ok(()) } else { self.follow_advice() };
        };
        let claim = format!("n{} has said that the cluster tolerates a failure", green + 1);
        if !works {
            return Err(Violation::of(GREEN_IS_TRUE, format!("{claim}, but it does not work")));
        }
        let Some(&victim) = victims.iter().find(|victim| running.contains(victim)) else { return Ok(()) };
        let power_loss = self.fleet.rng.chance(1, 2);
        let has_no_critical_zone = |status: Status| status.critical_zones.is_some_and(|zones| zones.is_empty());
        let loses_zone = self.fleet.status(*green).is_some_and(has_no_critical_zone) && self.fleet.rng.chance(1, 2);
        let is_lost = |place: &usize| *place == victim || loses_zone && self.zone(*place) == self.zone(victim);
        let lost: Vec<usize> = running.iter().copied().filter(is_lost).collect();
        lost.iter().try_for_each(|&place| self.fleet.crash(place, power_loss))?;
        let ready: Vec<usize> =
            running.into_iter().filter(|place| self.fleet.status(*place).is_some_and(|it| it.ready)).collect();
        let before = self.fleet.stats.operations;
        self.fleet.wait(GREEN_IS_TRUE, WORKS_WITHIN, |fleet| {
            // A node with a fault may serve nothing, as long as another one does.
            let is_idle = |place: &usize| fleet.served(*place) <= before;
            let is_excused =
                |place: usize| fleet.scenario.faults.touch(place) && !(0..NODES_MAX).all(|it| is_idle(&it));
            let idle = ready.iter().find(|place| is_idle(place) && !is_excused(**place))?;
            let zone = if loses_zone { "the zone of " } else { "" };
            Some(format!("{claim}, but without {zone}n{}, n{} serves no write", victim + 1, idle + 1))
        })
    }

    /// Starts the nodes that the running ones ask for, until the cluster works. A node that returns may know of later
    /// voters, and ask for more.
    fn follow_advice(&mut self) -> Verdict {
        while !self.running().is_empty() {
            let running = self.running();
            let stopped: Vec<usize> = self.members.iter().copied().filter(|place| !running.contains(place)).collect();
            let mut needed = Vec::new();
            let mut is_informed = false;
            for &place in &running {
                // A node cannot name members of a cluster whose log it does not have.
                let Some(status) = self.fleet.status(place).filter(|_| self.fleet.has_entries(place)) else { continue };
                let advice =
                    if let Stage::WaitingForLeader { waiting } = &status.stage { waiting.as_str() } else { "" };
                let words: Vec<&str> = advice.split(|letter: char| !letter.is_alphanumeric()).collect();
                let is_named =
                    |other: &usize| *other != place && words.contains(&self.fleet.places[*other].name.as_str());
                let named: Vec<usize> = (0..NODES_MAX).filter(is_named).collect();
                if named.is_empty() && !self.misses_only_unknown_nodes(place) {
                    return Err(Violation::of(
                        RED_SAYS_WHY,
                        format!("n{} names no node: {:?}", place + 1, status.stage),
                    ));
                }
                is_informed |= self.has_latest_voters(place);
                needed.extend(named.into_iter().filter(|named| stopped.contains(named)));
            }
            // A node that was down while the voters changed may know only voters that no longer exist.
            if needed.is_empty() && !is_informed {
                needed.extend(stopped.first());
            }
            if needed.is_empty() {
                return Err(Violation::of(RED_SAYS_WHY, "all nodes that were asked for run, and no write succeeds"));
            }
            self.start(&needed)?;
            if self.works()? {
                break;
            }
        }
        Ok(())
    }

    /// Whether the votes have moved to nodes that joined while this one was down. It cannot know their names.
    fn misses_only_unknown_nodes(&self, place: usize) -> bool {
        let running: Vec<_> = self.running().into_iter().filter_map(|place| self.id(place)).collect();
        let known = self.fleet.checkers.stores[place].accepted_log().configuration();
        let has_all = known.is_some_and(|known| known.nodes().iter().all(|node| running.contains(&node.id)));
        has_all && !self.has_latest_voters(place)
    }

    fn has_latest_voters(&self, place: usize) -> bool {
        let checkers = &self.fleet.checkers;
        checkers.stores[place].accepted_log().configuration() == checkers.configuration(place)
    }

    /// Runs until any node has served a new write. Returns false if none does in time.
    fn works(&mut self) -> Result<bool, Violation> {
        let running = self.running();
        let before = self.fleet.stats.operations;
        let has_served = |fleet: &Fleet| running.iter().any(|place| fleet.served(*place) > before);
        Ok(self.fleet.run_until(WORKS_WITHIN, 100 * MILLISECOND, has_served)?.is_some())
    }

    /// Starts all members. The cluster must work, have all acknowledged writes, and give the votes to the right nodes.
    pub(super) fn check_restart(&mut self) -> Verdict {
        let members: Vec<usize> = self.members.iter().copied().collect();
        self.start(&members)?;
        if !self.fleet.scenario.faults.is_empty() {
            // The leader gets the chance to move votes beside the faults.
            self.fleet.run_for(AT_REST_AFTER)?;
            self.heal_all()?;
        }
        for &place in &members {
            // Only a restart ends a drain.
            if self.fleet.status(place).is_some_and(|status| status.condition.has(Cause::Withdrawn)) {
                self.restart(place)?;
            }
        }
        let before = self.fleet.stats.operations;
        self.fleet.wait("a way back", VOTES_RETURN_WITHIN, |fleet| {
            let idle = members.iter().find(|place| fleet.served(**place) <= before)?;
            Some(format!("all nodes run, and n{} serves no write", idle + 1))
        })?;
        self.fleet.check_writes(&members, before, &[])?;
        self.fleet.had_one_cluster()?;
        // Writes would only make the long waits below expensive.
        self.fleet.scenario.is_quiet = true;
        // `slimcluster voters 0` tells the leader to leave the votes alone.
        if self.fleet.checkers.configuration(members[0]).is_some_and(|latest| latest.voters_wanted() == 0) {
            return Ok(());
        }
        let (passing, lasting): (Vec<usize>, Vec<usize>) = members.iter().partition(|place| self.is_passing(**place));
        self.fleet.wait(CHOSEN_VOTERS_VOTE, VOTES_RETURN_WITHIN, |fleet| {
            let voters = fleet.voters(&members);
            let learner = self.chosen.iter().find(|chosen| !voters.contains(chosen))?;
            Some(format!("the operator has chosen n{}, which has no vote", learner + 1))
        })?;
        self.fleet.wait(VOTES_LAST, VOTES_RETURN_WITHIN, |fleet| {
            let voters = fleet.voters(&members);
            let voter = passing.iter().find(|place| voters.contains(place) && !self.perhaps_chosen.contains(place))?;
            let learner = lasting.iter().find(|place| !voters.contains(place))?;
            Some(format!("n{} votes with a passing disk, and n{} has no vote", voter + 1, learner + 1))
        })?;
        let zones: Vec<_> = (0..NODES_MAX).map(|place| self.zone(place)).collect();
        self.fleet.wait(VOTES_SPREAD, VOTES_RETURN_WITHIN, |fleet| {
            let voters = fleet.voters(&members);
            let votes_in_zone_of = |place: usize| voters.iter().filter(|voter| zones[**voter] == zones[place]).count();
            let is_better = |learner: usize, voter: usize| {
                let has_disk_as_good = lasting.contains(&learner) || passing.contains(&voter);
                !voters.contains(&learner)
                    && has_disk_as_good
                    && votes_in_zone_of(learner) + 1 < votes_in_zone_of(voter)
            };
            voters.iter().filter(|voter| !self.perhaps_chosen.contains(voter)).find_map(|&voter| {
                let learner = members.iter().find(|learner| is_better(**learner, voter))?;
                Some(format!("n{} votes in a crowded zone, and n{} has no vote", voter + 1, learner + 1))
            })
        })?;
        let began = self.fleet.now;
        while self.fleet.now < began + VOTES_RETURN_WITHIN {
            let voters = self.fleet.voters(&members);
            if self.fleet.run_until(AT_REST_AFTER, SECOND, |fleet| fleet.voters(&members) != voters)?.is_none() {
                return Ok(());
            }
        }
        Err(Violation::of("votes come to rest", "all nodes run, and the votes keep moving"))
    }
}
