//! The handlers of etcd's calls: methods of `Node` from request to response. They know neither gRPC nor HTTP.
//!
//! Reading order: `node` (reads and commands), `background` (its tasks), `keys`, `leases`, `watches`, `locks`
//! (also elections), `members`, `maintenance`.
//!
//! # Terms
//!
//! * The *store* is the replicated state machine with the keys and leases. A read works on a cheap clone of it:
//!   `Node::latest_store` is a linearizable read, and `Node::local_store` is a local read.
//! * The *revision* counts the writes to the store. The *header* of each response has it, with the ids of the cluster
//!   and the node. A *compaction* discards the history before a revision.
//! * A *range* is etcd's word for a read of one or several keys.
//! * A `Refusal` is an error with one of the fixed texts in `proto/errors.rs`.
//! * `Node::check_memory` fails while this node or a voter is near its memory limit.
//!
//! # The path of a call
//!
//! 1. `server/listener.rs` accepts the connection, and `server/routes.rs` finds the call. `server/call.rs` admits the
//!    client, and decodes the request with `server/grpc.rs` or, for JSON, `server/gateway.rs`.
//! 2. `service/keys.rs` turns a put, range or delete into a transaction, which `store/check.rs` validates.
//!    `service/node.rs` submits a write as one command, or a large write in parts (`store/payload.rs`). A range needs
//!    only a linearizable read, and a serializable range reads the local state.
//! 3. On every node, `store/machine.rs` passes the command to `store/txn.rs`, which writes the new versions of the
//!    keys.
//! 4. On the client's node, `store/answer.rs` builds the response from the history. For a plain put, the command's
//!    reply is enough.
//! 5. `service/watches.rs` passes the change to `watch/notifier.rs`, and `watch/stream.rs` sends the events.

mod answer_memory;
mod background;
mod keys;
mod leases;
mod locks;
mod maintenance;
mod members;
mod node;
mod watches;

pub use answer_memory::AnswerMemory;
pub use background::attach_when_used;
pub use maintenance::VERSION;
pub use members::URL_TAG;
pub use node::{Node, Requests, Responses, Result};
