//! The decisions of the leader, as functions of its view.

use std::time::Duration;

use super::probation::Probations;
use super::reconcile::Step;
use super::view::{Intent, Liveness, NodeFacts, Reach, Stability, View};
use crate::base::random::Random;
use crate::base::sorted::VecMap;
use crate::base::timeouts::Timeouts;
use crate::bootstrap::Placement;
use crate::health::{Cause, Causes};
use crate::log::configuration::{Configuration, ConfiguredNode, Standing};
use crate::raft::Fitness;
use crate::wire::message::Change;
use crate::{Durability, Generation, Instant, NodeId};

const HERE: Liveness = Liveness::Responsive;

fn silent(seconds: u64) -> Liveness {
    Liveness::SilentFor(Duration::from_secs(seconds))
}

/// Describes nodes by id, name, standing (`None`: wants to join) and liveness. Node 1 leads.
struct Case {
    configuration: Configuration,
    known: VecMap<NodeId, NodeFacts>,
}

fn case(nodes: &[(u128, &str, Option<Standing>, Liveness)]) -> Case {
    let durability = Durability::Fsync;
    let configured = nodes.iter().filter_map(|&(id, name, standing, _)| {
        Some(ConfiguredNode { id: NodeId(id), name: name.to_owned(), durability, standing: standing? })
    });
    let known = nodes.iter().map(|&(id, name, _, liveness)| {
        // A node that said goodbye still answers for a while.
        let is_caught_up = matches!(liveness, HERE | Liveness::Left);
        let placement = Some(Placement { zone: None, returns: true });
        let (new, stability) = (NodeFacts::new(name.to_owned(), durability), Stability::Stable);
        let reach = Reach::AllBut(Vec::new());
        (NodeId(id), NodeFacts { may_vote: true, reach, placement, liveness, is_caught_up, stability, ..new })
    });
    Case { configuration: Configuration::new(configured.collect()).unwrap(), known: known.collect() }
}

impl Case {
    fn view(&self) -> View<'_> {
        let replace_after = Duration::from_secs(60);
        View {
            configuration: &self.configuration,
            is_committed: true,
            has_new_leader: false,
            leader: NodeId(1),
            known: self.known.clone(),
            replace_after,
            has_handed_over: false,
        }
    }

    /// The voters and learners after the next change, or what the leader waits for.
    fn next(&self) -> String {
        match self.view().plan() {
            Step::Change(next, _) => text(&next),
            Step::HandOver(successor, _) => format!("{} leads", successor.0),
            Step::Wait(text) => text,
            Step::Nothing => "nothing".to_owned(),
        }
    }

    fn wanted(mut self, voters: u32) -> Self {
        self.configuration = self.configuration.with_voters_wanted(voters);
        self
    }
}

fn text(configuration: &Configuration) -> String {
    let ids = |ids: Vec<NodeId>| ids.iter().map(|id| id.0.to_string()).collect::<Vec<_>>().join(" ");
    format!("{} | {}", ids(configuration.voters().collect()), ids(configuration.learners().collect()))
}

const VOTER: Option<Standing> = Some(Standing::Voter);
const LEARNER: Option<Standing> = Some(Standing::Learner);

#[test]
fn a_complete_cluster_stays_as_it_is() {
    assert_eq!(case(&[(1, "a", VOTER, HERE), (2, "b", VOTER, HERE), (3, "c", LEARNER, HERE)]).next(), "nothing");
}

#[test]
fn a_new_node_becomes_a_learner_unless_its_name_is_taken() {
    let with = |id, name, liveness| {
        let voters = [(1, "a", VOTER, HERE), (2, "b", VOTER, HERE), (3, "c", VOTER, liveness)];
        case(&[&voters[..], &[(id, name, None, HERE)]].concat()).next()
    };
    assert_eq!(with(4, "d", HERE), "1 2 3 | 4");
    assert_eq!(with(4, "c", silent(1)), "1 2 3 | 4");
    assert!(with(4, "c", HERE).contains("give each node its own name"));
}

#[test]
fn a_voter_is_replaced_when_it_has_been_silent_for_long_enough() {
    let with = |name, liveness| {
        let voters = [(1, "a", VOTER, HERE), (2, "b", VOTER, HERE), (3, "c", VOTER, liveness)];
        case(&[&voters[..], &[(4, name, LEARNER, HERE)]].concat()).next()
    };
    assert_eq!(with("d", silent(59)), "d takes the place of c if that does not answer for 60 s");
    assert_eq!(with("d", silent(60)), "1 2 4 | ");
    assert!(with("c", silent(9)).contains("for 10 s"));
    assert_eq!(with("c", silent(10)), "1 2 4 | ");
    assert_eq!(with("d", Liveness::Left), "1 2 4 | ");
}

#[test]
fn a_voter_that_is_gone_keeps_its_vote_until_another_node_can_have_it() {
    let voters = [(1, "a", VOTER, HERE), (2, "b", VOTER, HERE), (3, "c", VOTER, silent(600))];
    assert_eq!(case(&voters).next(), "c does not answer: start another node, which will take its place");
    let mut late = case(&[&voters[..], &[(4, "d", LEARNER, HERE)]].concat());
    late.known.get_mut(&NodeId(4)).unwrap().is_caught_up = false;
    assert_eq!(late.next(), "d takes the place of c once it has caught up");
    late.known.get_mut(&NodeId(4)).unwrap().may_vote = false;
    assert!(late.next().contains("start another node"));
}

#[test]
fn learners_that_are_gone_are_dropped() {
    let with = |liveness| case(&[(1, "a", VOTER, HERE), (2, "b", LEARNER, liveness)]).next();
    assert_eq!([with(silent(59)), with(silent(60)), with(Liveness::Left)], ["nothing", "1 | ", "1 | "]);
}

#[test]
fn the_number_of_voters_follows_the_wish() {
    let five = [(1, "e", VOTER), (2, "b", VOTER), (3, "c", VOTER), (4, "d", VOTER), (5, "a", VOTER)];
    let with = |liveness: [Liveness; 5]| {
        let nodes = five.iter().zip(liveness).map(|(&(id, name, standing), liveness)| (id, name, standing, liveness));
        case(&nodes.collect::<Vec<_>>()).wanted(3)
    };
    assert_eq!(with([HERE; 5]).next(), "1 2 5 | 3 4", "the leader stays, then the names decide");
    assert_eq!(with([HERE, silent(1), HERE, HERE, HERE]).next(), "1 3 5 | 2 4");
    assert_eq!(with([HERE; 5]).wanted(0).next(), "nothing");
    let growing = case(&[(1, "a", VOTER, HERE), (2, "b", LEARNER, HERE), (3, "c", LEARNER, HERE)]);
    assert_eq!(growing.wanted(3).next(), "1 2 3 | ");
    assert_eq!(case(&[(1, "a", VOTER, HERE)]).wanted(3).next(), "1 of 3 voters: start another node");
}

#[test]
fn wishes_are_fulfilled_or_refused_with_a_reason() {
    let three = case(&[(1, "a", VOTER, HERE), (2, "b", VOTER, HERE), (3, "c", VOTER, silent(5))]);
    let fulfil = |case: &Case, change| {
        case.view().fulfil(&change).map(|next| next.map(|next| text(&next))).map_err(|refusal| refusal.reason)
    };
    assert_eq!(fulfil(&three, Change::Remove(NodeId(3))), Ok(Some("1 2 | ".to_owned())));
    assert_eq!(fulfil(&three, Change::Remove(NodeId(9))), Ok(None));
    let refused = fulfil(&three, Change::Remove(NodeId(2))).unwrap_err();
    assert_eq!(refused, "c would be 1 of 2 voters, and cannot commit now: the cluster would stop");
    assert_eq!(fulfil(&three, Change::KeepVoters(3)), Ok(Some("1 2 3 | ".to_owned())), "now it is in the log");
    assert!(fulfil(&three, Change::KeepVoters(65)).unwrap_err().contains("at most 64"));
    assert!(fulfil(&three, Change::Replace(NodeId(2))).unwrap_err().contains("no other node"));
    assert!(fulfil(&case(&[(1, "a", VOTER, HERE)]), Change::Remove(NodeId(1))).unwrap_err().contains("last voter"));

    let spare = case(&[(1, "a", VOTER, HERE), (2, "b", VOTER, HERE), (3, "c", LEARNER, HERE)]);
    assert_eq!(fulfil(&spare, Change::Replace(NodeId(2))), Ok(Some("1 3 | ".to_owned())));
    assert_eq!(fulfil(&spare, Change::Remove(NodeId(2))), Ok(Some("1 3 | ".to_owned())));
    assert_eq!(fulfil(&spare, Change::Remove(NodeId(3))), Ok(Some("1 2 | ".to_owned())));
}

impl Case {
    fn after(&self, change: Change) -> String {
        match self.view().fulfil(&change) {
            Ok(next) => next.map_or("nothing".to_owned(), |next| text(&next)),
            Err(refusal) => refusal.reason,
        }
    }

    fn with(mut self, id: u128, change: impl FnOnce(&mut NodeFacts)) -> Self {
        change(self.known.get_mut(&NodeId(id)).unwrap());
        self
    }
}

#[test]
fn an_operator_names_the_voters() {
    let nodes = [(1, "a", VOTER, HERE), (2, "b", VOTER, silent(5)), (3, "c", LEARNER, HERE), (4, "d", LEARNER, HERE)];
    let voters = |ids: &[u128]| Change::Voters(ids.iter().copied().map(NodeId).collect());
    assert_eq!(case(&nodes).after(voters(&[1, 3, 4])), "1 3 4 | 2");
    assert_eq!(case(&nodes).after(voters(&[4])), "4 | 1 2 3");
    let wanted = |case: Case| case.view().fulfil(&voters(&[4])).unwrap().unwrap().voters_wanted();
    assert_eq!((wanted(case(&nodes)), wanted(case(&nodes).wanted(0))), (1, 0));
    assert!(case(&nodes).after(voters(&[2, 3])).ends_with("the cluster would stop"));
    assert!(case(&nodes).after(voters(&[9])).contains("not part of the cluster"));
    assert!(case(&nodes).after(voters(&[])).contains("no voter"));
    assert!(case(&nodes).with(3, |c| c.may_vote = false).after(voters(&[3])).starts_with("c cannot vote"));
    assert!(case(&nodes).with(3, |c| c.is_caught_up = false).after(voters(&[3])).starts_with("c has not caught"));
}

#[test]
fn a_voter_that_restarts_gives_its_vote_to_a_learner_that_stays() {
    let nodes = [(1, "c", VOTER, HERE), (2, "a", LEARNER, HERE), (3, "b", LEARNER, HERE)];
    let restarts = |known: &mut NodeFacts| known.intent = Intent::Restarts;
    assert_eq!(case(&nodes).with(1, restarts).after(Change::Replace(NodeId(1))), "2 | 1 3");
    assert_eq!(case(&nodes).with(1, restarts).with(2, restarts).after(Change::Replace(NodeId(1))), "3 | 1 2");
}

#[test]
fn no_node_joins_or_gets_a_vote_if_the_voters_could_not_commit() {
    let lost = [(1, "a", VOTER, HERE), (2, "b", VOTER, silent(1)), (3, "c", VOTER, silent(1))];
    assert!(case(&[&lost[..], &[(4, "d", None, HERE)]].concat()).next().ends_with("the cluster would stop"));
    let with_learner = case(&[&lost[..], &[(4, "d", LEARNER, HERE)]].concat());
    assert!(with_learner.after(Change::Replace(NodeId(1))).ends_with("the cluster would stop"));
}

#[test]
fn a_stop_moves_votes_only_if_the_majority_needs_it() {
    let with = |third| {
        case(&[
            (1, "a", VOTER, HERE),
            (2, "b", VOTER, HERE),
            (3, "c", VOTER, third),
            (4, "d", LEARNER, HERE),
            (5, "e", LEARNER, HERE),
        ])
    };
    let stop = |case: Case| case.after(Change::DoWithout(NodeId(2)));
    let stops = |known: &mut NodeFacts| known.intent = Intent::Leaves;
    let without_learners = case(&[(1, "a", VOTER, HERE), (2, "b", VOTER, HERE)]).with(2, stops);
    assert_eq!(without_learners.after(Change::Replace(NodeId(2))), "1 | ");
    assert!(without_learners.wanted(0).after(Change::Replace(NodeId(2))).starts_with("no other node"));
    assert_eq!(stop(with(HERE)), "the cluster does not need b");
    assert_eq!(stop(with(silent(1))), "1 4 5 | 2 3");
    assert_eq!(stop(with(HERE).with(3, stops)), "1 4 5 | 2 3");
    assert_eq!(stop(with(HERE).with(3, |c| c.is_caught_up = false)), "1 3 4 | 2 5");
    assert_eq!(stop(with(silent(1)).with(4, stops)), "1 2 5 | 3 4");
    assert_eq!(stop(with(silent(1)).with(4, stops).with(5, |e| e.is_caught_up = false)), "nothing");
    assert!(stop(with(silent(1)).with(4, stops).with(5, stops)).starts_with("no other node"));
    assert_eq!(stop(with(silent(1)).wanted(0)), "the cluster does not need b");
}

#[test]
fn nodes_get_their_new_names_unless_these_are_taken() {
    let renamed = |names: [&str; 3]| {
        let mut case = case(&[(1, "a", VOTER, HERE), (2, "b", VOTER, HERE), (3, "c", VOTER, HERE)]);
        case.known.values_mut().zip(names).for_each(|(known, name)| known.name = name.to_owned());
        let next = if let Step::Change(next, _) = case.view().plan() { next } else { case.configuration };
        next.nodes().iter().map(|node| node.name.as_str()).collect::<String>()
    };
    let runs = [["x", "y", "z"], ["b", "a", "c"], ["b", "c", "c"], ["x", "c", "c"]];
    assert_eq!(runs.map(renamed), ["xyz", "bac", "abc", "xbc"]);
}

#[test]
fn a_taken_name_keeps_no_other_node_out() {
    let voters = [(1, "a", VOTER, HERE), (2, "b", VOTER, HERE), (3, "c", VOTER, HERE)];
    let next = case(&[&voters[..], &[(4, "c", None, HERE), (5, "e", None, HERE)]].concat()).next();
    assert_eq!(next, "1 2 3 | 5");
}

#[test]
fn votes_move_although_other_nodes_come_back_or_leave() {
    let text = |case: &Case, change| case.view().fulfil(&change).unwrap().map(|next| text(&next)).unwrap();
    // c has crashed and came back as 4 without its data. b wants to leave, and e could take its place.
    let nodes = [
        (1, "a", VOTER, HERE),
        (2, "b", VOTER, HERE),
        (3, "c", VOTER, silent(5)),
        (4, "c", LEARNER, HERE),
        (5, "e", LEARNER, HERE),
    ];
    assert_eq!(text(&case(&nodes), Change::Replace(NodeId(2))), "1 3 5 | 4");
    assert_eq!(text(&case(&nodes).wanted(0), Change::Replace(NodeId(2))), "1 3 5 | 4");
    assert_eq!(text(&case(&nodes), Change::Remove(NodeId(2))), "1 3 5 | 4");
    // Two nodes leave at the same time. Both still vote for the changes.
    let nodes = [(1, "a", VOTER, HERE), (2, "b", VOTER, Liveness::Left), (3, "c", VOTER, Liveness::Left)];
    assert_eq!(text(&case(&nodes), Change::Remove(NodeId(2))), "1 3 | ");
}

/// Nodes 1 to 3 vote, and the others are learners. The first letter of a name is the zone.
fn in_zones(names: &str) -> Case {
    let standing = |id| if id <= 3 { VOTER } else { LEARNER };
    let mut case = case(&Vec::from_iter(names.split(' ').zip(1..).map(|(name, id)| (id, name, standing(id), HERE))));
    for known in case.known.values_mut() {
        known.placement = Some(Placement { zone: Some(known.name[..1].to_owned()), returns: true });
    }
    case
}

fn passes(known: &mut NodeFacts) {
    known.placement.iter_mut().for_each(|placement| placement.returns = false);
}

impl Case {
    fn choosing(mut self, names: &str) -> Self {
        self.configuration = self.configuration.with_chosen_voters(names.split(' ').map(str::to_owned).collect());
        self
    }
}

#[test]
fn every_path_prefers_the_same_heir() {
    let nodes = || in_zones("a1 b1 c1 a2 b2 c2");
    let gone = |known: &mut NodeFacts| (known.liveness, known.is_caught_up) = (silent(60), false);
    assert_eq!(nodes().with(3, gone).next(), "1 2 6 | 4 5");
    assert_eq!(
        nodes().with(3, |c1| c1.liveness = silent(1)).next(),
        "c2 takes the place of c1 if that does not answer for 60 s"
    );
    assert_eq!(nodes().after(Change::Remove(NodeId(3))), "1 2 6 | 4 5");
    assert_eq!(nodes().after(Change::Replace(NodeId(3))), "1 2 6 | 4 5");
    assert_eq!(nodes().with(3, gone).after(Change::DoWithout(NodeId(2))), "1 5 6 | 2 3 4");
    assert_eq!(in_zones("a1 a2 b1 a3 c1").wanted(4).next(), "1 2 3 5 | 4");
    assert_eq!(in_zones("a1 a2 b1").wanted(2).next(), "1 3 | 2");
    assert_eq!(nodes().with(6, passes).after(Change::Replace(NodeId(3))), "1 2 4 | 5 6");
    assert_eq!(nodes().choosing("b2").after(Change::Replace(NodeId(3))), "1 2 5 | 4 6");
}

#[test]
fn only_a_namesake_takes_a_vote_early() {
    let nodes = in_zones("a1 b1 c1 c1 d1").choosing("d1").with(3, |c1| c1.liveness = silent(10));
    assert_eq!(nodes.next(), "1 2 4 | 5");
    let nodes = nodes.with(5, |d1| d1.stability = Stability::OnProbation);
    assert_eq!(
        nodes.with(4, |c1| c1.is_caught_up = false).next(),
        "c1 takes the place of c1 once it has caught up; \
         d1 takes the vote of b1 once the nodes have been stable for a while"
    );
}

#[test]
fn the_choice_is_kept_by_name() {
    let chosen = |case: Case, change| case.view().fulfil(&change).unwrap().unwrap().chosen_voters().join(" ");
    let nodes = || in_zones("c1 b1 a1 a2");
    assert_eq!(chosen(nodes(), Change::Voters([1, 2, 3].map(NodeId).into())), "a1 b1 c1", "also if no vote moves");
    let nodes = || nodes().choosing("a1 b1 c1");
    assert_eq!(chosen(nodes(), Change::KeepVoters(3)), "");
    assert_eq!(chosen(nodes(), Change::Remove(NodeId(2))), "a1 c1");
    assert_eq!(chosen(nodes(), Change::Replace(NodeId(2))), "a1 b1 c1");
    assert_eq!(chosen(in_zones("a1 b1 c1 c1").choosing("c1"), Change::Remove(NodeId(3))), "c1");
}

#[test]
fn the_votes_return_only_while_all_is_calm() {
    let nodes = || in_zones("a1 a2 b1 c1 b2");
    assert_eq!(nodes().next(), "1 3 4 | 2 5");
    assert_eq!(in_zones("a2 b2 c2 a1 b1 c1").next(), "nothing");
    assert_eq!(nodes().wanted(0).next(), "nothing");
    assert_eq!(nodes().with(5, |b2| b2.placement = None).next(), "nothing", "no greeting yet");
    assert_eq!(
        nodes().with(3, |b1| b1.stability = Stability::Unstable).next(),
        "c1 takes the vote of a2 once b1 keeps up with the leader"
    );
    assert_eq!(nodes().with(4, |c1| c1.stability = Stability::Unstable).next(), "nothing");
    assert_eq!(nodes().with(4, |c1| c1.fitness = Fitness::Unfit).next(), "c1 takes the vote of a2 once c1 is healthy");
    for id in 1..=4 {
        let text = nodes().with(id, |known| known.stability = Stability::OnProbation).next();
        assert_eq!(text, "c1 takes the vote of a2 once the nodes have been stable for a while");
    }
}

fn has(cause: Cause) -> impl Fn(&mut NodeFacts) {
    move |known| known.causes = Causes::from_iter([cause])
}

fn misses(id: u128) -> impl Fn(&mut NodeFacts) {
    move |known| known.reach = Reach::AllBut(vec![NodeId(id)])
}

#[test]
fn only_a_swap_for_zones_needs_all_voters() {
    let nodes = || in_zones("a1 a2 b1 c1");
    let away = |seconds| nodes().with(3, |b1| b1.liveness = silent(seconds)).with(4, misses(3));
    let check = |case: &dyn Fn() -> Case, event: &str| {
        assert!(case().next().ends_with(&format!("c1 takes the vote of a2 once {event}")), "{}", case().next());
        assert_eq!([case().choosing("c1").next(), case().with(2, passes).next()], ["1 3 4 | 2"; 2], "{event}");
    };
    check(&|| away(3), "b1 is back or replaced");
    check(&|| nodes().with(3, |b1| b1.fitness = Fitness::Unfit), "b1 is healthy");
    check(&|| nodes().with(3, misses(1)), "a1 and b1 reach each other");
    assert!(away(2).choosing("c1").next().ends_with("once b1 keeps up with the leader"));
}

#[test]
fn a_learner_with_an_obstacle_leaves_its_turn_to_the_next() {
    let check = |spoil: &dyn Fn(Case) -> Case, event: &str| {
        let text = format!("c1 takes the vote of a2 once {event}");
        assert_eq!(spoil(in_zones("a1 a2 b1 c1")).next(), text);
        assert_eq!(spoil(in_zones("a1 a2 b1 c1 c2")).choosing("c1").next(), "1 3 5 | 2 4", "{event}");
    };
    check(&|it| it.with(4, has(Cause::Withdrawn)).with(2, has(Cause::Withdrawn)), "c1 is no longer drained");
    check(&|it| it.with(4, has(Cause::MemoryFull)).with(2, has(Cause::LogBlocked)), "c1 is healthy");
    check(&|it| it.with(4, |c1| c1.fitness = Fitness::Reluctant), "c1 is healthy");
    check(&|it| it.with(4, misses(3)), "c1 and b1 reach each other");
    check(&|it| it.with(3, misses(4)), "c1 and b1 reach each other");
    check(&|it| it.with(4, |c1| c1.reach = Reach::Awaited), "c1 has reported its connections");
}

#[test]
fn a_slow_learner_takes_a_vote_for_its_disk_or_by_choice_but_not_for_its_zone() {
    for cause in [Cause::Slow, Cause::SlowDisk] {
        let nodes = || in_zones("a1 a2 b1 c1").with(4, has(cause)).with(4, |c1| c1.fitness = Fitness::Reluctant);
        assert_eq!(nodes().next(), "c1 takes the vote of a2 once c1 is healthy");
        assert_eq!([nodes().choosing("c1").next(), nodes().with(2, passes).next()], ["1 3 4 | 2"; 2], "{cause:?}");
    }
}

#[test]
fn shared_trouble_and_the_links_of_the_outgoing_voter_block_nothing() {
    let nodes = (1..=4).fold(in_zones("a1 a2 b1 c1"), |nodes, id| nodes.with(id, has(Cause::NearLimit)));
    assert_eq!(nodes.with(4, misses(2)).next(), "1 3 4 | 2");
}

#[test]
fn a_forced_change_prefers_an_untroubled_learner_but_takes_any() {
    let nodes = || in_zones("a1 b1 c1 c2 c3 a2").with(3, |c1| c1.liveness = silent(60));
    assert_eq!(nodes().with(4, misses(3)).next(), "1 2 4 | 5 6");
    assert_eq!(nodes().with(4, misses(2)).next(), "1 2 5 | 4 6");
    assert_eq!(nodes().with(4, has(Cause::MemoryFull)).next(), "1 2 5 | 4 6");
    assert_eq!(nodes().with(4, has(Cause::MemoryFull)).with(5, misses(2)).next(), "1 2 4 | 5 6");
}

#[test]
fn a_leader_hands_over_before_it_loses_its_vote() {
    let nodes = || in_zones("a1 b1 c1 a2").with(1, passes);
    assert_eq!(nodes().next(), "2 leads");
    assert_eq!(nodes().with(2, |b1| b1.fitness = Fitness::Reluctant).next(), "3 leads");
    assert_eq!(nodes().wanted(1).next(), "2 leads");
    let again = nodes();
    let step = View { has_handed_over: true, ..again.view() }.plan();
    assert!(matches!(&step, Step::Change(next, _) if text(next) == "2 3 4 | 1"), "{step:?}");
}

/// Each swap must be an improvement, or the votes would go round in a circle.
#[test]
fn random_clusters_come_to_rest_within_one_swap_for_each_vote() {
    let mut swaps = 0;
    for seed in 0..2_000 {
        let mut rng = Random::new(seed);
        let names: Vec<String> = (0..4 + rng.below(5)).map(|at| format!("{}{at}", rng.below(4))).collect();
        let chosen: Vec<&str> = names.iter().filter(|_| rng.chance(1, 5)).map(String::as_str).collect();
        let mut case = in_zones(&names.join(" ")).choosing(&chosen.join(" "));
        for placement in case.known.values_mut().flat_map(|known| &mut known.placement) {
            placement.returns = rng.chance(2, 3);
            placement.zone.take_if(|zone| zone == "0");
        }
        let before = swaps;
        while let Step::Change(next, _) = (View { has_handed_over: true, ..case.view() }).plan() {
            assert_eq!(next.voters().filter(|id| !case.configuration.is_voter(*id)).count(), 1, "seed {seed}");
            case.configuration = next;
            swaps += 1;
            assert!(swaps - before <= 3, "seed {seed}");
        }
    }
    assert!(swaps > 1_000, "{swaps}");
}

#[test]
fn an_heir_waits_longer_after_each_crash() {
    let mut case = in_zones("a1 a2 b1 c1");
    let mut probations = Probations::default();
    let mut now = Instant::ZERO;
    let mut seconds_until_steady = |case: &Case, pause: u64| {
        now += Duration::from_secs(pause);
        (0..100).find(|_| {
            now += Duration::from_secs(1);
            let mut view = case.view();
            probations.judge(now, &Timeouts::default(), &mut view);
            view.known.get(&NodeId(4)).unwrap().stability == Stability::Stable
        })
    };
    let waits = [0, 0, 0, 0, 0, 0, 600].map(|pause| {
        let generation = &mut case.known.get_mut(&NodeId(4)).unwrap().generation;
        *generation = Some(Generation(generation.map_or(0, |it| it.0 + 1)));
        seconds_until_steady(&case, pause)
    });
    assert_eq!(waits, [3, 3, 12, 48, 60, 60, 3].map(Some));
}
