//! Stores on real files, with a log that commits each command at once. The simulator adds the faults of a cluster.

mod files;
mod golden;
mod node;
mod scripts;
mod token;
mod traced;
