//! Draws the steps of a seed. A rough model of the running nodes keeps most steps from finding nothing to do.

use slimcluster_core::base::random::Random;

use super::step::{Step, Verb};
use crate::run::parameters::NODES_MAX;

/// The first `nodes` places run at the beginning.
pub(crate) fn draw_steps(rng: &mut Random, nodes: usize, has_new_zone: bool) -> Vec<Step> {
    let verbs: Vec<Verb> = Verb::ALL.iter().flat_map(|(verb, _, weight)| [*verb].repeat(*weight)).collect();
    let mut running: Vec<usize> = (0..nodes).collect();
    let mut stopped = Vec::new();
    let mut unused: Vec<usize> = (nodes..NODES_MAX).collect();
    let mut failed_zones: Vec<Vec<usize>> = Vec::new();
    let mut steps = Vec::new();
    for _ in 0..3 + rng.below(10) {
        // Only the first node of a new zone is sure to cause a swap, so most of these worlds begin with a fault for it.
        let opens_zone = has_new_zone && steps.is_empty() && rng.chance(3, 4);
        let choice = if opens_zone { &[Verb::Cut, Verb::Cut, Verb::Trouble] } else { &verbs[..] };
        let verb = rng.pick(choice).copied().filter(|_| !running.is_empty()).unwrap_or(Verb::Start);
        let one = |rng: &mut Random, of: &[usize]| Vec::from_iter(rng.pick(of).copied());
        let numbers = match verb {
            Verb::Stop | Verb::StopInTurn | Verb::Kill | Verb::PowerOff => some(rng, &running),
            Verb::Start if stopped.is_empty() || rng.chance(1, 6) => {
                unused.iter().take(1 + rng.below(2) as usize).copied().collect()
            }
            Verb::Start => some(rng, &stopped),
            // The book forbids draining all nodes, and a cluster cannot scale down to none.
            Verb::Drain | Verb::ScaleDown => some(rng, &running).into_iter().take(running.len() - 1).collect(),
            Verb::Remove | Verb::Replace => one(rng, &[&running[..], &stopped].concat()),
            Verb::Choose => {
                rng.shuffle(&mut running);
                running.iter().take([1, 3, 3, 3, 5][rng.below(5) as usize]).copied().collect()
            }
            Verb::Voters => one(rng, &[0, 1, 2, 3, 3, 5, 5]),
            Verb::Wait => one(rng, &[1, 3, 12, 30]),
            Verb::Check | Verb::FailZone => one(rng, &running),
            Verb::StartZone => failed_zones.pop().unwrap_or_else(|| one(rng, &stopped)),
            Verb::Heal => some(rng, &running),
            Verb::Cut | Verb::Trouble => {
                // A fault often waits for a new node, as a closed firewall does.
                let new = if opens_zone || rng.chance(1, 3) { unused.first() } else { None };
                rng.shuffle(&mut running);
                new.into_iter().chain(&running).take(if verb == Verb::Cut { 2 } else { 1 }).copied().collect()
            }
        };
        let end = |places: &mut Vec<usize>| places.retain(|place| !numbers.contains(place));
        match verb {
            Verb::Stop | Verb::StopInTurn | Verb::Kill | Verb::PowerOff => {
                end(&mut running);
                stopped.extend(&numbers);
            }
            Verb::Start | Verb::Replace => {
                [&mut running, &mut stopped, &mut unused].into_iter().for_each(end);
                running.extend(&numbers);
            }
            Verb::ScaleDown | Verb::Remove => [&mut running, &mut stopped].into_iter().for_each(end),
            Verb::Drain | Verb::Choose | Verb::Voters | Verb::Wait | Verb::Check => {}
            Verb::FailZone => failed_zones.push(numbers.clone()),
            Verb::StartZone | Verb::Cut | Verb::Trouble | Verb::Heal => {}
        }
        let awaited = unused.first().copied().filter(|new| numbers.contains(new));
        steps.push(Step { verb, numbers });
        if let Some(new) = awaited {
            running.push(unused.remove(0));
            steps.push(Step { verb: Verb::Start, numbers: vec![new] });
            steps.push(Step { verb: Verb::Wait, numbers: vec![5] });
        }
    }
    steps
}

/// One of the places, all of them, the oldest ones or any part, in a random order.
fn some(rng: &mut Random, places: &[usize]) -> Vec<usize> {
    let mut places = places.to_vec();
    let count = match rng.below(4) {
        0 => 1,
        1 => places.len(),
        _ => 1 + rng.below(places.len() as u64) as usize,
    };
    if rng.chance(1, 2) {
        places.sort_unstable()
    } else {
        rng.shuffle(&mut places)
    }
    places.truncate(count);
    rng.shuffle(&mut places);
    places
}
