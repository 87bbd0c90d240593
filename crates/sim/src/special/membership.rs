//! Measures SWIM with its default options: how quickly news spreads, and how often it is wrong.
//!
//! Up to 1,000 members run here, so they have neither the rest of a node nor the checkers of `gossip`.

use std::net::{Ipv4Addr, SocketAddr};

use slimcluster_core::base::random::Random;
use slimcluster_core::swim::{Event, Input, Local, Meta, Options, Output, Swim};
use slimcluster_core::wire::{Codec, Envelope, encode_datagram, sizer};
use slimcluster_core::{Generation, Instant, NodeId};

use super::mishaps::platform::{idle_packets, pause_while_shrinking};
use crate::cluster::clock::{MILLISECOND, SECOND, Schedule};
use crate::run::stats::median;

/// A measured figure, and the most that it may be.
#[derive(Debug)]
pub struct Row {
    pub case: &'static str,
    pub goal: f64,
    pub value: f64,
}

/// Measures all goals, each with the seeds below `seeds`. Of several sizes, the worst one counts.
pub fn measure(seeds: u64) -> Vec<Row> {
    let lives = [3, 10, 100, 1_000].map(|count| (0..seeds).map(|seed| life(count, seed)).collect::<Vec<_>>());
    let [_, _, hundred, thousand] = &lives;
    let seconds = |micros: u64| micros as f64 / SECOND as f64;
    let typical = |lives: &[Life], time: fn(&Life) -> u64| seconds(median(lives.iter().map(time)));
    let death = lives.iter().map(|lives| typical(lives, |life| life.death)).fold(0.0, f64::max);
    let runs = |counts: [usize; 4]| {
        let kinds = counts.into_iter().flat_map(|count| [(count, 0), (count, 5)]);
        kinds.flat_map(|(count, loss)| (0..seeds).map(move |seed| (count, loss, seed)))
    };
    let paused: u64 = runs([5, 10, 20, 100]).map(|(count, loss, seed)| deaths_with_pauses(count, loss, seed)).sum();
    let lossy: u64 = (0..seeds).map(|seed| deaths_beside_a_lossy_member(100, seed)).sum();
    let together = runs([5, 10, 100, 200]).map(|(count, loss, seed)| reunion(count, loss, seed)).fold(0, u64::max);
    let worst = |figure: &dyn Fn(u64) -> Option<f64>| {
        (0..seeds).map(|seed| figure(seed).unwrap_or(f64::INFINITY)).fold(0.0, f64::max)
    };
    let rows = [
        ("100 members join at the same time: every pair known (median, s)", 4.0, typical(hundred, |life| life.join)),
        ("1,000 join at the same time (median, s)", 8.0, typical(thousand, |life| life.join)),
        ("a change reaches all of 100 (median, s)", 0.3, typical(hundred, |life| life.change)),
        ("a death is known to all, 3 to 1,000 members (median, s)", 8.0, death),
        ("living members declared dead, 5 to 100 members with pauses of 5 s, 0 and 5 % loss", 0.0, paused as f64),
        ("the same between healthy members, while one of 100 loses 80 %", 0.0, lossy as f64),
        ("two halves apart for 60 s, 5 to 200 members: together again (worst, s)", 6.0, seconds(together)),
        ("datagrams per member and second at rest, 100 members", 2.5, worst(&|seed| Some(load(seed)))),
        (
            "17 of 20 die at the same time: the rest knows (worst, s)",
            20.0,
            worst(&|seed| Some(seconds(mass_death(seed)))),
        ),
        ("packets per node and second at rest, 30 nodes with Raft", 25.0, worst(&|seed| idle_packets(30, seed).ok())),
        (
            "20 nodes with disks shrink to 3: slowest write (s)",
            1.0,
            worst(&|seed| pause_while_shrinking(20, seed).ok()),
        ),
    ];
    rows.map(|(case, goal, value)| Row { case, goal, value }).into()
}

/// The times until all members know each other, a change, and a death.
struct Life {
    join: u64,
    change: u64,
    death: u64,
}

fn life(count: usize, seed: u64) -> Life {
    let mut members = Members::start(count, 0, seed);
    let join = members.time_until(Members::know_each_other);
    members.run_for(REST);
    let meta = Meta { http: Some("elsewhere:8080".to_owned()), ..Meta::default() };
    members.step(1, Input::SetMeta(meta));
    let change = members.time_until(|members| members.changes == count - 1);
    members.seats[1].loss = 100;
    let death = members.time_until(|members| members.deaths.iter().filter(|(_, dead)| *dead == 1).count() == count - 1);
    Life { join, change, death }
}

/// Counts the verdicts "dead" in ten minutes. A fifth of the members, but at most ten, pause every 20 s on average.
pub fn deaths_with_pauses(count: usize, loss: u64, seed: u64) -> u64 {
    let mut members = Members::at_rest(count, loss, seed);
    for _ in 0..600 {
        for seat in members.seats.iter_mut().rev().take((count / 5).min(10)) {
            // Without time in between, two pauses would be one longer pause.
            if seat.paused_until + SECOND <= members.now && members.rng.chance(1, 15) {
                seat.paused_until = members.now + 5 * SECOND;
            }
        }
        members.run_for(SECOND);
    }
    members.deaths.len() as u64
}

/// Counts the verdicts "dead" between healthy members in ten minutes.
pub fn deaths_beside_a_lossy_member(count: usize, seed: u64) -> u64 {
    let mut members = Members::at_rest(count, 0, seed);
    members.seats[1].loss = 80;
    members.run_for(600 * SECOND);
    members.deaths.iter().filter(|(observer, dead)| *observer != 1 && *dead != 1).count() as u64
}

/// The time until three survivors know that the other 17 members are dead.
pub fn mass_death(seed: u64) -> u64 {
    let mut members = Members::at_rest(20, 0, seed);
    members.seats[3..].iter_mut().for_each(|seat| seat.loss = 100);
    members.time_until(|members| members.deaths.iter().filter(|(by, dead)| *by < 3 && *dead >= 3).count() >= 3 * 17)
}

fn reunion(count: usize, loss: u64, seed: u64) -> u64 {
    let mut members = Members::at_rest(count, loss, seed);
    members.are_divided = true;
    members.run_for(60 * SECOND);
    members.are_divided = false;
    members.time_until(Members::know_each_other)
}

fn load(seed: u64) -> f64 {
    let mut members = Members::at_rest(100, 0, seed);
    members.datagrams = 0;
    members.run_for(100 * SECOND);
    members.datagrams as f64 / (100.0 * 100.0)
}

struct Seat {
    swim: Swim,
    /// The percentage of its datagrams that this member loses, in both directions.
    loss: u64,
    paused_until: u64,
    wake_at: Option<u64>,
}

/// Members on a network with 0.5 to 1.5 ms of latency. The port of a member is its seat plus one.
struct Members {
    now: u64,
    rng: Random,
    seats: Vec<Seat>,
    schedule: Schedule<(usize, Input)>,
    /// The percentage of all datagrams that get lost.
    loss: u64,
    /// Even and odd seats cannot reach each other.
    are_divided: bool,
    /// The sum of the other members that each member sees alive or suspect.
    pairs: usize,
    changes: usize,
    /// Each observer that has declared a member dead, with that member.
    deaths: Vec<(usize, usize)>,
    datagrams: u64,
}

impl Members {
    /// All members start within 100 ms, and know only the first one.
    fn start(count: usize, loss: u64, seed: u64) -> Self {
        let mut rng = Random::new(seed);
        let mut schedule = Schedule::default();
        let seat = |at: usize| {
            let start = if at == 0 { 0 } else { rng.below(100 * MILLISECOND) };
            let meta = Meta { http: Some(format!("member-{at}:8080")), ..Meta::default() };
            let local = Local { id: id(at), name: format!("m{at}"), address: address(at), generation: FIRST, meta };
            let swim =
                Swim::new(Options::lan(), local, sizer(Codec::Protobuf), rng.next(), Instant::from_micros(start));
            schedule.push(start, (at, Input::Timeout));
            Seat { swim, loss: 0, paused_until: 0, wake_at: None }
        };
        let seats = (0..count).map(seat).collect();
        let deaths = Vec::new();
        Members { now: 0, rng, seats, schedule, loss, are_divided: false, pairs: 0, changes: 0, deaths, datagrams: 0 }
    }

    fn at_rest(count: usize, loss: u64, seed: u64) -> Self {
        let mut members = Members::start(count, loss, seed);
        members.time_until(Members::know_each_other);
        members.run_for(REST);
        members
    }

    fn know_each_other(&self) -> bool {
        self.pairs == self.seats.len() * (self.seats.len() - 1)
    }

    /// Gives up after 100 s, which misses every goal.
    fn time_until(&mut self, is_done: impl Fn(&Members) -> bool) -> u64 {
        let began = self.now;
        while !is_done(self) && self.now - began < 100 * SECOND {
            self.run_for(MILLISECOND);
        }
        self.now - began
    }

    fn run_for(&mut self, time: u64) {
        let end = self.now + time;
        while let Some((now, (at, input))) = self.schedule.pop(end) {
            self.now = now;
            self.step(at, input);
        }
        self.now = end;
    }

    fn step(&mut self, at: usize, input: Input) {
        let seat = &mut self.seats[at];
        let now = Instant::from_micros(self.now);
        if seat.paused_until > self.now {
            // A node reads its sockets before it looks at its deadlines.
            let later = seat.paused_until + u64::from(matches!(input, Input::Timeout));
            return self.schedule.push(later, (at, input));
        }
        if let Some(due) = seat.wake_at.take_if(|due| *due <= self.now) {
            seat.swim.handle(now, Input::Lateness(now.since(Instant::from_micros(due))));
        }
        seat.swim.handle(now, input);
        while let Some(output) = self.seats[at].swim.poll_output() {
            self.carry_out(at, output);
        }
        let seat = &mut self.seats[at];
        let due = seat.swim.poll_timeout().map(|due| due.as_micros().max(self.now));
        if let Some(due) = due.filter(|due| seat.wake_at.is_none_or(|planned| *due < planned)) {
            seat.wake_at = Some(due);
            self.schedule.push(due, (at, Input::Timeout));
        }
    }

    fn carry_out(&mut self, at: usize, output: Output) {
        match output {
            Output::Send { to, message, bytes_min } => {
                self.datagrams += 1;
                let to = seat_of(to);
                let loss = self.loss.max(self.seats[at].loss).max(self.seats[to].loss);
                if self.rng.chance(loss, 100) || (self.are_divided && at % 2 != to % 2) {
                    return;
                }
                let envelope = Envelope { cluster_tag: [0; 8], sender: id(at), generation: FIRST };
                let bytes = encode_datagram(Codec::Protobuf, &envelope, &message, bytes_min).len();
                let input = Input::Message { from: address(at), sender: id(at), generation: FIRST, bytes, message };
                self.schedule.push(self.now + 500 + self.rng.below(1_000), (to, input));
            }
            Output::Discover => self.schedule.push(self.now, (at, Input::Discovered(vec![address(0)]))),
            Output::Event(Event::Joined(_)) => self.pairs += 1,
            Output::Event(Event::MetaChanged(_)) => self.changes += 1,
            Output::Event(Event::Failed(member)) => {
                self.pairs -= 1;
                self.deaths.push((at, seat_of(member.address)));
            }
            _ => {}
        }
    }
}

fn id(seat: usize) -> NodeId {
    NodeId(seat as u128 + 1)
}

fn address(seat: usize) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, seat as u16 + 1).into()
}

fn seat_of(address: SocketAddr) -> usize {
    usize::from(address.port()) - 1
}

const FIRST: Generation = Generation(1);
/// After this time, a hundred members have stopped talking about their start.
const REST: u64 = 20 * SECOND;
