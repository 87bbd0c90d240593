//! The timing of Raft and SWIM. They are no fields of `Options`, because programs may list all of those.

use clap::Args;
use slimcluster::settings::{self, unless_empty};

/// The timing of Raft and SWIM, as a part of a larger command line. [`run`](crate::run) has these options already.
#[derive(Args, Clone, Debug, Default)]
#[command(about = None, long_about = None)]
#[non_exhaustive]
pub struct Timing {
    /// A node that hears no leader for this time, or up to twice as long, starts an election; 200ms by default. A range
    /// such as 1s..3s works, too.
    #[arg(long, value_name = "TIME", env = unless_empty("SLIMCLUSTER_ELECTION_TIMEOUT"))]
    election_timeout: Option<String>,
    /// How often the leader sends a heartbeat; 50ms by default.
    #[arg(long, value_name = "TIME", env = unless_empty("SLIMCLUSTER_HEARTBEAT_INTERVAL"))]
    heartbeat_interval: Option<String>,
    /// How often this node probes a member; 1s by default.
    #[arg(long, value_name = "TIME", env = unless_empty("SLIMCLUSTER_PROBE_INTERVAL"))]
    probe_interval: Option<String>,
    /// Other members probe a member, too, if it does not answer in this time; half the interval by default.
    #[arg(long, value_name = "TIME", env = unless_empty("SLIMCLUSTER_PROBE_TIMEOUT"))]
    probe_timeout: Option<String>,
    /// A suspected member is declared dead after this many probe intervals; 5 by default.
    #[arg(long, value_name = "N", env = unless_empty("SLIMCLUSTER_SUSPICION_MULT"))]
    suspicion_mult: Option<String>,
}

impl Timing {
    /// The value of an option, by the name of its variable. The variable also counts for a program without the option.
    pub(crate) fn variable(&self, name: &'static str) -> Option<String> {
        let option = match name {
            "SLIMCLUSTER_ELECTION_TIMEOUT" => &self.election_timeout,
            "SLIMCLUSTER_HEARTBEAT_INTERVAL" => &self.heartbeat_interval,
            "SLIMCLUSTER_PROBE_INTERVAL" => &self.probe_interval,
            "SLIMCLUSTER_PROBE_TIMEOUT" => &self.probe_timeout,
            "SLIMCLUSTER_SUSPICION_MULT" => &self.suspicion_mult,
            _ => return None,
        };
        option.clone().or_else(|| settings::variable(name))
    }
}
