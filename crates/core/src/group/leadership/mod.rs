//! The leadership as the application sees it.
//!
//! Raft elects the leader. `tenure` decides when that leader may run the application's tasks. `transfer` decides when
//! it gives the leadership to another node.

mod tenure;
mod transfer;

pub(crate) use tenure::Tenures;
pub(super) use transfer::{LeadershipTransfers, TransferStep};
