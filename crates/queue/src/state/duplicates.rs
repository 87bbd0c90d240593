//! Deduplicates pushes, in two ways:
//!
//! * A *unique name* blocks pushes with the same name until its job starts.
//! * An *idempotency key* blocks pushes with the same key for a given time. A *receipt* is such a key of an outbox
//!   (`intake.rs`): it never expires, and the outbox deletes it.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use slimcluster::LogTime;

use super::command::Push;
use super::record::JobId;
use super::sorted::Sorted;
use crate::limits::ITEM_BYTES;

/// Each expiry of a key needs a log entry. Expiries are rounded up to whole seconds, so that many keys share one.
const SECOND_MICROS: u64 = 1_000_000;
/// The lifetime of a receipt. Adding it to any log time saturates at `NEVER`.
pub(crate) const FOREVER: Duration = Duration::MAX;
const NEVER: LogTime = LogTime(u64::MAX);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Duplicates {
    /// The unique names, each with its waiting job. `name_of` is the reverse map.
    waiting: Sorted<Arc<str>, JobId>,
    name_of: Sorted<JobId, Arc<str>>,
    /// The idempotency keys, each with its job. `seen_until` sorts them by expiry.
    seen: Sorted<Arc<str>, JobId>,
    seen_until: Sorted<(LogTime, Arc<str>)>,
    bytes: u64,
}

impl Duplicates {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The job that has the idempotency key of this push.
    pub fn seen(&self, push: &Push) -> Option<JobId> {
        self.job_of(&push.idempotency.as_ref()?.0)
    }

    pub fn job_of(&self, key: &str) -> Option<JobId> {
        self.seen.get(key).copied()
    }

    /// The idempotency keys that begin with `prefix`, each with its job.
    pub fn keys<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, JobId)> {
        let keys = self.seen.iter_from(&prefix.into()).map(|(key, id)| (&**key, *id));
        keys.take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// The receipts that begin with `prefix`.
    pub fn receipts<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        // Only receipts have the expiry `NEVER`, so they come last in `seen_until`, sorted by their text.
        let keys = self.seen_until.iter_from(&(NEVER, prefix.into())).map(|((_, key), ())| &**key);
        keys.take_while(move |key| key.starts_with(prefix))
    }

    pub fn forget_receipt(&mut self, receipt: &str) {
        let end = (NEVER, receipt.into());
        if self.seen_until.remove(&end).is_some() {
            self.seen.remove(&end.1);
            self.bytes -= bytes_of(receipt);
        }
    }

    /// The waiting job that has the name of this push.
    pub fn waiting(&self, push: &Push) -> Option<JobId> {
        self.waiting.get(push.unique.as_deref()?).copied()
    }

    pub fn add_name(&mut self, name: &str, id: JobId) {
        let name = self.counted(name);
        self.waiting.insert(Arc::clone(&name), id);
        self.name_of.insert(id, name);
    }

    /// The job no longer waits, so a later push with its name is a new job.
    pub fn free_name(&mut self, id: JobId) {
        if let Some(name) = self.name_of.remove(&id) {
            self.waiting.remove(&name);
            self.bytes -= bytes_of(&name);
        }
    }

    pub fn add_key(&mut self, now: LogTime, key: &str, time: Duration, id: JobId) {
        let key = self.counted(key);
        let until = (now + time).0.div_ceil(SECOND_MICROS).saturating_mul(SECOND_MICROS);
        self.seen.insert(Arc::clone(&key), id);
        self.seen_until.insert((LogTime(until), key), ());
    }

    pub fn deadline(&self) -> Option<LogTime> {
        self.seen_until.first().map(|((until, _), ())| *until)
    }

    /// Removes the idempotency key that expires first. Returns false if none has expired.
    pub fn forget_one(&mut self, now: LogTime) -> bool {
        let Some((end, ())) = self.seen_until.first().filter(|((until, _), ())| *until <= now).cloned() else {
            return false;
        };
        self.seen_until.remove(&end);
        self.seen.remove(&end.1);
        self.bytes -= bytes_of(&end.1);
        true
    }

    /// Adds the size of a new name or key to `bytes`, and returns a shared copy.
    fn counted(&mut self, name: &str) -> Arc<str> {
        self.bytes += bytes_of(name);
        name.into()
    }
}

pub(super) fn bytes_of(name: &str) -> u64 {
    name.len() as u64 + ITEM_BYTES
}
