//! The command-line options for the timing of Raft and SWIM.
//!
//! They are a struct of their own, because a new field of `Options` would break programs that construct it with a
//! struct literal.
//!
//! Each option names its environment variable with `unless_empty`, so that an empty variable counts as not set. The
//! values stay text here, because the library parses them together: their limits depend on each other.

use clap::Args;
use slimcluster::settings::{self, unless_empty};

/// The timing of Raft and SWIM, as a part of a larger command line. [`run`](crate::run) has these options already.
#[derive(Args, Clone, Debug, Default)]
#[command(about = None, long_about = None)]
#[non_exhaustive]
pub struct Timing {
    /// The Raft election timeout: a node starts an election after hearing from no leader for a random time between this
    /// value and twice this value; 200ms by default. Also accepts a range, such as 1s..3s.
    #[arg(long, value_name = "TIME", env = unless_empty("SLIMCLUSTER_ELECTION_TIMEOUT"))]
    election_timeout: Option<String>,
    /// How often the Raft leader sends heartbeats; 50ms by default.
    #[arg(long, value_name = "TIME", env = unless_empty("SLIMCLUSTER_HEARTBEAT_INTERVAL"))]
    heartbeat_interval: Option<String>,
    /// How often this node's failure detector (SWIM) probes another node; 1s by default.
    #[arg(long, value_name = "TIME", env = unless_empty("SLIMCLUSTER_PROBE_INTERVAL"))]
    probe_interval: Option<String>,
    /// How long this node waits for the response to a probe before it asks other nodes to probe, too; half of
    /// --probe-interval by default.
    #[arg(long, value_name = "TIME", env = unless_empty("SLIMCLUSTER_PROBE_TIMEOUT"))]
    probe_timeout: Option<String>,
    /// The number of probe intervals after which a node that is suspected of having failed is declared dead; 5 by
    /// default.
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
