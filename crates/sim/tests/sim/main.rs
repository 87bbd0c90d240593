//! The integration tests of the simulator. They are one program, because linking several programs takes longer.

mod catalog;
mod evidence;
mod kit;
mod linearizability;
mod membership;
mod on_disk;
mod operator;
mod panics;
mod regressions;
mod seeds;
#[cfg(feature = "mutants")]
mod shrink;
mod tenures;
