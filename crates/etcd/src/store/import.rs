//! The store's side of an import from another etcd.
//!
//! The keys and leases arrive in several commands (*steps*), and are staged in an [`Import`] that clients cannot see.
//! The last step swaps them in, so clients see all keys at once, or none.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use slimcluster::{ApplyContext, LogTime};

use super::keys::Keys;
use super::leases::Leases;
use super::machine::Store;
use super::record::Record;
use crate::proto::{ImportRequest, Refusal};

/// The keys and leases of an unfinished import. Snapshots store its field names.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Import {
    id: u64,
    /// The import is dropped at this time, unless another step comes.
    pub end: LogTime,
    keys: Keys,
    leases: Leases,
    /// The highest revision so far.
    revision: i64,
}

impl Store {
    /// Applies one step, and returns the id of its import. An error discards the earlier steps of that import.
    pub(super) fn import(&mut self, cx: &ApplyContext, step: &ImportRequest) -> Result<u64, Refusal> {
        let mut import = match step.id {
            // The first step. The recovery base keeps the id unique even if a restore has taken the log back.
            0 => Import { id: cx.recovery_base() + cx.index().0, ..Import::default() },
            id => self.import.take_if(|import| import.id == id).ok_or(Refusal::ImportEnded)?,
        };
        // Old versions do not count, so a store whose keys were all deleted accepts an import.
        let has_keys = self.keys.present_bytes() > 0;
        if has_keys {
            return Err(Refusal::NotEmpty);
        }
        let id = import.id;
        let now = cx.log_time();
        import.add(now, step)?;
        if import.keys.bytes() + import.leases.bytes() > self.space.bytes_max {
            return Err(Refusal::NoSpace);
        }
        // Only the last step has a revision.
        if step.revision == 0 {
            self.import = Some(import);
            return Ok(id);
        }
        // Each lease starts its full TTL now, however long the import has taken.
        for (id, lease) in import.leases.ids().filter_map(|id| Some((id, import.leases.get(id)?))) {
            self.leases.begin(now, id, lease.ttl);
        }
        self.keys = import.keys;
        // Jump above the revisions of the source, and compact all before. Its former clients then get the error
        // "compacted" for the revisions that they know, and read all keys again.
        self.continue_above(now, import.revision);
        Ok(id)
    }
}

impl Import {
    fn add(&mut self, now: LogTime, step: &ImportRequest) -> Result<(), Refusal> {
        // The lease id 0 means "no lease", so no lease may have it.
        if !(0..NUMBER_MAX).contains(&step.revision) || step.leases.iter().any(|lease| lease.id == 0) {
            return Err(Refusal::Malformed);
        }
        for lease in &step.leases {
            self.leases.grant(now, lease.id, lease.ttl)?;
        }
        for kv in &step.kvs {
            // The last condition refuses a key that was sent twice. All imported keys are visible at the moment 0.
            let is_valid =
                [kv.create_revision, kv.mod_revision, kv.version].iter().all(|n| (1..NUMBER_MAX).contains(n))
                    && (kv.lease == 0 || self.leases.get(kv.lease).is_some())
                    && !kv.key.is_empty()
                    && self.keys.get(&kv.key, 0).is_none();
            if !is_valid {
                return Err(Refusal::Malformed);
            }
            // The sequence 0 keeps an imported key out of the history, so watchers get no event for it.
            self.keys.add(&Record::new(0, kv));
            self.revision = self.revision.max(kv.mod_revision);
        }
        self.revision = self.revision.max(step.revision);
        self.end = now + IDLE_TIMEOUT;
        Ok(())
    }
}

/// The limit for imported revisions and versions, so that they cannot overflow when they rise later.
const NUMBER_MAX: i64 = 1 << 62;
/// An import is discarded after this time without a step.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
