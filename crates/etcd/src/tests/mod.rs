//! These tests are within the crate, because they need its messages.
//!
//! `simulated` and `audience` run the store and its watches in the test kit. `differential` compares running nodes with
//! a real etcd. The other files test running nodes where etcd cannot be the judge.

mod access;
mod audience;
mod certificates;
mod differential;
mod failures;
mod format;
mod limits;
mod locks;
mod monitoring;
mod moving;
mod random;
mod servers;
mod simulated;
mod wire;
