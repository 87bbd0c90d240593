//! The handlers of etcd's KV service, and of the import.
//!
//! A range, a put and a delete each run as a transaction with one operation. A read-only transaction runs on a clone of
//! the store. Any other becomes a command, whose reply is only a [`Trace`] of the branches that ran. This node then
//! builds the response from the trace and the history.

use std::sync::Arc;

use prost::Message;
use tonic::Status;

use super::AnswerMemory;
use super::node::{Node, Result, read_error, unexpected};
use crate::proto::{
    CompactionRequest, DeleteRangeRequest, DeleteRangeResponse, Done, Header, ImportRequest, ImportResponse, Operation,
    PutRequest, PutResponse, RangeRequest, RangeResponse, Refusal, RequestOp, ResponseOp, TxnRequest, TxnResponse,
};
use crate::store::{Budget, Command, REQUEST_BYTES_MAX, Reply, Store, Trace, check};

impl Node {
    pub async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        // For a single range, etcd treats a negative revision like 0, which means the newest one.
        let request = RangeRequest { revision: request.revision.max(0), ..request };
        let (header, response) = self.run_single(request, RequestOp::range).await?;
        Ok(RangeResponse { header, ..response.response_range.unwrap_or_default() })
    }

    pub async fn put(&self, request: PutRequest) -> Result<PutResponse> {
        let lease = request.lease;
        let (header, response) = self.run_single(request, RequestOp::put).await.map_err(|status| {
            // If both the key and the lease are missing, the store reports the key, as etcd does within a transaction.
            // For a single put, etcd reports the lease.
            let lacks_key = status.message() == Status::from(Refusal::KeyNotFound).message();
            let lacks_lease = lease != 0 && self.local_store().is_ok_and(|store| store.leases.get(lease).is_none());
            if lacks_key && lacks_lease { Refusal::LeaseNotFound.into() } else { status }
        })?;
        Ok(PutResponse { header, ..response.response_put.unwrap_or_default() })
    }

    pub async fn delete_range(&self, request: DeleteRangeRequest) -> Result<DeleteRangeResponse> {
        let (header, response) = self.run_single(request, RequestOp::delete).await?;
        Ok(DeleteRangeResponse { header, ..response.response_delete_range.unwrap_or_default() })
    }

    pub async fn txn(&self, txn: TxnRequest) -> Result<TxnResponse> {
        self.run(txn.encoded_len(), txn).await
    }

    pub async fn compact(&self, request: CompactionRequest) -> Result<Done> {
        let done = self.submit_for_header(Command::Compact(request.revision)).await?;
        // `physical` asks to wait until the old versions are really freed.
        if request.physical {
            self.wait_until_freed(request.revision).await?;
        }
        Ok(done)
    }

    /// Applies one batch of the keys that `import/copy.rs` sends from another etcd. The response has the import's id.
    pub async fn import(&self, step: ImportRequest) -> Result<ImportResponse> {
        // An import grows the store, so it is refused while a node is near its memory limit.
        self.check_memory()?;
        match self.submit_payload(Command::Import, step.encode_to_vec()).await? {
            (revision, Reply::Id(id)) => Ok(ImportResponse { header: self.header(revision), id }),
            (_, other) => Err(unexpected(&other)),
        }
    }

    /// Waits until the compaction at `revision` has freed the older versions on this node.
    pub(super) async fn wait_until_freed(&self, revision: i64) -> Result<()> {
        self.store.wait_for(|store| store.space.has_freed(revision)).await.map_err(read_error)
    }

    /// Runs one request as a transaction. `wrap` turns it into an operation.
    async fn run_single<R: Message>(
        &self,
        request: R,
        wrap: fn(R) -> RequestOp,
    ) -> Result<(Option<Header>, ResponseOp)> {
        let mut response = self.run(request.encoded_len(), TxnRequest::of(wrap(request))).await?;
        Ok((response.header, response.responses.pop().unwrap_or_default()))
    }

    /// Validates and runs a transaction. `bytes` is the size of the request as the client has sent it.
    async fn run(&self, bytes: usize, txn: TxnRequest) -> Result<TxnResponse> {
        // This refuses what etcd refuses without reading any key, such as an empty key or too many operations.
        check(&txn)?;
        let mut response = if txn.has(|operation| !matches!(operation, Operation::Range(_))) {
            self.write(bytes, txn).await?
        } else {
            let store = if may_be_stale(&txn) { self.local_store()? } else { self.latest_store().await? };
            // No command has run, so there is no trace to pass.
            self.answer(store, txn, None).await?
        };
        // The store has set only the revision. Add the ids of the cluster and the node, and the term.
        self.complete_header(&mut response.header);
        Ok(response)
    }

    async fn write(&self, bytes: usize, txn: TxnRequest) -> Result<TxnResponse> {
        if bytes > REQUEST_BYTES_MAX {
            return Err(Refusal::TooLarge.into());
        }
        // Deletes still work while a node is near its memory limit, so that clients can free memory.
        if txn.has(|operation| matches!(operation, Operation::Put(_))) {
            self.check_memory()?;
        }
        // Without the box, the large future of a write would also enlarge the future of every read.
        match Box::pin(self.submit_payload(Command::Txn, txn.encode_to_vec())).await? {
            (_, Reply::Txn(trace)) if txn.has(returns_keys) => self.answer(self.local_store()?, txn, Some(trace)).await,
            // This response needs no keys, so pass `None` instead of a clone of the store. A clone would wait for
            // `apply`, and make the next write copy parts of the store's copy-on-write trees.
            (_, Reply::Txn(trace)) => Ok(trace.answer(&txn, None, &mut Budget::for_async_task())?),
            (_, other) => Err(unexpected(&other)),
        }
    }

    /// Builds the response of a transaction. `trace` is the reply of a write, and `None` for a read.
    ///
    /// The first try runs on this task, with a small budget of bytes to read. If that runs out, the work is repeated on
    /// a blocking thread, so that a large range does not stall other tasks.
    async fn answer(&self, store: Store, txn: TxnRequest, trace: Option<Trace>) -> Result<TxnResponse> {
        let answer = move |budget: &mut Budget| match &trace {
            Some(trace) => trace.answer(&txn, Some(&store), budget),
            // A read has no trace yet. `plan` evaluates its compares, and returns one.
            None => store.plan(&txn, budget)?.0.answer(&txn, Some(&store), budget),
        };
        let mut budget = Budget::for_async_task();
        let small = answer(&mut budget);
        if !budget.is_spent() {
            return Ok(small?);
        }
        // The permits limit the threads for large reads. The thread keeps its permit, even if the client gives up.
        let permit = Arc::clone(&self.large_reads).acquire_owned().await;
        let memory = AnswerMemory::limit(self.cluster());
        let large = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            answer(&mut Budget::for_blocking_thread(memory))
        });
        Ok(large.await.map_err(|error| Status::internal(error.to_string()))??)
    }
}

/// Whether a read-only transaction may use the local state: it has at least one range, and all its ranges are
/// `serializable`, which is etcd's word for a local read. A transaction with only compares needs the latest state.
fn may_be_stale(txn: &TxnRequest) -> bool {
    let has_operation = txn.has(|_| true);
    has_operation && !txn.has(|operation| matches!(operation, Operation::Range(range) if !range.serializable))
}

/// Whether the response of an operation may contain stored keys and values.
fn returns_keys(operation: Operation<'_>) -> bool {
    match operation {
        Operation::Put(put) => put.prev_kv,
        Operation::Delete(delete) => delete.prev_kv,
        Operation::Range(_) | Operation::Txn(_) => true,
    }
}
