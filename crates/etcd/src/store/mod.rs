//! The state machine: keys with their history, and leases. It is a plain value without I/O.
//!
//! A clone takes constant time and never changes. So reads, watches and snapshots work on clones, and delay no write.
//! `apply` does not even compute the answer of a transaction. It only reports the branches that it took, and the node
//! of the client reads the answer from the history.
//!
//! Reading order: `record` (one version of a key), `span`, `tree`, `keys` (all versions), `leases`, `machine` (the
//! commands), `check`, `txn` and `answer` (the three steps of a transaction), `space` (compaction and alarms),
//! `payload` (large commands), `import`.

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
