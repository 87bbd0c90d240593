//! The fields of etcd's messages that the clients use. They share no code with the server.

use prost::Message;

/// The target of a comparison with the last change of a key.
pub const MOD_REVISION: i32 = 2;

#[derive(Message)]
pub struct Header {
    #[prost(uint64, tag = "3")]
    pub revision: u64,
}

#[derive(Message)]
pub struct KeyValue {
    #[prost(uint64, tag = "3")]
    pub mod_revision: u64,
    #[prost(string, tag = "5")]
    pub value: String,
}

#[derive(Message)]
pub struct RangeRequest {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(bool, tag = "7")]
    pub serializable: bool,
}

#[derive(Message)]
pub struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    pub kvs: Vec<KeyValue>,
}

#[derive(Message)]
pub struct PutRequest {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(string, tag = "2")]
    pub value: String,
}

#[derive(Message)]
pub struct PutResponse {
    #[prost(message, required, tag = "1")]
    pub header: Header,
}

#[derive(Message)]
pub struct Compare {
    #[prost(int32, tag = "2")]
    pub target: i32,
    #[prost(string, tag = "3")]
    pub key: String,
    #[prost(uint64, required, tag = "6")]
    pub mod_revision: u64,
}

#[derive(Message)]
pub struct RequestOp {
    #[prost(message, required, tag = "2")]
    pub put: PutRequest,
}

#[derive(Message)]
pub struct TxnRequest {
    #[prost(message, required, tag = "1")]
    pub compare: Compare,
    #[prost(message, required, tag = "2")]
    pub success: RequestOp,
}

#[derive(Message)]
pub struct TxnResponse {
    #[prost(message, required, tag = "1")]
    pub header: Header,
    #[prost(bool, tag = "2")]
    pub succeeded: bool,
}

#[derive(Message)]
pub struct WatchCreateRequest {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(string, tag = "2")]
    pub range_end: String,
    #[prost(uint64, tag = "3")]
    pub start_revision: u64,
}

#[derive(Message)]
pub struct WatchRequest {
    #[prost(message, required, tag = "1")]
    pub create: WatchCreateRequest,
}

#[derive(Message)]
pub struct Event {
    #[prost(message, required, tag = "2")]
    pub kv: KeyValue,
}

#[derive(Message)]
pub struct WatchResponse {
    #[prost(message, repeated, tag = "11")]
    pub events: Vec<Event>,
}
