//! The event loop owns the I/O of a node, and makes no protocol decisions. Everything that happens becomes an `Input`
//! of the core (`slimcluster_core`). The loop carries out every `Output` of the core immediately, in order.
//!
//! ```text
//!  application ──► inbox ──►┌────────────────────────────┐──► links, datagrams, multicast, discovery
//!  (submit, read)           │ event_loop: core::Node     │◄── (local tasks on the same thread)
//!  wal_thread ◄── writes ───│ one thread per node        │
//!      └──────► inbox ─────►│                            │──► publish ──► snapshots, events (application)
//!  apply_thread ◄── runs ───└────────────────────────────┘
//!      └──────► inbox (Applied), and the applied index straight to readers
//! ```
//!
//! In each turn, the loop reads the sockets, gives all input to the core, carries out the outputs, lets the links write
//! their frames, publishes what has changed, and waits. Input that arrives meanwhile is for the next turn.
//!
//! * `start` creates the thread and the node. If a step fails, nothing is left behind.
//! * `inbox` is the only queue from other threads into the loop; `shared` is what these threads see of the node.
//! * `event_loop` runs the turns; `sleeper` waits between them.
//! * `gate` seals and opens everything that passes the node port.
//! * `links` are the streams to peers; `datagrams` receives datagrams; `resolve` asks the discovery sources.
//! * `wal_thread` writes and syncs the log, `read_thread` reads it back, `apply_thread` applies its commands.
//! * `answers` are the application's pending requests, and `locks` those for locks.
//! * `traced` gives each command a span for log lines.
//! * `watchers` tells those who watch keys what has changed; `topics` hands on the messages of other members.
//! * `publish` turns events and status into snapshots and log lines.

mod answers;
mod disk;
pub(crate) mod event_loop;
mod group;
pub(crate) mod inbox;
mod net;
mod problem_log;
mod publish;
mod pulse;
pub(crate) mod shared;
mod sleeper;
mod start;

pub(crate) use crate::services::locks::on_loop::NoLock;
pub(crate) use crate::services::messages::topics::Mailbox;
pub(crate) use event_loop::Clock;
pub(crate) use group::traced::Traced;
pub(crate) use inbox::{Refusal, Request};
#[cfg(test)]
pub(crate) use shared::tests::shared;
pub(crate) use shared::{Note, Shared, View};
pub(crate) use start::{StartOptions, start};
