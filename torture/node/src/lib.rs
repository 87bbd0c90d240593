//! The types that the nodes of the torture share with its clients and checks.

mod history;
mod setup;
mod transaction;

pub use history::{Access, Call, Entry, HISTORY, Outcome, Store, now, record};
pub use setup::{CONTROL, ETCD, LAYER, LOCKS, SHARDS, is_control};
pub use transaction::{Answer, Begin, Element, Key, Request, Step, Transaction, Way};
