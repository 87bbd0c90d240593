//! The clients. Each runs on the host of its node, repeats no request, and records what it has seen.
//!
//! `load` starts them. `registers` uses both stores of keys, through `keys` and `etcd`.

mod etcd;
mod etcd_messages;
mod http;
mod jobs;
mod keys;
mod load;
mod locks;
mod registers;
mod sql;
mod values;

pub use etcd::Etcd;
pub use http::{Http, URL};
pub use load::{read_everything, run_during};
pub use registers::Registers;
