//! A rolling upgrade of three real processes under load: forward, back, and forward again. `.ci/rolling-upgrade` builds
//! the programs and starts it.
//!
//! The example `jobs` gets requests for keys and locks, and runs a schedule. The example `counter` gets commands for a
//! state machine of its own. The example `sql` gets inserts and queries, also on a database that is not converted.
//! No request is repeated, so each failed request fails the trial.
//!
//! Reading order: `trial` (one run), `operator` (replaces the nodes), `balancer` (chooses the node for a request),
//! `clients` (the load), `watcher` (follows all changes of keys), `verdict` (judges the answers), `sql` (the
//! database and its files), `nodes`, `http`.

mod balancer;
mod clients;
mod http;
mod nodes;
mod operator;
mod sql;
mod trial;
mod verdict;
mod watcher;

pub use trial::run;

/// An error is a sentence for the person who runs the trial.
type Result<T = ()> = std::result::Result<T, String>;
