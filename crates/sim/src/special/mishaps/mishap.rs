//! The mishaps that a plan can name. `play` has their scripts.

use serde::{Deserialize, Serialize};

/// The trouble that a world plays through.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mishap {
    /// Most voters are lost, and the operator recovers one of the others. Lost nodes return empty or with their data.
    Recovery,
    /// All data is lost, and the operator restores a backup on one node or on several.
    Restore,
    /// A node has the seeds of a namesake for a moment. Then new nodes start, also at addresses of the namesake.
    /// Or a node of another program joins a cluster that has had no command yet.
    WrongSeeds,
    /// Any nodes of a cluster in memory crash, several times.
    CrashesInMemory,
    /// The network divides a cluster in memory, and the side without a majority has enough nodes for a new one.
    PartitionInMemory,
    /// The operator shrinks the cluster to one node.
    ScaleDown,
    /// A voter answers probes, but cannot store entries. Later, it stops and is removed.
    UnsoundVoter,
}

impl Mishap {
    pub const ALL: &'static [Mishap] = &[
        Mishap::Recovery,
        Mishap::Restore,
        Mishap::WrongSeeds,
        Mishap::CrashesInMemory,
        Mishap::PartitionInMemory,
        Mishap::ScaleDown,
        Mishap::UnsoundVoter,
    ];
}
