//! Finds the environment variables that nothing acts on.

use super::values;
use crate::log;

pub(super) const PREFIX: &str = "SLIMCLUSTER_";
/// The only variable of another crate whose neglect is a problem, because data is then at risk.
pub(super) const BACKUP: &str = "SLIMCLUSTER_BACKUP";
/// Every node reads the first seven, and a database the next one after the start. The others belong to the command
/// `slimcluster`, which may share the environment.
const ALWAYS_CLAIMED: [&str; 11] = [
    "BUILD",
    "KEY",
    "KEY_FILE",
    "MEMORY_LIMIT",
    "REQUIRE_TOKEN",
    "ZONE",
    "SQL_CACHE",
    "SQL_SKIP",
    "ETCD_FROM_USER",
    "TOKEN",
    "URL",
];
/// The beginnings of names that the book has, and what a program must do to read them.
const READERS: [(&str, &str); 3] = [
    ("BACKUP", "calls slimcluster_backup::start, with a target in SLIMCLUSTER_BACKUP"),
    ("ETCD", "is `slimcluster agent`"),
    ("QUEUE", "is `slimcluster agent`"),
];

/// The variables that the node or an extension reads.
#[derive(Clone, Default)]
pub(super) struct Claims {
    pub names: Vec<&'static str>,
    /// A cluster in a test ignores the environment of the developer.
    pub covers_all: bool,
}

impl Claims {
    pub fn covers(&self, name: &str) -> bool {
        let is_always_claimed = name.strip_prefix(PREFIX).is_some_and(|rest| ALWAYS_CLAIMED.contains(&rest));
        self.covers_all || is_always_claimed || self.names.contains(&name)
    }

    /// Release 0.1.1 accepted such variables, and a program may read them itself. So they are no errors.
    pub fn warn_of_others(&self, node: &str) {
        for (name, value) in std::env::vars_os() {
            let name = name.to_string_lossy();
            let is_set = !values::clean(&value.to_string_lossy()).is_empty();
            let meant = values::clean(&name).to_uppercase();
            let Some(rest) = meant.strip_prefix(PREFIX).filter(|_| is_set && !self.covers(&name)) else { continue };
            let reader = READERS.iter().find(|(start, _)| rest.starts_with(start));
            let reader = reader.map_or("calls Cluster::from_env, or adds the right extension", |(_, reader)| reader);
            let remedy = format!("check its spelling, and that this program {reader}");
            log!(WARN, node, "the variable {name:?} probably has no effect: {remedy}");
        }
    }
}
