//! Stores on real files, with a log that commits each command at once. The simulator adds the faults of a cluster.

mod batches;
mod beside_pending;
mod files;
mod large;
mod node;
mod overlaps;
mod rounds;
mod scripts;
mod stopped;
mod token;
mod traced;
