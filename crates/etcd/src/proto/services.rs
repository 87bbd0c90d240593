//! The messages of etcd's services other than KV and Watch: leases, locks, elections, members, maintenance and
//! authentication. Those of the gRPC health check and of our import are here, too.
//!
//! `declare.rs` explains the notation.

use bytes::Bytes;

use super::declare::{enums, messages};
use super::keys::{Empty, Header, KeyValue};

enums! {
    AlarmAction { Get "GET", Activate "ACTIVATE", Deactivate "DEACTIVATE" }
    AlarmKind { Any "NONE", NoSpace "NOSPACE", Corrupt "CORRUPT" }
    Serving { Unknown "UNKNOWN", Yes "SERVING", No "NOT_SERVING", NoSuchService "SERVICE_UNKNOWN" }
}

messages! {
    LeaseGrantRequest { 1 ttl: i64 [int64] as "TTL", 2 id: i64 [int64] as "ID" }
    /// The request of a revoke or a keep-alive, and an item of `LeasesResponse`.
    LeaseId { 1 id: i64 [int64] as "ID" }
    TimeToLiveRequest { 1 id: i64 [int64] as "ID", 2 keys: bool [bool] }
    /// The response to a time-to-live call. The responses to a grant and a keep-alive use only the first three fields.
    LeaseResponse {
        1 header: Option<Header> [message],
        2 id: i64 [int64] as "ID",
        3 ttl: i64 [int64] as "TTL",
        4 granted_ttl: i64 [int64] as "grantedTTL",
        5 keys: Vec<Bytes> [bytes = "bytes", repeated],
    }
    LeasesResponse { 1 header: Option<Header> [message], 2 leases: Vec<LeaseId> [message, repeated] }

    LockRequest { 1 name: Bytes [bytes = "bytes"], 2 lease: i64 [int64] }
    LockResponse { 1 header: Option<Header> [message], 2 key: Bytes [bytes = "bytes"] }
    UnlockRequest { 1 key: Bytes [bytes = "bytes"] }
    CampaignRequest { 1 name: Bytes [bytes = "bytes"], 2 lease: i64 [int64], 3 value: Bytes [bytes = "bytes"] }
    CampaignResponse { 1 header: Option<Header> [message], 2 leader: Option<LeaderKey> [message] }
    /// Identifies the winner of an election between clients: its key, and as `rev` the create revision of that key.
    LeaderKey {
        1 name: Bytes [bytes = "bytes"],
        2 key: Bytes [bytes = "bytes"],
        3 rev: i64 [int64],
        4 lease: i64 [int64],
    }
    LeaderRequest { 1 name: Bytes [bytes = "bytes"] }
    LeaderResponse { 1 header: Option<Header> [message], 2 kv: Option<KeyValue> [message] }
    ProclaimRequest { 1 leader: Option<LeaderKey> [message], 2 value: Bytes [bytes = "bytes"] }
    ResignRequest { 1 leader: Option<LeaderKey> [message] }

    Member {
        1 id: u64 [uint64] as "ID",
        2 name: String [string],
        3 peer_urls: Vec<String> [string, repeated] as "peerURLs",
        4 client_urls: Vec<String> [string, repeated] as "clientURLs",
        5 is_learner: bool [bool] as "isLearner",
    }
    MemberListResponse { 1 header: Option<Header> [message], 2 members: Vec<Member> [message, repeated] }
    MoveLeaderRequest { 1 target_id: u64 [uint64] as "targetID" }
    StatusResponse {
        1 header: Option<Header> [message],
        2 version: String [string],
        3 db_size: i64 [int64] as "dbSize",
        4 leader: u64 [uint64],
        5 raft_index: u64 [uint64] as "raftIndex",
        6 raft_term: u64 [uint64] as "raftTerm",
        7 raft_applied_index: u64 [uint64] as "raftAppliedIndex",
        8 errors: Vec<String> [string, repeated],
        9 db_size_in_use: i64 [int64] as "dbSizeInUse",
        10 is_learner: bool [bool] as "isLearner",
        12 db_size_quota: i64 [int64] as "dbSizeQuota",
        13 downgrade_info: Option<Empty> [message] as "downgradeInfo",
    }
    AlarmRequest {
        1 action: i32 [int32] of AlarmAction,
        2 member_id: u64 [uint64] as "memberID",
        3 alarm: i32 [int32] of AlarmKind,
    }
    Alarm { 1 member_id: u64 [uint64] as "memberID", 2 alarm: i32 [int32] of AlarmKind }
    AlarmResponse { 1 header: Option<Header> [message], 2 alarms: Vec<Alarm> [message, repeated] }
    AuthenticateRequest { 1 name: String [string], 2 password: String [string] }
    AuthenticateResponse { 1 header: Option<Header> [message], 2 token: String [string] }
    AuthStatusResponse { 1 header: Option<Header> [message], 2 enabled: bool [bool] }
    HealthRequest { 1 service: String [string] }
    HealthResponse { 1 status: i32 [int32] of Serving }

    /// One batch (*step*) of an import. etcd does not have this call. The first step has the id 0, and the later ones
    /// repeat the id from its response. Only the last step has a `revision`: the one that the source has reached.
    ImportRequest {
        1 id: u64 [uint64],
        2 leases: Vec<LeaseGrantRequest> [message, repeated],
        3 kvs: Vec<KeyValue> [message, repeated],
        4 revision: i64 [int64],
    }
    ImportResponse { 1 header: Option<Header> [message], 2 id: u64 [uint64] }
}
