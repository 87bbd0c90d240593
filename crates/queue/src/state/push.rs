//! Applies a push: adds the job to a queue, unless it is a duplicate or the queue is full.
//!
//! A *receipt* is the idempotency key that never expires, with which an outbox pushes each row exactly once
//! (`intake.rs`).

use slimcluster::ApplyContext;

use super::backlog::Backlog;
use super::command::{Due, Push, Reply};
use super::duplicates::{FOREVER, bytes_of};
use super::record::{JobId, JobStage, Order, Record, Stamp};
use crate::limits::{ATTEMPTS_DEFAULT, DELAY_MAX, ITEM_BYTES, QUEUE_BYTES_DEFAULT};

/// An estimate for the size of a receipt, which has the name of its database and the token of a row.
const RECEIPT_BYTES: u64 = 100 + ITEM_BYTES;

impl Push {
    /// The most room that this push can need when it comes from an outbox.
    pub fn bytes_with_receipt(&self) -> u64 {
        let names = self.unique.iter().chain(self.idempotency.as_ref().map(|(key, _)| key));
        self.content.bytes() + names.map(|name| bytes_of(name)).sum::<u64>() + RECEIPT_BYTES
    }
}

impl Backlog {
    /// `room` is the number of bytes that are left within the limit for all queues.
    pub(super) fn push(&mut self, cx: &ApplyContext, mut push: Push, room: u64) -> Reply {
        // Check the idempotency key before the limits: a retried push must learn that its job exists, even if the queue
        // is full now.
        if let Some(id) = self.duplicates.seen(&push) {
            return Reply::Duplicate(id);
        }
        if matches!(push.due, Due::At(date) if date.since(self.wall) > DELAY_MAX) {
            return Reply::TooLate;
        }
        // A push whose unique name is taken adds no job. Its idempotency key is still stored, for the waiting job.
        let waiting = self.duplicates.waiting(&push);
        let idempotency = push.idempotency.take();
        let job_bytes = push.content.bytes() + push.unique.as_deref().map_or(0, bytes_of);
        let key_bytes = idempotency.as_ref().map_or(0, |(key, _)| bytes_of(key));
        let bytes = if waiting.is_some() { key_bytes } else { job_bytes + key_bytes };
        let bytes_max = push.bytes_max.unwrap_or(QUEUE_BYTES_DEFAULT);
        if bytes > bytes_max.saturating_sub(self.bytes()) {
            return Reply::Full(bytes_max);
        }
        if bytes > room {
            return Reply::AllFull;
        }
        let id = waiting.unwrap_or_else(|| self.add(cx, push));
        if let Some((key, time)) = idempotency {
            self.duplicates.add_key(self.now, &key, time, id);
        }
        waiting.map_or(Reply::Added(id), Reply::Duplicate)
    }

    /// A push that is a duplicate gets a receipt, too. Otherwise the outbox could repeat it after the user's
    /// idempotency key has expired, and would then add a job.
    pub(super) fn push_with_receipt(&mut self, cx: &ApplyContext, receipt: &str, push: Push, room: u64) -> Reply {
        if let Some(id) = self.duplicates.job_of(receipt) {
            return Reply::Duplicate(id);
        }
        let reply = self.push(cx, push, room);
        if let Reply::Added(id) | Reply::Duplicate(id) = reply {
            self.duplicates.add_key(self.now, receipt, FOREVER, id);
        }
        reply
    }

    pub fn receipts<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        self.duplicates.receipts(prefix)
    }

    pub fn idempotency_keys<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, JobId)> {
        self.duplicates.keys(prefix)
    }

    /// The size of all receipts, idempotency keys and unique names.
    #[cfg(test)]
    pub fn key_bytes(&self) -> u64 {
        self.duplicates.bytes()
    }

    /// Creates the job, and enters it into the indexes and into the scheduler `lines`.
    fn add(&mut self, cx: &ApplyContext, push: Push) -> JobId {
        let Push { content, due, priority, attempts, ordered, concurrency, rate, unique, .. } = push;
        self.last_id += 1;
        let id = JobId(self.last_id);
        // A hash of the job key selects the line. The first push chooses the random seed of that hash.
        self.lines.seed(|| cx.rng().next());
        let line = self.lines.of(content.key_bytes());
        // A line is the sub-queue of one job key. It counts the job, and takes over the limits that the push names.
        self.lines.join(self.now, line, concurrency, rate);
        // An ordered job is the first of its key, or waits behind the earlier ones. `Any` means not ordered.
        let order = if ordered { self.lines.enter_order(line, id) } else { Order::Any };
        // A delay counts in log time, and a date by the leader's wall clock. `Ready` has the time since when it is
        // ready.
        let stage = match due {
            Due::After(delay) if !delay.is_zero() => JobStage::Delayed(self.now + delay),
            Due::At(date) if date > self.wall => JobStage::Dated(date),
            _ => JobStage::Ready(self.wall),
        };
        if let Some(name) = unique {
            self.duplicates.add_name(&name, id);
        }
        self.bytes += content.bytes();
        let attempts = attempts.unwrap_or(ATTEMPTS_DEFAULT);
        // `attempt` counts the attempts so far, and `attempts` is their limit. `refusals` and `was_lost` record
        // unreadable payloads and crashes. The stamps are only for display.
        let job = Record {
            content,
            stage,
            order,
            priority,
            attempt: 0,
            attempts,
            refusals: 0,
            was_lost: false,
            pushed: self.stamp,
            started: Stamp::default(),
        };
        self.enter_stage(id, &job);
        self.jobs.insert(id, job);
        id
    }
}
