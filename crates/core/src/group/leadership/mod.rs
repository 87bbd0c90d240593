//! The leadership as the application sees it.
//!
//! Raft elects the leader. `tenure` decides when that leader may run the application's tasks. `transfer` gives the
//! leadership to another node: on request, before a stop, or when `step_down` decides so. `successor` judges that
//! node.
//!
//! *Leader tasks* are application code that must run on one node at a time, and a *tenure* is the leader's lease for
//! them. To *hand over* is to transfer the leadership. A voter's `Fitness` says how well it could lead.
//!
//! A leadership transfer has two steps:
//!
//! 1. `leadership/transfer.rs` lets `leadership/tenure.rs` end the leader tasks.
//! 2. `src/raft/leadership_transfer.rs` rejects new commands until the successor has all entries, and then resigns. The
//!    rejected commands are sent again, to the successor.
//!
//! In this code, `mutant!` marks a deliberate bug that the tests must detect. It is false, or does nothing, in a normal
//! build. `sometimes` only counts a rare case for the simulator. `cx` is the node's `Context`: the time, the identity,
//! the options, the links to peers, and the queue of outputs.

mod step_down;
mod successor;
mod tenure;
mod transfer;

pub(super) use step_down::StepDownPolicy;
pub(crate) use tenure::Tenures;
pub(super) use transfer::{LeadershipTransfers, TransferStep};
