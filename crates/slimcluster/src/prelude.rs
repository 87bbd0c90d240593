//! The types that most programs need: `use slimcluster::prelude::*`.
//!
//! Leaves out [`Json`](crate::Json) and [`Protobuf`](crate::Protobuf), because web frameworks have their own `Json`.

pub use crate::{
    ApplyContext, Cluster, ClusterBuilder, CommandId, Event, EventKind, Hold, IpTransport, Leader, LogTime, Member,
    MemberState, Memory, NodeId, Raft, ReadError, Replicated, Stage, StartError, StateEvent, StateMachine,
    StaticMembers, Status, SubmitError, Swim, Wal,
};
