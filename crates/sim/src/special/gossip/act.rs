//! The acts that a plan can list. `play` carries them out.

use serde::{Deserialize, Serialize};
use slimcluster_core::base::random::Random;

/// A disturbance of the members. The members that it hits are drawn when it begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Act {
    /// Nothing except the permanent faults of the network.
    Quiet,
    /// Up to a quarter of the members crash. They start again once all others know that they are dead.
    Crash,
    /// A member crashes permanently, and a new one starts at its address.
    Takeover,
    /// A member announces that it leaves, and never returns.
    Leave,
    /// A member announces a restart, stays away for longer than a suspicion lasts, and often returns on another port.
    Restart,
    /// Two members cannot talk to each other, but all others can talk to both.
    PairCut,
    /// One member cannot talk to any other for a while.
    Isolation,
    /// Two groups cannot talk to each other for a while.
    Partition,
    /// A member is paused for a while. Then it handles everything that has arrived in the meantime.
    Pause,
    /// Some members are paused again and again, each time for up to three probe intervals.
    Slow,
    /// A member changes the metadata that it advertises.
    Advertise,
    /// Old datagrams arrive again, some of them from addresses that never sent them.
    Replay,
    /// A mixture: members end, restart and take over addresses while others are paused and paths break.
    Turmoil,
}

impl Act {
    pub const ALL: &'static [Act] = &[
        Act::Quiet,
        Act::Crash,
        Act::Takeover,
        Act::Leave,
        Act::Restart,
        Act::PairCut,
        Act::Isolation,
        Act::Partition,
        Act::Pause,
        Act::Slow,
        Act::Advertise,
        Act::Replay,
        Act::Turmoil,
    ];

    /// The turmoil is the most likely act. All others are equally likely.
    pub fn draw(rng: &mut Random) -> Self {
        if rng.chance(1, 4) { Act::Turmoil } else { rng.pick(Act::ALL).copied().unwrap_or(Act::Quiet) }
    }
}
