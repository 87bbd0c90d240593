//! Judges each change of a queue by the guarantees. It knows what was asked for, but nothing of lines and turns.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use slimcluster::{ApplyContext, LogTime};

use crate::state::claims::Holder;
use crate::state::record::JobStage;
use crate::state::{Backlog, Command, Due, Ended, Ending, JobId, Push, Reply, WorkerId};

/// The limits of the keys with these names.
pub const NARROW: (&str, u16) = ("narrow", 2);
pub const SLOW: (&str, u32, Duration) = ("slow", 3, Duration::from_millis(40));

#[derive(Default, Serialize, Deserialize)]
pub struct Model {
    jobs: BTreeMap<JobId, Known>,
    slow_starts: Vec<LogTime>,
    last_token: u64,
    is_paused: bool,
    pub finished: u64,
    /// The guarantees that were broken.
    pub broken: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct Known {
    key: Option<String>,
    is_ordered: bool,
    /// A dead job that is retried has left its place in the order.
    was_retried: bool,
    not_before: LogTime,
    attempts: u32,
    starts: u32,
    has_given_up: bool,
    is_dead: bool,
    is_cancelled: bool,
    claim: Option<Claim>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Claim {
    token: u64,
    worker: Option<WorkerId>,
    /// From this time on, the holder no longer works on the job.
    until: LogTime,
}

impl Model {
    pub fn is_drained(&self) -> bool {
        self.jobs.values().all(|job| job.is_dead)
    }

    /// Notes what a command allows the queue to do.
    pub fn note(&mut self, cx: &ApplyContext, command: &Command, reply: &Reply) {
        let now = cx.log_time();
        match (command, reply) {
            (Command::Push(push), Reply::Added(id)) => self.add(now, *id, push),
            (Command::Report(all), _) => all.iter().for_each(|ended| self.end(now, ended, true)),
            (Command::End(ended), _) => self.end(now, ended, false),
            (Command::Finish(claims), _) => {
                claims.iter().for_each(|(id, token)| self.end(now, &Ended(*id, *token, Ending::Finished), false));
            }
            (Command::Leave(worker) | Command::Retire(worker), _) => {
                let claims = self.jobs.values_mut().filter_map(|job| job.claim.as_mut());
                claims.filter(|claim| claim.worker == Some(*worker)).for_each(|claim| claim.until = now);
            }
            (Command::Extend { id, ttl: Some(ttl), .. }, Reply::Done) => {
                self.jobs.get_mut(id).and_then(|job| job.claim.as_mut()).expect("a claim").until = now + *ttl;
            }
            (Command::Pause | Command::Resume, _) => self.is_paused = matches!(command, Command::Pause),
            (Command::Cancel(id), Reply::Done) => self.jobs.get_mut(id).expect("a job").is_cancelled = true,
            (Command::Hasten(id), Reply::Done) => self.jobs.get_mut(id).expect("a job").not_before = now,
            (Command::Clear { key, before, .. }, _) => self.jobs.retain(|id, job| {
                id >= before || job.is_dead || job.claim.is_some() || key.is_some() && job.key != *key
            }),
            (Command::Delete(id), Reply::Done) => assert!(self.jobs.remove(id).is_some_and(|job| job.is_dead)),
            (Command::Retry(id), Reply::Done) => {
                let job = self.jobs.get_mut(id).filter(|job| job.is_dead).expect("a dead job");
                (job.is_dead, job.was_retried, job.has_given_up, job.starts) = (false, true, false, 0);
                job.not_before = now;
            }
            _ => {}
        }
    }

    fn add(&mut self, now: LogTime, id: JobId, push: &Push) {
        let job = Known {
            key: push.content.key(),
            is_ordered: push.ordered,
            was_retried: false,
            not_before: if let Due::After(delay) = push.due { now + delay } else { now },
            attempts: push.attempts.expect("attempts").into(),
            starts: 0,
            has_given_up: false,
            is_dead: false,
            is_cancelled: false,
            claim: None,
        };
        assert!(self.jobs.insert(id, job).is_none(), "an id was given twice");
    }

    fn end(&mut self, now: LogTime, Ended(id, token, ending): &Ended, is_worker: bool) {
        let is_holder = |claim: Claim| claim.token == *token && claim.worker.is_some() == is_worker;
        let Some(job) = self.jobs.get_mut(id).filter(|job| job.claim.is_some_and(is_holder)) else { return };
        job.claim = None;
        match ending {
            Ending::Finished => {
                self.finished += 1;
                self.jobs.remove(id);
            }
            Ending::Failed(_, pause) => job.not_before = now + pause.unwrap_or_default(),
            Ending::GaveUp(_) => job.has_given_up = true,
            Ending::Snoozed(pause) => (job.not_before, job.starts) = (now + *pause, job.starts - 1),
            Ending::Unreadable(_) | Ending::Returned => job.starts -= 1,
        }
    }

    /// Compares the queue with what was allowed, and takes over its decisions.
    pub fn judge(&mut self, cx: &ApplyContext, queue: &Backlog) {
        let (now, broken) = (cx.log_time(), &mut self.broken);
        self.jobs.retain(|id, job| {
            let token = queue.claims.get(id).map(|claim| claim.token);
            if let Some(claim) = job.claim.take_if(|claim| Some(claim.token) != token)
                && claim.until > now
            {
                broken.push(format!("job {id} was taken from a holder that may still run it"));
            }
            let Some(stored) = queue.jobs.get(id) else {
                broken.extend((!job.is_cancelled).then(|| format!("job {id} is lost")));
                return false;
            };
            job.is_dead = stored.stage == JobStage::Dead;
            if job.is_dead && !job.has_given_up && job.starts < job.attempts {
                broken.push(format!("job {id} is dead too early"));
            }
            true
        });
        let mut started: Vec<_> = queue.claims.iter().filter(|(_, claim)| claim.token > self.last_token).collect();
        started.sort_by_key(|(_, claim)| claim.token);
        for (id, claim) in started {
            self.last_token = claim.token;
            self.judge_start(now, *id);
            let (worker, until) = match claim.holder {
                Holder::Worker(worker) => (Some(worker), LogTime(u64::MAX)),
                Holder::Client { until, .. } => (None, until),
            };
            let job = self.jobs.get_mut(id).expect("a job that was pushed");
            (job.claim, job.starts) = (Some(Claim { token: claim.token, worker, until }), job.starts + 1);
        }
        let counts = queue.counts(cx.wall_time());
        let stored = counts.delayed + counts.ready + counts.running + counts.dead;
        self.require(stored == self.jobs.len() as u64 && counts.finished == self.finished, "the counts are wrong");
    }

    fn judge_start(&mut self, now: LogTime, id: JobId) {
        let job = &self.jobs[&id];
        let others = || self.jobs.iter().filter(|(other, known)| **other != id && known.key == job.key);
        let holds_up = |(other, known): (&JobId, &Known)| {
            known.is_ordered && (known.claim.is_some() || *other < id && !known.is_dead && !known.was_retried)
        };
        let running = others().filter(|(_, known)| known.claim.is_some()).count();
        let is_slow = job.key.as_deref() == Some(SLOW.0);
        self.slow_starts.retain(|start| now.since(*start) < SLOW.2);
        let rules = [
            (!self.is_paused, "while the queue is paused"),
            (!job.is_cancelled, "after it was cancelled"),
            (now >= job.not_before, "before its time"),
            (!job.is_ordered || !others().any(holds_up), "out of order"),
            (job.key.as_deref() != Some(NARROW.0) || running < NARROW.1.into(), "beyond the limit of its key"),
            (!is_slow || self.slow_starts.len() < SLOW.1 as usize, "beyond the rate of its key"),
        ];
        self.slow_starts.extend(is_slow.then_some(now));
        rules.into_iter().for_each(|(holds, how)| self.require(holds, &format!("job {id} has started {how}")));
    }

    pub fn require(&mut self, holds: bool, otherwise: &str) {
        self.broken.extend((!holds).then(|| otherwise.to_owned()));
    }
}
