//! `slimcluster recover`: continues a cluster that has permanently lost its majority.
//!
//! It reads the data directories of the surviving nodes, and makes the one with the most up-to-date log the only voter.
//! The others are emptied, and their old files are kept in a subdirectory. It refuses if the survivors can still form a
//! majority, or if a database of the best one does not match its log, because no peer could repair it afterwards.
//!
//! An on-disk state, such as a database, is *flawed* if its files do not match the log. It is *unlabelled* if it lacks
//! the metadata for that comparison. Among equal logs, a survivor without such states wins.
//!
//! # The check of on-disk state
//!
//! The command compares each on-disk state with the log, and prints the result. For an SQL database, it verifies every
//! block, so it also finds corruption or a lost journal that the node had not noticed. For any other on-disk state
//! machine, and for a database of release 0.1.2 that is not yet converted, it reads only the *label*: the file
//! `NAME.label`, with the last applied command and any known corruption. Corruption that no node had noticed then shows
//! only after the recovery, as the health problem `state_on_disk`.
//!
//! A state that matches the log is accepted. If the node had received a complete copy of the state from another node
//! but not yet installed it, that copy must match instead. A state that has no label and no visible defect is accepted
//! with a note in the output. The command rejects a state that:
//!
//! * is missing, empty, incomplete or known to be corrupt;
//! * is older than the node's snapshot, so that the node cannot replay the missing commands;
//! * was copied from another node, and contains commands beyond the end of this node's log; or
//! * was being replaced by a copy from another node, and has no label that describes that copy.
//!
//! The exception is a state machine whose first command came after the node's last snapshot, so that the log still
//! contains all its commands. If its state is defective or has no label, the command moves the files to
//! `NAME.given-up-N`, and the node rebuilds the state from the log.
//!
//! If the command rejects a state of the best survivor, it changes nothing and exits with code 1, even with
//! `--dry-run`. The error names the best directory without a defect or, if there is none, the voters whose directories
//! were not passed.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use slimcluster_core::log::configuration::Configuration;
use slimcluster_core::log::storage::{Identity, Phase};
use slimcluster_core::machine::disk::DiskError;
use slimcluster_core::{ClusterUuid, LogId, NodeId, WallTime};
use slimcluster_pages::StoppedStore;
use slimcluster_wal::{
    Agreement, Disk, Inspection, Options, StateOnDisk, StdDisk, Wal, WalError, give_up, inspect_usable,
};

use super::{FORMER_CLUSTER_NOTICE, NEXT_STEPS, cannot, error_text, fresh_ids, random};
use crate::os::ownership::keeping_owners;

/// The readable data directory of a node. It stays locked while this value lives.
struct Survivor {
    disk: Arc<dyn Disk>,
    identity: Identity,
    uuid: ClusterUuid,
    last: LogId,
    configuration: Configuration,
    states: Vec<StateOnDisk>,
}

pub fn recover(directories: &[PathBuf], is_dry_run: bool) -> Result<String, String> {
    // A dry run changes nothing, so no owners need to be corrected.
    let changed = if is_dry_run { &[] } else { directories };
    // If root runs this, the changed files must still belong to the service's user.
    keeping_owners(changed, || continue_with_best(directories, is_dry_run))
}

fn continue_with_best(directories: &[PathBuf], is_dry_run: bool) -> Result<String, String> {
    let mut survivors = Vec::new();
    let mut text = String::new();
    for directory in directories {
        let (survivor, description) = examine(directory, is_dry_run)?;
        text += &format!("{}: {description}\n", directory.display());
        survivors.extend(survivor);
    }
    // The log that would win an election has every committed entry that any of these logs has.
    survivors
        .sort_by_key(|survivor| (std::cmp::Reverse(survivor.last), survivor.is_flawed(), survivor.is_unlabelled()));
    let Some((best, others)) = survivors.split_first() else {
        return Err(text + "No directory holds usable data: use `slimcluster restore` with a backup");
    };
    let directory = best.disk.describe();
    let last = best.last.index;
    if let Some(other) = others.iter().find(|other| other.uuid != best.uuid) {
        let other = other.disk.describe();
        return Err(format!("{directory} and {other} belong to two clusters: name only the directories of one"));
    }
    let survives = |id: NodeId| survivors.iter().any(|survivor| survivor.identity.node == id);
    if best.configuration.is_quorum(survives) {
        let names = best.voters(survives);
        return Err(format!("nothing needs to be recovered, because {names} can still form a quorum: start the nodes"));
    }
    if best.is_flawed() {
        return Err(text + &refusal(best, others));
    }
    // The name is only a placeholder if the log lacks it. The node corrects its name when it leads.
    let name = best.name().unwrap_or("survivor");
    let lost = best.voters(|id| !survives(id));
    text += &format!("{directory} has the most recent log. Writes after entry {last} are lost, if {lost} had any.\n");
    if is_dry_run {
        return Ok(text + "Nothing was changed. Without --dry-run, it becomes the only voter.\n");
    }
    // Opening the log for writing needs ids for the case of an empty directory. They are not used here.
    let opened = Wal::open(Arc::clone(&best.disk), Options::default(), &best.identity.cluster_id, fresh_ids()?);
    let next_steps = make_only_voter(opened.map_err(error_text)?.0, &best.states, name, &directory)?;
    for other in others {
        // Move the node's files into a subdirectory, so that it joins as a new node.
        give_up(Arc::clone(&other.disk)).map_err(|error| format!("{text}{next_steps}{error}"))?;
        text += &format!("{} now counts as empty. Its files are in a folder given-up-N.\n", other.disk.describe());
    }
    Ok(text + &next_steps)
}

/// Makes the store the only voter. Returns the next steps of the operator.
fn make_only_voter(mut wal: Wal, states: &[StateOnDisk], name: &str, directory: &str) -> Result<String, String> {
    // `WallTime(0)` is the Unix epoch, so the sum is the current time.
    let now = WallTime(0) + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    // The node gets a new random id, and the cluster a new uuid, by which nodes with the old data are recognized.
    let uuid = slimcluster_wal::recover(&mut wal, states, NodeId(random()?), name, now).map_err(error_text)?;
    Ok(format!("{directory} is now the only voter of the cluster {uuid}.\n{NEXT_STEPS}{FORMER_CLUSTER_NOTICE}"))
}

/// Explains why `best` cannot be used, and suggests another node. A shorter log loses writes, so only the operator may
/// choose it.
fn refusal(best: &Survivor, others: &[Survivor]) -> String {
    let is_named = |id: NodeId| others.iter().chain([best]).any(|survivor| survivor.identity.node == id);
    let unnamed = best.voters(|id| !is_named(id));
    let remedy = match others.iter().find(|other| !other.is_flawed()) {
        Some(other) => {
            let directory = other.disk.describe();
            let last = other.last.index;
            format!("Run `slimcluster recover {directory}` instead, which loses the writes after entry {last}")
        }
        None if unnamed.is_empty() => "Use `slimcluster restore` with a backup".to_owned(),
        None => format!("Name the directory of another voter ({unnamed}), or use `slimcluster restore` with a backup"),
    };
    format!(
        "{} has the most recent log, but a state on disk does not agree with its log. Nothing was changed.\n{remedy}.\n\
         If the state may be sound, start its node once with this build, stop it with SIGTERM, and try again",
        best.disk.describe()
    )
}

/// Reads a directory, and says what it holds.
fn examine(directory: &Path, is_dry_run: bool) -> Result<(Option<Survivor>, String), String> {
    // Opening for writing would create a missing directory.
    let open = if is_dry_run || !directory.exists() { StdDisk::open_read_only } else { StdDisk::open };
    let disk: Arc<dyn Disk> = Arc::new(open(directory).map_err(|error| cannot("open", directory, error))?);
    let Inspection { identity, log, states, .. } = match inspect_usable(Arc::clone(&disk)) {
        Err(WalError::NoStore { .. }) => return Ok((None, "empty".to_owned())),
        Err(WalError::Damaged(damage)) => return Ok((None, format!("not usable, because {damage}"))),
        Err(WalError::InUse { directory }) => {
            return Err(format!("{directory} is in use by a node, which you must stop first, or is named twice"));
        }
        inspection => inspection.map_err(error_text)?,
    };
    // Entry 1 is the initial configuration, which every node has from the start. Data begins with entry 2.
    let (&Phase::Formed { uuid, .. }, 2..) = (&identity.phase, log.last().index.0) else {
        return Ok((None, "a new node without data".to_owned()));
    };
    let last = log.last();
    let configuration = log.configuration_at(log.last().index).clone();
    let mut states = states?;
    super::excuse_removed(Arc::clone(&disk), &mut states);
    // A dry run leaves the directory alone, which may be read-only.
    let scratch = if is_dry_run { std::env::temp_dir() } else { directory.to_owned() };
    // This updates each state's `agreement` with the log. The other results do not matter here.
    states.iter_mut().try_for_each(|state| verify_database(state, &scratch).map(drop))?;
    let survivor = Survivor { disk, identity, uuid, last, configuration, states };
    let name = survivor.name().unwrap_or("a new node");
    let cluster = &survivor.identity.cluster_id;
    let LogId { index, term } = last;
    // List all voters, whether they have survived or not.
    let voters = survivor.voters(|_| true);
    let description =
        format!("{name} of {cluster:?}, with the entries up to {index} (term {term}); the voters are {voters}");
    let states: String = survivor.states.iter().map(describe).collect();
    Ok((Some(survivor), description + &states))
}

/// Verifies the files of a replicated SQLite database, and returns their last command or their damage. Returns `None`
/// for other state machines, whose files only the application can read.
pub fn verify_database(state: &mut StateOnDisk, scratch: &Path) -> Result<Option<Result<LogId, String>>, String> {
    let found = match StoppedStore::open(&state.files, scratch, |_, _| ()) {
        Ok(None) => return Ok(None),
        Ok(Some(store)) => Ok(store.last),
        Err(DiskError::Damaged(reason)) => Err(reason),
        Err(error) => return Err(format!("cannot verify the database {:?}: {error}", state.name)),
    };
    // Compare the files' last command with the log, and store the result in `state.agreement`.
    state.judge_by_files(found.clone());
    Ok(Some(found))
}

fn describe(state: &StateOnDisk) -> String {
    let finding = match &state.agreement {
        Agreement::Agrees => "agrees with the log",
        Agreement::Unlabelled => {
            "has no label, so only its node can compare it with the log. To know that before the recovery, start the \
             node once with this build"
        }
        Agreement::Rebuildable => "is built again from the log, if this directory is recovered",
        Agreement::Flawed(flaw) => &flaw.to_string(),
    };
    format!("\n  the state of {:?} on disk {finding}", state.name)
}

impl Survivor {
    fn is_flawed(&self) -> bool {
        self.states.iter().any(|state| matches!(state.agreement, Agreement::Flawed(_)))
    }

    /// Whether an on-disk state lacks its *label*: the metadata that tells this command which log entry the state has
    /// reached.
    fn is_unlabelled(&self) -> bool {
        self.states.iter().any(|state| state.agreement == Agreement::Unlabelled)
    }

    fn name(&self) -> Option<&str> {
        self.configuration.get(self.identity.node).map(|node| node.name.as_str())
    }

    fn voters(&self, is_meant: impl Fn(NodeId) -> bool) -> String {
        let nodes = self.configuration.nodes().iter().filter(|node| self.configuration.is_voter(node.id));
        let mut names: Vec<&str> = nodes.filter(|node| is_meant(node.id)).map(|node| node.name.as_str()).collect();
        names.sort_unstable();
        names.join(", ")
    }
}
