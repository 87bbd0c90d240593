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

/// The beginning of a `RangeRequest`, and of a `WatchCreateRequest`.
#[derive(Message)]
pub struct KeyRange {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(string, tag = "2")]
    pub end: String,
}

#[derive(Message)]
pub struct RangeResponse {
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub entries: Vec<Bytes>,
}

#[derive(Message)]
pub struct WatchRequest {
    #[prost(message, tag = "1")]
    pub create: Option<KeyRange>,
}

#[derive(Message)]
pub struct LeaseGrant {
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    #[prost(int64, tag = "2")]
    pub id: i64,
}

#[derive(Message)]
pub struct LockRequest {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(int64, tag = "2")]
    pub lease: i64,
}

/// An `UnlockRequest`.
#[derive(Message)]
pub struct LockKey {
    #[prost(string, tag = "1")]
    pub key: String,
}
