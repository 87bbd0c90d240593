//! The errors that calls return, each with its gRPC status code and its text.
//!
//! Do not reword the texts that come from etcd: its client libraries recognise an error by its exact text.

use serde::{Deserialize, Serialize};
use tonic::{Code, Status};

macro_rules! refusals {
    ($($name:ident $code:ident $text:literal)*) => {
        /// Why a call has failed. Do not rename a variant: snapshots store replies, with these names.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Refusal {
            $($name,)*
        }

        impl From<Refusal> for Status {
            fn from(refusal: Refusal) -> Status {
                match refusal {
                    $(Refusal::$name => Status::new(Code::$code, $text),)*
                }
            }
        }
    };
}

refusals! {
    EmptyKey          InvalidArgument    "etcdserver: key is not provided"
    KeyNotFound       InvalidArgument    "etcdserver: key not found"
    ValueProvided     InvalidArgument    "etcdserver: value is provided"
    LeaseProvided     InvalidArgument    "etcdserver: lease is provided"
    TooManyOperations InvalidArgument    "etcdserver: too many operations in txn request"
    DuplicateKey      InvalidArgument    "etcdserver: duplicate key given in txn request"
    InvalidSort       InvalidArgument    "etcdserver: invalid sort option"
    TooLarge          InvalidArgument    "etcdserver: request is too large"
    Compacted         OutOfRange         "etcdserver: mvcc: required revision has been compacted"
    FutureRevision    OutOfRange         "etcdserver: mvcc: required revision is a future revision"
    NoSpace           ResourceExhausted  "etcdserver: mvcc: database space exceeded"
    TooManyRequests   ResourceExhausted  "etcdserver: too many requests"
    LeaseNotFound     NotFound           "etcdserver: requested lease not found"
    LeaseExists       FailedPrecondition "etcdserver: lease already exists"
    TtlTooLarge       OutOfRange         "etcdserver: too large lease TTL"
    NoLeader          Unavailable        "etcdserver: no leader"
    TimedOut          Unavailable        "etcdserver: request timed out"
    Stopped           Unavailable        "etcdserver: server stopped"
    BadSuccessor      FailedPrecondition "etcdserver: bad leader transferee"
    NoUser            InvalidArgument    "etcdserver: user name is empty"
    WrongPassword     InvalidArgument    "etcdserver: authentication failed, invalid user ID or password"
    WrongToken        Unauthenticated    "etcdserver: invalid auth token"
    NoAuthentication  FailedPrecondition "etcdserver: authentication is not enabled"
    SessionExpired    Unknown            "mutex: session is expired"
    NotElected        Unknown            "election: not leader"
    NobodyElected     Unknown            "election: no leader"
    NoLeaderKey       Unknown            "\"leader\" field must be provided"

    // etcd does not have the remaining errors.
    AnswerTooLarge    ResourceExhausted  "the answer exceeds 2 GiB or free memory: use pages. A write may apply"
    Malformed         InvalidArgument    "the request is malformed: use a client of the same release as the nodes"
    NotEmpty          FailedPrecondition "the cluster has keys already: import into a new one, or delete all keys"
    ImportEnded       Aborted            "another import has begun, or this one has paused for 10 minutes: run it again"
}
