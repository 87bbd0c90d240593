//! Begins the faults of a plan, and schedules their ends. Each fault has a random generator, which decides its target
//! and duration. Damaged disks are in [`super::damage`], faults of the state machine in [`super::application`].

use std::collections::BTreeSet;

use slimcluster_core::base::random::Random;
use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::io::{Change, Input, RequestId};

use super::attacker::Weapon;
use super::one_fault::{FaultClass, OneFault};
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::{MILLISECOND, SECOND};
use crate::cluster::disk::SimDisk;
use crate::cluster::network::{NetworkFaults, SlowReader};
use crate::cluster::trouble::{CrashPoint, PlannedCrash};
use crate::run::parameters::log_uniform;
use crate::run::trace::TraceEvent;
use crate::world::World;
use crate::world::phase::Phase;

/// A path with a hole loses all packets above a limit, which is drawn from this range. Low limits affect gossip, too.
const HOLE_BYTES: (u64, u64) = (256, 4_096);

/// Network paths, each from one node to another.
pub type Paths = Vec<(usize, usize)>;

impl World {
    pub(crate) fn on_fault(&mut self, fault: OneFault) -> Verdict {
        if self.scenario.phase != Phase::Faults || self.is_spared() {
            return Ok(());
        }
        let OneFault { class, rng_seed, .. } = fault;
        if self.inject(class, Random::new(rng_seed))? {
            self.stats.faults.count(class.name());
        }
        Ok(())
    }

    /// Returns false if the fault found nothing to hit.
    fn inject(&mut self, class: FaultClass, mut rng: Random) -> Result<bool, Violation> {
        self.trace.event(self.now, TraceEvent::Fault, [class as u64, 0], || format!("fault: {class}"));
        let place = self.victim(&mut rng);
        let trouble = &mut self.places[place].trouble;
        match class {
            FaultClass::Partition | FaultClass::OneWay | FaultClass::Partial | FaultClass::LeaderAlone => {
                let paths = self.paths_to_cut(class, place, &mut rng);
                return Ok(self.cut_for_a_while(paths, &mut rng));
            }
            FaultClass::Flapping => {
                let other = rng.below(self.parameters.nodes as u64) as usize;
                if other == place {
                    return Ok(false);
                }
                let times = 2 + 2 * rng.below(10) as u32;
                self.flap(vec![(place, other), (other, place)], times, rng, Phase::Faults);
            }
            FaultClass::LinkBreak => return Ok(self.network.break_one(self.now, &mut rng)),
            FaultClass::Clog => {
                self.network.faults.latency += rng.below(SECOND);
                self.later(rng.below(3 * SECOND), |world| world.network.faults = world.network_faults());
            }
            FaultClass::MtuHole => self.mtu_hole(place, &mut rng),
            FaultClass::CutMessage => self.network.cut_in_message(1 + rng.below(3), rng),
            FaultClass::SlowReader => {
                let bytes_per_second = log_uniform(&mut rng, 2_000, 200_000);
                self.network.set_reader(self.now, place, Some(SlowReader { bytes_per_second }));
                let lasts = 200 * MILLISECOND + rng.below(8 * SECOND);
                self.later(lasts, move |world| world.network.set_reader(world.now, place, None));
            }

            FaultClass::ProcessCrash => return self.crash_somehow(place, false, &mut rng),
            FaultClass::PowerLoss => return self.crash_somehow(place, true, &mut rng),
            FaultClass::ChainedCrash => {
                trouble.power_loss_after_start = true;
                return self.crash_somehow(place, false, &mut rng);
            }
            FaultClass::CrashLoop => {
                trouble.crash_loop = 2 + rng.below(6) as u32;
                return self.crash_somehow(place, rng.chance(1, 2), &mut rng);
            }
            FaultClass::Blackout => {
                if self.ours().iter().all(|place| place.process.is_some()) {
                    sometimes(Situation::PowerLostEverywhere);
                }
                (0..self.parameters.nodes).try_for_each(|place| self.restart(place, true))?;
            }
            FaultClass::Stop => {
                self.note_leader(place, Situation::LeaderToldToStop);
                self.tell(place, Input::Shutdown);
            }
            FaultClass::HandOver => return Ok(self.tell(place, Input::HandOver { request: RequestId(rng.next()) })),
            FaultClass::Transfer => {
                let successor = self.checkers.stores[rng.below(self.parameters.nodes as u64) as usize].node();
                let Some(change) = successor.map(Change::Lead) else { return Ok(false) };
                return Ok(self.tell(place, Input::Change { request: RequestId(rng.next()), change }));
            }
            FaultClass::OldCopy => return self.clone_disk(place, rng),
            FaultClass::WrongClusterId => {
                trouble.wrong_cluster_id = true;
                self.restart(place, false)?;
            }

            // The whole process stands still, or only its event loop. The disk still completes the calls under way.
            FaultClass::Pause => {
                let until = self.now + log_uniform(&mut rng, 100 * MILLISECOND, 30 * SECOND);
                self.pause_until(place, until, rng.chance(2, 3));
            }
            FaultClass::SlowNode => trouble.slow_until = self.now + rng.below(5 * SECOND),
            FaultClass::SlowApply => trouble.slow_apply_until = self.now + rng.below(5 * SECOND),
            FaultClass::SlowReplica => trouble.slow_replica_until = self.now + rng.below(15 * SECOND),
            FaultClass::LostState | FaultClass::DamagedState => return self.harm_state(place, class, &mut rng),
            FaultClass::SlowDisk => {
                let until = self.now + log_uniform(&mut rng, 100 * MILLISECOND, 30 * SECOND);
                *(if rng.chance(1, 2) { &mut trouble.slow_disk_until } else { &mut trouble.stuck_disk_until }) = until;
            }

            FaultClass::ClockJump => self.clock_jump(place, &mut rng),
            FaultClass::ClockFreeze => self.clock_freeze(place, &mut rng),
            FaultClass::WallJump => {
                let by = log_uniform(&mut rng, MILLISECOND, 10 * 365 * 24 * 3_600 * SECOND);
                if self.places[place].clock.jump_wall(&mut rng, by) {
                    self.note_leader(place, Situation::WallClockOfALeaderWentBack);
                }
            }

            FaultClass::Deploy => self.deploy(place)?,
            FaultClass::PoisonCommand => self.poison(&mut rng)?,
            FaultClass::LonePanic => self.lone_panic(place, &mut rng),

            FaultClass::SyncFailure => self.disks_to_hit(place, &mut rng).iter().for_each(SimDisk::fail_next_sync),
            FaultClass::DiskFull => {
                let bytes = if rng.chance(1, 2) { 0 } else { log_uniform(&mut rng, 512, 64 * 1024) };
                let lasts = rng.below(10 * SECOND);
                let disks = self.disks_to_hit(place, &mut rng);
                disks.iter().for_each(|disk| disk.limit_space(Some(bytes)));
                self.later(lasts, move |_| disks.iter().for_each(|disk| disk.limit_space(None)));
            }
            // Other code in the process holds all file descriptors, for the next few calls or for up to 10 s.
            FaultClass::NoDescriptor => {
                let calls = if rng.chance(1, 2) { u64::MAX } else { 1 + rng.below(3) };
                let lasts = log_uniform(&mut rng, MILLISECOND, 10 * SECOND);
                let disks = self.disks_to_hit(place, &mut rng);
                disks.iter().for_each(|disk| disk.use_up_descriptors(calls));
                self.later(lasts, move |_| disks.iter().for_each(|disk| disk.use_up_descriptors(0)));
            }
            FaultClass::BitRot
            | FaultClass::BadSector
            | FaultClass::PhantomWrite
            | FaultClass::MisdirectedWrite
            | FaultClass::WipedDisk => return self.hurt_disk(place, class, &mut rng),

            FaultClass::Resize | FaultClass::Remove => return Ok(self.change_voters(class, place, &mut rng)),

            FaultClass::Garbage => self.lay_siege(Weapon::Garbage, place, rng),
            FaultClass::ReplayedGossip => self.lay_siege(Weapon::Replay, place, rng),
            FaultClass::HostileLinks => self.lay_siege(Weapon::Link, place, rng),
            FaultClass::Flood => self.lay_siege(Weapon::Flood, place, rng),
            FaultClass::Lies => self.lay_siege(Weapon::Lie, place, rng),
            FaultClass::NewKey => return self.change_key(),
            FaultClass::Strangers => self.meet_strangers(&mut rng)?,
        }
        Ok(true)
    }

    /// Selects the disk of the log, that of the machine on disk, or both.
    fn disks_to_hit(&self, place: usize, rng: &mut Random) -> Vec<SimDisk> {
        let disks = self.places[place].disks().map(SimDisk::clone);
        let hit =
            if self.parameters.has_disk_machine { [0..1, 1..2, 0..2][rng.below(3) as usize].clone() } else { 0..1 };
        disks[hit].to_vec()
    }

    /// The operator asks any node for a change of the configuration. Returns false if that would leave too few disks.
    fn change_voters(&mut self, class: FaultClass, place: usize, rng: &mut Random) -> bool {
        let asked = rng.below(self.parameters.nodes as u64) as usize;
        let (Some(node), 0) = (self.checkers.stores[place].node(), self.parameters.destroyed_max) else { return false };
        let change = match class {
            FaultClass::Remove => Change::Remove(node),
            _ if rng.chance(1, 3) => {
                let stores = self.checkers.stores[..self.parameters.nodes].iter().filter(|_| rng.chance(2, 3));
                let voters: BTreeSet<_> = stores.filter_map(|store| store.node()).chain([node]).collect();
                Change::Voters(voters.into_iter().collect())
            }
            _ => Change::KeepVoters(rng.below(1 + self.parameters.nodes as u64) as u32),
        };
        self.tell(asked, Input::Change { request: RequestId(rng.next()), change })
    }

    pub(crate) fn network_faults(&self) -> NetworkFaults {
        match self.scenario.phase {
            Phase::Faults if !self.is_spared() => self.parameters.network,
            _ => NetworkFaults::HEALTHY,
        }
    }

    /// Selects a leader half of the time, if there is one, and otherwise any node. Faults of a leader matter most.
    fn victim(&self, rng: &mut Random) -> usize {
        let leaders: Vec<usize> =
            (0..self.parameters.nodes).filter(|place| self.places[*place].leads().is_some()).collect();
        let anybody = rng.below(self.parameters.nodes as u64) as usize;
        if rng.chance(1, 2) { rng.pick(&leaders).copied().unwrap_or(anybody) } else { anybody }
    }

    /// Crashes a process now, during its next write, or between two outputs of its event loop. Crashes between two disk
    /// calls find the most bugs.
    fn crash_somehow(&mut self, place: usize, power_loss: bool, rng: &mut Random) -> Result<bool, Violation> {
        let process = self.places[place].process.as_ref();
        let Some(endpoint) = process.map(|process| process.endpoint) else { return Ok(false) };
        let point = match rng.below(6) {
            0..=2 => CrashPoint::InWrite,
            3 | 4 => CrashPoint::AfterOutputs(rng.below(40)),
            _ => return self.restart(place, power_loss).map(|()| true),
        };
        self.places[place].trouble.crash = Some(PlannedCrash { point, power_loss });
        self.try_later(300 * MILLISECOND, move |world| {
            let is_late = world.process(endpoint).is_some() && world.places[place].trouble.crash.is_some();
            if is_late { world.restart(place, power_loss) } else { Ok(()) }
        });
        Ok(true)
    }

    /// A clock jumps forward. Half of the time, the machine is suspended first.
    fn clock_jump(&mut self, place: usize, rng: &mut Random) {
        let by = log_uniform(rng, 10 * MILLISECOND, 600 * SECOND);
        let silence = if rng.chance(1, 2) { by.min(rng.below(5 * SECOND)) } else { 0 };
        // Leases need clocks that count the sleep, and no more.
        let by = if self.parameters.has_leases { silence } else { by };
        self.pause_until(place, self.now + silence, true);
        self.later(silence, move |world| {
            if world.scenario.phase == Phase::Faults {
                world.note_leader(place, Situation::ClockOfALeaderJumped);
                world.checkers.on_clock_jump(by - silence);
                world.places[place].clock.jump(world.now, by - silence);
                world.wake_now(place);
            }
        });
    }

    /// A clock stands still. Half of the time, the whole process does, too.
    fn clock_freeze(&mut self, place: usize, rng: &mut Random) {
        let lasts = log_uniform(rng, 10 * MILLISECOND, 5 * SECOND);
        if rng.chance(1, 2) {
            self.pause_until(place, self.now + lasts, true);
        }
        self.note_leader(place, Situation::ClockOfALeaderStoodStill);
        self.places[place].clock.freeze(self.now, true);
        self.wake_now(place);
        self.later(lasts, move |world| {
            world.places[place].clock.freeze(world.now, false);
            world.wake_now(place);
        });
    }

    /// Large packets are lost between `place` and one or all of the other nodes, in one direction or both.
    fn mtu_hole(&mut self, place: usize, rng: &mut Random) {
        let bytes_max = log_uniform(rng, HOLE_BYTES.0, HOLE_BYTES.1) as usize;
        let (out, into) = [(true, true), (true, false), (false, true)][rng.below(3) as usize];
        let other = rng.chance(1, 2).then(|| rng.below(self.parameters.nodes as u64) as usize);
        let paths: Paths = self
            .pairs()
            .filter(|(from, to)| out && *from == place || into && *to == place)
            .filter(|(from, to)| other.is_none_or(|other| *from == other || *to == other))
            .collect();
        paths.iter().for_each(|(from, to)| self.network.hole(*from, *to, bytes_max, true));
        self.later(200 * MILLISECOND + rng.below(10 * SECOND), move |world| {
            // After the faults, all holes are already removed.
            if world.scenario.phase == Phase::Faults {
                paths.iter().for_each(|(from, to)| world.network.hole(*from, *to, bytes_max, false));
            }
        });
    }

    /// Returns false if there is no path to cut.
    pub(crate) fn cut_for_a_while(&mut self, paths: Paths, rng: &mut Random) -> bool {
        let cuts = !paths.is_empty();
        self.set_cuts(&paths, true);
        self.later(200 * MILLISECOND + rng.below(10 * SECOND), move |world| {
            // After the faults, all paths are already restored. Another restore would undo a cut of the next phase.
            if world.scenario.phase == Phase::Faults {
                world.set_cuts(&paths, false);
            }
        });
        cuts
    }

    fn paths_to_cut(&mut self, class: FaultClass, place: usize, rng: &mut Random) -> Paths {
        let nodes = self.parameters.nodes;
        match class {
            FaultClass::Partition => {
                let side: Vec<bool> = (0..nodes).map(|_| rng.chance(1, 2)).collect();
                self.pairs().filter(|(from, to)| side[*from] != side[*to]).collect()
            }
            FaultClass::OneWay => {
                let deaf = rng.chance(1, 2);
                let everybody = rng.chance(1, 2);
                let other = rng.below(nodes as u64) as usize;
                self.pairs()
                    .filter(|(from, to)| if deaf { *to == place } else { *from == place })
                    .filter(|(from, to)| everybody || *from == other || *to == other)
                    .collect()
            }
            FaultClass::Partial => {
                let pairs = self.pairs().filter(|(a, b)| a < b && rng.chance(1, 3));
                pairs.flat_map(|(a, b)| [(a, b), (b, a)]).collect()
            }
            _ => {
                let Some(leader) = (0..nodes).max_by_key(|place| self.places[*place].leads()) else {
                    return Vec::new();
                };
                if self.places[leader].leads().is_none() {
                    return Vec::new();
                }
                if rng.chance(1, 2) {
                    self.places[leader].trouble.slow_disk_until = self.now + rng.below(4 * SECOND);
                }
                // With more than three nodes, the leader may keep one companion. It can then replicate, but not commit.
                let companion = (nodes > 3 && rng.chance(1, 2)).then(|| rng.below(nodes as u64) as usize);
                let is_side = |place: usize| place == leader || Some(place) == companion;
                self.pairs().filter(|(from, to)| is_side(*from) != is_side(*to)).collect()
            }
        }
    }

    pub(crate) fn set_cuts(&mut self, paths: &[(usize, usize)], cut: bool) {
        for (from, to) in paths {
            self.network.cut(*from, *to, cut);
        }
    }

    /// Alternately cuts and restores all these paths, `left` more times or until `phase` ends.
    pub(crate) fn flap(&mut self, paths: Paths, left: u32, mut rng: Random, phase: Phase) {
        if left == 0 || self.scenario.phase != phase {
            return;
        }
        self.set_cuts(&paths, left.is_multiple_of(2));
        let lasts = 20 * MILLISECOND + rng.below(500 * MILLISECOND);
        self.later(lasts, move |world| world.flap(paths, left - 1, rng, phase));
    }

    pub(crate) fn pairs(&self) -> impl Iterator<Item = (usize, usize)> + use<> {
        let nodes = self.parameters.nodes;
        (0..nodes).flat_map(move |from| (0..nodes).map(move |to| (from, to))).filter(|(from, to)| from != to)
    }
}
