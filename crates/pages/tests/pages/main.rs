//! Stores on real files, with a log that commits each command at once. The simulator adds the faults of a cluster.

mod files;
mod node;
mod token;
