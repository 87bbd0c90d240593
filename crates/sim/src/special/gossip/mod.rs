//! Simulated clusters that run only SWIM: up to forty members without Raft, disks or clients.
//!
//! If everything fails at the same time, it is unclear which members the failure detector may declare dead. So these
//! clusters face one disturbance (an [`Act`]) after the other. The network may also lose and duplicate packets all the
//! time. After each act, the simulator waits until all members know the truth about each other again. So the properties
//! of SWIM can be checked as they are stated (see [`crate::checkers::swim`]):
//!
//! * all members learn in time which members have crashed, and every view becomes true again;
//! * no member is declared dead if it is healthy or has announced that it leaves;
//! * no member returns to an older claim about another, and no datagram is too long.
//!
//! The act `Turmoil` mixes the others. While it lasts, only the last property is checked.
//!
//! Reading order: `act` (the disturbances), `cluster` (members, network and clock), `play` (each act, and what must
//! follow), `turmoil`, `talk` (messages between the members).

pub(crate) mod act;
mod cluster;
mod play;
mod talk;
mod turmoil;

pub use act::Act;
pub use cluster::Cluster;
