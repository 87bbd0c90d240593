//! Runs plans and seeds, one or many.

use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use slimcluster_core::base::situations;

use super::options::RunOptions;
use super::panics;
use super::plan::Plan;
use super::report::{Failure, Report};
use super::simulation::Simulation;
use super::trace::Detail;
use crate::checkers::Violation;
use crate::load::registers::RegisterLoad;
use crate::load::workload::Workload;
use crate::os::core_time;
use crate::special::fleet::Fleet;
use crate::special::gossip::Cluster;
use crate::world::World;

pub type Outcome = Result<Report, Box<Failure>>;

/// Runs one seed, as [`run_plan`] does.
pub fn run_seed(seed: u64, options: RunOptions) -> Outcome {
    run_plan(&Plan::draw(seed, options.profile), options)
}

/// Runs a plan with the project's own workload. A failing plan is run again to record the text for the report.
pub fn run_plan(plan: &Plan, options: RunOptions) -> Outcome {
    run_workload(plan, options, &registers)
}

/// Like [`run_plan`], but with a workload that `workload` creates anew for each run.
pub fn run_workload(plan: &Plan, options: RunOptions, workload: &dyn Fn(&Plan) -> Box<dyn Workload>) -> Outcome {
    match run_once(plan, options, workload(plan), u64::MAX) {
        Err(_) if options.detail == Detail::Hash => {
            let again = || run_once(plan, options.with_detail(Detail::Tail), workload(plan), u64::MAX);
            panics::silently(again).and_then(|_| Err(Box::new(unlike_itself(plan))))
        }
        outcome => outcome,
    }
}

fn unlike_itself(plan: &Plan) -> Failure {
    Failure {
        seed: plan.seed,
        plan: plan.clone(),
        violation: Violation::of("determinism", "it failed once and passed when it ran again"),
        at: 0,
        world: String::new(),
        nodes: Vec::new(),
        lines: Vec::new(),
        mutant: None,
    }
}

/// Creates the workload of the project's own tests.
pub fn registers(plan: &Plan) -> Box<dyn Workload> {
    Box::new(RegisterLoad::new(plan.swarm.keys, plan.swarm.padding, plan.swarm.long_command))
}

/// Runs a plan once, to its end or to the virtual time `until`.
pub(crate) fn run_once(plan: &Plan, options: RunOptions, workload: Box<dyn Workload>, until: u64) -> Outcome {
    if plan.swarm.members > 0 {
        return run_in(Cluster::new(plan, options), plan, options, until);
    }
    if plan.swarm.mishap.is_some() {
        return run_in(Fleet::new(plan.seed, &plan.swarm, options), plan, options, until);
    }
    run_in(World::new(plan.clone(), workload, options), plan, options, until)
}

fn run_in(mut world: impl Simulation, plan: &Plan, options: RunOptions, until: u64) -> Outcome {
    let seed = plan.seed;
    #[cfg(feature = "mutants")]
    let _planted = slimcluster_core::base::mutants::plant(options.mutant);
    let (verdict, situations) = situations::counted(|| panics::naming(seed, || world.run(until)));
    let Err(violation) = verdict else {
        return Ok(Report { seed, hash: world.trace().hash(), stats: world.stats(), situations });
    };
    let (line, nodes) = panics::spared(AssertUnwindSafe(|| world.describe()));
    Err(Box::new(Failure {
        seed,
        plan: plan.clone(),
        violation,
        at: world.stats().time,
        world: line,
        nodes,
        lines: world.trace().lines().map(str::to_owned).collect(),
        mutant: options.mutant_name(),
    }))
}

/// Runs seeds on `threads` threads, until `judge` breaks or no seed is left. `judge` gets each outcome as soon as it is
/// there. After a break, runs in progress still finish, and `judge` gets their outcomes too. So if several seeds fail,
/// `judge` always sees the first of them in the order of `seeds`. Returns the CPU time that the threads used.
pub fn run_each(
    seeds: impl Iterator<Item = u64> + Send,
    threads: usize,
    options: RunOptions,
    judge: impl FnMut(u64, Outcome) -> ControlFlow<()> + Send,
) -> Duration {
    run_each_with(seeds, threads, |seed| run_seed(seed, options), judge)
}

/// Like [`run_each`], but `run` runs each seed.
pub(crate) fn run_each_with(
    seeds: impl Iterator<Item = u64> + Send,
    threads: usize,
    run: impl Fn(u64) -> Outcome + Sync,
    judge: impl FnMut(u64, Outcome) -> ControlFlow<()> + Send,
) -> Duration {
    let seeds = Mutex::new(Some(seeds.fuse()));
    let judge = Mutex::new(judge);
    let work = || {
        let began = core_time();
        loop {
            // If another thread panicked, this one still runs to its end. The panic is passed on below.
            let next = seeds.lock().unwrap_or_else(PoisonError::into_inner).as_mut().and_then(Iterator::next);
            let Some(seed) = next else { return core_time().saturating_sub(began) };
            let outcome = run(seed);
            if judge.lock().unwrap_or_else(PoisonError::into_inner)(seed, outcome).is_break() {
                *seeds.lock().unwrap_or_else(PoisonError::into_inner) = None;
            }
        }
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..threads.max(1)).map(|_| scope.spawn(work)).collect();
        workers.into_iter().map(|worker| worker.join().unwrap_or_else(|panic| resume_unwind(panic))).sum()
    })
}

/// Runs `seeds` on `threads` threads, up to the first failure if `stop_at_failure`. Both results are sorted by seed.
pub fn run_seeds(
    seeds: std::ops::Range<u64>,
    threads: usize,
    options: RunOptions,
    stop_at_failure: bool,
) -> (Vec<Report>, Vec<Failure>) {
    let mut reports = Vec::new();
    let mut failures = Vec::new();
    run_each(seeds, threads, options, |_, outcome| match outcome {
        Ok(report) => {
            reports.push(report);
            ControlFlow::Continue(())
        }
        Err(failure) => {
            failures.push(*failure);
            if stop_at_failure { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        }
    });
    reports.sort_by_key(|report| report.seed);
    failures.sort_by_key(|failure| failure.seed);
    (reports, failures)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sleeping_costs_no_core_time() {
        let began = core_time();
        std::thread::sleep(Duration::from_millis(50));
        assert!(core_time() - began < Duration::from_millis(40));
    }
}
