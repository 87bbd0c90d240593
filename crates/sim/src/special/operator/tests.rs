//! Each promise can fail, and the sequences that the book describes have the results that it states.

use slimcluster_core::health::Cause;
use slimcluster_core::io::{Change, Input, ProblemKind, RequestId};

use super::actions::Operator;
use super::faults::Ailment;
use super::*;
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::{FOREVER, MILLISECOND, SECOND};
use crate::special::fleet::Fleet;
use crate::{Plan, RunOptions};

const SPOTS: &str = "nodes = 5\njoiners = 2\npassing = [4, 5]";
const FIVE: &str = "nodes = 5\njoiners = 2";
const ZONES: &str = "nodes = 6\njoiners = 3\nzones = 3";
/// `n1` and `n3` share a zone, and each later node is in the third one.
const NEW_ZONE: &str = "zones = 2\nhas_new_zone = true";

fn fleet(seed: u64, world: &str, steps: &str) -> Fleet {
    let text =
        format!("format = 1\nseed = 1\n[world]\n{world}\nsteps = {:?}", Vec::from_iter(steps.split_terminator(", ")));
    Fleet::new(seed, &Plan::from_text(&text).unwrap().swarm, RunOptions::default())
}

/// Plays these steps, and calls `mischief` as soon as `n1` has ended. Returns the property that fails.
fn broken(world: &str, steps: &str, mischief: fn(&mut Fleet) -> Verdict) -> Option<&'static str> {
    fn watch(fleet: &mut Fleet, mischief: fn(&mut Fleet) -> Verdict) {
        fleet.try_later(MILLISECOND, move |fleet| {
            if fleet.places[0].starts > 0 && fleet.node(0).is_none() {
                return mischief(fleet);
            }
            watch(fleet, mischief);
            Ok(())
        });
    }
    let mut fleet = fleet(1, world, steps);
    watch(&mut fleet, mischief);
    operate(&mut fleet).err().map(|violation| violation.property)
}

#[test]
fn a_green_cluster_must_survive_a_failure() {
    assert_eq!(broken("", "check n1", |_| Ok(())), None);
    assert_eq!(broken("", "check n1", |fleet| fleet.crash(1, false)), Some(GREEN_IS_TRUE));
}

#[test]
fn the_advice_of_a_red_cluster_must_heal_it() {
    assert_eq!(broken("", "kill n1 n2, check", |_| Ok(())), None);
    let cut = |fleet: &mut Fleet| {
        [0, 1].into_iter().for_each(|place| fleet.partition(&[place], &[0, 1, 2]));
        Ok(())
    };
    assert_eq!(broken("", "kill n1 n2, check", cut), Some(RED_SAYS_WHY));
}

#[test]
fn a_restart_must_leave_the_votes_where_they_belong() {
    assert_eq!(broken(SPOTS, "choose n1 n2 n4, stop n1", |_| Ok(())), None);
    assert_eq!(broken(SPOTS, "stop n1", choose_n2_to_n4), Some(VOTES_LAST));
    assert_eq!(broken(SPOTS, "choose n1 n2 n3, stop n1", choose_n2_to_n4), Some(CHOSEN_VOTERS_VOTE));
    assert_eq!(
        broken("nodes = 5\nzones = 3\njoiners = 2", "stop n1", |fleet| choose(fleet, [1, 2, 4])),
        Some(VOTES_SPREAD)
    );
}

fn choose_n2_to_n4(fleet: &mut Fleet) -> Verdict {
    choose(fleet, [1, 2, 3])
}

/// Makes a choice of which the operator knows nothing.
fn choose(fleet: &mut Fleet, places: [usize; 3]) -> Verdict {
    let mut voters: Vec<_> = places.into_iter().filter_map(|place| Some(fleet.node(place)?.id())).collect();
    voters.sort_unstable();
    fleet.tell(1, Input::Change { request: RequestId(0), change: Change::Voters(voters) });
    Ok(())
}

impl Operator<'_> {
    fn play(&mut self, steps: &str) {
        steps.split(", ").for_each(|step| self.take(&Step::try_from(step.to_owned()).unwrap()).unwrap());
    }

    fn voters(&self) -> Vec<usize> {
        self.fleet.voters(&self.running())
    }

    /// The change for which the leader waits.
    fn outlook(&self) -> String {
        self.running().into_iter().find_map(|it| self.fleet.status(it)?.outlook).as_deref().unwrap_or("").to_owned()
    }

    /// The tolerance, the critical zones and the missing links, as `n1` reports them.
    fn health(&self) -> String {
        let status = self.fleet.status(0).unwrap();
        let unlinked = status.problems.iter().filter(|problem| problem.kind == ProblemKind::VotersUnlinked);
        let texts: String = unlinked.map(|problem| format!(": {problem}")).collect();
        format!("{} [{}]{texts}", status.tolerates.unwrap(), status.critical_zones.unwrap_or_default().join(" "))
    }

    fn let_n1_lead(&mut self) {
        let change = Change::Lead(self.id(0).unwrap());
        self.fleet.tell(0, Input::Change { request: RequestId(0), change });
        self.play("wait 2");
    }

    /// Each running node serves a write within 5 s.
    #[track_caller]
    fn assert_writes(&mut self) {
        self.writes_go_on().unwrap();
    }

    fn writes_go_on(&mut self) -> Verdict {
        let (running, before) = (self.running(), self.fleet.stats.operations);
        running.iter().for_each(|&place| self.fleet.append(place));
        let idle =
            |fleet: &Fleet| running.iter().find(|it| fleet.served(**it) <= before).map(|it| format!("n{}", it + 1));
        self.fleet.wait("writes go on", 5 * SECOND, idle)
    }
}

#[test]
fn each_zone_gets_its_vote_back() {
    let mut fleet = fleet(1, ZONES, "");
    let mut operator = Operator::found(&mut fleet, 1).unwrap();
    let critical = |operator: &Operator<'_>| {
        let zones = operator.running().into_iter().map(|place| operator.fleet.status(place)?.critical_zones);
        zones.map(|zones| zones.map(|zones| zones.len())).collect::<Vec<_>>()
    };
    for zone in ["n1 n4", "n2 n5", "n3 n6"] {
        operator.play(&format!("power-off {zone}"));
        for _ in 0..14 {
            operator.assert_writes();
            operator.play("wait 5");
        }
        assert_eq!((operator.voters().len(), critical(&operator)), (3, vec![Some(1); 4]), "without {zone}");
        operator.play(&format!("start {zone}, wait 10"));
        let mut zones: Vec<usize> = operator.voters().iter().map(|voter| voter % 3).collect();
        zones.sort_unstable();
        assert_eq!((zones, critical(&operator)), (vec![0, 1, 2], vec![Some(0); 6]), "with {zone}");
    }
    operator.check_restart().unwrap();
}

#[test]
fn each_zone_gets_its_vote_back_after_it_has_failed_node_by_node() {
    for seed in 0..3 {
        let mut fleet = fleet(seed, ZONES, "");
        let mut operator = Operator::found(&mut fleet, 1).unwrap();
        for zone in 0..3 {
            let votes = |it: &Operator<'_>| [0, 1, 2].map(|zone| it.voters().iter().filter(|n| *n % 3 == zone).count());
            operator.play(&format!("fail-zone n{}", zone + 1));
            operator.assert_writes();
            operator.play("wait 65");
            assert_eq!((operator.voters().len(), votes(&operator)[zone]), (3, 0), "seed {seed}");
            operator.play(&format!("start-zone n{}, wait 10", zone + 1));
            assert_eq!(votes(&operator), [1; 3], "seed {seed}");
        }
    }
}

#[test]
fn a_lost_voter_delays_a_swap_only_until_it_is_replaced() {
    let mut fleet = fleet(1, "nodes = 4\njoiners = 1\nzones = 2\nhas_new_zone = true", "");
    let mut operator = Operator::found(&mut fleet, 1).unwrap();
    operator.let_n1_lead();
    operator.play("power-off n2, start n5, wait 55");
    assert_eq!(operator.voters(), [0, 2]);
    assert!(operator.outlook().ends_with("; n5 takes the vote of n3 once n2 is back or replaced"));
    operator.play("wait 10");
    assert_eq!(operator.voters(), [0, 3, 4]);
}

#[test]
fn the_next_leader_remembers_the_zone_of_an_absent_voter() {
    let mut fleet = fleet(1, ZONES, "");
    let mut operator = Operator::found(&mut fleet, 1).unwrap();
    operator.let_n1_lead();
    // `n4` comes first by its name, but shares the zone of `n1`.
    operator.play("kill n1, wait 2, remove n3");
    assert_eq!(operator.voters(), [1, 5]);
}

#[test]
fn a_learner_gets_its_vote_when_it_reaches_the_voters() {
    let mut fleet = fleet(1, NEW_ZONE, "");
    let mut operator = Operator::found(&mut fleet, 1).unwrap();
    operator.let_n1_lead();
    operator.fleet.scenario.is_quiet = true;
    operator.play("cut n4 n2, start n4, wait 30");
    assert_eq!(operator.outlook(), "n4 takes the vote of n3 once n4 and n2 reach each other");
    assert_eq!(operator.health(), "1 [z1]");
    operator.play("heal n4, wait 6");
    assert_eq!(operator.voters(), [0, 1, 3]);
}

#[test]
fn a_troubled_learner_gets_its_vote_when_it_is_cured() {
    // A node repairs a damaged file by itself.
    for &ailment in Ailment::ALL.iter().filter(|it| **it != Ailment::DamagedFile) {
        let mut fleet = fleet(1, NEW_ZONE, "");
        let mut operator = Operator::found(&mut fleet, 1).unwrap();
        operator.play("voters 0, start n4, wait 2");
        operator.afflict(3, ailment).unwrap();
        operator.play("wait 12, voters 3, wait 10");
        assert_eq!(operator.voters(), [0, 1, 2], "{ailment:?}");
        operator.play("heal n4, wait 15");
        assert!(operator.voters().contains(&3), "{ailment:?}");
    }
}

#[test]
fn a_slow_lasting_disk_takes_the_vote_of_a_quick_passing_one() {
    let mut fleet = fleet(1, "passing = [2]", "");
    let mut operator = Operator::found(&mut fleet, 1).unwrap();
    operator.play("voters 0, start n4, wait 2");
    operator.afflict(3, Ailment::SlowDisk(150 * MILLISECOND)).unwrap();
    operator.play("wait 12");
    assert!(operator.fleet.status(3).unwrap().problems.iter().any(|problem| problem.kind == ProblemKind::SlowNode));
    operator.play("voters 3, wait 15");
    assert_eq!(operator.voters(), [0, 2, 3], "{}", operator.outlook());
}

#[test]
fn a_remote_zone_gets_its_vote() {
    let mut fleet = fleet(1, NEW_ZONE, "");
    let mut operator = Operator::found(&mut fleet, 1).unwrap();
    (0..3).for_each(|near| operator.fleet.network.set_distance(near, 3, 90 * MILLISECOND));
    operator.play("voters 0, start n4, wait 30");
    assert!(operator.fleet.status(3).unwrap().problems.iter().any(|problem| problem.kind == ProblemKind::SlowNode));
    operator.play("voters 3, wait 15");
    assert!(operator.voters().contains(&3), "{}", operator.outlook());
}

#[test]
fn a_swap_must_not_rely_on_a_fault() {
    // The check believes in these faults, and the nodes cannot see them.
    let broken = |pretend: fn(&mut Faults)| {
        let mut fleet = fleet(1, NEW_ZONE, "");
        let operator = Operator::found(&mut fleet, 1).unwrap();
        pretend(&mut operator.fleet.scenario.faults);
        operator.fleet.start(&[3], 0);
        operator.fleet.run_for(10 * SECOND).err().map(|violation| violation.property)
    };
    fn patient(place: usize, ailment: Ailment) -> Option<faults::Patient> {
        Some(faults::Patient { place, ailment, since: Some(0) })
    }
    assert_eq!(broken(|it| it.patient = patient(3, Ailment::OfHost(Cause::LogBlocked))), None);
    assert_eq!(broken(|it| it.patient = patient(3, Ailment::OfHost(Cause::MemoryFull))), Some(SWAP_DOES_NO_HARM));
    assert_eq!(broken(|it| it.cuts.push(([1, 3], 0))), Some(SWAP_DOES_NO_HARM));
}

#[test]
fn health_names_two_voters_whose_link_stays_down() {
    let mut fleet = fleet(1, "zones = 3", "");
    let mut operator = Operator::found(&mut fleet, 1).unwrap();
    operator.let_n1_lead();
    for short_break in ["cut n2 n3, wait 2, heal n2", "power-off n3, wait 20, start n3"] {
        operator.play(short_break);
        for _ in 0..100 {
            assert!(!operator.health().contains(':'), "{short_break}");
            operator.fleet.run_for(100 * MILLISECOND).unwrap();
        }
    }
    operator.play("cut n2 n3, wait 10");
    assert_eq!(operator.health(), "0 [z1]: the voters n2 and n3 have no working connection");
    let change = Change::Lead(operator.id(1).unwrap());
    operator.fleet.tell(0, Input::Change { request: RequestId(1), change });
    operator.play("wait 3");
    operator.let_n1_lead();
    assert_eq!(operator.health(), "0 [z1]: the voters n2 and n3 have no working connection", "with a new leader");
    operator.play("heal n2, wait 6");
    assert_eq!(operator.health(), "1 []");
}

#[test]
fn a_node_with_an_old_configuration_repeats_the_tolerance_of_the_leader() {
    let mut fleet = fleet(1, "nodes = 5\nsnapshot_after = 65536", "");
    let mut operator = Operator::found(&mut fleet, 1).unwrap();
    operator.afflict(0, Ailment::HungDisk).unwrap();
    operator.play("wait 30");
    operator.fleet.tell(1, Input::Change { request: RequestId(0), change: Change::KeepVoters(2) });
    operator.play("wait 2");
    assert_eq!((operator.voters().len(), operator.health().as_str()), (5, "0 []"));
}

/// In the end, `n3` reaches a majority. But `n4` and `n5` have longer logs, and do not reach each other.
#[test]
fn five_voters_with_a_missing_link_do_not_survive_every_two_losses() {
    let mut fleet = fleet(1, "nodes = 5", "");
    let mut operator = Operator::found(&mut fleet, 1).unwrap();
    operator.let_n1_lead();
    operator.play("cut n4 n5, wait 10");
    assert!(operator.health().starts_with("1 []: "));
    operator.cut(0, 2);
    operator.fleet.append(0);
    operator.fleet.run_for(50 * MILLISECOND).unwrap();
    operator.play("power-off n1 n2, wait 60");
    assert!(operator.running().iter().all(|it| operator.fleet.status(*it).unwrap().leader.is_none()));
}

#[test]
fn two_votes_return_within_ten_seconds() {
    for seed in 0..4 {
        let mut fleet = fleet(seed, SPOTS, "");
        let mut operator = Operator::found(&mut fleet, 1).unwrap();
        operator.play("choose n3 n4 n5, voters 3, wait 10");
        assert_eq!(operator.voters(), [0, 1, 2], "seed {seed}");
    }
}

#[test]
fn no_change_counts_on_a_node_that_has_just_lost_power() {
    assert_eq!(running_after_a_removal_beside_a_lost_node().unwrap(), 2);
}

#[cfg(feature = "mutants")]
#[test]
fn a_mutant_without_the_roll_call_counts_on_a_lost_node() {
    use slimcluster_core::base::mutants::{Mutant, plant};
    let _planted = plant(Some(Mutant::RollCallIgnored));
    assert!(running_after_a_removal_beside_a_lost_node().is_err());
}

fn running_after_a_removal_beside_a_lost_node() -> Result<usize, Violation> {
    let mut fleet = fleet(1, "", "");
    let mut operator = Operator::found(&mut fleet, 1).unwrap();
    let [leader, lost, removed] = operator.fleet.leader_first(&[0, 1, 2])[..] else { unreachable!() };
    // Without entries to store, the lost node seems to keep up.
    operator.fleet.scenario.is_quiet = true;
    operator.play("wait 1");
    operator.fleet.crash(lost, true).unwrap();
    let change = Change::Remove(operator.id(removed).unwrap());
    operator.fleet.tell(leader, Input::Change { request: RequestId(0), change: change.clone() });
    operator.fleet.tell(removed, Input::Change { request: RequestId(0), change });
    operator.play("wait 1");
    operator.writes_go_on()?;
    Ok(operator.running().len())
}

#[test]
fn a_stop_waits_for_the_successor_of_a_hung_leader() {
    for (seed, timeout_factor) in (0..8).map(|seed| (seed, if seed < 2 { 1 } else { 5 })) {
        let mut fleet = fleet(seed, FIVE, "");
        let mut operator = Operator::found(&mut fleet, timeout_factor).unwrap();
        let [leader, follower, _] = operator.fleet.leader_first(&[0, 1, 2])[..] else { unreachable!() };
        operator.fleet.pause_until(leader, FOREVER, true);
        operator.members.remove(&leader);
        operator.play(&format!("stop n{}", follower + 1));
        assert_eq!(operator.voters().len(), 3, "seed {seed}");
        operator.assert_writes();
    }
}

#[test]
fn the_last_node_says_what_the_next_start_needs() {
    let last_words = |world, steps| {
        let mut fleet = fleet(1, world, "");
        Operator::found(&mut fleet, 1).unwrap().play(steps);
        fleet.scenario.warnings.iter().rev().find_map(|text| Some(text.split_once("next start needs ")?.1.to_owned()))
    };
    let needs = last_words(FIVE, "stop-in-turn n1 n2 n3 n4 n5").unwrap();
    assert!(needs.starts_with("at least 2 of the voters n3, n4, n5,"), "{needs}");
    let needs = last_words("passing = [1, 2, 3]", "stop-in-turn n1 n2 n3").unwrap();
    assert!(needs.starts_with("the voter n3,"), "{needs}");
    assert_eq!(last_words(FIVE, "stop-in-turn n1 n2"), None);
    assert_eq!(last_words("", "stop-in-turn n1 n2 n3"), None);
}

#[test]
fn the_last_node_also_says_it_after_voters_have_lost_power() {
    let mut fleet = fleet(1, FIVE, "");
    Operator::found(&mut fleet, 1).unwrap().play("power-off n1 n2, stop n3 n4 n5");
    assert!(fleet.scenario.warnings.iter().any(|text| text.contains("next start needs")));
}

/// The host ends the core after 5.5 s, without a goodbye.
#[test]
fn a_stop_without_a_leader_ends_within_the_limit_of_the_host() {
    let mut fleet = fleet(1, FIVE, "");
    let operator = Operator::found(&mut fleet, 5).unwrap();
    let [leader, follower, last] = operator.fleet.leader_first(&[0, 1, 2])[..] else { unreachable!() };
    [leader, follower].into_iter().for_each(|place| operator.fleet.pause_until(place, FOREVER, true));
    operator.fleet.append(last);
    operator.fleet.tell(last, Input::Shutdown);
    operator.fleet.run_for(5_500 * MILLISECOND).unwrap();
    assert!(operator.fleet.node(last).is_none());
}

#[test]
fn an_absent_voter_keeps_no_other_vote_on_a_passing_disk() {
    let mut fleet = fleet(1, SPOTS, "");
    let mut operator = Operator::found(&mut fleet, 1).unwrap();
    operator.play("stop n1 n2 n3, kill n4, start n1 n2 n3, wait 30, kill n5, wait 5");
    operator.assert_writes();
}
