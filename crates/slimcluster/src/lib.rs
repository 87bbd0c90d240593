//! Turns the processes of a service into the nodes of one cluster, without a separate server: replicated state, leader
//! election and membership.
//!
//! Here is a whole service: a counter that three nodes share. The count survives the loss of any one node:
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
//! * [`disk`]: a state that is larger than memory.
//! * [`http`]: forwards requests to the leader or to the owner of a key, and serves health checks.
//! * [`metrics`]: the numbers of a node, as data and for Prometheus.
//! * [`transport`], [`storage`], [`discovery`]: the parts that you can replace.
//! * [`Extension`]: adds a part of your own, with its [`settings`], problems, metrics and routes.
//! * `testing`, with the feature `testing`: a cluster for your tests, with faults and a time that can be advanced.
//! * `contract`, with the feature `contract`: tests for your own storage, transport, codec or machine on disk.

#![warn(missing_docs)]

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
compile_error!("SlimCluster runs on Linux and macOS");

/// Compiles the examples of the book.
#[cfg(doctest)]
#[doc = include_str!("../docs/state-machines/writing-a-state-machine.md")]
#[doc = include_str!("../docs/state-machines/changing-your-state-machine.md")]
#[doc = include_str!("../docs/state-machines/expiry.md")]
#[doc = include_str!("../docs/state-machines/watching-the-state.md")]
#[doc = include_str!("../docs/use/leader-tasks.md")]
#[doc = include_str!("../docs/use/shards.md")]
#[doc = include_str!("../docs/use/shared-tasks.md")]
#[doc = include_str!("../docs/use/schedules.md")]
#[doc = include_str!("../docs/use/locks.md")]
#[doc = include_str!("../docs/use/keys.md")]
#[doc = include_str!("../docs/use/rate-limits.md")]
#[doc = include_str!("../docs/use/messages.md")]
#[cfg_attr(feature = "http", doc = include_str!("../docs/use/forwarding.md"))]
#[doc = include_str!("../docs/use/membership.md")]
#[doc = include_str!("../docs/operate/operations.md")]
#[doc = include_str!("../docs/operate/your-own-server.md")]
#[cfg_attr(feature = "contract", doc = include_str!("../docs/extend/plug-ins.md"))]
#[cfg_attr(feature = "testing", doc = include_str!("../docs/use/testing-your-service.md"))]
mod guides {}

// The layers, from the top: `http`, `services`, `driver`, `settings`. `start` joins them, and `cluster` and
// `replicated` are the handles that the services build on.
//
// `start` also runs each `extension`. `discovery` finds seeds, `readiness` decides whether the node takes requests,
// `signals` handles SIGTERM, and `own_server` runs the application's servers beside the node. `error` has the errors,
// `problem` the kinds of health problems, and `time` the clock that a test can advance. No crate below this one uses
// tokio.
mod any_error;
mod boxed;
mod cluster;
#[cfg(feature = "http")]
mod command_status;
mod committed_log;
mod condition;
mod descriptors;
#[cfg_attr(
    not(feature = "http"),
    allow(dead_code, unused_imports, unfulfilled_lint_expectations, reason = "only the HTTP routes use some parts")
)]
mod driver;
mod error;
mod excerpt;
mod export;
mod extension;
mod extension_error;
mod format;
mod latest;
mod memory;
mod own_server;
mod problem;
mod readiness;
mod replicated;
mod serialization;
mod services;
mod signals;
mod spawn;
mod start;
mod time;
mod versions;

#[cfg(feature = "contract")]
pub mod contract;
pub mod discovery;
pub mod disk;
pub mod events;
#[cfg(feature = "http")]
pub mod http;
pub mod logging;
pub mod metrics;
pub mod prelude;
pub mod settings;
pub mod status;
pub mod storage;
#[cfg(feature = "testing")]
pub mod testing;
pub mod transport;

/// The parts that only the command `slimcluster` needs. Any release may change them.
#[doc(hidden)]
pub mod for_cli {
    pub use crate::driver::rehearse;
    pub use crate::settings::values::{keys, keys_in, memory};
    pub use crate::transport::address_wait::wait_for_address;
    pub use crate::transport::ip::bindable;
}

pub use any_error::{Error, Result};
pub use cluster::{Cluster, StatusWatch};
pub use committed_log::{CommittedLog, LastRead};
pub use discovery::{Discover, Seeds};
pub use error::{
    BoxError, ChangeError, LeaveError, ReadError, Refused, ReplicateError, StartError, SubmitError, TransferError,
};
pub use events::{Event, EventKind, Events};
pub use export::Export;
pub use extension::Extension;
pub use extension_error::ExtensionError;
pub use replicated::{Emitted, EventError, EventPosition, Found, Replicated, Subscriber};
pub use serialization::{Json, Protobuf, Serialization};
pub use services::{
    Change, Entry, Guard, Hold, HoldPart, Holder, Kv, Lock, LockError, Lost, Message, MessageError, RateError,
    RateLimit, Secret, Shard, ShardError, Shards, Subscription, Task, TaskError, Tick, Watch, Write, WriteError,
};
pub use settings::builder::ClusterBuilder;
pub use settings::consensus::Raft;
pub use settings::membership::{Membership, StaticMembers, Swim};
pub use slimcluster_core::machine::{ApplyContext, Codec, CodecError, MessagePack, StateEvent, StateMachine};
pub use slimcluster_core::peers::topics::Unanswered;
pub use slimcluster_core::swim::TagError;
pub use slimcluster_core::{ClusterUuid, CommandId, Durability, Index, LogTime, NodeId, Term, WallTime};
pub use status::{
    Leader, Member, MemberState, Problem, ProblemKind, Receiving, Role, Stage, Status, StoredLog, StoredSnapshot,
};
pub use storage::{Memory, Storage, Wal};
pub use transport::{IpTransport, MemoryNetwork, Transport};
pub use versions::{MachineVersions, NodeVersion};
