//! The ways in which a node outside the healthy majority is broken. [`super::majority`] carries them out.

use serde::{Deserialize, Serialize};

/// How a node breaks permanently while the majority must go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Breakage {
    /// The process has ended and is not started again.
    Crashed,
    /// The machine has lost power. It does not even refuse connections.
    PoweredOff,
    /// The node does not hear the majority.
    Deaf,
    /// The majority does not hear the node.
    Mute,
    /// The node and the majority do not hear each other.
    CutOff,
    /// The node and some of the majority do not hear each other.
    CutFromSome,
    /// The node does not hear the leader of the majority, and perhaps the leader does not hear the node either. The
    /// node can talk to all others. Clients write nothing meanwhile, so the log of the node is complete, and the others
    /// could vote for the node. Only their contact with the leader prevents this.
    CutFromLeader,
    /// The node loses and regains contact with the majority several times a second.
    Flapping,
    /// All threads of the process stand still.
    Frozen,
    SlowDisk,
    /// No write ever ends.
    StuckDisk,
    SlowNode,
    /// The process dies during each recovery or soon after.
    CrashLoop,
}

impl Breakage {
    pub const ALL: &'static [Breakage] = &[
        Breakage::Crashed,
        Breakage::PoweredOff,
        Breakage::Deaf,
        Breakage::Mute,
        Breakage::CutOff,
        Breakage::CutFromSome,
        Breakage::CutFromLeader,
        Breakage::Flapping,
        Breakage::Frozen,
        Breakage::SlowDisk,
        Breakage::StuckDisk,
        Breakage::SlowNode,
        Breakage::CrashLoop,
    ];
}
