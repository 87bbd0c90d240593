//! The messages of etcd's KV and Watch services: ranges (reads), puts, deletes, transactions, compactions and watches.
//!
//! The field numbers and the meanings are those of etcd v3. `declare.rs` explains the notation.

use bytes::Bytes;

use super::declare::{enums, messages};

enums! {
    SortOrder { Unsorted "NONE", Ascend "ASCEND", Descend "DESCEND" }
    SortTarget { Key "KEY", Version "VERSION", Create "CREATE", Mod "MOD", Value "VALUE" }
    Relation { Equal "EQUAL", Greater "GREATER", Less "LESS", NotEqual "NOT_EQUAL" }
    CompareTarget { Version "VERSION", Create "CREATE", Mod "MOD", Value "VALUE", Lease "LEASE" }
    EventKind { Put "PUT", Delete "DELETE" }
    Filter { NoPut "NOPUT", NoDelete "NODELETE" }
}

messages! {
    /// The first field of every response: the node that has answered, and the revision of the store.
    Header { 1 cluster_id: u64 [uint64], 2 member_id: u64 [uint64], 3 revision: i64 [int64], 4 raft_term: u64 [uint64] }
    /// Every request without fields.
    Empty {}
    /// Every response that has only a header.
    Done { 1 header: Option<Header> [message] }
    KeyValue {
        1 key: Bytes [bytes = "bytes"],
        2 create_revision: i64 [int64],
        3 mod_revision: i64 [int64],
        4 version: i64 [int64],
        5 value: Bytes [bytes = "bytes"],
        6 lease: i64 [int64],
    }

    /// Reads `key`, or the keys from `key` to before `range_end`. `serializable` is etcd's word for a local read.
    RangeRequest {
        1 key: Bytes [bytes = "bytes"],
        2 range_end: Bytes [bytes = "bytes"],
        3 limit: i64 [int64],
        4 revision: i64 [int64],
        5 sort_order: i32 [int32] of SortOrder,
        6 sort_target: i32 [int32] of SortTarget,
        7 serializable: bool [bool],
        8 keys_only: bool [bool],
        9 count_only: bool [bool],
        10 min_mod_revision: i64 [int64],
        11 max_mod_revision: i64 [int64],
        12 min_create_revision: i64 [int64],
        13 max_create_revision: i64 [int64],
    }
    RangeResponse {
        1 header: Option<Header> [message],
        2 kvs: Vec<KeyValue> [message, repeated],
        3 more: bool [bool],
        4 count: i64 [int64],
    }
    PutRequest {
        1 key: Bytes [bytes = "bytes"],
        2 value: Bytes [bytes = "bytes"],
        3 lease: i64 [int64],
        4 prev_kv: bool [bool],
        5 ignore_value: bool [bool],
        6 ignore_lease: bool [bool],
    }
    PutResponse { 1 header: Option<Header> [message], 2 prev_kv: Option<KeyValue> [message] }
    DeleteRangeRequest { 1 key: Bytes [bytes = "bytes"], 2 range_end: Bytes [bytes = "bytes"], 3 prev_kv: bool [bool] }
    DeleteRangeResponse {
        1 header: Option<Header> [message],
        2 deleted: i64 [int64],
        3 prev_kvs: Vec<KeyValue> [message, repeated],
    }
    CompactionRequest { 1 revision: i64 [int64], 2 physical: bool [bool] }

    /// Runs `success` if all compares hold, and `failure` otherwise.
    TxnRequest {
        1 compare: Vec<Compare> [message, repeated],
        2 success: Vec<RequestOp> [message, repeated],
        3 failure: Vec<RequestOp> [message, repeated],
    }
    TxnResponse {
        1 header: Option<Header> [message],
        2 succeeded: bool [bool],
        3 responses: Vec<ResponseOp> [message, repeated],
    }
    /// A condition of a transaction. `target` selects one of the fields 4 to 8, and `result` is the operator.
    Compare {
        1 result: i32 [int32] of Relation,
        2 target: i32 [int32] of CompareTarget,
        3 key: Bytes [bytes = "bytes"],
        4 version: i64 [int64],
        5 create_revision: i64 [int64],
        6 mod_revision: i64 [int64],
        7 value: Bytes [bytes = "bytes"],
        8 lease: i64 [int64],
        64 range_end: Bytes [bytes = "bytes"],
    }
    RequestOp {
        1 request_range: Option<Box<RangeRequest>> [message, boxed],
        2 request_put: Option<Box<PutRequest>> [message, boxed],
        3 request_delete_range: Option<Box<DeleteRangeRequest>> [message, boxed],
        4 request_txn: Option<Box<TxnRequest>> [message, boxed],
    }
    ResponseOp {
        1 response_range: Option<RangeResponse> [message],
        2 response_put: Option<PutResponse> [message],
        3 response_delete_range: Option<DeleteRangeResponse> [message],
        4 response_txn: Option<TxnResponse> [message],
    }

    WatchRequest {
        1 create_request: Option<WatchCreateRequest> [message],
        2 cancel_request: Option<WatchCancelRequest> [message],
        3 progress_request: Option<Empty> [message],
    }
    WatchCreateRequest {
        1 key: Bytes [bytes = "bytes"],
        2 range_end: Bytes [bytes = "bytes"],
        3 start_revision: i64 [int64],
        4 progress_notify: bool [bool],
        5 filters: Vec<i32> [int32, repeated] of Filter,
        6 prev_kv: bool [bool],
        7 watch_id: i64 [int64],
        8 fragment: bool [bool],
    }
    WatchCancelRequest { 1 watch_id: i64 [int64] }
    WatchResponse {
        1 header: Option<Header> [message],
        2 watch_id: i64 [int64],
        3 created: bool [bool],
        4 canceled: bool [bool],
        5 compact_revision: i64 [int64],
        6 cancel_reason: String [string],
        7 fragment: bool [bool],
        11 events: Vec<Event> [message, repeated],
    }
    Event {
        1 kind: i32 [int32] as "type" of EventKind,
        2 kv: Option<KeyValue> [message],
        3 prev_kv: Option<KeyValue> [message],
    }
}

impl Header {
    /// A header with only the revision. The node adds its ids and its term to the outermost header of a response.
    pub fn at(revision: i64) -> Option<Header> {
        Some(Header { revision, ..Header::default() })
    }
}

/// The content of a [`RequestOp`].
#[derive(Clone, Copy)]
pub enum Operation<'a> {
    Range(&'a RangeRequest),
    Put(&'a PutRequest),
    Delete(&'a DeleteRangeRequest),
    Txn(&'a TxnRequest),
}

impl RequestOp {
    /// The operation in this `oneof`. Returns `None` if no field is set.
    pub fn operation(&self) -> Option<Operation<'_>> {
        (self.request_txn.as_deref().map(Operation::Txn))
            .or(self.request_delete_range.as_deref().map(Operation::Delete))
            .or(self.request_put.as_deref().map(Operation::Put))
            .or(self.request_range.as_deref().map(Operation::Range))
    }

    pub fn range(request: RangeRequest) -> Self {
        RequestOp { request_range: Some(Box::new(request)), ..RequestOp::default() }
    }

    pub fn put(request: PutRequest) -> Self {
        RequestOp { request_put: Some(Box::new(request)), ..RequestOp::default() }
    }

    pub fn delete(request: DeleteRangeRequest) -> Self {
        RequestOp { request_delete_range: Some(Box::new(request)), ..RequestOp::default() }
    }
}

impl TxnRequest {
    /// A transaction without compares that runs one operation.
    pub fn of(operation: RequestOp) -> Self {
        TxnRequest { success: vec![operation], ..TxnRequest::default() }
    }

    /// The operations that run if the compares have `succeeded`, or if they have not.
    pub fn branch(&self, succeeded: bool) -> impl DoubleEndedIterator<Item = Operation<'_>> {
        (if succeeded { &self.success } else { &self.failure }).iter().filter_map(RequestOp::operation)
    }

    /// Whether a range, put or delete in any branch, at any depth, meets the condition.
    pub fn has(&self, condition: fn(Operation<'_>) -> bool) -> bool {
        self.branch(true).chain(self.branch(false)).any(|operation| match operation {
            Operation::Txn(nested) => nested.has(condition),
            _ => condition(operation),
        })
    }
}
