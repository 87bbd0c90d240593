//! The messages of etcd's protocol, with only the fields that the benchmark uses. `()` stands for an ignored message.

use bytes::Bytes;
use prost::Message;

#[derive(Message)]
pub struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    pub member_id: u64,
}

#[derive(Message)]
pub struct StatusResponse {
    #[prost(message, tag = "1")]
    pub header: Option<ResponseHeader>,
    #[prost(uint64, tag = "4")]
    pub leader: u64,
}

#[derive(Message)]
pub struct PutRequest {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

#[derive(Message)]
pub struct RangeRequest {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(string, tag = "2")]
    pub range_end: String,
    #[prost(int64, tag = "3")]
    pub limit: i64,
}

#[derive(Message)]
pub struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    pub kvs: Vec<()>,
    #[prost(int64, tag = "4")]
    pub count: i64,
}

#[derive(Message)]
pub struct TxnRequest {
    #[prost(message, repeated, tag = "2")]
    pub success: Vec<RequestOp>,
}

#[derive(Message)]
pub struct RequestOp {
    #[prost(message, tag = "2")]
    pub put: Option<PutRequest>,
}

#[derive(Message)]
pub struct WatchRequest {
    #[prost(message, tag = "1")]
    pub create: Option<WatchCreateRequest>,
}

#[derive(Message)]
pub struct WatchCreateRequest {
    #[prost(string, tag = "1")]
    pub key: String,
}

#[derive(Message)]
pub struct WatchResponse {
    #[prost(bool, tag = "3")]
    pub created: bool,
    #[prost(bool, tag = "4")]
    pub canceled: bool,
    #[prost(message, repeated, tag = "11")]
    pub events: Vec<()>,
}
