//! `torture bench` measures what a slow or lost node costs the clients of the others. A round of all rows takes about
//! five minutes for each system.
//!
//! Each row starts three processes, each in its own network namespace and with its data in memory. The benchmark holds
//! each packet between them for 1 ms, and each sync for 2 ms. Clients reach their copy without a delay. Both systems
//! have their default timeouts, and etcd has `--pre-vote`.
//!
//! Each copy has four clients over HTTP: for keys, `Database`, rusqlite and jobs. Each pauses for up to `--pause-ms`
//! after an answer. The nodes also run the jobs, and write under two locks and eight shards. etcd gets only the keys,
//! over gRPC. The slow copy gets requests while it is ready, as behind a load balancer that asks every second.
//!
//! The tables have these figures:
//!
//! * **p99 before, after:** the writes on the two healthy copies, before the fault and from 10 s after it. A failed
//!   write counts as `inf`. A span has about 300 writes of a kind, so raise `--seconds` for a steady figure.
//! * **per second:** a waiting client sends nothing, so one long stall shows here, and not in the p99.
//! * **idle % before:** near 0, the writes are slow before the fault, and the ratio looks too good.
//! * **ms without writes:** the longest time between two acknowledged writes, on the worst remaining copy. It includes
//!   the pause of the client, and its wait for a lost request. `inf` is more than 40 s.
//! * **keys, new requests:** the same for clients that begin a request every 25 ms, and give it up after 380 ms.
//! * **elections:** the rise of the term. A leadership transfer counts, too.
//!
//! Reading order: `command`, `rows` (the faults), `servers`, `load`, `calls` (the statistics), `tables`.

mod calls;
mod command;
mod load;
mod rows;
mod servers;
mod tables;

pub use command::{Options, run};
