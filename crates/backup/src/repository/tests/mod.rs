//! Clusters in a simulated `world`: single `backups`, their `owners`, the `log`, and months with careless `operators`.

mod backups;
mod log;
mod operators;
mod owners;
mod world;
