//! Stores on real files, with a log that commits each command at once. The simulator adds the faults of a cluster.

mod batches;
mod files;
mod guarded;
mod large;
mod node;
mod overlaps;
mod rounds;
mod scripts;
mod stopped;
mod token;
mod traced;
