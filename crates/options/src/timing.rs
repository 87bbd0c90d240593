//! The command-line options for the timing of Raft and SWIM.
//!
//! They are a struct of their own, because a new field of `Options` would break programs that construct it with a
//! struct literal.
//!
//! Each option names its environment variable with `unless_empty`, so that an empty variable counts as not set. The
//! values stay text here, because the library parses them together: their limits depend on each other.

use clap::Args;
use slimcluster::internal::unless_empty;
use slimcluster::settings::{self, variables};

/// The variables of the fields of [`Timing`], in their order.
pub(crate) const NAMES: [&str; 5] = [
    variables::ELECTION_TIMEOUT.name,
    variables::HEARTBEAT_INTERVAL.name,
    variables::PROBE_INTERVAL.name,
    variables::PROBE_TIMEOUT.name,
    variables::SUSPICION_MULT.name,
];

/// The timing of Raft and SWIM, as a part of a larger command line. [`run`](crate::run) has these options already.
#[derive(Args, Clone, Debug, Default)]
#[command(about = None, long_about = None)]
#[non_exhaustive]
pub struct Timing {
    #[arg(help = variables::ELECTION_TIMEOUT.help())]
    #[arg(long, value_name = "TIME", env = unless_empty(variables::ELECTION_TIMEOUT.name))]
    election_timeout: Option<String>,
    #[arg(help = variables::HEARTBEAT_INTERVAL.help())]
    #[arg(long, value_name = "TIME", env = unless_empty(variables::HEARTBEAT_INTERVAL.name))]
    heartbeat_interval: Option<String>,
    #[arg(help = variables::PROBE_INTERVAL.help())]
    #[arg(long, value_name = "TIME", env = unless_empty(variables::PROBE_INTERVAL.name))]
    probe_interval: Option<String>,
    #[arg(help = variables::PROBE_TIMEOUT.help())]
    #[arg(long, value_name = "TIME", env = unless_empty(variables::PROBE_TIMEOUT.name))]
    probe_timeout: Option<String>,
    #[arg(help = variables::SUSPICION_MULT.help())]
    #[arg(long, value_name = "N", env = unless_empty(variables::SUSPICION_MULT.name))]
    suspicion_mult: Option<String>,
}

impl Timing {
    /// The value of an option, by the name of its variable. The variable also counts for a program without the option.
    pub(crate) fn variable(&self, name: &'static str) -> Option<String> {
        let Timing { election_timeout, heartbeat_interval, probe_interval, probe_timeout, suspicion_mult } = self;
        let options = [election_timeout, heartbeat_interval, probe_interval, probe_timeout, suspicion_mult];
        let (_, option) = NAMES.into_iter().zip(options).find(|(variable, _)| *variable == name)?;
        option.clone().or_else(|| settings::variable(name))
    }
}
