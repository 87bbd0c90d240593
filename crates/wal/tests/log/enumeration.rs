//! Opens and checks at least a million states of the disk that a crash may leave.

use std::collections::HashSet;

use slimcluster_core::base::random::Random;

use crate::support::Place;
use crate::support::disk::{MemoryDisk, Operation};
use crate::support::model::{Expectation, Op};
use crate::support::power::{PowerLoss, Tears};

const STATES_MIN: u64 = 1_000_000;

/// At least this many states must differ. A million copies of a few states would show little.
const DISTINCT_MIN: usize = 300_000;

/// The number of random traces of each kind: six steps in one process, six steps in two, and a crash during recovery.
const LONG_TRACES: usize = 150;

/// The kinds of [`Tears`] for a single crash, each with its limit of states. The first kind within its limit is used,
/// or else the last kind.
const ONLY: &[(Tears, usize)] = &[(Tears::Many, 1 << 10), (Tears::Few, 1 << 16)];
/// The kinds for the last of several crashes. Such traces have many more states, so the limits are lower.
const LAST: &[(Tears, usize)] = &[(Tears::Few, 1 << 8), (Tears::None, 1 << 8)];
/// The kinds for all crashes before the last one.
const FOLLOWED: &[(Tears, usize)] = &[(Tears::None, 1 << 8)];

/// The steps of processes that run one after the other. Each process opens the store, performs its steps, and crashes
/// at every possible moment of its last step. A process without steps crashes while it opens the store.
type Trace = Vec<Vec<Op>>;

#[test]
#[cfg_attr(debug_assertions, ignore = "takes a minute: .ci/deep has it, in a release build")]
pub fn every_crash_state_holds_what_was_acknowledged() {
    let mut explored = Explored::default();
    for trace in traces() {
        let _place = Place(|| format!("{trace:?}"));
        let (disk, mut expected) = (MemoryDisk::default(), Expectation::default());
        // The trace without processes covers the creation of a store. All others start with an existing one.
        if !trace.is_empty() {
            expected.reopen(&disk);
        }
        explored.crash(&disk, &expected, &trace, 1);
    }
    let (states, distinct) = (explored.states, explored.distinct.len());
    println!("{states} crash states, {distinct} of them distinct");
    assert!(states >= STATES_MIN && distinct >= DISTINCT_MIN, "{states} states, {distinct} distinct");
}

/// All traces of up to three steps, all traces of two steps with a crash between them, and some longer ones.
fn traces() -> Vec<Trace> {
    // These three traces create a store, open a store, and write the largest batch, which can be torn in many ways.
    let mut traces: Vec<Trace> = vec![vec![], vec![vec![]], vec![vec![Op::Flood]]];
    // A snapshot has too many sectors to try every tear.
    traces.push(vec![vec![Op::Adopt, Op::Snapshot, Op::Snapshot], vec![]]);
    let all = Op::ALL.into_iter().filter(|op| *op != Op::Snapshot).collect::<Vec<_>>();
    for &one in &all {
        traces.push(vec![vec![one]]);
        traces.push(vec![vec![one], vec![]]);
        for &two in &all {
            traces.push(vec![vec![one, two]]);
            traces.push(vec![vec![one], vec![two]]);
            traces.push(vec![vec![one, two], vec![]]);
            traces.extend(all.iter().map(|three| vec![vec![one, two, *three]]));
        }
    }
    let mut random = Random::new(1);
    for _ in 0..LONG_TRACES {
        let ops = [(); 6].map(|()| *random.pick(&all).unwrap());
        traces.push(vec![ops.to_vec()]);
        traces.push(vec![ops[..3].to_vec(), ops[3..].to_vec()]);
        traces.push(vec![ops[..2].to_vec(), vec![], ops[2..3].to_vec()]);
    }
    traces
}

#[derive(Default)]
struct Explored {
    states: u64,
    /// Two hashes per distinct state: of its files, and of the data that recovery may find.
    distinct: HashSet<(u64, u64)>,
}

impl Explored {
    /// Crashes the first process at every moment of its last step, and runs the next one from every resulting state.
    fn crash(&mut self, disk: &MemoryDisk, before: &Expectation, lives: &[Vec<Op>], salt: u8) {
        let (life, later) = lives.split_first().map_or((&[][..], &[][..]), |(life, later)| (life.as_slice(), later));
        let kinds = match later {
            [] if salt == 1 => ONLY,
            [] => LAST,
            _ => FOLLOWED,
        };
        let disk = disk.fork();
        let (mut during, mut after) = (before.clone(), before.clone());
        disk.state().copies = Some(Vec::new());
        let mut wal = after.reopen(&disk);
        for (at, op) in life.iter().enumerate() {
            disk.state().copies = Some(Vec::new());
            let salt = 16 * salt + at as u8;
            // A crash during this step may leave any part of it. `perform` writes the same data as announced here.
            during = after.clone();
            op.announce(salt, &mut during);
            op.perform(salt, &mut wal, &mut after).unwrap();
        }

        let copies = disk.state().copies.take().unwrap();
        let moments = copies.into_iter().map(|(next, disk)| (Some(next), disk, &during));
        let mut followed = HashSet::new();
        for (next, disk, expected) in moments.chain([(None, disk, &after)]) {
            expected.clone().check_crash(&disk.fork());
            // Unsynced data only grows until a sync. So a power loss just before the sync covers all states of earlier
            // moments.
            if !matches!(next, None | Some(Operation::Sync | Operation::SyncDirectory)) {
                continue;
            }
            let fingerprint = expected.fingerprint();
            for state in PowerLoss::of(&disk, kinds).states() {
                self.states += 1;
                let found = (state.fingerprint(), fingerprint);
                if self.distinct.insert(found) {
                    expected.clone().check_crash(&state.fork());
                }
                if !later.is_empty() && followed.insert(found) {
                    self.crash(&state, expected, later, salt + 1);
                }
            }
        }
    }
}
