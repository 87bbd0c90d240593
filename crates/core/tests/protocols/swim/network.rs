//! Members find each other, and do not accuse each other without a reason. `crates/sim/src/special/gossip` simulates
//! more members, with random crashes, partitions and pauses.

use std::time::Duration;

use super::support::{Net, address};
use slimcluster_core::swim::{Event, Input, MemberState, Options};
use slimcluster_core::{Generation, Instant, NodeId};

pub const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

pub fn settled(seed: u64, n: u128) -> Net {
    let mut net = Net::cluster(seed, n);
    net.run_until(secs(30), Net::is_settled);
    net
}

pub fn is_accusation(event: &Event) -> bool {
    matches!(event, Event::Suspected(_) | Event::Failed(_))
}

#[test]
fn three_with_all_seeds_find_each_other_at_once() {
    for seed in 0..50 {
        let mut net = Net::new(seed);
        let seeds: Vec<_> = (1..=3).map(address).collect();
        for id in 1..=3 {
            net.start(id, address(id), seeds.clone());
            net.run_for(Duration::from_millis(300));
        }
        assert!(net.run_until(secs(5), Net::is_settled) < secs(2));
    }
}

#[test]
fn ten_percent_loss_declares_nobody_dead() {
    for seed in 0..8 {
        for n in [3, 20] {
            let mut net = settled(seed, n);
            net.loss = 100;
            net.run_for(secs(300));
            let failed = net.events.iter().filter(|(_, _, event)| matches!(event, Event::Failed(_))).count();
            assert_eq!(failed, 0, "seed {seed}, {n} members");
        }
    }
}

#[cfg(feature = "mutants")]
#[test]
fn the_mutant_that_ignores_its_own_failures_doubles_the_mistakes_under_heavy_loss() {
    use slimcluster_core::base::mutants::{Mutant, plant};
    let mistakes = |seed| {
        let mut net = settled(seed, 8);
        net.loss = 700;
        net.run_for(secs(60));
        net.events.iter().filter(|(_, _, event)| matches!(event, Event::Failed(_))).count()
    };
    let [sound, mutated] = [None, Some(Mutant::OwnFailuresIgnored)].map(|mutant| {
        let _planted = plant(mutant);
        (1..=60).map(mistakes).sum::<usize>()
    });
    assert!(mutated > 2 * sound, "{mutated} mistakes with the mutant, {sound} without");
}

#[test]
fn idle_members_send_two_datagrams_a_second() {
    let mut net = settled(3, 20);
    net.run_for(secs(60));
    net.sent = 0;
    net.run_for(secs(300));
    let rate = net.sent as f64 / (300.0 * 20.0);
    assert!(rate < 2.2, "{rate}");
}

#[test]
fn all_restart_at_once_with_new_addresses() {
    for seed in 0..10 {
        let mut net = settled(seed, 10);
        for id in 1..=10 {
            net.crash(id);
        }
        net.run_for(secs(1));
        for id in 1..=10 {
            let seeds = vec![address(101), address(102)];
            net.start(id, address(100 + id), seeds);
        }
        assert!(net.run_until(secs(20), Net::is_settled) < secs(10));
    }
}

#[test]
fn a_lost_generation_is_learned_and_exceeded() {
    let mut net = settled(1, 4);
    net.crash(4);
    net.restart(4, address(4));
    net.run_until(secs(20), Net::is_settled);
    assert_eq!(net.nodes[&4].swim.generation(), Generation(2));
    // The node has lost its disk, but not its id. It starts again with generation 1, but the others know generation 2.
    net.crash(4);
    net.run_for(secs(1));
    net.start_as(4, address(4), vec![address(1)], 1);
    net.run_until(secs(20), |net| net.is_settled() && net.nodes[&4].swim.generation() > Generation(2));
}

#[test]
fn one_that_left_may_come_back() {
    let mut net = settled(2, 4);
    net.input(4, Input::Leave);
    net.run_until(secs(1), |net| net.nodes[&4].goodbye_acknowledged);
    net.crash(4);
    net.run_until(secs(5), |net| (1..=3).all(|id| net.member(id, 4).unwrap().state == MemberState::Left));
    assert!(!net.events.iter().any(|(_, _, event)| is_accusation(event)));
    net.run_for(secs(30));
    // The node may even return with the generation in which it left.
    net.start_as(4, address(4), vec![address(2)], 1);
    net.run_until(secs(20), Net::is_settled);
}

#[test]
fn an_isolated_node_gives_the_others_up_late_and_by_itself() {
    let mut net = settled(5, 10);
    net.run_for(secs(10));
    net.cut_between(&[1], &(2..=10).collect::<Vec<_>>());
    net.events.clear();
    // A suspicion usually lasts 5 s. After 20 s, the isolated node has declared no member dead.
    net.run_for(secs(20));
    let failed = net.events.iter().filter(|(_, at, event)| *at == 1 && matches!(event, Event::Failed(_))).count();
    assert_eq!(failed, 0);
    net.run_for(secs(60));
    assert_eq!(net.present(1), [1]);
    net.cut.clear();
    net.run_until(secs(60), Net::is_settled);
}

#[test]
fn an_isolated_node_accuses_nobody_when_it_is_back() {
    // `away` is shorter or longer than a suspicion. With `one_way`, node 1 hears the others, but they do not hear it.
    for (seed, n, away, one_way) in [
        (1, 5, 4, false),
        (2, 9, 8, false),
        (3, 40, 8, true),
        (4, 40, 20, false),
        (5, 20, 60, true),
        (6, 40, 90, false),
    ] {
        let mut net = settled(seed, n);
        net.run_for(secs(10));
        net.events.clear();
        net.cut_between(&[1], &(2..=n).collect::<Vec<_>>());
        if one_way {
            net.cut.retain(|(from, _)| *from == 1);
        }
        net.run_for(secs(away));
        net.cut.clear();
        let given_up = net.events.len();
        net.run_until(secs(60), Net::is_settled);
        net.run_for(secs(30));
        let is_wrong = |(number, (_, at, event)): (usize, &(Instant, u128, Event))| {
            // The others may declare node 1 dead. Node 1 may declare others dead only while it is isolated.
            matches!(event, Event::Failed(member) if member.id != NodeId(1) && (*at != 1 || number >= given_up))
        };
        let wrong = net.events.iter().enumerate().find(|event| is_wrong(*event));
        assert_eq!(wrong, None, "{n} members, away for {away} s");
    }
}

#[test]
fn who_missed_the_announcement_of_a_restart_hears_of_it_with_the_suspicion() {
    for seed in 1..=50 {
        let mut net = settled(seed, 8);
        net.run_for(secs(5));
        net.events.clear();
        // Node 1 misses the announcement. When it can hear again, no member passes the announcement on any more.
        net.cut_between(&[1], &(2..=8).collect::<Vec<_>>());
        net.input(8, Input::Restarting { for_: secs(60) });
        net.run_for(Duration::from_millis(100));
        net.crash(8);
        net.run_for(secs(6));
        net.cut.clear();
        net.run_for(secs(20));
        let is_wrong =
            |(_, _, event): &&(Instant, u128, Event)| matches!(event, Event::Failed(member) if member.id == NodeId(8));
        assert_eq!(net.events.iter().find(is_wrong), None, "seed {seed}");
    }
}

#[test]
fn a_suspect_behind_a_cut_path_hears_a_suspicion_whose_first_gossip_was_lost() {
    for seed in 1..=20 {
        let mut net = settled(seed, 3);
        net.run_for(secs(5));
        net.events.clear();
        net.cut_between(&[1], &[2, 3]);
        net.run_until(secs(10), |net| net.member(1, 2).is_some_and(|member| member.state == MemberState::Suspect));
        net.run_for(secs(1));
        net.cut.clear();
        net.cut_between(&[1], &[2]);
        net.run_for(secs(10));
        let is_wrong =
            |(_, _, event): &&(Instant, u128, Event)| matches!(event, Event::Failed(member) if member.id == NodeId(2));
        assert_eq!(net.events.iter().find(is_wrong), None, "seed {seed}");
    }
}

#[test]
fn only_a_node_that_hears_nobody_says_that_it_is_isolated() {
    for n in [3, 10] {
        let mut net = settled(1, n);
        net.cut_between(&[1], &(2..=n).collect::<Vec<_>>());
        net.run_for(secs(40));
        net.cut.clear();
        net.run_until(secs(60), Net::is_settled);
        let told = net.events.iter().filter(|(_, _, event)| matches!(event, Event::Isolated | Event::Reconnected));
        let told: Vec<_> = told.map(|(_, at, event)| (*at, event.clone())).collect();
        assert_eq!(told, [(1, Event::Isolated), (1, Event::Reconnected)]);
    }
}

#[test]
fn an_announcement_is_enough_to_join() {
    let mut net = Net::new(6);
    for id in 1..=3 {
        net.start(id, address(id), Vec::new());
    }
    net.run_for(secs(1));
    for _ in 0..100 {
        // A node receives its own announcements too.
        for (at, of) in [(1, 1), (1, 2), (2, 3), (3, 1)] {
            net.input(at, Input::Announced { address: address(of), bytes: 300 });
        }
        net.run_for(Duration::from_millis(100));
    }
    assert!(net.is_settled());
    net.sent = 0;
    for _ in 0..100 {
        net.input(1, Input::Announced { address: address(2), bytes: 300 });
    }
    assert_eq!(net.sent, 0);
}

#[test]
fn a_node_that_is_found_before_it_asks_its_seeds_joins_at_once() {
    for seed in 1..=9 {
        let mut net = settled(seed, 20);
        net.crash(20);
        net.run_for(secs(30));
        net.start(20, address(20), Vec::new());
        // One of the others asks the member that it has lost for its table.
        net.run_until(secs(60), |net| net.present(20).len() > 1);
        net.run_for(Duration::from_millis(100));
        assert_eq!(net.present(20).len(), 20, "seed {seed}");
    }
}

#[test]
fn fifty_with_long_names_fill_datagrams_to_the_limit_and_not_beyond() {
    let mut net = Net::cluster(7, 50);
    net.run_until(secs(30), Net::is_settled);
    // `Net::send` asserts the upper limit.
    assert!(net.longest > 1_100, "{}", net.longest);
}

#[test]
fn other_presets_work() {
    for options in [Options::wan(), Options::local()] {
        let mut net = Net::new(8);
        net.options = options;
        for id in 1..=5 {
            net.start(id, address(id), vec![address(1)]);
        }
        net.run_until(secs(60), Net::is_settled);
        net.crash(3);
        net.run_until(secs(120), Net::is_settled);
    }
}

/// A joiner does not gossip the members that it reads. So few members tell an old one about the first joiners.
#[test]
fn old_members_know_all_soon_after_many_have_joined_at_once() {
    for (seed, old) in (12..20).zip([1, 3, 3].into_iter().cycle()) {
        let mut net = Net::cluster(seed, old);
        net.run_for(secs(60));
        for id in old + 1..=50 {
            net.start(id, address(id), vec![address(1)]);
            net.run_for(Duration::from_millis(4));
        }
        net.run_for(secs(6));
        assert!(net.is_settled(), "seed {seed}");
    }
}
