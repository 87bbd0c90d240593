//! `Raft`, the public settings of consensus: which nodes bootstrap (*found*) the cluster, the timing, and snapshots.

use std::ops::Range;
use std::time::Duration;

use slimcluster_core::raft;

use crate::error::StartError;

/// Consensus with Raft: which nodes form the cluster, and the timing of elections.
#[derive(Clone, Debug)]
pub struct Raft {
    /// The number of nodes that bootstrap the cluster.
    pub(crate) node_count: usize,
    pub(crate) initial_names: Option<Vec<String>>,
    pub(crate) options: raft::Options,
    /// The least number of log bytes between two snapshots.
    pub(crate) snapshot_after: u64,
    /// On a disk, the interval of snapshots grows with the state up to this size.
    pub(crate) snapshot_spacing: u64,
    /// Whether this node may bootstrap a new cluster.
    pub(crate) may_found: bool,
    pub(crate) may_vote: bool,
    pub(crate) replace_after: Duration,
    /// The largest drift of a clock, as a share. `None` turns lease reads off.
    pub(crate) lease_drift: Option<f64>,
}

const SNAPSHOT_AFTER: u64 = 64 << 20;
/// With this interval, a data directory stays within 512 MiB plus six times the state.
const SNAPSHOT_SPACING: u64 = 128 << 20;
/// Enough for a restart of the machine.
const REPLACE_AFTER: Duration = Duration::from_secs(60);
/// A shorter pause of a process or of the network must not cost a voter.
const REPLACE_AFTER_MIN: Duration = Duration::from_secs(1);
/// The log after the older of two snapshots stays, and must not reach the limit of 1 GiB.
const SNAPSHOT_AFTER_MAX: u64 = 256 << 20;

impl Raft {
    /// `count` nodes form the cluster, once all have reached each other. 3 or 5 is usual. Every node needs the same
    /// number. It has no effect on a formed cluster.
    ///
    /// You may start more nodes than `count` at the same time, with or without disks. The nodes whose names sort first
    /// form the cluster, and the others join it.
    ///
    /// Nodes without data wait 5 s before they form a cluster, so that an existing cluster has time to find them. Nodes
    /// with the address `127.0.0.1` or `::1` do not wait.
    pub fn nodes(count: usize) -> Self {
        Raft {
            node_count: count,
            initial_names: None,
            options: raft::Options::lan(),
            snapshot_after: SNAPSHOT_AFTER,
            snapshot_spacing: SNAPSHOT_SPACING,
            may_found: true,
            may_vote: true,
            replace_after: REPLACE_AFTER,
            lease_drift: None,
        }
    }

    /// Like [`Raft::nodes`], but only these nodes form the cluster, even if others run, too.
    ///
    /// With environment variables, list the names as in `SLIMCLUSTER_INITIAL_NAMES=a,b,c`. The number of names must
    /// equal `SLIMCLUSTER_NODES`. Nodes with other names then only join.
    pub fn initial_names<N: Into<String>>(names: impl IntoIterator<Item = N>) -> Self {
        let names: Vec<String> = names.into_iter().map(Into::into).collect();
        Raft { initial_names: Some(names.clone()), ..Raft::nodes(names.len()) }
    }

    /// This node never forms a cluster. It waits for one, and joins it. So a node that is added later never begins a
    /// second cluster, even if it does not find the first one.
    #[must_use]
    #[doc(alias = "join_only")]
    pub fn never_founds(mut self) -> Self {
        self.may_found = false;
        self
    }

    /// This node never votes. It joins a cluster that exists, receives all data, and serves `submit` and `read`. So
    /// nodes that come and go with the load do not affect the votes.
    #[must_use]
    pub fn never_votes(mut self) -> Self {
        self.may_found = false;
        self.may_vote = false;
        self
    }

    /// If a voter does not answer for this time, another node takes its place. A node that comes back under the same
    /// name, but without its data, takes the place after 10 s. Default: 60 s.
    #[must_use]
    pub fn replace_after(mut self, silence: Duration) -> Self {
        self.replace_after = silence;
        self
    }

    /// Allows [`read_leased`](crate::Replicated::read_leased). With `drift`, you promise that no node's clock runs
    /// too fast or too slow by more than this share: above 0, at most 0.5. 0.1 suits most machines. Default: off.
    #[must_use]
    pub fn leases(mut self, drift: f64) -> Self {
        self.lease_drift = Some(drift);
        self
    }

    /// Timing for nodes that are far apart: heartbeats every 250 ms, election timeouts from 1 to 2 s.
    #[must_use]
    pub fn wan(mut self) -> Self {
        let wan = raft::Options::wan();
        self.options.heartbeat_interval = wan.heartbeat_interval;
        self.options.election_timeout_min = wan.election_timeout_min;
        self.options.election_timeout_max = wan.election_timeout_max;
        self
    }

    /// How often the leader sends a heartbeat. Default: 50 ms.
    #[must_use]
    pub fn heartbeat_interval(mut self, interval: Duration) -> Self {
        self.options.heartbeat_interval = interval;
        self
    }

    /// A node that hears no leader for a random time in this range starts an election. Default: 200 to 400 ms.
    #[must_use]
    pub fn election_timeout(mut self, range: Range<Duration>) -> Self {
        self.options.election_timeout_min = range.start;
        self.options.election_timeout_max = range.end;
        self
    }

    /// A node saves the state of its state machines when its log has grown by this many bytes, or by the size of the
    /// last saved state if that is more. After a restart, it applies only the rest of the log. The limit is 256 MiB.
    ///
    /// The default on a disk is four times the state, but at least 64 and at most 128 MiB. In memory, it is 64 MiB.
    ///
    /// The nodes stagger their snapshots: each one starts up to a quarter of this interval late, at a different log
    /// position. They do not wait for each other, so snapshots can still overlap if the log grows fast.
    ///
    /// At startup, a node replays at most 1.25 intervals of log. If the node stopped while writing a snapshot, it also
    /// replays the entries that arrived during that attempt.
    #[must_use]
    pub fn snapshot_after(mut self, bytes: u64) -> Self {
        self.snapshot_after = bytes.min(SNAPSHOT_AFTER_MAX);
        self.snapshot_spacing = self.snapshot_after;
        self
    }

    pub(crate) fn validate(&self, node_name: &str) -> Result<(), StartError> {
        if let Some(names) = &self.initial_names {
            let mut sorted: Vec<&String> = names.iter().collect();
            sorted.sort();
            if let Some(pair) = sorted.windows(2).find(|pair| pair[0] == pair[1]) {
                let problem = "this name is listed twice; give each node a name of its own";
                return Err(StartError::option("initial_names", pair[0], problem));
            }
            if !names.iter().any(|name| name == node_name) {
                return Err(StartError::option(
                    "initial_names",
                    names.join(", "),
                    format!("this node's name {node_name:?} is not among them; add it, or correct .node_name(..)"),
                ));
            }
        }
        if self.node_count == 0 || self.node_count > NODES_MAX {
            return Err(StartError::option(
                "Raft::nodes",
                self.node_count,
                format!("a cluster is founded by 1 to {NODES_MAX} nodes; 3 or 5 is usual"),
            ));
        }
        if let Some(drift) = self.lease_drift.filter(|drift| !(*drift > 0.0 && *drift <= 0.5)) {
            return Err(StartError::option("Raft::leases", drift, "give a drift above 0 and at most 0.5, such as 0.1"));
        }
        if self.replace_after < REPLACE_AFTER_MIN {
            return Err(StartError::option(
                "Raft::replace_after",
                format!("{:?}", self.replace_after),
                format!("a short pause must not cause the replacement of a voter; give at least {REPLACE_AFTER_MIN:?}"),
            ));
        }
        self.options.clone().validated().map(drop).map_err(|error| StartError::Timing(error.to_string()))
    }
}

/// More voters would slow down every commit, and add hardly any safety.
const NODES_MAX: usize = 31;

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(raft: Raft) -> String {
        raft.validate("n1").unwrap_err().to_string()
    }

    #[test]
    fn absurd_options_are_refused_with_a_sentence() {
        assert!(Raft::nodes(3).validate("n1").is_ok());
        assert!(Raft::nodes(3).wan().validate("n1").is_ok());
        assert!(Raft::initial_names(["n1", "n2"]).validate("n1").is_ok());
        assert!(problem(Raft::nodes(0)).contains("1 to 31"));
        assert!(problem(Raft::nodes(1000)).contains("1 to 31"));
        assert!(problem(Raft::nodes(3).replace_after(Duration::ZERO)).contains("replace_after"));
        assert!(problem(Raft::initial_names(["n2", "n3"])).contains("\"n1\" is not among them"));
        assert!(problem(Raft::initial_names(["n1", "n2", "n2"])).contains("twice"));
        assert!(problem(Raft::nodes(3).heartbeat_interval(Duration::ZERO)).contains("heartbeat_interval is 0ns"));
        let ms = Duration::from_millis;
        assert!(problem(Raft::nodes(3).election_timeout(ms(400)..ms(400))).contains("election_timeout_max"));
        assert!(problem(Raft::nodes(3).election_timeout(ms(60)..ms(400))).contains("election_timeout_min"));
    }
}
