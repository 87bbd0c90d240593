//! Warns about `SLIMCLUSTER_*` environment variables that neither the node nor an extension reads.
//!
//! Such a variable is probably misspelled, or the program lacks the extension for it.

use super::values;
use super::variables::OF_PROCESS;
use crate::log;

pub(super) const PREFIX: &str = "SLIMCLUSTER_";
/// If nothing reads this variable, the node also reports a health problem, because the data is then at risk.
pub(super) const BACKUP: &str = "SLIMCLUSTER_BACKUP";
/// The variables of other crates that never cause a warning. A database reads the first two after the start. The others
/// belong to the command `slimcluster`, which may share the environment. The manifests for Kubernetes set the last one
/// for any program, in case it is the agent.
const READ_ELSEWHERE: [&str; 6] =
    ["SQL_SKIP", "SQL_TRANSACTION_BYTES", "ETCD_FROM_USER", "TOKEN", "URL", "QUEUE_BYTES_MAX"];
/// Prefixes of documented variables, each with what a program must do to read them, for the warning.
const READERS: [(&str, &str); 3] = [
    ("BACKUP", "calls slimcluster_backup::start, with a target in SLIMCLUSTER_BACKUP"),
    ("ETCD", "is `slimcluster agent`"),
    ("QUEUE", "is `slimcluster agent`"),
];

/// The variables that the node or an extension reads.
#[derive(Clone, Default)]
pub(super) struct KnownVariables {
    pub names: Vec<&'static str>,
    /// A cluster in a test ignores the environment of the developer.
    pub covers_all: bool,
}

impl KnownVariables {
    /// Whether something reads this variable.
    pub fn covers(&self, name: &str) -> bool {
        let is_read_elsewhere = name.strip_prefix(PREFIX).is_some_and(|rest| READ_ELSEWHERE.contains(&rest));
        self.covers_all || is_read_elsewhere || OF_PROCESS.contains(&name) || self.names.contains(&name)
    }

    /// These are only warnings, because release 0.1.1 accepted such variables, and a program may read them itself.
    pub fn warn_of_unused(&self, node: &str) {
        for (name, value) in std::env::vars_os() {
            let name = name.to_string_lossy();
            let is_set = !values::clean(&value.to_string_lossy()).is_empty();
            // A name in lower case, or with spaces or quotes around it, is never read, but was probably meant for the
            // node.
            let meant = values::clean(&name).to_uppercase();
            let Some(rest) = meant.strip_prefix(PREFIX) else { continue };
            if !is_set || self.covers(&name) {
                continue;
            }
            let reader = READERS.iter().find(|(start, _)| rest.starts_with(start));
            let reader = reader.map_or("calls Cluster::from_env, or adds the right extension", |(_, reader)| reader);
            let remedy = format!("check its spelling, and that this program {reader}");
            log!(WARN, node, "the variable {name:?} probably has no effect: {remedy}");
        }
    }
}
