//! Gathers the keys of another etcd beside the store. Clients see all of them at once, or none.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use slimcluster::{ApplyContext, LogTime};

use super::keys::Keys;
use super::leases::Leases;
use super::machine::Store;
use super::record::Record;
use crate::proto::{ImportRequest, Refusal};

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
    /// Returns the id of the import. An error ends it.
    pub(super) fn import(&mut self, cx: &ApplyContext, step: &ImportRequest) -> Result<u64, Refusal> {
        let mut import = match step.id {
            0 => Import { id: cx.recovery_base() + cx.index().0, ..Import::default() },
            id => self.import.take_if(|import| import.id == id).ok_or(Refusal::ImportEnded)?,
        };
        if self.keys.present_bytes() > 0 {
            return Err(Refusal::NotEmpty);
        }
        let id = import.id;
        let now = cx.log_time();
        import.add(now, step)?;
        if import.keys.bytes() + import.leases.bytes() > self.space.bytes_max {
            return Err(Refusal::NoSpace);
        }
        if step.revision == 0 {
            self.import = Some(import);
            return Ok(id);
        }
        for (id, lease) in import.leases.ids().filter_map(|id| Some((id, import.leases.get(id)?))) {
            self.leases.begin(now, id, lease.ttl);
        }
        self.keys = import.keys;
        self.continue_above(now, import.revision);
        Ok(id)
    }
}

impl Import {
    fn add(&mut self, now: LogTime, step: &ImportRequest) -> Result<(), Refusal> {
        if !(0..NUMBER_MAX).contains(&step.revision) || step.leases.iter().any(|lease| lease.id == 0) {
            return Err(Refusal::Malformed);
        }
        for lease in &step.leases {
            self.leases.grant(now, lease.id, lease.ttl)?;
        }
        for kv in &step.kvs {
            let is_valid =
                [kv.create_revision, kv.mod_revision, kv.version].iter().all(|n| (1..NUMBER_MAX).contains(n))
                    && (kv.lease == 0 || self.leases.get(kv.lease).is_some())
                    && !kv.key.is_empty()
                    && self.keys.get(&kv.key, 0).is_none();
            if !is_valid {
                return Err(Refusal::Malformed);
            }
            self.keys.add(&Record::new(0, kv));
            self.revision = self.revision.max(kv.mod_revision);
        }
        self.revision = self.revision.max(step.revision);
        self.end = now + PAUSE_MAX;
        Ok(())
    }
}

/// Revisions and versions need room to rise.
const NUMBER_MAX: i64 = 1 << 62;
const PAUSE_MAX: Duration = Duration::from_secs(600);
