//! The scripts of worlds that stay slow. They judge speed, and demand progress before anything is healed.

use slimcluster_core::io::{Change, Input, ProblemKind, Role};
use slimcluster_core::{Durability, Term};

use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::{FOREVER, MILLISECOND, SECOND};
use crate::run::parameters::log_uniform;
use crate::run::trace::TraceEvent;
use crate::special::fleet::Fleet;

pub(super) const HEALTHY_SYNC: u64 = 2 * MILLISECOND;
/// Elections must succeed without tuning up to these delays.
pub(super) const SYNC_MAX: u64 = 2 * SECOND;
pub(super) const ROUND_TRIP_MAX: u64 = 500 * MILLISECOND;
/// By then, the others must have adapted to a slow node.
pub(super) const ADAPTED_WITHIN: u64 = 10 * SECOND;
/// An election with a few split votes, and its first commit, at the longest delays.
const ELECTS_WITHIN: u64 = 45 * SECOND;

const ELECTS: &str = "a majority that can commit also elects";
const KEEPS_LATENCY: &str = "healthy nodes keep their latency";
pub(super) const SERVES: &str = "a ready node serves";
const STAYS: &str = "the leadership does not go round";

impl Fleet {
    pub(super) fn slow_node(&mut self, nodes: usize) -> Verdict {
        let pods = self.found(nodes, 0, Durability::Fsync)?;
        self.make_healthy(&pods);
        self.want_tasks(&pods);
        let before = self.slowest_write(KEEPS_LATENCY, &pods)?;
        let mut healthy = self.leader_first(&pods);
        let slow = healthy.remove(self.rng.below(2) as usize);
        let part = self.slow_down(slow, &healthy);
        self.run_for(ADAPTED_WITHIN)?;

        let term = self.term(healthy[0]);
        for _ in 0..4 {
            let after = self.slowest_write(KEEPS_LATENCY, &healthy)?;
            if after > 2 * before {
                let detail = format!("{before} us before, and {after} us beside the slow {part} of p{slow}");
                return Err(Violation::of(KEEPS_LATENCY, detail));
            }
            if self.is_ready(slow) {
                self.time_read(SERVES, slow)?;
                self.time_write(SERVES, slow)?;
            }
            self.stay_calm(&healthy, term, 4 * SECOND)?;
        }
        self.wait("health names the slow part", 5 * SECOND, |fleet| {
            let texts = [fleet.problem(slow, ProblemKind::SlowNode), fleet.problem(healthy[0], ProblemKind::VoterSlow)];
            let is_named = texts.iter().all(|text| text.as_ref().is_some_and(|text| text.contains(part)));
            (!is_named).then(|| format!("{texts:?} instead of the {part}"))
        })?;

        if self.places[slow].trouble.stuck_disk_until == 0 && self.rng.chance(1, 2) {
            // From now on, each majority needs the slow node.
            let mut rest = self.leader_first(&healthy);
            rest.drain(..nodes / 2).try_for_each(|pod| self.crash(pod, true))?;
            rest.push(slow);
            self.elect(&rest, term)?;
        }
        self.make_healthy(&pods);
        self.start(&pods, SECOND);
        self.serve(&pods, &[]).map(drop)
    }

    pub(super) fn slow_cluster(&mut self, nodes: usize) -> Verdict {
        let pods = if self.rng.chance(1, 2) {
            self.found(nodes, 0, Durability::Fsync)?
        } else {
            self.add_seeds(nodes, 0, Durability::Fsync)
        };
        let parts = 1 + self.rng.below(7);
        let sync = if parts & 1 > 0 { self.draw_delay(SYNC_MAX) } else { HEALTHY_SYNC };
        let round_trip = if parts & 2 > 0 { self.draw_delay(ROUND_TRIP_MAX) } else { 0 };
        let stands = if parts & 4 > 0 { 80 * MILLISECOND } else { 0 };
        for &pod in &pods {
            // The nodes differ a little, so that their syncs and pauses do not keep in step.
            self.places[pod].trouble.sync = sync - self.rng.below(sync / 10);
            self.places[pod].trouble.stands = stands - self.rng.below(stands / 10 + 1);
            self.move_away(pod, &pods, round_trip);
        }
        self.trace.event(self.now, TraceEvent::Slowness, [sync, round_trip], || {
            format!("{sync} us a sync, {round_trip} us a round trip, pauses of {stands} us")
        });
        self.start(&pods, SECOND);
        self.run_for(SECOND)?;
        self.want_tasks(&pods);
        self.run_for(2 * ADAPTED_WITHIN)?;
        let term = self.elect(&pods, Term(0))?;
        self.stay_calm(&pods, term, 30 * SECOND)?;
        pods.iter().try_for_each(|&pod| self.time_read(SERVES, pod).map(drop))?;

        let mut rest = self.leader_first(&pods);
        let leader = rest.remove(0);
        match (self.rng.below(3), self.node(rest[0]).map(|node| node.id())) {
            (0, Some(successor)) => {
                self.change(leader, Change::Lead(successor));
                let next = self.elect(&rest, term)?;
                if next.0 > term.0 + 1 {
                    return Err(Violation::of("a transfer takes one term", format!("term {next} follows {term}")));
                }
            }
            (way, _) => self.crash(leader, way == 1)?,
        }
        let term = self.elect(&rest, term)?;
        self.stay_calm(&rest, term, 10 * SECOND)?;
        self.make_healthy(&pods);
        self.start(&pods, SECOND);
        self.serve(&pods, &[]).map(drop)
    }

    pub(super) fn slow_leaders(&mut self, nodes: usize) -> Verdict {
        let pods = self.found(nodes, 0, Durability::Fsync)?;
        let mut leaders = Vec::new();
        for _ in 0..12 * nodes {
            let leader = self.leader_first(&pods)[0];
            self.make_healthy(&pods);
            self.places[leader].trouble.sync = 100 * MILLISECOND;
            leaders.extend(self.status(leader).is_some_and(|status| status.role == Role::Leader).then_some(leader));
            self.run_for(SECOND)?;
        }
        leaders.dedup();
        if leaders.len() > nodes { Err(Violation::of(STAYS, format!("{leaders:?} have led"))) } else { Ok(()) }
    }

    pub(super) fn silent_links(&mut self, nodes: usize) -> Verdict {
        const GOAL: &str = "a silent link is dialled anew";
        let pods = self.found(nodes, 0, Durability::Fsync)?;
        let order = self.leader_first(&pods);
        // A process that only stands still keeps its links, and the messages on them.
        self.pause_until(order[1], FOREVER, true);
        self.pause(3 * SECOND)?;
        self.cure(order[1]);
        self.run_for(3 * SECOND)?;
        self.wait("a living link stays", 0, |fleet| {
            pods.iter().filter_map(|&pod| fleet.status(pod)).find(|it| !it.links.is_empty()).map(|it| format!("{it:?}"))
        })?;

        let behind = &order[[0..1, 1..2, 0..nodes][self.rng.below(3) as usize].clone()];
        behind.iter().for_each(|&pod| self.network.forget_connections(pod));
        let took = self.time_write(GOAL, behind[0])?;
        // This allows for one split vote. The simulated transport gives up after 3 s.
        if took > 2_500 * MILLISECOND {
            return Err(Violation::of(GOAL, format!("a write has taken {took} us")));
        }
        self.serve(&pods, &[]).map(drop)
    }

    /// Returns the word by which health must name the slow part.
    fn slow_down(&mut self, pod: usize, others: &[usize]) -> &'static str {
        match self.rng.below(4) {
            0 => self.places[pod].trouble.sync = self.draw_delay(SYNC_MAX),
            1 => self.places[pod].trouble.stuck_disk_until = FOREVER,
            2 => {
                let round_trip = self.draw_delay(ROUND_TRIP_MAX);
                self.move_away(pod, others, round_trip);
                return "link";
            }
            _ => {
                self.places[pod].trouble.stands = 80 * MILLISECOND + self.rng.below(70 * MILLISECOND);
                return "processor";
            }
        }
        "disk"
    }

    pub(super) fn move_away(&mut self, pod: usize, others: &[usize], round_trip: u64) {
        others.iter().for_each(|&other| self.network.set_distance(pod, other, round_trip));
    }

    fn draw_delay(&mut self, longest: u64) -> u64 {
        if self.rng.chance(1, 4) { longest } else { log_uniform(&mut self.rng, 100 * MILLISECOND, longest) }
    }

    pub(super) fn make_healthy(&mut self, pods: &[usize]) {
        self.network.heal(self.now);
        for &pod in pods {
            self.cure(pod);
            self.places[pod].trouble.sync = HEALTHY_SYNC;
        }
    }

    pub(super) fn want_tasks(&mut self, pods: &[usize]) {
        self.tell_all(pods, || Input::LeaderTasks);
    }

    /// Waits until these pods are ready, and one of them runs the leader tasks in a term after `old`. Returns the term.
    pub(super) fn elect(&mut self, pods: &[usize], old: Term) -> Result<Term, Violation> {
        let end = self.now + ELECTS_WITHIN;
        loop {
            let leader = self.runner_of_tasks()?.filter(|leader| pods.contains(leader) && self.term(*leader) > old);
            // A paused pod is still ready in the old term, and has yet to catch up with the new leader.
            let follows = |pod: usize| leader.is_none_or(|leader| self.term(pod) == self.term(leader));
            let unready = pods.iter().find(|&&pod| !(self.is_ready(pod) && follows(pod)));
            match (leader, unready) {
                (Some(leader), None) => return Ok(self.term(leader)),
                _ if self.now < end => self.run_for(20 * MILLISECOND)?,
                _ => return Err(Violation::of(ELECTS, format!("{leader:?} runs the tasks, {unready:?} is not ready"))),
            }
        }
    }

    /// For this time, the pods keep their leader, stay ready, and do not take themselves for slow.
    pub(super) fn stay_calm(&mut self, pods: &[usize], term: Term, time: u64) -> Verdict {
        let end = self.now + time;
        while self.now < end {
            if self.runner_of_tasks()?.is_none_or(|leader| self.term(leader) != term) {
                return Err(Violation::of(STAYS, format!("the tenure of term {term} has ended")));
            }
            let is_troubled = |pod: usize| {
                let reports = |kind| self.problem(pod, kind).is_some();
                !self.is_ready(pod) || reports(ProblemKind::SlowNode) || reports(ProblemKind::NoQuorum)
            };
            if let Some(pod) = pods.iter().find(|pod| is_troubled(**pod)) {
                return Err(Violation::of("equal nodes stay ready", format!("p{pod}: {:?}", self.status(*pod))));
            }
            self.run_for(100 * MILLISECOND)?;
        }
        Ok(())
    }

    /// The leader that may run its tasks now.
    fn runner_of_tasks(&self) -> Result<Option<usize>, Violation> {
        let runs = |pod: &usize| {
            let place = &self.places[*pod];
            place.process.as_ref().is_some_and(|process| process.is_in_tenure(&place.clock, self.now))
        };
        match (0..self.places.len()).filter(runs).collect::<Vec<_>>()[..] {
            [one, other, ..] => Err(Violation::of("one tenure", format!("p{one} and p{other} run the leader tasks"))),
            [one] => Ok(self.status(one).is_some_and(|status| status.role == Role::Leader).then_some(one)),
            [] => Ok(None),
        }
    }

    fn term(&self, pod: usize) -> Term {
        self.status(pod).map_or(Term(0), |status| status.term)
    }
}
