//! The simulated host of a node. Node, log and state machine host are those of production, but threads are queues.
//!
//! Reading order:
//! * [`process`]: the state of one running node; [`lifecycle`]: its start and its crash;
//! * [`event_loop`]: one step, and its outputs; [`threads`]: the work on the log and the state machines;
//! * `gate`: the encryption at the cluster port; `keys`: the keys of a place, and their change;

pub mod event_loop;
mod gate;
pub(crate) mod keys;
pub mod lifecycle;
pub mod process;
pub mod threads;
