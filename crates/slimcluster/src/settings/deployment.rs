//! Enforces the environment variables that protect data, even against the program's own calls of the builder.
//!
//! A program may change the builder after `Cluster::from_env`, and so undo an operator's setting by accident. For
//! example, replacing `Raft` would drop `SLIMCLUSTER_JOIN`, and the node could bootstrap (*found*) a second cluster. So
//! these values are kept aside, and applied again just before the start.

use std::path::PathBuf;
use std::time::Duration;

use slimcluster_core::Durability;

use super::consensus::Raft;
use super::node::{PlugIns, Settings};
use super::{development, variables};
use crate::error::StartError;
use crate::log;

/// The values that an operator has given in variables.
#[derive(Clone)]
pub(super) struct Deployment {
    /// The cluster id, without spaces and quotes.
    pub cluster: String,
    /// `SLIMCLUSTER_DATA`.
    pub data: Option<PathBuf>,
    /// `SLIMCLUSTER_HTTP`.
    pub http: Option<String>,
    /// Whether `SLIMCLUSTER_ADVERTISE_HTTP` is set, as on a host that maps the HTTP port to another one.
    pub is_http_mapped: bool,
    pub stop_delay: Duration,
    pub is_ephemeral: bool,
    /// `SLIMCLUSTER_JOIN`: the node never bootstraps a cluster.
    pub joins: bool,
    pub never_votes: bool,
    /// The settings of Raft as the variables gave them, to detect those that the program has replaced.
    pub raft: Raft,
    pub initial_names: Option<Vec<String>>,
    /// Whether `SLIMCLUSTER_BACKUP` is set.
    pub wants_backups: bool,
    pub has_backup_key: bool,
    /// No variable is set, and the values are the defaults for `cargo run`; see `development.rs`.
    pub is_development: bool,
}

impl Deployment {
    /// Applies the values to the final settings. Fails if the node would keep its data in memory although the operator
    /// has given a data directory.
    pub fn enforce(self, settings: &mut Settings, plug_ins: &PlugIns) -> Result<(), StartError> {
        // Keep the id without spaces and quotes if it differs, because the storage may have been created with either
        // form.
        settings.trimmed_cluster_id = Some(self.cluster).filter(|trimmed| *trimmed != settings.cluster_id);
        settings.http = self.http;
        settings.is_http_mapped = self.is_http_mapped;
        settings.stop_delay = self.stop_delay;
        // A program may replace `Raft` for its timing. The node must not found a second cluster because of that.
        if let Some(raft) = &mut settings.consensus {
            raft.may_found &= !self.joins && !self.never_votes;
            raft.may_vote &= !self.never_votes;
            if let Some(names) = self.initial_names {
                // All nodes of a service get the same variables, also those that only join.
                raft.may_found &= names.contains(&settings.node_name);
                raft.node_count = names.len();
                raft.initial_names = Some(names);
            }
            if !self.is_development {
                // With too low a number, each few nodes would found a cluster of their own.
                if raft.initial_names.is_none() {
                    raft.node_count = raft.node_count.max(self.raft.node_count);
                }
                for variable in overridden_variables(&self.raft, raft) {
                    let cause = "this program gives .consensus(..) another value. Make both equal";
                    log!(WARN, node = settings.node_name, "{variable} has no effect, because {cause}");
                }
            }
        }
        if self.is_development
            && let Some(data) = plug_ins.storage.as_ref().and_then(|storage| storage.wal_directory())
        {
            // Tell the developer where the data is.
            development::announce(data);
        }
        let is_in_memory =
            plug_ins.storage.as_ref().is_some_and(|storage| storage.durability() == Durability::Ephemeral);
        if !is_in_memory {
            return Ok(());
        }
        let Some(data) = self.data else { return Ok(()) };
        let problem = match self.is_ephemeral {
            true => {
                "SLIMCLUSTER_EPHEMERAL keeps all data in memory, so a stop loses it; turn it off, or leave SLIMCLUSTER_DATA empty"
            }
            false => "this program keeps all data in memory, so a stop loses it; turn on SLIMCLUSTER_EPHEMERAL instead",
        };
        Err(StartError::option(variables::DATA.name, data.display(), problem))
    }
}

/// The variables whose values the program has replaced. `given` comes from the variables, and `used` from the final
/// builder. A value that equals the default counts as not set.
fn overridden_variables(given: &Raft, used: &Raft) -> impl Iterator<Item = &'static str> {
    let values = |raft: &Raft| {
        let options = &raft.options;
        [
            (
                variables::ELECTION_TIMEOUT.name,
                format!("{:?}", options.election_timeout_min..options.election_timeout_max),
            ),
            (variables::HEARTBEAT_INTERVAL.name, format!("{:?}", options.heartbeat_interval)),
            (variables::SNAPSHOT_BYTES.name, raft.snapshot_after.to_string()),
            (variables::REPLACE_AFTER.name, format!("{:?}", raft.replace_after)),
            (variables::LEASES.name, format!("{:?}", raft.lease_drift)),
        ]
    };
    // `Raft::nodes(1)` only supplies the defaults.
    let all = values(given).into_iter().zip(values(used)).zip(values(&Raft::nodes(1)));
    let others =
        all.filter(|((given, used), default)| given != used && given != default).map(|((given, _), _)| given.0);
    (given.node_count != used.node_count).then_some(variables::NODES.name).into_iter().chain(others)
}

#[cfg(test)]
mod tests {
    use crate::{Cluster, ClusterBuilder, Memory, Raft, Wal};

    fn node(more: &[(&str, &str)]) -> ClusterBuilder {
        try_node(more).unwrap()
    }

    fn try_node(more: &[(&str, &str)]) -> Result<ClusterBuilder, crate::StartError> {
        let all = [more, &[("CLUSTER", "c"), ("NAME", "n1"), ("NODES", "1"), ("SEEDS", "n2:1")]].concat();
        let value = |name: &str| all.iter().find(|(short, _)| name == format!("SLIMCLUSTER_{short}"));
        Cluster::from_variables(|name| value(name).map(|(_, value)| (*value).to_owned()))
    }

    #[test]
    fn memory_never_replaces_a_directory() {
        let (folder, file) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
        let [new, unusable] = [folder.path(), file.path()].map(|path| path.join("a/b").display().to_string());
        let both = |data| node(&[("DATA", data), ("EPHEMERAL", "true")]);
        for (case, builder, is_refused) in [
            ("an empty directory", both(folder.path().to_str().unwrap()), true),
            ("a new directory", both(&new), true),
            ("a method", node(&[("DATA", &new)]).storage(Memory), true),
            ("an empty variable", both(""), false),
            ("a directory that cannot be written", both(&unusable), true),
            ("the program keeps the data", both(&new).storage(Wal::at(&new)), false),
        ] {
            assert_eq!(builder.finish().is_err(), is_refused, "{case}");
        }
    }

    #[test]
    fn a_mapped_http_address_must_name_a_host() {
        let given = [("DATA", "d"), ("ADVERTISE_HTTP", "http://alpha:9000/"), ("STOP_DELAY", "2s")];
        let settings = node(&given).finish().unwrap().0;
        assert_eq!((settings.meta.http.as_deref(), settings.stop_delay.as_secs()), (Some("alpha:9000"), 2));
        for wrong in ["0.0.0.0:9000", "9000:8080", "$HOST:9000", "alpha"] {
            let error = try_node(&[("DATA", "d"), ("ADVERTISE_HTTP", wrong)]).err().unwrap().to_string();
            assert!(error.contains("SLIMCLUSTER_ADVERTISE_HTTP"), "{error}");
        }
    }

    #[test]
    fn the_higher_number_of_nodes_counts() {
        for (variable, in_code) in [("3", 1), ("1", 3)] {
            let builder = node(&[("NODES", variable), ("DATA", "d")]).consensus(Raft::nodes(in_code));
            assert_eq!(builder.finish().unwrap().0.consensus.unwrap().node_count, 3);
        }
    }

    #[test]
    fn other_timing_does_not_let_a_joining_node_found_a_cluster() {
        for (variable, may_vote) in [("JOIN", true), ("NO_VOTE", false)] {
            let builder = node(&[(variable, "true"), ("DATA", "d")]).consensus(Raft::nodes(1).wan());
            let raft = builder.finish().unwrap().0.consensus.unwrap();
            assert_eq!((raft.may_found, raft.may_vote), (false, may_vote));
        }
    }
}
