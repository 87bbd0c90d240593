//! Builds the response of a transaction. Only the client's node does this, outside of `apply`, so a large response
//! delays no write.
//!
//! `apply` returns only a [`Trace`]: the branches that ran, and the number of deleted keys. This file walks through the
//! request again along that trace. It reads each range and each previous value from the history, at the *moment* (the
//! sequence number of a change, see `keys.rs`) that the operation saw.

use std::slice;

use super::keys::Keys;
use super::machine::Store;
use super::record::{OVERHEAD_BYTES, Record};
use super::span::Span;
use super::txn::Trace;
use crate::proto::{
    DeleteRangeResponse, Header, KeyValue, Operation, PutResponse, RangeRequest, RangeResponse, Refusal, ResponseOp,
    SortOrder, SortTarget, TxnRequest, TxnResponse,
};

/// The work that a request may still cause, in bytes of records that it reads.
pub struct Budget(u64);

impl Budget {
    /// About a millisecond of work, which does not stall the other tasks of the thread.
    pub fn for_async_task() -> Self {
        Budget(1 << 20)
    }

    /// Allows a transaction to compare about two million keys. Every node repeats that work, and all writes wait
    /// meanwhile.
    pub(super) fn for_apply() -> Self {
        Budget(300_000_000)
    }

    /// The largest message that clients of gRPC accept, or the memory that is left for it.
    pub fn for_blocking_thread(memory: u64) -> Self {
        Budget(memory.min(i32::MAX as u64))
    }

    #[cfg(test)]
    pub fn of(bytes: u64) -> Self {
        Budget(bytes)
    }

    pub fn is_spent(&self) -> bool {
        self.0 == 0
    }

    /// Counts a fixed cost for one record, plus the `bytes` that are read. Returns `None` if the budget is used up.
    pub fn spend(&mut self, bytes: usize) -> Option<()> {
        self.0 = self.0.saturating_sub(OVERHEAD_BYTES + bytes as u64);
        (!self.is_spent()).then_some(())
    }
}

impl Trace {
    /// Builds the response. `store` must have applied the transaction, and may have applied later ones. It is required
    /// only for ranges and previous values.
    pub fn answer(&self, txn: &TxnRequest, store: Option<&Store>, budget: &mut Budget) -> Result<TxnResponse, Refusal> {
        let branches = self.branches.iter();
        let deleted = self.deleted.iter();
        let (revision_before, moment_before) = self.before;
        let mut replay =
            Replay { store, budget, revision_before, moment_before, moment: moment_before, branches, deleted };
        let response = replay.txn(txn)?;
        Ok(TxnResponse { header: replay.header(), ..response })
    }
}

/// A position in the trace of a transaction, while its response is built.
struct Replay<'a> {
    store: Option<&'a Store>,
    budget: &'a mut Budget,
    revision_before: i64,
    moment_before: i64,
    /// The moment that the next operation sees. Each put and each deleted key advances it by one.
    moment: i64,
    /// The rest of the trace: whether the compares of each transaction held, and how many keys each delete removed.
    branches: slice::Iter<'a, bool>,
    deleted: slice::Iter<'a, i64>,
}

impl<'a> Replay<'a> {
    fn txn(&mut self, txn: &TxnRequest) -> Result<TxnResponse, Refusal> {
        let succeeded = self.branches.next() == Some(&true);
        let responses = txn.branch(succeeded).map(|operation| self.operation(operation)).collect::<Result<_, _>>()?;
        // A nested transaction has an empty header. `Trace::answer` sets that of the outermost one.
        Ok(TxnResponse { header: Header::at(0), succeeded, responses })
    }

    fn operation(&mut self, operation: Operation<'_>) -> Result<ResponseOp, Refusal> {
        let mut response = ResponseOp::default();
        match operation {
            Operation::Txn(txn) => response.response_txn = Some(self.txn(txn)?),
            Operation::Range(range) => response.response_range = Some(self.range(range)?),
            Operation::Put(put) => {
                // A span with an empty end has only this one key.
                let prev_kv = self.previous(put.prev_kv, Span::new(&put.key, &[]))?.pop();
                self.moment += 1;
                response.response_put = Some(PutResponse { header: self.header(), prev_kv });
            }
            Operation::Delete(delete) => {
                let prev_kvs = self.previous(delete.prev_kv, Span::new(&delete.key, &delete.range_end))?;
                let deleted = self.deleted.next().copied().unwrap_or(0);
                self.moment += deleted;
                response.response_delete_range = Some(DeleteRangeResponse { header: self.header(), deleted, prev_kvs });
            }
        }
        Ok(response)
    }

    fn range(&mut self, range: &RangeRequest) -> Result<RangeResponse, Refusal> {
        let span = Span::new(&range.key, &range.range_end);
        // The revision 0 means the current state, with the earlier writes of this transaction. A limit of 0 means none.
        let is_historical = range.revision > 0;
        let keys = self.keys(if is_historical { range.revision } else { self.revision_before })?;
        let moment = if is_historical { keys.moment_of(range.revision) } else { self.moment };
        let limit = usize::try_from(range.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        let keys_needed = keys_needed(range, limit);
        let mut seen = 0;
        let mut found = Vec::new();
        for record in keys.range(span, moment) {
            if found.len() == keys_needed {
                // The response has the number of all keys in the range. The tree counts them without a full scan.
                seen = keys.count(span, moment);
                break;
            }
            // A visit costs only the fixed overhead. `message` counts the bytes of the keys that are returned.
            self.budget.spend(0).ok_or(Refusal::AnswerTooLarge)?;
            seen += 1;
            if passes_filters(range, record) {
                found.push(record);
            }
        }
        sort(range, &mut found);
        let kvs = found.iter().take(limit).map(|record| self.message(record, range.keys_only));
        let kvs = kvs.collect::<Result<_, _>>()?;
        Ok(RangeResponse { header: self.header(), kvs, more: found.len() > limit, count: seen as i64 })
    }

    /// The keys in `span` before the current operation, if the client has asked for them with `prev_kv`.
    fn previous(&mut self, is_wanted: bool, span: Span<'_>) -> Result<Vec<KeyValue>, Refusal> {
        if !is_wanted {
            return Ok(Vec::new());
        }
        // A previous key always comes with its value.
        let keys_only = false;
        self.keys(self.revision_before)?
            .range(span, self.moment)
            .map(|record| self.message(record, keys_only))
            .collect()
    }

    fn message(&mut self, record: &Record, keys_only: bool) -> Result<KeyValue, Refusal> {
        let mut kv = record.to_message();
        if keys_only {
            kv.value.clear();
        }
        self.budget.spend(kv.key.len() + kv.value.len()).map(|()| kv).ok_or(Refusal::AnswerTooLarge)
    }

    /// The keys, if `revision` can still be read. That fails only if this node has paused for seconds after a write,
    /// and a compaction has freed the revision meanwhile.
    fn keys(&self, revision: i64) -> Result<&'a Keys, Refusal> {
        self.store.filter(|store| store.space.floor <= revision).map(|store| &store.keys).ok_or(Refusal::TimedOut)
    }

    fn header(&self) -> Option<Header> {
        // A transaction has the next revision from its first change on.
        let has_written = self.moment > self.moment_before;
        Header::at(self.revision_before + i64::from(has_written))
    }
}

/// How many keys a range must find before it sorts them. One key more than the limit tells whether there are more.
fn keys_needed(range: &RangeRequest, limit: usize) -> usize {
    let filters =
        [range.min_mod_revision, range.max_mod_revision, range.min_create_revision, range.max_create_revision];
    match (SortTarget::of(range.sort_target), SortOrder::of(range.sort_order)) {
        // With 0, `Replay::range` goes straight to the count.
        _ if range.count_only => 0,
        (Some(SortTarget::Key), Some(SortOrder::Unsorted | SortOrder::Ascend)) => limit.saturating_add(1),
        // With a target but no order, etcd sorts only these first keys.
        (_, Some(SortOrder::Unsorted)) if filters == [0; 4] => limit.saturating_add(1),
        _ => usize::MAX,
    }
}

/// Whether the record is within the revision bounds of the range. An upper bound of 0 means none.
fn passes_filters(range: &RangeRequest, record: &Record) -> bool {
    let is_within = |revision, min, max| revision >= min && (max == 0 || revision <= max);
    is_within(record.revision(), range.min_mod_revision, range.max_mod_revision)
        && is_within(record.create_revision(), range.min_create_revision, range.max_create_revision)
}

/// Equal records stay in the order of their keys.
fn sort(range: &RangeRequest, records: &mut [&Record]) {
    let target = SortTarget::of(range.sort_target);
    records.sort_by(|a, b| {
        let order = match target {
            Some(SortTarget::Key) | None => a.key().cmp(b.key()),
            Some(SortTarget::Version) => a.version().cmp(&b.version()),
            Some(SortTarget::Create) => a.create_revision().cmp(&b.create_revision()),
            Some(SortTarget::Mod) => a.revision().cmp(&b.revision()),
            Some(SortTarget::Value) => a.value().cmp(b.value()),
        };
        if range.sort_order == SortOrder::Descend as i32 { order.reverse() } else { order }
    });
}
