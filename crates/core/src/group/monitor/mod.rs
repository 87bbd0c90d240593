//! Measures the health of a running node, and reports it. [`crate::health`] has the idea, and the pure decision.
//!
//! Reading order: `monitor` (feeds the measurements), `pace` (speed), `voters` (the leader's report), `tolerance` (the
//! losses that the voters survive), `texts` (problems, for people).

#[expect(clippy::module_inception, reason = "the main type of the folder")]
mod monitor;
mod pace;
mod texts;
mod tolerance;
mod voters;

pub(crate) use monitor::{Health, Observation};
