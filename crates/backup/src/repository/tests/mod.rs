//! Clusters in a simulated `world`: single `backups`, their `owners`, the `log`, months with careless `operators`, and
//! `histories` with bad days.

mod backups;
mod histories;
mod log;
mod operators;
mod owners;
mod world;
