//! The turmoil: an act that mixes the disturbances of all other acts. While it lasts, members may declare each other
//! dead, but no member may return to an older claim about another. Afterwards all members must agree again.

use slimcluster_core::base::random::Random;
use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::io::Input;

use super::Cluster;
use crate::checkers::Verdict;
use crate::cluster::clock::MILLISECOND;

/// The minimum number of disturbances in a turmoil, and the range above it.
const MOVES: (u64, u64) = (4, 16);
/// At least this many members always run, so that a member that starts finds another one.
const UP_MIN: usize = 2;

/// Disturbances that must be undone in the end.
#[derive(Default)]
struct Undone {
    down: Vec<usize>,
    /// Pairs of groups. The first group cannot send to the second.
    cuts: Vec<(Vec<usize>, Vec<usize>)>,
}

impl Cluster {
    /// In half of the cases, `chosen` ends first, and a new member starts at its address. After the turmoil, all others
    /// must see `chosen` as dead. So `chosen` ends while it is still in all their member tables.
    pub(super) fn turmoil(&mut self, chosen: usize, number: usize, rng: &mut Random) -> Verdict {
        self.excuse_all();
        sometimes(Situation::TroubleMixed);
        let mut undone = Undone::default();
        if rng.chance(1, 2) {
            // Cut some paths first, so that only some members hear `chosen` announce a restart.
            if rng.chance(1, 2) {
                self.cut_somewhere(&mut undone.cuts, rng);
            }
            if rng.chance(1, 2) {
                self.stop(chosen)?;
            } else {
                self.crash(chosen);
            }
            self.run_until(self.now + rng.below(self.interval()))?;
            self.succeed(chosen, number)?;
        }
        for _ in 0..MOVES.0 + rng.below(MOVES.1) {
            self.excuse_all();
            self.disturb(&mut undone, rng)?;
            let wait = if rng.chance(1, 2) { self.interval() } else { self.patience() };
            self.run_until(self.now + MILLISECOND + rng.below(wait))?;
        }
        self.excuse_all();
        undone.cuts.iter().for_each(|(from, to)| self.cut_one_way(from, to, false));
        undone.down.into_iter().try_for_each(|seat| self.start(seat))?;
        self.excuse_all();
        // Discovery may have returned only members that are gone now. So let it return a running member.
        self.find_each_other();
        let wake = self.up().into_iter().map(|seat| self.seats[seat].frozen_until).max();
        // A late copy of a datagram may hold a verdict of the turmoil that no running member knows.
        self.run_until(wake.unwrap_or_default().max(self.now) + self.plan.swarm.network.duplicate_latency)
    }

    fn disturb(&mut self, undone: &mut Undone, rng: &mut Random) -> Verdict {
        let Undone { down, cuts } = undone;
        let up = self.up();
        let Some(&seat) = rng.pick(&up) else { return Ok(()) };
        let may_end = up.len() > UP_MIN && self.seats[seat].frozen_until <= self.now;
        match rng.below(9) {
            0 if may_end => {
                self.crash(seat);
                down.push(seat);
            }
            1 if may_end => {
                self.stop(seat)?;
                down.push(seat);
            }
            0..=2 if !down.is_empty() => {
                let seat = down.swap_remove(rng.below(down.len() as u64) as usize);
                if rng.chance(1, 3) {
                    self.seats[seat].address.set_port(7_001);
                }
                self.start(seat)?;
            }
            3 | 4 => self.cut_somewhere(cuts, rng),
            5 if !cuts.is_empty() => {
                let (from, to) = cuts.swap_remove(rng.below(cuts.len() as u64) as usize);
                self.cut_one_way(&from, &to, false);
            }
            6 => self.freeze(seat, MILLISECOND + rng.below(2 * self.patience())),
            7 => {
                let mut meta = self.seats[seat].meta.clone();
                meta.http = Some(format!("10.1.0.{seat}:{}", 8_000 + rng.below(1_000)));
                self.seats[seat].meta = meta.clone();
                self.tell(seat, Input::Advertise(meta))?;
            }
            8 => {
                if let Some((from, bytes)) = rng.pick(self.recorded.make_contiguous()).cloned() {
                    self.inject(from, seat, bytes);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Cuts two groups from each other, or only one direction between them.
    fn cut_somewhere(&mut self, cuts: &mut Vec<(Vec<usize>, Vec<usize>)>, rng: &mut Random) {
        let (left, right): (Vec<usize>, Vec<usize>) = self.up().into_iter().partition(|_| rng.chance(1, 2));
        if rng.chance(1, 2) {
            self.cut_one_way(&right, &left, true);
            cuts.push((right.clone(), left.clone()));
        }
        self.cut_one_way(&left, &right, true);
        cuts.push((left, right));
    }

    /// During a turmoil, a member may declare any other dead without being wrong.
    fn excuse_all(&mut self) {
        self.seats.iter().for_each(|seat| self.verdicts.excuse(seat.id));
    }
}
