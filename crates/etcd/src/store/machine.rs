//! The replicated state machine [`Store`], its commands and its replies.
//!
//! Do not rename the fields and variants in this file: users' logs and snapshots store them by name.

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
    /// etcd's revision: it rises by one with each transaction, revocation or expiry that changes a key.
    pub revision: i64,
    pub keys: Keys,
    pub leases: Leases,
    /// The size limit, the compaction and the alarms.
    pub space: Space,
    /// The cluster that has last opened the store. A recovery gives a cluster another id.
    pub cluster_id: Option<u64>,
    /// The first parts of large requests, which wait for their second parts.
    pub(super) heads: Heads,
    /// The staged keys of an unfinished import.
    pub(super) import: Option<Import>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Records the cluster id and the size limit. A node sends it before it serves clients, unless the store has these
    /// values already. A new id reveals a recovery.
    Open {
        cluster_id: u64,
        bytes_max: u64,
    },
    /// The first part of a request that is too large for one command. The `Payload` of the second part names it.
    Head(Bytes),
    Txn(Payload),
    /// Discards the history before this revision.
    Compact(i64),
    /// Creates a lease. The store chooses the id if it is 0.
    Grant {
        id: i64,
        ttl: i64,
    },
    /// Restarts the TTL of the leases with these ids.
    Renew(Vec<i64>),
    /// Deletes the lease with this id, and its keys.
    Revoke(i64),
    /// Reads the remaining time of a lease. It is a command because only `apply` knows the log time.
    TimeToLive(i64),
    /// Raises or clears the alarm `NOSPACE` for a member.
    Alarm {
        member: u64,
        is_raised: bool,
    },
    /// One batch of an import from another etcd.
    Import(Payload),
}

/// Replies contain no keys or values. They must be small, because every node keeps each one for a while, to answer a
/// retried command.
#[derive(Debug, Serialize, Deserialize)]
pub enum Reply {
    Done,
    /// The id of a `Head` or of an import.
    Id(u64),
    Txn(Trace),
    /// `ttl` is the remaining time in seconds. Only the reply to `TimeToLive` has the full time as `granted_ttl`.
    Lease {
        id: i64,
        ttl: i64,
        granted_ttl: i64,
    },
    /// The TTL of each lease, or 0 for an unknown one.
    Renewed(Vec<i64>),
}

impl Default for Store {
    fn default() -> Self {
        Store {
            // As in etcd, an empty store has the revision 1, so the first write gets 2.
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

    /// A clone is cheap, so a snapshot is written from one while commands continue.
    fn frozen(&self) -> Option<Self> {
        Some(self.clone())
    }

    fn deadline(&self, _: &ApplyContext) -> Option<LogTime> {
        // The timers: the first lease that expires, an idle import, an unused first part of a large request, and the
        // compaction.
        let lease = self.leases.next_end().map(|(end, _)| end);
        let import = self.import.as_ref().map(|it| it.end);
        [lease, import, self.heads.next_end(), self.next_space_deadline()].into_iter().flatten().min()
    }

    fn on_deadline(&mut self, cx: &ApplyContext) {
        let now = cx.log_time();
        for _ in 0..EXPIRIES_PER_STEP {
            let Some((_, id)) = self.leases.next_end().filter(|(end, _)| *end <= now) else { break };
            self.revoke(now, id);
        }
        self.import.take_if(|import| import.end <= now);
        self.heads.expire(now);
        // This does one bounded step of a compaction. If work is left, the deadline stays due, and the next call
        // continues.
        self.reclaim_space(now);
    }
}

impl Store {
    pub const NAME: &str = "slimcluster/etcd";

    fn execute(&mut self, cx: &ApplyContext, command: Command) -> Result<Reply, Refusal> {
        let now = cx.log_time();
        match command {
            Command::Open { cluster_id, bytes_max } => {
                self.record_cluster(cx, cluster_id);
                self.space.resize(bytes_max);
                Ok(Reply::Done)
            }
            Command::Head(bytes) => Ok(Reply::Id(self.heads.keep(cx, bytes))),
            Command::Txn(payload) => {
                // `decode` puts the stored first part, if there is one, in front of the payload.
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
                // This fails if the lease does not fit into the size limit, or while the alarm `NOSPACE` is raised.
                self.check_space(LEASE_BYTES)?;
                while id == 0 {
                    // The shift keeps the id positive.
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
                // etcd reports the TTL -1 for an unknown lease.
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

    /// Records the cluster id. After a restore or recovery, it also makes the revision jump.
    ///
    /// Clients may know revisions that the recovery has lost. The next revisions must be above those, even if the same
    /// backup is restored twice. The recovery base gives that guarantee: it is 0 at first, and rises with each
    /// recovery.
    fn record_cluster(&mut self, cx: &ApplyContext, cluster_id: u64) {
        let base = i64::try_from(cx.recovery_base()).unwrap_or(0);
        match self.cluster_id.replace(cluster_id) {
            Some(before) if before == cluster_id => {}
            _ if base > 0 && self.revision < RECOVERY_BASE_MAX => {
                // The revision is below the new base, unless an import has brought a higher one. The compaction makes
                // clients with an earlier revision read all keys again.
                self.revision = if self.revision < base { base } else { self.revision + base };
                self.space.compact_at_once(cx.log_time(), self.revision);
            }
            // There is no base, or the revision is beyond all bases, because a recovery by release 0.1.2 has set it to
            // the date in microseconds. Revisions never go back, so jump to the date again.
            Some(_) => self.continue_above(cx.log_time(), i64::try_from(cx.wall_time().0).unwrap_or(0)),
            // The store is opened for the first time, so no client knows an earlier revision.
            None => {}
        }
    }

    fn revoke(&mut self, now: LogTime, id: i64) {
        self.leases.remove(id);
        self.with_next_revision(now, |keys, revision| keys.delete(keys.of_lease(id).cloned().collect(), revision));
    }

    /// Runs `change` with the next revision. The store's revision rises only if a key has changed.
    pub(super) fn with_next_revision(&mut self, now: LogTime, change: impl FnOnce(&mut Keys, i64)) {
        // `Keys::now` is no time: it counts the puts and the deleted keys.
        let before = self.keys.now();
        change(&mut self.keys, self.revision + 1);
        if self.keys.now() != before {
            self.revision += 1;
            // An automatic compaction needs to know the age of each revision.
            self.space.record_revision(now, self.revision);
        }
    }

    /// Jumps far above `revision`, and compacts everything before. A client that knows revisions from before the import
    /// or recovery then gets the error "compacted", and reads all keys again.
    pub(super) fn continue_above(&mut self, now: LogTime, revision: i64) {
        self.revision = self.revision.max(revision) + REVISION_GAP;
        self.space.compact_at_once(now, self.revision);
    }
}

/// The most leases that one `on_deadline` revokes. Commands wait meanwhile, so it should take about a millisecond.
const EXPIRIES_PER_STEP: usize = 256;
/// The jump of `continue_above`. It leaves room for revisions that clients know, but that this store has never seen.
const REVISION_GAP: i64 = 1_000_000_000;
/// Every recovery base is below this number, and every current date in microseconds is above it.
const RECOVERY_BASE_MAX: i64 = 100_000_000_000_000;
