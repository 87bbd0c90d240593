//! The paths that programs for 82d91938 use. The project's own code uses none of them.
//!
//! `checkers`, `faults`, `load`, `run` and `world` are folders, so their `mod.rs` has their earlier items.

#[doc(hidden)]
pub use crate::checkers::{audit, linearizability};
#[doc(hidden)]
pub use crate::faults::{application, attacker, damage, majority, strangers};
#[doc(hidden)]
pub use crate::load::{registers, workload};
#[cfg(feature = "mutants")]
#[doc(hidden)]
pub use crate::run::mutants;
#[doc(hidden)]
pub use crate::run::{phases, plan, report, shrink, trace};
#[doc(hidden)]
pub use crate::special::gossip;
#[doc(hidden)]
pub use crate::world::node::{event_loop, lifecycle, process, threads};
#[doc(hidden)]
pub use crate::world::{clock, disk, network};

#[doc(hidden)]
pub mod strike {
    pub use crate::faults::one_fault::{FaultClass, OneFault as Strike};
}

#[doc(hidden)]
pub mod swarm {
    pub use crate::run::parameters::{NODES_MAX, Parameters as Swarm, Profile, draw_class, draw_odds, log_uniform};
}

#[doc(hidden)]
pub mod totals {
    #[deprecated(note = "use `slimcluster_sim::Totals`")]
    pub type Totals = crate::run::report::Totals;
}
