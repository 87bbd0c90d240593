//! These tests are within the crate, because they need its messages.
//!
//! `scripts` runs the store and its watches in golden scripts, and `simulated` and `audience` in the test kit.
//! `differential` compares running nodes with a real etcd. The other files test them where etcd cannot be the judge.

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
mod scripts;
mod servers;
mod simulated;
mod wire;
