//! The calls about keys. A range, a put and a delete are each a transaction with one operation.

use std::sync::Arc;

use prost::Message;
use tonic::Status;

use super::node::{Node, Result, read_error, unexpected};
use crate::proto::{
    CompactionRequest, DeleteRangeRequest, DeleteRangeResponse, Done, Header, ImportRequest, ImportResponse, Operation,
    PutRequest, PutResponse, RangeRequest, RangeResponse, Refusal, RequestOp, ResponseOp, TxnRequest, TxnResponse,
};
use crate::store::{Budget, Command, REQUEST_BYTES_MAX, Reply, Store, Trace, check};

impl Node {
    pub async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        let request = RangeRequest { revision: request.revision.max(0), ..request };
        let (header, response) = self.single(request, RequestOp::range).await?;
        Ok(RangeResponse { header, ..response.response_range.unwrap_or_default() })
    }

    pub async fn put(&self, request: PutRequest) -> Result<PutResponse> {
        let lease = request.lease;
        let (header, response) = self.single(request, RequestOp::put).await.map_err(|status| {
            // If both are missing, etcd names the lease for a put, and the key within a transaction.
            let lacks_key = status.message() == Status::from(Refusal::KeyNotFound).message();
            let lacks_lease = lease != 0 && self.local().is_ok_and(|store| store.leases.get(lease).is_none());
            if lacks_key && lacks_lease { Refusal::LeaseNotFound.into() } else { status }
        })?;
        Ok(PutResponse { header, ..response.response_put.unwrap_or_default() })
    }

    pub async fn delete_range(&self, request: DeleteRangeRequest) -> Result<DeleteRangeResponse> {
        let (header, response) = self.single(request, RequestOp::delete).await?;
        Ok(DeleteRangeResponse { header, ..response.response_delete_range.unwrap_or_default() })
    }

    pub async fn txn(&self, txn: TxnRequest) -> Result<TxnResponse> {
        self.run(txn.encoded_len(), txn).await
    }

    pub async fn compact(&self, request: CompactionRequest) -> Result<Done> {
        let done = self.carry_out(Command::Compact(request.revision)).await?;
        if request.physical {
            self.wait_until_freed(request.revision).await?;
        }
        Ok(done)
    }

    pub async fn import(&self, step: ImportRequest) -> Result<ImportResponse> {
        self.check_memory()?;
        match self.submit_payload(Command::Import, step.encode_to_vec()).await? {
            (revision, Reply::Id(id)) => Ok(ImportResponse { header: self.header(revision), id }),
            (_, other) => Err(unexpected(&other)),
        }
    }

    pub(super) async fn wait_until_freed(&self, revision: i64) -> Result<()> {
        self.store.wait_for(|store| store.space.has_freed(revision)).await.map_err(read_error)
    }

    async fn single<R: Message>(&self, request: R, wrap: fn(R) -> RequestOp) -> Result<(Option<Header>, ResponseOp)> {
        let mut response = self.run(request.encoded_len(), TxnRequest::of(wrap(request))).await?;
        Ok((response.header, response.responses.pop().unwrap_or_default()))
    }

    /// `bytes` is the size of the request as the client has sent it.
    async fn run(&self, bytes: usize, txn: TxnRequest) -> Result<TxnResponse> {
        check(&txn)?;
        let mut response = if txn.has(|operation| !matches!(operation, Operation::Range(_))) {
            self.write(bytes, txn).await?
        } else {
            let store = if may_be_stale(&txn) { self.local()? } else { self.latest().await? };
            self.answer(store, txn, None).await?
        };
        self.sign(&mut response.header);
        Ok(response)
    }

    async fn write(&self, bytes: usize, txn: TxnRequest) -> Result<TxnResponse> {
        if bytes > REQUEST_BYTES_MAX {
            return Err(Refusal::TooLarge.into());
        }
        if txn.has(|operation| matches!(operation, Operation::Put(_))) {
            self.check_memory()?;
        }
        // The box keeps the futures of reads small.
        match Box::pin(self.submit_payload(Command::Txn, txn.encode_to_vec())).await? {
            (_, Reply::Txn(trace)) if txn.has(returns_keys) => self.answer(self.local()?, txn, Some(trace)).await,
            // A clone of the store would wait for `apply`, and make the next write copy parts of the trees.
            (_, Reply::Txn(trace)) => Ok(trace.answer(&txn, None, &mut Budget::of_a_task())?),
            (_, other) => Err(unexpected(&other)),
        }
    }

    /// Reads a small answer at once, and a large one on another thread. Only a write has a trace already.
    async fn answer(&self, store: Store, txn: TxnRequest, trace: Option<Trace>) -> Result<TxnResponse> {
        let answer = move |budget: &mut Budget| match &trace {
            Some(trace) => trace.answer(&txn, Some(&store), budget),
            None => store.plan(&txn, budget)?.0.answer(&txn, Some(&store), budget),
        };
        let mut budget = Budget::of_a_task();
        let small = answer(&mut budget);
        if !budget.is_spent() {
            return Ok(small?);
        }
        let turn = Arc::clone(&self.large_reads).acquire_owned().await;
        let large = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            answer(&mut Budget::of_a_thread())
        });
        Ok(large.await.map_err(|error| Status::internal(error.to_string()))??)
    }
}

/// A transaction that has only compares needs the latest state.
fn may_be_stale(txn: &TxnRequest) -> bool {
    txn.has(|_| true) && !txn.has(|operation| matches!(operation, Operation::Range(range) if !range.serializable))
}

fn returns_keys(operation: Operation<'_>) -> bool {
    match operation {
        Operation::Put(put) => put.prev_kv,
        Operation::Delete(delete) => delete.prev_kv,
        Operation::Range(_) | Operation::Txn(_) => true,
    }
}
