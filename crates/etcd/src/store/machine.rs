//! The commands of the log, and their effects. Logs and snapshots of users hold the names in this file.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use slimcluster::{ApplyContext, LogTime, StateMachine};

use super::import::Import;
use super::keys::Keys;
use super::leases::{LEASE_BYTES, Leases};
use super::payload::{Heads, Payload};
use super::space::Space;
use super::txn::Trace;
use crate::proto::Refusal;

#[derive(Clone, Serialize, Deserialize)]
pub struct Store {
    pub revision: i64,
    pub keys: Keys,
    pub leases: Leases,
    pub space: Space,
    /// The cluster that has last opened the store. A recovery gives a cluster another id.
    pub cluster_id: Option<u64>,
    pub(super) heads: Heads,
    pub(super) import: Option<Import>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// A node sends this before it serves a client, unless the store has these values.
    Open {
        cluster_id: u64,
        bytes_max: u64,
    },
    /// The first part of a large payload.
    Head(Bytes),
    Txn(Payload),
    Compact(i64),
    /// The store chooses an id if it is 0.
    Grant {
        id: i64,
        ttl: i64,
    },
    Renew(Vec<i64>),
    Revoke(i64),
    /// This changes nothing. It is a command because only `apply` knows the log time.
    TimeToLive(i64),
    Alarm {
        member: u64,
        is_raised: bool,
    },
    Import(Payload),
}

/// A reply is small whatever the store holds, because every node keeps it for a while.
#[derive(Debug, Serialize, Deserialize)]
pub enum Reply {
    Done,
    Id(u64),
    Txn(Trace),
    Lease { id: i64, ttl: i64, granted_ttl: i64 },
    Renewed(Vec<i64>),
}

impl Default for Store {
    fn default() -> Self {
        Store {
            revision: 1,
            keys: Default::default(),
            leases: Default::default(),
            space: Default::default(),
            cluster_id: None,
            heads: Default::default(),
            import: None,
        }
    }
}

impl StateMachine for Store {
    type Command = Command;
    /// The revision after the command, and its result.
    type Reply = Result<(i64, Reply), Refusal>;

    fn apply(&mut self, cx: &ApplyContext, command: Command) -> Self::Reply {
        self.execute(cx, command).map(|reply| (self.revision, reply))
    }

    fn frozen(&self) -> Option<Self> {
        Some(self.clone())
    }

    fn deadline(&self, _: &ApplyContext) -> Option<LogTime> {
        let lease = self.leases.next_end().map(|(end, _)| end);
        let import = self.import.as_ref().map(|it| it.end);
        [lease, import, self.heads.next_end(), self.next_tidying()].into_iter().flatten().min()
    }

    fn on_deadline(&mut self, cx: &ApplyContext) {
        let now = cx.log_time();
        for _ in 0..EXPIRIES_PER_STEP {
            let Some((_, id)) = self.leases.next_end().filter(|(end, _)| *end <= now) else { break };
            self.revoke(now, id);
        }
        self.import.take_if(|import| import.end <= now);
        self.heads.expire(now);
        self.tidy(now);
    }
}

impl Store {
    pub const NAME: &str = "slimcluster/etcd";

    fn execute(&mut self, cx: &ApplyContext, command: Command) -> Result<Reply, Refusal> {
        let now = cx.log_time();
        match command {
            Command::Open { cluster_id, bytes_max } => {
                self.open_in(cx, cluster_id);
                self.space.resize(bytes_max);
                Ok(Reply::Done)
            }
            Command::Head(bytes) => Ok(Reply::Id(self.heads.keep(cx, bytes))),
            Command::Txn(payload) => {
                let txn = self.heads.decode(payload)?;
                self.transact(now, &txn).map(Reply::Txn)
            }
            Command::Compact(revision) if revision <= self.space.compacted => Err(Refusal::Compacted),
            Command::Compact(revision) if revision > self.revision => Err(Refusal::FutureRevision),
            Command::Compact(revision) => {
                self.space.compact(now, revision);
                Ok(Reply::Done)
            }
            Command::Grant { mut id, ttl } => {
                self.reserve(LEASE_BYTES)?;
                while id == 0 {
                    id = (cx.rng().next() >> 1) as i64;
                }
                Ok(Reply::Lease { id, ttl: self.leases.grant(now, id, ttl)?, granted_ttl: 0 })
            }
            Command::Renew(ids) => Ok(Reply::Renewed(ids.iter().map(|id| self.leases.renew(now, *id)).collect())),
            Command::Revoke(id) => {
                self.leases.get(id).ok_or(Refusal::LeaseNotFound)?;
                self.revoke(now, id);
                Ok(Reply::Done)
            }
            Command::TimeToLive(id) => {
                let times = self.leases.get(id).map(|lease| (lease.end.since(now).as_secs() as i64, lease.ttl));
                let (ttl, granted_ttl) = times.unwrap_or((-1, 0));
                Ok(Reply::Lease { id, ttl, granted_ttl })
            }
            Command::Alarm { member, is_raised } => self.space.set_alarm(member, is_raised).map(|()| Reply::Done),
            Command::Import(payload) => {
                let step = self.heads.decode(payload)?;
                self.import(cx, &step).map(Reply::Id)
            }
        }
    }

    /// Clients may know revisions that a recovery has lost. The next ones must be above them, even if the same backup
    /// is restored twice.
    fn open_in(&mut self, cx: &ApplyContext, cluster_id: u64) {
        let base = i64::try_from(cx.recovery_base()).unwrap_or(0);
        match self.cluster_id.replace(cluster_id) {
            Some(before) if before == cluster_id => {}
            _ if base > 0 && self.revision < SHORT_REVISIONS_END => {
                // Only an import takes the revision above the next base.
                self.revision = if self.revision < base { base } else { self.revision + base };
                self.space.compact_at_once(cx.log_time(), self.revision);
            }
            // Release 0.1.2 takes the date in microseconds, and revisions never go back.
            Some(_) => self.continue_above(cx.log_time(), i64::try_from(cx.wall_time().0).unwrap_or(0)),
            None => {}
        }
    }

    fn revoke(&mut self, now: LogTime, id: i64) {
        self.leases.remove(id);
        self.revise(now, |keys, revision| keys.delete(keys.of_lease(id).cloned().collect(), revision));
    }

    /// Gives `change` the next revision, which counts only if a key changes.
    pub(super) fn revise(&mut self, now: LogTime, change: impl FnOnce(&mut Keys, i64)) {
        let before = self.keys.now();
        change(&mut self.keys, self.revision + 1);
        if self.keys.now() != before {
            self.revision += 1;
            self.space.note(now, self.revision);
        }
    }

    /// Leaves a wide gap after `revision`, and compacts all before. So each client of another history reads anew.
    pub(super) fn continue_above(&mut self, now: LogTime, revision: i64) {
        self.revision = self.revision.max(revision) + REVISION_GAP;
        self.space.compact_at_once(now, self.revision);
    }
}

/// Commands wait during a step, so it should take about a millisecond.
const EXPIRIES_PER_STEP: usize = 256;
const REVISION_GAP: i64 = 1_000_000_000;
const SHORT_REVISIONS_END: i64 = 100_000_000_000_000;
