//! Runs the simulator. The input selects a cluster and its faults, so that coverage guides the search for bugs.

use slimcluster_sim::faults::one_fault::{FaultClass, OneFault};
use slimcluster_sim::{Plan, RunOptions, run_plan};

use crate::allocations;
use crate::draw::Draw;

/// Faults occur for 5 s of virtual time. Many short runs find more than a few long runs.
const FAULTS_FOR: u64 = 5_000_000;
const FAULTS_MAX: usize = 64;

pub fn run(bytes: &[u8]) {
    let plan = draw_plan(&mut Draw::new(bytes));
    // The simulator holds up to seven nodes with their disks, caches and logs.
    let outcome = allocations::within(512 << 20, "a world", || run_plan(&plan, RunOptions::default()));
    if let Err(failure) = outcome {
        panic!("{failure}\n{}", plan.to_text("found by fuzzing"));
    }
}

fn draw_plan(draw: &mut Draw<'_>) -> Plan {
    // Each seed gives a different cluster. Two bytes give 65,536 seeds, and leave the other bytes for the faults.
    let mut plan = Plan::draw(u64::from(draw.u16()), None);
    plan.swarm.faults_for = FAULTS_FOR;
    for start in &mut plan.swarm.starts {
        *start %= FAULTS_FOR / 4;
    }
    // A small load is enough to reveal lost, doubled or stale data, and leaves time for more runs.
    (plan.swarm.clients, plan.swarm.think) = (2, 200_000);
    plan.strikes.clear();
    let mut at = 0;
    while !draw.is_empty() && plan.strikes.len() < FAULTS_MAX {
        // The next fault comes after 1 ms to 4 s, mostly after less than 256 ms.
        at += 1_000 * (u64::from(draw.u8()) + 1) * if draw.one_in(8) { 16 } else { 1 };
        if at >= FAULTS_FOR {
            break;
        }
        let (class, ..) = FaultClass::ALL[draw.below(FaultClass::ALL.len())];
        let fault = OneFault { at, class, rng_seed: u64::from(draw.u8()) };
        plan.strikes.extend(plan.swarm.allows(class).then_some(fault));
    }
    plan
}
