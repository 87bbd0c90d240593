//! Stops the start if a slip in the variables would leave the data without a backup, unencrypted, or in another cluster
//! than intended. Other slips only cause a warning, because the program may read such a variable itself.

use slimcluster_core::Durability;

use super::known_variables::{BACKUP, BACKUP_KEYS, UnreadVariable};
use super::node::{PlugIns, Settings};
use super::values;
use super::variables::{CLUSTER, DATA, EPHEMERAL, INITIAL_NAMES, JOIN, KEY, KEY_FILE, NO_VOTE, REQUIRE_TOKEN};
use crate::error::StartError;
use crate::log;
use crate::storage::StagedRestore;

/// The variables whose absence lets a node start with less protection.
const PROTECTIVE: [&str; 8] = [
    NO_VOTE.name,
    REQUIRE_TOKEN.name,
    BACKUP,
    "SLIMCLUSTER_BACKUP_LOG",
    INITIAL_NAMES.name,
    JOIN.name,
    KEY.name,
    KEY_FILE.name,
];

/// Refuses a variable that stands for a protective one, by one typing error or by its main word, unless the node has
/// that protection.
pub(super) fn check_spelling(unread: &[UnreadVariable], settings: &Settings) -> Result<(), StartError> {
    let is_in_force = |name| {
        values::unless_empty(name).and_then(values::variable).is_some()
            || settings.has_key() && [KEY.name, KEY_FILE.name, REQUIRE_TOKEN.name].contains(&name)
    };
    // A program that does not call `Cluster::from_env` leaves variables unread that are spelled correctly.
    for variable in unread.iter().filter(|variable| !PROTECTIVE.contains(&&*variable.name)) {
        let has_word = |word| variable.meant.split('_').any(|own| own == word);
        let is_key = has_word("KEY") && !has_word("BACKUP") && !has_word("ETCD");
        let is_meant = |name: &&'static str| {
            let is_alike = *name == KEY.name && is_key || *name == JOIN.name && has_word("JOIN");
            (is_alike || strsim::osa_distance(&variable.meant, name) <= 1) && !is_in_force(*name)
        };
        if let Some(meant) = PROTECTIVE.into_iter().find(is_meant) {
            let remedy =
                format!("nothing reads it, and it probably stands for {meant}: correct its name, or remove it");
            return Err(StartError::option("the variable", &variable.name, remedy));
        }
    }
    Ok(())
}

/// For a program that makes no backups. A backup key alone is allowed, because the CLI may need it.
pub(super) fn check_no_backup_is_expected(unread: &[UnreadVariable]) -> Result<(), StartError> {
    let is_harmless = |name: &str| BACKUP_KEYS.contains(&name) || name == "SLIMCLUSTER_BACKUP_START_EMPTY";
    match unread.iter().find(|variable| variable.meant.starts_with(BACKUP) && !is_harmless(&variable.meant)) {
        Some(variable) => Err(without_backups(&variable.name)),
        None => Ok(()),
    }
}

/// The value stays out of the error, because a URL may have a password.
pub(super) fn without_backups(name: &str) -> StartError {
    let remedy = format!(
        "this variable asks for backups, but the node would make none: start it with slimcluster_backup::start, and \
         give the target in {BACKUP}. Otherwise remove the variable"
    );
    StartError::option("the variable", name, remedy)
}

/// Heeds the variables that say where the data belongs, in a program that does not call `Cluster::from_env`. A node
/// that is alone by design is exempt, because it may be a second one in the process.
pub(super) fn heed_unread(
    unread: &[UnreadVariable],
    settings: &mut Settings,
    plug_ins: &PlugIns,
) -> Result<(), StartError> {
    let value = |name: &str| unread.iter().find(|it| it.name == name).map(|it| it.value.clone());
    let has_seeds = !settings.seeds.addresses().is_empty() || !plug_ins.discovery.is_empty();
    let Some(raft) = settings.consensus.as_mut().filter(|raft| raft.node_count > 1 || has_seeds) else { return Ok(()) };
    let joins = JOIN.read(value)?.unwrap_or_default();
    raft.may_found &= !joins;
    let is_in_memory = plug_ins.storage.as_ref().is_some_and(|it| it.durability() == Durability::Ephemeral);
    if let Some(data) = value(DATA.name).filter(|_| is_in_memory)
        && !EPHEMERAL.read(value)?.unwrap_or_default()
    {
        let problem = "this program keeps all data in memory, so a stop loses it: remove the variable";
        return Err(StartError::option(DATA.name, data, problem));
    }
    match CLUSTER.read(value)? {
        Some(given) if given != settings.cluster_id && !joins => {
            let problem = format!("this program names its cluster {:?}: make both equal", settings.cluster_id);
            refuse_for_new_node(&given, &problem, settings, plug_ins)
        }
        _ => Ok(()),
    }
}

/// Refuses a `SLIMCLUSTER_CLUSTER` that the operator has probably not meant as it stands. A node that only joins needs
/// no such check, because it founds no cluster under a wrong name.
pub(super) fn check_cluster_name(settings: &Settings, plug_ins: &PlugIns) -> Result<(), StartError> {
    let typed = &settings.cluster_id;
    let problem = match (values::template_leftover(typed), &settings.trimmed_cluster_id) {
        (Some(leftover), _) => format!("{leftover}: check its value"),
        (None, Some(trimmed)) => {
            format!("it has spaces or quotes, so it names another cluster than {trimmed:?}: remove them")
        }
        (None, None) => return Ok(()),
    };
    let problem = format!("{problem}. To join a cluster that already has exactly this name, set {JOIN}=true");
    refuse_for_new_node(typed, &problem, settings, plug_ins)
}

/// A name that the data already has must keep working. A node without consensus has no data to lose.
fn refuse_for_new_node(name: &str, problem: &str, settings: &Settings, plug_ins: &PlugIns) -> Result<(), StartError> {
    let is_new = plug_ins.storage.as_ref().is_some_and(|storage| match storage.wal_directory() {
        // The start reports a directory that cannot be used.
        Some(directory) => !directory.exists() || StagedRestore::is_blank(directory).unwrap_or(false),
        None => storage.durability() == Durability::Ephemeral,
    });
    if is_new && settings.has_consensus() {
        return Err(StartError::option(CLUSTER.name, name, problem));
    }
    if let Some(leftover) = values::template_leftover(name) {
        log!(WARN, node = settings.node_name, "{CLUSTER} {name:?} counts as it stands, although {leftover}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Cluster, Memory, Raft};

    fn heed(nodes: usize, variables: &[(&str, &str)]) -> Result<bool, String> {
        let node = Cluster::builder("shop").node_name("n1").consensus(Raft::nodes(nodes)).storage(Memory);
        let (mut settings, plug_ins) = node.finish().unwrap();
        let unread = |(name, value): &(&str, &str)| {
            let name = format!("SLIMCLUSTER_{name}");
            UnreadVariable { meant: name.clone(), name, value: (*value).to_owned() }
        };
        let unread: Vec<_> = variables.iter().map(unread).collect();
        heed_unread(&unread, &mut settings, &plug_ins).map_err(|error| error.to_string())?;
        Ok(settings.consensus.unwrap().may_found)
    }

    #[test]
    fn a_program_that_reads_no_variables_still_heeds_those_that_protect_the_data() {
        assert_eq!(heed(3, &[("CLUSTER", "shop"), ("JOIN", "false")]), Ok(true));
        assert_eq!(heed(3, &[("JOIN", "true")]), Ok(false));
        assert!(heed(3, &[("CLUSTER", "staging")]).unwrap_err().contains("make both equal"));
        assert!(heed(3, &[("DATA", "/data")]).unwrap_err().contains("in memory"));
        assert_eq!(heed(3, &[("DATA", "/data"), ("EPHEMERAL", "true")]), Ok(true));
        assert_eq!(heed(1, &[("CLUSTER", "staging"), ("DATA", "/data"), ("JOIN", "true")]), Ok(true));
    }
}
