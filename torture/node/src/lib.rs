//! The types that the nodes of the torture share with its clients and checks.

mod history;
mod setup;
mod transaction;

// Only the program uses these crates. Cargo would call them unused in a build of the tests.
#[cfg(feature = "pages")]
use slimcluster_backup as _;
use {slimcluster_etcd as _, slimcluster_options as _, slimcluster_queue as _, slimcluster_sqlite as _};

pub use history::{Access, Call, Entry, HISTORY, Outcome, Store, now, record};
pub use setup::{CONTROL, ETCD, LAYER, LOCKS, SHARDS, is_control};
pub use transaction::{Answer, Begin, Element, Key, Request, Step, Transaction, Way};
