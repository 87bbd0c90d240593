//! Finds the `SLIMCLUSTER_*` environment variables that neither the node nor an extension reads.
//!
//! Such a variable is probably misspelled, or the program lacks the extension for it. It causes a warning, unless
//! `slips.rs` refuses it.

use super::values;
use super::variables::OF_PROCESS;
use crate::log;

pub(super) const PREFIX: &str = "SLIMCLUSTER_";
pub(super) const BACKUP: &str = "SLIMCLUSTER_BACKUP";
pub(super) const BACKUP_KEYS: [&str; 2] = ["SLIMCLUSTER_BACKUP_KEY", "SLIMCLUSTER_BACKUP_KEY_FILE"];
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

    /// The variables of this process that have a value, and that nothing reads.
    pub fn unread(&self) -> Vec<UnreadVariable> {
        let variables = std::env::vars_os().map(|(name, value)| {
            let [name, value] = [name, value].map(|text| text.to_string_lossy().into_owned());
            UnreadVariable { meant: values::clean(&name).to_uppercase(), name, value }
        });
        let is_unread = |UnreadVariable { name, meant, value }: &UnreadVariable| {
            meant.starts_with(PREFIX) && !values::clean(value).is_empty() && !self.covers(name) && !is_injected(name)
        };
        variables.filter(is_unread).collect()
    }
}

pub(super) struct UnreadVariable {
    pub name: String,
    /// A name in lower case, or with spaces or quotes around it, is never read, but was probably meant for the node.
    pub meant: String,
    pub value: String,
}

impl UnreadVariable {
    pub fn warn(&self, node: &str) {
        let reader = READERS.iter().find(|(start, _)| self.meant[PREFIX.len()..].starts_with(start));
        let reader = reader.map_or("calls Cluster::from_env, or adds the right extension", |(_, reader)| reader);
        let remedy = format!("check its spelling, and that this program {reader}");
        log!(WARN, node, "the variable {:?} probably has no effect: {remedy}", self.name);
    }
}

/// Whether Kubernetes has set this variable for a Service, such as `SLIMCLUSTER_BACKUP_PORT` for `slimcluster-backup`.
fn is_injected(name: &str) -> bool {
    let mut services = ["_SERVICE_", "_PORT"].into_iter().flat_map(|mark| name.match_indices(mark));
    services.any(|(at, _)| std::env::var_os(format!("{}_SERVICE_HOST", &name[..at])).is_some())
}
