//! A run, from its seed to its report.
//!
//! Reading order:
//! * the choices of a seed: [`plan`], [`parameters`] (of the world), `knobs` (the macro that declares parameters);
//! * running: `runner` (one plan or many seeds), `options`, `simulation` (the trait of all kinds of worlds), [`phases`]
//!   (from the faults to the last check);
//! * the result: [`trace`], [`stats`] (the counts), [`report`], `panics`;
//! * many runs with a goal: [`shrink`] makes a failing plan small, `mutants` tests whether the simulator finds bugs.

pub(crate) mod knobs;
#[cfg(feature = "mutants")]
pub mod mutants;
pub(crate) mod options;
pub(crate) mod panics;
pub mod parameters;
pub mod phases;
pub mod plan;
pub mod report;
pub(crate) mod runner;
pub mod shrink;
pub(crate) mod simulation;
pub mod stats;
pub mod trace;

pub use options::RunOptions;
pub use runner::{Outcome, registers, run_each, run_plan, run_seed, run_seeds, run_workload};
pub use stats::median;
