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
    /// A single-node cluster gets further nodes, which all ask for more voters.
    Growth,
    /// The disk, the links or the processor of one node turn slow and stay so.
    SlowNode,
    /// All nodes are slow, perhaps from their start, and the leader fails.
    SlowCluster,
    /// The work of leading makes each leader slow.
    SlowLeaders,
    /// A firewall forgets its connections.
    SilentLinks,
    /// Slowness passes, or meets another event.
    SlowEpisodes,
    /// An old file of the leader is damaged, and a follower may get a new disk.
    LatentDamage,
    /// The date of one node is wrong, and later those of all nodes differ.
    WrongDate,
    /// A platform replaces, surges and scales nodes gracefully.
    Deployments,
    /// A zone of a cluster in memory is cut off, and DNS lists only some nodes.
    PartialDns,
    /// Empty nodes start at the addresses of former seeds.
    RebuiltSeeds,
    /// Empty nodes start while the hosts of their cluster are silent. Or a cluster in memory forms again without a lost
    /// learner.
    SilentSeeds,
    /// The backup target of new nodes answers late, and at another time for each.
    LateTarget,
    /// A [random operator](crate::special::operator) takes the steps of the plan.
    Operator,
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
        Mishap::Growth,
        Mishap::LatentDamage,
        Mishap::WrongDate,
    ];
    /// `platform` and `first_starts` have the scripts of this profile.
    pub const PLATFORM: &'static [Mishap] = &[
        Mishap::Deployments,
        Mishap::Deployments,
        Mishap::PartialDns,
        Mishap::RebuiltSeeds,
        Mishap::SilentSeeds,
        Mishap::LateTarget,
    ];
    /// These have a profile of their own. `slowness` has their scripts.
    pub const SLOW: &'static [Mishap] =
        &[Mishap::SlowNode, Mishap::SlowCluster, Mishap::SlowLeaders, Mishap::SilentLinks, Mishap::SlowEpisodes];
}
