//! The acts: one function per disturbance. It begins the disturbance, checks the reaction of the members, and ends it.

use std::collections::BTreeSet;

use slimcluster_core::NodeId;
use slimcluster_core::base::random::Random;
use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::io::{Input, Meta, RequestId};
use slimcluster_core::node::Node;
use slimcluster_core::swim::{MemberState, Tags};
use slimcluster_core::wire::cluster_tag;

use super::Cluster;
use super::act::Act;
use super::cluster::Seat;
use crate::checkers::swim::{self, ProcessState};
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::SECOND;
use crate::run::parameters::{CLUSTER_ID, log_uniform};
use crate::run::plan::{Concern, stream};
use crate::run::simulation::Simulation;
use crate::run::stats::Stats;
use crate::run::trace::{Trace, TraceEvent};

/// At the beginning, all members start within this time.
const GATHERED: u64 = 5 * SECOND;
/// An undisturbed member sends at most this many datagrams per probe interval: a ping, an answer, and a few syncs.
const DATAGRAMS_PER_INTERVAL_MAX: u64 = 6;
/// After this many probe intervals, a new member must have read the table of another member. A few round trips suffice.
const JOINED_INTERVALS: u64 = 3;
/// Three of four members must soon know a change. A new member must soon know three of four members.
const INFORMED: (usize, usize) = (3, 4);
/// At most this many members are slow at the same time, and at most a third of all.
const SLOW_MAX: u64 = 5;
/// SWIM treats a member as isolated only if it knows at least this many others. With fewer others, an isolated member
/// cannot know whether they have all crashed, so it declares them dead.
const ISOLATION_OTHERS_MIN: usize = 4;

impl Simulation for Cluster {
    /// Runs to the end, or to the first act that would begin after the virtual time `until`.
    fn run(&mut self, until: u64) -> Verdict {
        self.gather()?;
        for (number, act) in self.plan.swarm.acts.clone().into_iter().enumerate() {
            if self.now > until {
                break;
            }
            let mut rng = stream(self.plan.seed, Concern::Act, number as u64);
            self.trace.event(self.now, TraceEvent::GossipAct, [number as u64, act as u64], || {
                format!("act {number}: {act:?}")
            });
            self.play(act, number, &mut rng)?;
            self.settle()?;
        }
        self.end_talk()
    }

    fn trace(&self) -> &Trace {
        &self.trace
    }

    fn stats(&self) -> Stats {
        let mut stats = self.stats.clone();
        stats.faults.add(self.network.injected.counts());
        stats.time = self.now;
        stats
    }

    fn describe(&self) -> (String, Vec<String>) {
        let describe = |(at, seat): (usize, &Seat)| {
            let view = |node: &Node| {
                let all = node.members();
                all.iter().map(|m| format!("{}:{}:{:?}", m.name, m.generation, m.state)).collect::<Vec<_>>().join(" ")
            };
            format!("m{at} ({}) {:?} at {}: {:?}", seat.id, seat.process, seat.address, seat.node.as_ref().map(view))
        };
        let seats = self.seats.iter().enumerate().filter(|(_, seat)| seat.starts > 0);
        (format!("{:?}; {:?}", self.plan.swarm, self.stats), seats.map(describe).collect())
    }
}

impl Cluster {
    /// Starts all members. They join through the first one, which afterwards leaves in half of the runs.
    fn gather(&mut self) -> Verdict {
        let mut rng = stream(self.plan.seed, Concern::Act, u64::MAX);
        let members = self.plan.swarm.members;
        self.start(0)?;
        let mut starts: Vec<(u64, usize)> = (1..=members).map(|seat| (rng.below(GATHERED), seat)).collect();
        starts.sort_unstable();
        for (at, seat) in starts {
            self.run_until(at)?;
            self.start(seat)?;
        }
        self.settle()?;
        if rng.chance(1, 2) {
            self.leave(0)?;
            self.settle()?;
        }
        Ok(())
    }

    fn play(&mut self, act: Act, number: usize, rng: &mut Random) -> Verdict {
        // Most acts take a member away and compare the views of the others. That needs at least two others.
        let up = self.up();
        let Some(&chosen) = rng.pick(&up).filter(|_| up.len() >= 3) else { return self.quiet(rng) };
        match act {
            Act::Quiet => self.quiet(rng),
            Act::Crash => self.crash_some(rng),
            Act::Takeover => self.take_over(chosen, number),
            Act::Leave => self.leave(chosen),
            Act::Restart => self.restart(chosen, rng),
            Act::PairCut => self.cut_pair(rng),
            Act::Isolation => self.isolate(chosen, rng),
            Act::Partition => {
                let (left, right): (Vec<usize>, Vec<usize>) = up.iter().partition(|_| rng.chance(1, 2));
                up.iter().for_each(|seat| self.verdicts.excuse(self.seats[*seat].id));
                self.part(&left, &right, rng)
            }
            Act::Pause => {
                self.verdicts.excuse(self.seats[chosen].id);
                let time = SECOND + rng.below(3 * self.patience());
                self.freeze(chosen, time);
                self.run_until(self.now + time)
            }
            Act::Slow => self.slow_down(rng),
            Act::Advertise => self.advertise(chosen, rng),
            Act::Replay => self.replay(rng),
            Act::Turmoil => self.turmoil(chosen, number, rng),
        }
    }

    /// Without a disturbance, no member may be declared dead, and each member may send only a few datagrams.
    fn quiet(&mut self, rng: &mut Random) -> Verdict {
        // The views agree before the members have stopped repeating the news of the previous act.
        self.run_until(self.now + self.repeat_time())?;
        let intervals = 10 + rng.below(50);
        let before = self.stats.datagrams;
        let members = self.up().len() as u64;
        let time = intervals * self.interval();
        self.run_until(self.now + time)?;
        self.stats.watched += members * time;
        let sent = self.stats.datagrams - before;
        let most = DATAGRAMS_PER_INTERVAL_MAX * members * intervals;
        if sent > most && self.is_reliable() {
            let detail =
                format!("{members} members sent {sent} datagrams in {intervals} intervals, {most} are the most");
            return Err(Violation::of("load of a member", detail));
        }
        Ok(())
    }

    /// All others must learn in time that the crashed members are dead.
    fn crash_some(&mut self, rng: &mut Random) -> Verdict {
        let mut up = self.up();
        rng.shuffle(&mut up);
        let quarter = (up.len() as u64 / 4).max(1);
        up.truncate(1 + rng.below(quarter) as usize);
        for &seat in &up {
            self.crash(seat);
        }
        if up.len() > 1 {
            sometimes(Situation::MembersCrashedTogether);
        }
        self.wait("completeness", self.detection_time())?;
        for &seat in &up {
            self.start(seat)?;
        }
        self.run_until(self.now + JOINED_INTERVALS * self.interval())?;
        up.into_iter().try_for_each(|seat| self.check_joined(seat))
    }

    pub(super) fn crash(&mut self, seat: usize) {
        self.verdicts.excuse(self.seats[seat].id);
        let now = self.now;
        self.end(seat, ProcessState::Crashed(now));
    }

    /// All others must learn that a crashed member is dead, even if a new member answers at its address.
    fn take_over(&mut self, chosen: usize, number: usize) -> Verdict {
        self.crash(chosen);
        self.succeed(chosen, number)?;
        self.wait("completeness", self.detection_time() + self.sweep())
    }

    /// Starts the new member of this act at the address of `gone`, a member that has ended.
    pub(super) fn succeed(&mut self, gone: usize, number: usize) -> Verdict {
        let newcomer = self.plan.swarm.members + 1 + number;
        self.seats[newcomer].address = self.seats[gone].address;
        sometimes(Situation::AddressTakenOver);
        self.start(newcomer)
    }

    /// A member that leaves must not be declared dead. Its process ends once it has told a few others.
    fn leave(&mut self, seat: usize) -> Verdict {
        self.verdicts.leaves(self.seats[seat].id);
        self.tell(seat, Input::Leave { request: RequestId(0) })?;
        self.await_stop(seat)?;
        let now = self.now;
        self.end(seat, ProcessState::Left(now));
        self.spread(seat)
    }

    fn await_stop(&mut self, seat: usize) -> Verdict {
        let deadline = self.now + 5 * SECOND;
        while !self.seats[seat].is_stopped() {
            if self.now > deadline {
                return Err(Violation::of("a stop ends", format!("m{seat} still runs")));
            }
            self.run_until(self.now + SECOND / 100)?;
        }
        Ok(())
    }

    /// An announced restart is no failure, even if it takes longer than a suspicion lasts.
    fn restart(&mut self, seat: usize, rng: &mut Random) -> Verdict {
        self.stop(seat)?;
        let away = self.patience() + rng.below(2 * self.patience());
        self.run_until(self.now + away.min(40 * SECOND))?;
        if rng.chance(3, 4) {
            self.seats[seat].address.set_port(7_001);
            sometimes(Situation::MemberMoved);
        }
        self.start(seat)
    }

    /// A member announces a restart and ends.
    pub(super) fn stop(&mut self, seat: usize) -> Verdict {
        self.tell(seat, Input::Shutdown)?;
        self.await_stop(seat)?;
        let now = self.now;
        self.end(seat, ProcessState::Crashed(now));
        Ok(())
    }

    /// A member that can be reached through others must not even be suspected.
    fn cut_pair(&mut self, rng: &mut Random) -> Verdict {
        let mut up = self.up();
        rng.shuffle(&mut up);
        let left = up[0];
        let right = up[1];
        // A probe from the previous act may still cause a suspicion, which then spreads. Wait until this is over.
        self.run_until(self.now + self.interval() + self.spread_time())?;
        self.settle()?;
        self.verdicts.no_suspicions = self.is_reliable();
        sometimes(Situation::PairCut);
        self.cut(&[left], &[right], true);
        let time = 3 * self.sweep();
        self.run_until(self.now + time)?;
        self.stats.watched += up.len() as u64 * time;
        self.cut(&[left], &[right], false);
        Ok(())
    }

    /// An isolated member must not tell others that a member is dead, not even after the isolation. It may treat the
    /// others as dead itself, and they may declare it dead.
    fn isolate(&mut self, chosen: usize, rng: &mut Random) -> Verdict {
        let others: Vec<usize> = self.up().into_iter().filter(|other| *other != chosen).collect();
        let id = self.seats[chosen].id;
        sometimes(Situation::MemberIsolated);
        if others.len() < ISOLATION_OTHERS_MIN {
            others.iter().for_each(|other| self.verdicts.excuse(self.seats[*other].id));
            return self.part(&[chosen], &others, rng);
        }
        // The member may still declare its present suspects dead, because it cannot know yet that it is isolated.
        let well = self.taken_for_alive(chosen);
        self.claims.cut_off(Some((self.endpoint(chosen), well)));
        self.verdicts.excuse(id);
        self.part(&[chosen], &others, rng)?;
        // A probe that began during the isolation may still fail. The next one is answered.
        self.run_until(self.now + 2 * self.interval())?;
        self.verdicts.is_back(id);
        Ok(())
    }

    fn taken_for_alive(&self, observer: usize) -> BTreeSet<NodeId> {
        let node = self.seats[observer].node.as_ref();
        let members = node.into_iter().flat_map(Node::members);
        members.filter(|member| member.state == MemberState::Alive).map(|member| member.id).collect()
    }

    /// Cuts two groups from each other for a while, often for longer than any suspicion lasts.
    fn part(&mut self, left: &[usize], right: &[usize], rng: &mut Random) -> Verdict {
        self.cut(left, right, true);
        let time = SECOND + rng.below(self.sweep() + 8 * self.patience());
        self.run_until(self.now + time)?;
        self.cut(left, right, false);
        Ok(())
    }

    fn cut(&mut self, left: &[usize], right: &[usize], is_cut: bool) {
        self.cut_one_way(left, right, is_cut);
        self.cut_one_way(right, left, is_cut);
    }

    pub(super) fn cut_one_way(&mut self, from: &[usize], to: &[usize], is_cut: bool) {
        for (from, to) in from.iter().flat_map(|from| to.iter().map(move |to| (*from, *to))) {
            self.network.cut(from, to, is_cut);
        }
    }

    /// A slow member may be declared dead, but must not declare a healthy one dead.
    fn slow_down(&mut self, rng: &mut Random) -> Verdict {
        let mut slow = self.up();
        rng.shuffle(&mut slow);
        slow.truncate((1 + rng.below(SLOW_MAX) as usize).min(slow.len() / 3).max(1));
        slow.iter().for_each(|seat| self.verdicts.is_back(self.seats[*seat].id));
        sometimes(Situation::MembersSlow);
        let longest = log_uniform(rng, self.interval() / 10, 3 * self.interval());
        let end = self.now + (10 + rng.below(30)) * self.interval();
        while self.now < end {
            for &seat in &slow {
                if self.seats[seat].frozen_until <= self.now && rng.chance(1, 2) {
                    self.freeze(seat, rng.below(longest));
                }
            }
            self.run_until(self.now + self.interval() / 20)?;
        }
        self.run_until(self.now + longest)
    }

    fn advertise(&mut self, seat: usize, rng: &mut Random) -> Verdict {
        let tags = Tags::from_text(format!("zone={}", "a".repeat(rng.below(252) as usize))).unwrap_or_default();
        let meta = Meta { http: Some(format!("10.1.0.{seat}:{}", 8_000 + rng.below(1_000))), consensus: false, tags };
        self.seats[seat].meta = meta.clone();
        self.tell(seat, Input::Advertise(meta))?;
        self.spread(seat)
    }

    /// Old datagrams must have no effect, not even from other addresses.
    fn replay(&mut self, rng: &mut Random) -> Verdict {
        let mut recorded = self.recorded.clone();
        // A member may have missed the refutation of an old claim. If the claim is replayed now, the member believes it
        // again. So wait for the next exchange of member tables, which brings the refutation.
        self.run_until(self.now + self.swim.sync_interval.as_micros() as u64 + self.spread_time())?;
        // All members that knew a verdict may have crashed before its subject heard it. Such a verdict is still news.
        let mut up = self.up();
        let tag = cluster_tag(CLUSTER_ID);
        recorded
            .retain(|(_, bytes)| !up.iter().any(|&seat| self.claims.has_open_verdict(tag, bytes, self.seats[seat].id)));
        // First, the recorded datagrams must become outdated. So one member crashes, and all others learn of it.
        rng.shuffle(&mut up);
        self.crash(up[0]);
        self.wait("completeness", self.detection_time())?;
        for (from, bytes) in recorded {
            let up = self.up();
            let (Some(to), Some(other)) = (rng.pick(&up), rng.pick(&up)) else { break };
            let from = if rng.chance(1, 2) { from } else { self.seats[*other].address };
            self.inject(from, *to, bytes);
            self.run_until(self.now + rng.below(SECOND / 10))?;
        }
        sometimes(Situation::DatagramsReplayed);
        // All others must still see the crashed member as dead.
        self.wait("completeness", self.sweep())?;
        self.start(up[0])
    }

    /// Three of four members must soon know a change of this member. The others learn it later from table exchanges.
    fn spread(&mut self, seat: usize) -> Verdict {
        if !self.is_reliable() {
            return Ok(());
        }
        self.run_until(self.now + self.spread_time())?;
        let (informed, all) = swim::knowing(&self.subjects(), &self.seats[seat].subject());
        if informed * INFORMED.1 < all * INFORMED.0 {
            let detail = format!("{informed} of {all} members know what m{seat} has become");
            return Err(Violation::of("dissemination", detail));
        }
        Ok(())
    }

    /// A new member reads the table of another one, so it soon knows most members.
    fn check_joined(&self, seat: usize) -> Verdict {
        let node = self.seats[seat].node.as_ref().filter(|_| self.is_reliable());
        let Some(node) = node else { return Ok(()) };
        let known = node.members().len();
        let all = self.up().len();
        if known * INFORMED.1 < all * INFORMED.0 {
            return Err(Violation::of("joining", format!("m{seat} knows {known} of {all} members")));
        }
        Ok(())
    }

    /// Waits until all members see all others as they are. Fails if this takes too long.
    fn settle(&mut self) -> Verdict {
        self.wait("convergence of views", 4 * self.sweep() + 60 * SECOND)?;
        self.verdicts.settle();
        // A newly started member may hear of a crashed member later, from an old datagram, and then declare it dead.
        let dead = self.seats.iter().filter(|seat| matches!(seat.process, ProcessState::Crashed(_)));
        dead.for_each(|seat| self.verdicts.excuse(seat.id));
        self.claims.cut_off(None);
        Ok(())
    }

    fn wait(&mut self, property: &'static str, time: u64) -> Verdict {
        let deadline = self.now + time;
        loop {
            let Some(missing) = swim::wrong_view(&self.subjects()) else { return Ok(()) };
            if self.now >= deadline {
                return Err(Violation::of(property, format!("after {} s: {missing}", time / SECOND)));
            }
            self.run_until(self.now + self.interval())?;
        }
    }

    pub(super) fn interval(&self) -> u64 {
        self.swim.probe_interval.as_micros() as u64
    }

    /// In this time, a member probes all others. This takes up to two rounds, because each round has a random order.
    fn sweep(&self) -> u64 {
        2 * self.up().len() as u64 * self.interval()
    }

    /// No suspicion lasts longer than this, except on members whose own probes fail often.
    pub(super) fn patience(&self) -> u64 {
        2 * self.swim.suspicion_time().as_micros() as u64
    }

    /// In this time, every member declares a crashed one dead, even if it hears nothing about it from others.
    fn detection_time(&self) -> u64 {
        self.sweep() + 2 * self.patience() + 5 * self.interval()
    }

    /// In this time, most members learn of a change. Each informed member tells three others per round, so three rounds
    /// are enough for 4^3 = 64 members. The other two are a reserve.
    fn spread_time(&self) -> u64 {
        5 * self.swim.gossip_interval().as_micros() as u64
    }

    /// In this time, a member empties a queue with news of all members, even if each datagram takes only one update. It
    /// sends 15 datagrams per probe interval, and each update 12 times among fewer than 100 members.
    fn repeat_time(&self) -> u64 {
        self.up().len() as u64 * self.interval()
    }

    fn is_reliable(&self) -> bool {
        let faults = &self.plan.swarm.network;
        faults.loss == 0 && faults.corrupt == 0
    }
}
