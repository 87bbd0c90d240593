//! The leadership as the application sees it.
//!
//! Raft elects the leader. `tenure` decides when that leader may run the application's tasks. `transfer` gives the
//! leadership to another node: on request, before a stop, or when `abdication` decides so. `successor` judges that
//! node.

mod abdication;
mod successor;
mod tenure;
mod transfer;

pub(super) use abdication::Abdication;
pub(crate) use tenure::Tenures;
pub(super) use transfer::{LeadershipTransfers, TransferStep};
