//! Shrinking keeps the failure and makes its plan readable. The feature `mutants` provides the failures.

use slimcluster_core::base::mutants::Mutant;
use slimcluster_sim::run::parameters::Profile;
use slimcluster_sim::run::shrink::{Budget, Shrunk, shrink};
use slimcluster_sim::{Failure, Plan, RunOptions, registers, run_plan, run_seeds};

const RETRIED_ANEW: RunOptions =
    RunOptions { detail: slimcluster_sim::Detail::Hash, profile: None, mutant: Some(Mutant::RetryUnderNewNumber) };

/// The first failure in a world of more than three nodes, so that there is something to remove.
fn found() -> Failure {
    let mut from = 0;
    loop {
        let (_, failures) = run_seeds(from..from + 200, 2, RETRIED_ANEW, true);
        let failure = failures.into_iter().next().expect("a mutant that every second seed catches");
        if failure.plan.swarm.nodes > 3 {
            return failure;
        }
        from = failure.seed + 1;
    }
}

/// Only the number of runs ends the search, so the result does not depend on the speed of the machine.
fn budget(threads: usize) -> Budget {
    Budget { threads, time: std::time::Duration::from_secs(86_400), ..Budget::default() }
}

fn made_small(failure: &Failure, threads: usize) -> Shrunk {
    shrink(failure, RETRIED_ANEW, &registers, budget(threads))
}

#[test]
fn a_failure_is_made_small_and_stays_the_same_failure() {
    let found = found();
    let shrunk = made_small(&found, 2);
    let text = shrunk.to_text();
    println!("seed {} of {} faults, in {} runs:\n{text}", found.seed, found.plan.strikes.len(), shrunk.runs);
    assert!(shrunk.complete, "{} runs", shrunk.runs);
    let plan = Plan::from_text(&text).expect("its own text");
    assert_eq!(&plan, shrunk.plan());
    assert!(plan.swarm.nodes <= 3, "{} nodes", plan.swarm.nodes);
    assert!(plan.strikes.len() <= 5, "{} faults", plan.strikes.len());
    assert!(text.lines().count() <= 30, "{} lines", text.lines().count());

    let again = run_plan(&plan, RETRIED_ANEW).expect_err("a plan that fails");
    assert_eq!(again.violation.property, found.violation.property);
    run_plan(&plan, RunOptions::default()).expect("without the mutant nothing is wrong");
}

#[test]
fn a_failure_of_swim_alone_is_made_small_as_well() {
    let options =
        RunOptions { profile: Some(Profile::Gossip), mutant: Some(Mutant::RefutationSkipped), ..RunOptions::default() };
    let found =
        run_seeds(0..200, 2, options, true).1.into_iter().next().expect("a mutant that every fifth seed catches");
    let shrunk = shrink(&found, options, &registers, budget(2));
    let parameters = &shrunk.plan().swarm;
    assert!(parameters.members < found.plan.swarm.members && parameters.members <= 8, "{} members", parameters.members);
    assert_eq!(parameters.acts.len(), 1, "{:?}", parameters.acts);
    assert_eq!(run_plan(shrunk.plan(), options).unwrap_err().violation.property, found.violation.property);
}

#[test]
fn a_failure_of_the_operator_shrinks_to_a_few_steps() {
    let options = RunOptions {
        profile: Some(Profile::Operator),
        mutant: Some(Mutant::VotesNeverReturn),
        ..RunOptions::default()
    };
    let mut plans = (0..300).map(|seed| Plan::draw(seed, options.profile)).filter(|plan| plan.swarm.steps.len() > 5);
    let found = plans.find_map(|plan| run_plan(&plan, options).err()).expect("votes that do not return");
    let shrunk = shrink(&found, options, &registers, budget(2));
    println!("{}", shrunk.to_text());
    assert!(shrunk.plan().swarm.steps.len() <= 3);
}

#[test]
fn what_comes_out_does_not_depend_on_the_threads() {
    let found = found();
    assert_eq!(made_small(&found, 1).to_text(), made_small(&found, 3).to_text());
}

#[test]
fn a_budget_is_kept_and_said() {
    let found = found();
    let shrunk = shrink(&found, RETRIED_ANEW, &registers, Budget { runs: 10, ..budget(2) });
    assert!(!shrunk.complete && shrunk.runs <= 11, "{} runs", shrunk.runs);
    assert!(shrunk.to_text().contains("the time was up"));
}
