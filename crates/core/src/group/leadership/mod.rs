//! The leadership as the application sees it.
//!
//! Raft elects the leader. `tenure` decides when that leader may run the application's tasks. `transfer` gives the
//! leadership to another node: on request, before a stop, or when `step_down` decides so. `successor` judges that
//! node.
//!
//! A leadership transfer has two steps:
//!
//! 1. `leadership/transfer.rs` lets `leadership/tenure.rs` end the leader tasks.
//! 2. `src/raft/leadership_transfer.rs` rejects new commands until the successor has all entries, and then resigns. The
//!    rejected commands are sent again, to the successor.

mod step_down;
mod successor;
mod tenure;
mod transfer;

pub(super) use step_down::StepDownPolicy;
pub(crate) use tenure::Tenures;
pub(super) use transfer::{LeadershipTransfers, TransferStep};
