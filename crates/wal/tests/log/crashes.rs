//! Random histories of writes, truncations, crashes and reopens, longer than those that `enumeration.rs` covers.

use crate::support::disk::{Failure, MemoryDisk};
use crate::support::model::{Expectation, Op};
use crate::support::power::{PowerLoss, Tears};
use crate::support::{open, runs};
use proptest::prelude::*;
use slimcluster_core::base::random::Random;

#[derive(Clone, Debug)]
enum Step {
    /// One batch. Each run has the number of entries that it cuts off, and the sizes of its commands.
    Write(Vec<(u64, Vec<usize>)>),
    Perform(Op),
    Reopen,
    /// The process dies at this call to the disk, counted from now. `power` is the seed of a power loss after it.
    Crash {
        call: usize,
        power: Option<u64>,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let run = (prop_oneof![4 => Just(0u64), 1 => 1u64..6], prop::collection::vec(0usize..900, 1..4));
    prop_oneof![
        8 => prop::collection::vec(run, 1..4).prop_map(Step::Write),
        4 => prop::sample::select(&Op::ALL[..]).prop_map(Step::Perform),
        1 => Just(Step::Reopen),
        2 => (1usize..30, prop::option::of(any::<u64>())).prop_map(|(call, power)| Step::Crash { call, power }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]

    /// Through any history, a store behaves like a list in memory.
    #[test]
    fn store_matches_list_in_memory(steps in prop::collection::vec(step(), 1..40)) {
        let (mut disk, mut expected) = (MemoryDisk::default(), Expectation::default());
        let mut wal = expected.reopen(&disk);
        let mut power = None;
        for (at, step) in steps.into_iter().enumerate() {
            let result = match step {
                Step::Write(batch) => {
                    let mut author = expected.last().author.clone();
                    let mut writes = Vec::new();
                    for (back, sizes) in batch {
                        let (base, last) = (author.log.base(), author.log.last());
                        let back = back.min(last.index.0 - base.index.0);
                        let commands: Vec<Vec<u8>> = sizes.into_iter().map(|size| vec![size as u8; size]).collect();
                        let commands: Vec<&[u8]> = commands.iter().map(Vec::as_slice).collect();
                        let term = last.term.0.max(1) + u64::from(back > 0);
                        writes.push(runs(&[author.splice(term, last.index.0 + 1 - back, &commands)]));
                    }
                    expected.write(&mut wal, &writes)
                }
                Step::Perform(op) => op.perform(at as u8, &mut wal, &mut expected),
                Step::Reopen => open(&disk).map(|(new, recovered)| {
                    wal = new;
                    expected.check(&recovered);
                }),
                Step::Crash { call, power: seed } => {
                    disk.fail_at(call, Failure::Death);
                    power = seed;
                    Ok(())
                }
            };
            if result.is_err() {
                if let Some(seed) = power {
                    disk = PowerLoss::of(&disk, &[(Tears::Many, usize::MAX)]).any(&mut Random::new(seed));
                }
                wal = expected.reopen(&disk);
            }
        }
        disk.state().plan = None;
        expected.last().author.check(&wal).unwrap();
    }
}
