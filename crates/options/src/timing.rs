//! The command-line options for the timing of Raft and SWIM.

use clap::{Arg, ArgMatches};
use slimcluster::settings::variables::{
    ELECTION_TIMEOUT, HEARTBEAT_INTERVAL, PROBE_INTERVAL, PROBE_TIMEOUT, SUSPICION_MULT,
};

use crate::arguments::{Texts, argument, part_of_a_command_line};

/// The timing of Raft and SWIM, as a part of a larger command line. [`run`](crate::run) has these options already.
#[derive(Clone, Debug, Default)]
pub struct Timing {
    pub(crate) texts: Texts,
}

part_of_a_command_line!(Timing);

impl Timing {
    pub(crate) fn arguments() -> Vec<Arg> {
        vec![
            argument(&ELECTION_TIMEOUT),
            argument(&HEARTBEAT_INTERVAL),
            argument(&PROBE_INTERVAL),
            argument(&PROBE_TIMEOUT),
            argument(&SUSPICION_MULT),
        ]
    }

    fn of(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut texts = Texts::default();
        texts.add(matches, &Timing::arguments());
        Ok(Timing { texts })
    }
}
