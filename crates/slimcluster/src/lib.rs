//! Turns N copies of a service into one cluster, inside the service's own process: replicated state, leader election
//! and membership.
//!
//! Here is a whole service: a counter that three copies share. The count survives the loss of any one copy:
//!
//! ```no_run
#![doc = include_str!("../examples/visits.rs")]
//! ```
//!
//! Where to read on:
//! * [`ClusterBuilder`]: the settings of a node.
//! * [`StateMachine`]: your state, and the commands that change it.
//! * [`Replicated`]: submits commands and reads the state, on any node.
//! * [`Cluster`]: the running node, with its members, leader, [`status`] and [`events`].
//! * [`Error`] and [`SubmitError`]: what happened to an operation that failed.
//! * [`http`]: forwards requests to the leader, and serves health checks.
//! * [`transport`], [`storage`], [`discovery`]: the parts that you can replace.
//! * `contract`, with the feature `contract`: tests for your own storage, transport or codec.

#![warn(missing_docs)]

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
compile_error!("SlimCluster runs on Linux and macOS");

/// Compiles the examples of the book.
#[cfg(doctest)]
#[doc = include_str!("../docs/first-hour.md")]
#[doc = include_str!("../docs/changing-your-state-machine.md")]
#[doc = include_str!("../docs/expiry.md")]
#[doc = include_str!("../docs/leader-tasks.md")]
#[doc = include_str!("../docs/shared-tasks.md")]
#[doc = include_str!("../docs/schedules.md")]
#[doc = include_str!("../docs/locks.md")]
#[doc = include_str!("../docs/keys.md")]
#[doc = include_str!("../docs/rate-limits.md")]
#[doc = include_str!("../docs/messages.md")]
#[doc = include_str!("../docs/membership.md")]
#[doc = include_str!("../docs/operations.md")]
#[cfg_attr(feature = "contract", doc = include_str!("../docs/plug-ins.md"))]
mod guides {}

mod cluster;
mod descriptors;
#[cfg_attr(
    not(feature = "http"),
    allow(dead_code, unused_imports, unfulfilled_lint_expectations, reason = "only the HTTP routes use some parts")
)]
mod driver;
mod error;
mod excerpt;
mod replicated;
mod serialization;
mod services;
mod signals;
mod spawn;

#[cfg(feature = "contract")]
pub mod contract;
pub mod discovery;
pub mod events;
#[cfg(feature = "http")]
pub mod http;
pub mod prelude;
#[doc(hidden)]
pub mod settings;
pub mod status;
pub mod storage;
pub mod transport;

/// Any error of a task.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

pub use cluster::{Cluster, StatusWatch};
pub use discovery::{Discover, Seeds};
pub use error::{
    ChangeError, Error, LeaveError, ReadError, Refused, ReplicateError, Result, StartError, SubmitError, TransferError,
};
pub use events::{Event, EventKind, Events};
pub use replicated::Replicated;
pub use serialization::{Json, Protobuf, Serialization};
pub use services::hold::{Hold, Lost};
pub use services::keys::kv::{Entry, Kv, Write, WriteError};
pub use services::keys::watch::{Change, Watch};
pub use services::locks::lock::{Guard, Holder, Lock, LockError};
pub use services::messages::send::{Message, MessageError, Subscription};
pub use services::rates::rate_limit::{RateError, RateLimit};
pub use services::tasks::schedule::Tick;
pub use services::tasks::task::{Task, TaskError};
pub use settings::builder::ClusterBuilder;
pub use settings::consensus::Raft;
pub use settings::membership::{Membership, StaticMembers, Swim};
pub use slimcluster_core::machine::{ApplyContext, Codec, CodecError, MessagePack, StateMachine};
pub use slimcluster_core::node::peers::topics::Unanswered;
pub use slimcluster_core::swim::TagError;
pub use slimcluster_core::{ClusterUuid, CommandId, Durability, Index, LogTime, NodeId, Term, WallTime};
pub use status::{
    Leader, Member, MemberState, Problem, ProblemKind, Receiving, Role, Stage, Status, StoredLog, StoredSnapshot,
};
pub use storage::{Memory, Storage, Wal};
pub use transport::{IpTransport, MemoryNetwork, Transport};
