//! The state machine: keys with their history (MVCC), and leases. It is a plain value without I/O.
//!
//! The store is made of persistent (copy-on-write) trees, so a clone is cheap and never changes. Reads, watches and
//! snapshots work on clones, and delay no write. `apply` does not even build the response of a transaction. It only
//! reports the branches that it took, and the client's node reads the response from the history.
//!
//! The terms of this module:
//!
//! * The *revision* rises with each transaction that writes. A *moment* is a finer time, which rises with each changed
//!   key. A *range* is etcd's word for a read of one or several keys.
//! * A *compaction* discards the history before a revision. The *floor* is the oldest revision that is not freed yet.
//! * A *lease* has a time to live (TTL), and its keys are deleted when it expires. The lease id 0 means none.
//! * The alarm `NOSPACE` makes the store refuse puts and new leases. It is raised for a *member*: etcd's id of a node.
//! * The *recovery base* is 0 at first, and rises with each `slimcluster restore` or `slimcluster recover`.
//! * A `Refusal` is an error with one of the fixed texts in `proto/errors.rs`.
//!
//! Reading order: `record` (one version of a key), `span` (a key range), `tree` (the B-tree), `keys` (all versions),
//! `leases`, `machine` (the commands), `check`, `txn` and `answer` (validate a transaction, run it, build its
//! response), `space` (compaction and alarms), `payload` (large commands), `import`.

mod answer;
mod check;
mod import;
mod keys;
mod leases;
mod machine;
mod payload;
mod record;
mod space;
mod span;
mod tree;
mod txn;

pub use answer::Budget;
pub use check::{REQUEST_BYTES_MAX, check};
pub use machine::{Command, Reply, Store};
pub use payload::{PART_BYTES_MAX, Payload};
pub use record::Record;
pub use space::{BYTES_MAX_DEFAULT, HISTORY_MIN};
pub use span::Span;
pub use txn::Trace;
