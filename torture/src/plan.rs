//! The faults of a seed. Each plan has every kind of fault.

use std::time::Duration;

use fastrand::Rng;

use crate::NODES;
use crate::faults::Fault;

pub struct Plan {
    pub begins_with_release: bool,
    pub before_restore: Vec<Round>,
    pub after_restore: Vec<Round>,
}

/// Faults that strike together. They never destroy the data of a majority.
#[derive(Debug)]
pub struct Round {
    /// Each victim is given by its distance from the leader.
    pub faults: Vec<(Fault, usize)>,
    pub time: Duration,
    /// The faults also last until every service works on the other nodes.
    pub awaits_service: bool,
}

impl Plan {
    pub fn of(seed: u64) -> Plan {
        let mut rng = Rng::with_seed(seed);
        let mut faults = Fault::ALL.to_vec();
        rng.shuffle(&mut faults);
        let mut rounds: Vec<Round> = faults.chunks(2).map(|pair| Round::of(pair, &mut rng)).collect();
        rounds.push(Round::of(&[Fault::PowerLoss; NODES], &mut rng));
        let passing = [(); 3].map(|()| Fault::PASSING[rng.usize(..Fault::PASSING.len())]);
        rounds.push(Round::of(&passing, &mut rng));
        rng.shuffle(&mut rounds);
        let after_restore = rounds.split_off(rng.usize(1..rounds.len()));
        Plan { begins_with_release: seed % 2 == 1, before_restore: rounds, after_restore }
    }

    /// The planted bugs show on a node that is cut off, and when workers die.
    pub fn control() -> Plan {
        let round = |faults| Round { faults, time: Duration::from_secs(9), awaits_service: false };
        Plan {
            begins_with_release: false,
            before_restore: vec![round(vec![(Fault::Deaf, 1), (Fault::Kill, 2)])],
            after_restore: vec![round((0..NODES).map(|victim| (Fault::Kill, victim)).collect())],
        }
    }
}

impl Round {
    /// The first victim is the leader in more than half of the rounds.
    pub fn of(faults: &[Fault], rng: &mut Rng) -> Round {
        let mut victims: Vec<usize> = (0..NODES).collect();
        let first = usize::from(rng.bool());
        rng.shuffle(&mut victims[first..]);
        // These times end before an election, before the locks of a victim, and after its requests have timed out.
        let millis_max = [500, 4_000, 18_000][rng.usize(..3)];
        Round {
            faults: faults.iter().copied().zip(victims).collect(),
            time: Duration::from_millis(rng.u64(..millis_max)),
            awaits_service: faults.len() <= NODES / 2 && rng.bool(),
        }
    }
}
