//! Turns the processes of a service into the nodes of one cluster, without a separate server. **Raft** replicates your
//! state and elects a leader, and **SWIM** finds the members and notices their failures. Locks, tasks, keys, shards and
//! rate limits build on these two.
//!
//! Here is a whole service: a counter that three nodes share. The count survives the loss of any one node:
//!
//! ```no_run
#![doc = include_str!("../examples/visits.rs")]
//! ```
//!
//! # What to call
//!
//! | You need | Call |
//! |---|---|
//! | shared state with your own rules | [`Cluster::replicate`] with a [`StateMachine`], then [`Replicated`] |
//! | shared keys and values | [`Cluster::kv`] |
//! | a distributed lock or semaphore | [`Cluster::lock`], [`Cluster::semaphore`] |
//! | a task on one node at a time | [`Cluster::run_on_leader`], [`Cluster::run_on_one`], [`Cluster::schedule`] |
//! | one owner for each customer or room | [`Cluster::shards`] |
//! | a rate limit for all nodes together | [`Cluster::rate_limit`] |
//! | the members, and messages to them | [`Cluster::members`], [`Cluster::events`], [`Cluster::broadcast`] |
//!
//! # Threads and signals
//!
//! A node runs its protocols on a thread of its own, with its own tokio runtime. Other threads write the log, apply the
//! commands and save snapshots. So a busy runtime of your program delays no heartbeat. A read closure runs on the
//! caller's thread. A task runs on the runtime that has started it, so that runtime must live as long as the node.
//!
//! A node handles the signals SIGTERM and SIGINT (Ctrl-C): it hands its leadership over, and stops. Your program must
//! then end, so let `main` await [a `serve` method](Cluster#serve-http) or [`Cluster::stopped`]. To handle signals
//! yourself, set [`ClusterBuilder::handle_signals`] to false, and call [`Cluster::shutdown`].
//!
//! # Where to read on
//!
//! * [`ClusterBuilder`]: the settings of a node.
//! * [`Cluster`]: the running node, with its members, leader, [`Status`] and [`Events`].
//! * [`Error`] and [`SubmitError`]: what happened to an operation that failed.
//! * [`disk`]: a state that is larger than memory.
//! * [`http`]: forwards requests to the leader or to the owner of a key, and serves health checks.
//! * [`metrics`]: the numbers of a node, as data and for Prometheus.
//! * [`transport`], [`storage`], [`discovery`]: the parts that you can replace.
//! * [`Extension`]: adds a part of your own, with its [`settings`], problems, metrics and routes.
//! * `testing`, with the feature `testing`: a cluster for your tests, with faults and a time that can be advanced.
//! * `contract`, with the feature `contract`: tests for your own storage, transport, codec or machine on disk.
//! * The feature `ring` encrypts large commands faster, and needs a C compiler.
//! * The book, in the repository: `docs/tutorial.md` is its beginning, and `docs/SUMMARY.md` lists its pages.

#![warn(missing_docs)]

// The layers, from the bottom. Each module imports only those before it. `xtask/src/layers.rs` checks that, and names
// each exception with its reason.
//
// os/ base/                              all that asks the operating system; small tools: futures, time, logging
// error/ status/                         the errors; members, events, problems, condition, versions
// memory/ discovery transport/ storage/  the limits of memory; the parts that users can replace
// settings/                              the builder, the variables, and the hook for extensions
// driver/                                the event loop, its threads, and `Shared`, whose fields are private
// cluster/                               `Cluster`, the handle of a node
// metrics/ replicated/ services/ disk/   the further methods of `Cluster`, and their handles
// http/                                  routes, servers and tower layers
// start prelude internal                 the start joins the layers; what users import; what only our crates import
// testing/ contract/                     tools for the tests of users
mod base;
#[cfg(feature = "contract")]
pub mod contract;
pub mod discovery;
#[cfg_attr(
    not(feature = "http"),
    allow(dead_code, unused_imports, unfulfilled_lint_expectations, reason = "only the HTTP routes use some parts")
)]
mod driver;
mod error;
mod memory;
mod os;
pub mod prelude;
pub mod settings;
mod status;
pub mod storage;
#[cfg(feature = "testing")]
pub mod testing;
pub mod transport;

// rustdoc shows the groups of methods of `Cluster` in the order of these modules. The blank lines keep rustfmt from
// sorting them.
mod start;

mod replicated;

pub mod disk;
mod services;

mod cluster;
#[cfg(feature = "http")]
pub mod http;
pub mod metrics;

#[doc(hidden)]
pub mod internal;

use base::logging;
pub use cluster::{Cluster, DeferredShutdown, Export, StatusWatch};
pub use discovery::{Discover, Seeds};
pub use error::{
    BoxError, ChangeError, Error, ExtensionError, LeaveError, ReadError, Refused, ReplicateError, Result, StartError,
    SubmitError, TransferError,
};
pub use replicated::{Emitted, EventError, EventPosition, Found, Replicated, Subscriber};
pub use services::{
    Change, Entry, Guard, Hold, HoldPart, Holder, Kv, Lock, LockError, Lost, Message, MessageError, RateError,
    RateLimit, Secret, Shard, ShardError, Shards, ShownProblem, Subscription, Task, TaskError, Tick, Watch, Write,
    WriteError,
};
pub use settings::builder::ClusterBuilder;
pub use settings::consensus::Raft;
pub use settings::extension::Extension;
pub use settings::membership::{Membership, StaticMembers, Swim};
pub use settings::serialization::{Json, Protobuf, Serialization};
pub use slimcluster_core::machine::{ApplyContext, Codec, CodecError, MessagePack, StateEvent, StateMachine};
pub use slimcluster_core::swim::TagError;
pub use slimcluster_core::wire::message::Unanswered;
pub use slimcluster_core::{ClusterUuid, CommandId, Durability, Index, LogTime, NodeId, Term, WallTime};
pub use status::events::{Event, EventKind, Events};
pub use status::versions::{MachineVersions, NodeVersion};
pub use status::{
    Condition, Leader, Member, MemberState, Problem, ProblemKind, Receiving, Role, Stage, Status, StoredLog,
    StoredSnapshot,
};
pub use storage::{Memory, Storage, Wal};
pub use transport::{IpTransport, MemoryNetwork, Transport};
