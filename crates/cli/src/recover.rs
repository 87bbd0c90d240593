//! `slimcluster recover`, `backup`, `restore` and `extract`: a cluster continues from one surviving store or a file.

use std::cell::Cell;
use std::fmt::Display;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rand::TryRng as _;
use rand::rngs::SysRng;
use slimcluster_core::raft::Configuration;
use slimcluster_core::storage::{Identity, Phase};
use slimcluster_core::types::StoreId;
use slimcluster_core::{ClusterUuid, LogId, NodeId, WallTime};
use slimcluster_wal::backup::{Backup, Progress};
use slimcluster_wal::{
    Agreement, Disk, FreshIds, Inspection, Options, StateOnDisk, StdDisk, Wal, WalError, give_up, inspect_usable,
};
use tempfile::NamedTempFile;

use crate::node::{Failure, Node};

/// A scheduled backup must not hang forever.
const BACKED_UP_WITHIN: Duration = Duration::from_secs(3_600);
const SHOW_EVERY: Duration = Duration::from_secs(2);
const STEP_BYTES: u64 = 4 << 20;

/// A sound store of a node. Its directory stays locked.
struct Survivor {
    disk: Arc<dyn Disk>,
    identity: Identity,
    uuid: ClusterUuid,
    last: LogId,
    configuration: Configuration,
    states: Vec<StateOnDisk>,
}

pub fn recover(directories: &[PathBuf], is_dry_run: bool) -> Result<String, String> {
    let (mut survivors, mut text) = (Vec::new(), String::new());
    for directory in directories {
        let (survivor, holds) = examine(directory, is_dry_run)?;
        text += &format!("{}: {holds}\n", directory.display());
        survivors.extend(survivor);
    }
    // The log that would win an election has every committed entry that any of these logs has.
    survivors
        .sort_by_key(|survivor| (std::cmp::Reverse(survivor.last), survivor.is_flawed(), survivor.is_unlabelled()));
    let Some((best, others)) = survivors.split_first() else {
        return Err(text + "No directory holds usable data: use `slimcluster restore` with a backup");
    };
    let (directory, last) = (best.disk.describe(), best.last.index);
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
    // The node corrects its name when it leads.
    let name = best.name().unwrap_or("survivor");
    let lost = best.voters(|id| !survives(id));
    text += &format!("{directory} holds most. Writes after entry {last} are lost, if {lost} had any.\n");
    if is_dry_run {
        return Ok(text + "Nothing was changed. Without --dry-run, it becomes the only voter.\n");
    }
    let opened = Wal::open(Arc::clone(&best.disk), Options::default(), &best.identity.cluster_id, fresh_ids()?);
    let next_steps = continue_alone(opened.map_err(said)?.0, &best.states, name, &directory)?;
    for other in others {
        give_up(Arc::clone(&other.disk)).map_err(|error| format!("{text}{next_steps}{error}"))?;
        text += &format!("{} now counts as empty. Its files are in a folder given-up-N.\n", other.disk.describe());
    }
    Ok(text + &next_steps)
}

/// Names a better node than `best`. A shorter log loses writes, so only the operator may choose it.
fn refusal(best: &Survivor, others: &[Survivor]) -> String {
    let is_named = |id: NodeId| others.iter().chain([best]).any(|survivor| survivor.identity.node == id);
    let unnamed = best.voters(|id| !is_named(id));
    let remedy = match others.iter().find(|other| !other.is_flawed()) {
        Some(other) => {
            let (directory, last) = (other.disk.describe(), other.last.index);
            format!("Run `slimcluster recover {directory}` instead, which loses the writes after entry {last}")
        }
        None if unnamed.is_empty() => "Use `slimcluster restore` with a backup".to_owned(),
        None => format!("Name the directory of another voter ({unnamed}), or use `slimcluster restore` with a backup"),
    };
    format!(
        "{} holds most, but a state on disk does not agree with its log. Nothing was changed.\n{remedy}.\n\
         If the state may be sound, start its node once with this build, stop it in order, and try again",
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
        inspection => inspection.map_err(said)?,
    };
    // Entry 1 is the founding, which every node has from the start.
    let (&Phase::Formed { uuid, .. }, 2..) = (&identity.phase, log.last().index.0) else {
        return Ok((None, "a new node without data".to_owned()));
    };
    let (last, configuration) = (log.last(), log.configuration_at(log.last().index).clone());
    let survivor = Survivor { disk, identity, uuid, last, configuration, states: states? };
    let (name, cluster) = (survivor.name().unwrap_or("a new node"), &survivor.identity.cluster_id);
    let (LogId { index, term }, voters) = (last, survivor.voters(|_| true));
    let holds = format!("{name} of {cluster:?}, with the entries up to {index} (term {term}); the voters are {voters}");
    let states: String = survivor.states.iter().map(describe).collect();
    Ok((Some(survivor), holds + &states))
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

pub fn backup(node: &Node, file: &Path) -> Result<String, Failure> {
    let unwritten = |error| cannot("write", file, error);
    let folder = folder_of(file);
    let mut new = NamedTempFile::new_in(folder).map_err(unwritten)?;
    let body = node.stream("/admin/backup", "application/octet-stream", Some(BACKED_UP_WITHIN))?;
    let (total, show) = (body.content_length().unwrap_or(0), progress("received"));
    let (mut body, mut bytes) = (body.into_reader(), 0);
    loop {
        let copied = std::io::copy(&mut body.by_ref().take(STEP_BYTES), &mut new);
        match copied.map_err(|error| cannot("complete", file, error))? {
            0 => break,
            more => bytes += more,
        }
        show(bytes, total);
    }
    new.as_file().sync_all().map_err(unwritten)?;
    let head = Backup::open_with(new.path(), progress("verified")).map_err(said)?.head;
    new.persist(file).map_err(|error| unwritten(error.error))?;
    std::fs::File::open(folder).and_then(|folder| folder.sync_all()).map_err(unwritten)?;
    let (file, index) = (file.display(), head.baseline.last.index);
    Ok(format!("{file} holds the state of {:?} after entry {index}, in {bytes} bytes\n", head.cluster_id))
}

pub fn restore(file: &Path, directory: &Path) -> Result<String, String> {
    let backup = Backup::open_with(file, progress("read")).map_err(said)?;
    let disk = StdDisk::open(directory).map_err(|error| cannot("open", directory, error))?;
    let wal = backup.restore(Arc::new(disk), fresh_ids()?).map_err(said)?;
    let (directory, index) = (directory.display().to_string(), backup.head.baseline.last.index);
    let next_steps = continue_alone(wal, &[], &backup.head.name, &directory)?;
    Ok(format!("{directory} holds the state of {:?} after entry {index}.\n{next_steps}", backup.head.cluster_id))
}

pub fn extract(backup: &Path, machine: &str, file: &Path) -> Result<String, String> {
    let path = backup.display();
    let backup = Backup::open_with(backup, progress("read")).map_err(said)?;
    let names = backup.machines_on_disk();
    if !names.contains(&machine) {
        let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        return Err(format!("{path} has no state machine on disk that is named {machine:?}; it has {names}"));
    }
    let unwritten = |error| cannot("write", file, error);
    let mut new = NamedTempFile::new_in(folder_of(file)).map_err(unwritten)?;
    backup.extract(machine, &mut new).map_err(said)?;
    new.as_file().sync_all().map_err(unwritten)?;
    // Files beside an existing database, such as its WAL, would spoil the new one.
    new.persist_noclobber(file).map_err(|error| unwritten(error.error))?;
    Ok(format!("{} holds the state of {machine:?} after entry {}\n", file.display(), backup.head.baseline.last.index))
}

fn folder_of(file: &Path) -> &Path {
    file.parent().filter(|folder| *folder != Path::new("")).unwrap_or(Path::new("."))
}

/// Says on standard error how far long work has come.
fn progress(verb: &'static str) -> Progress {
    let shown = Cell::new(Instant::now());
    Box::new(move |bytes, of| {
        if shown.get().elapsed() >= SHOW_EVERY {
            shown.set(Instant::now());
            eprintln!("{verb} {} of {} MiB", bytes >> 20, of.max(bytes) >> 20);
        }
    })
}

/// Makes the store the only voter. Returns the next steps of the operator.
fn continue_alone(mut wal: Wal, states: &[StateOnDisk], name: &str, directory: &str) -> Result<String, String> {
    let now = WallTime(0) + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let uuid = slimcluster_wal::recover(&mut wal, states, NodeId(random()?), name, now).map_err(said)?;
    Ok(format!(
        "{directory} is now the only voter of the cluster {uuid}.\n\
         Start a node with it first, then the others with empty directories. They join by themselves.\n\
         Each node of the former cluster stops when it meets this one, even if that cluster still works.\n"
    ))
}

fn fresh_ids() -> Result<FreshIds, String> {
    Ok(FreshIds { node: NodeId(random()?), store: StoreId(random()?) })
}

fn random() -> Result<u128, String> {
    let mut bytes = [0; 16];
    SysRng.try_fill_bytes(&mut bytes).map_err(|error| format!("the system gives no random numbers: {error}"))?;
    Ok(u128::from_le_bytes(bytes))
}

fn cannot(verb: &str, path: &Path, error: std::io::Error) -> String {
    format!("cannot {verb} {}: {error}", path.display())
}

fn said(error: impl Display) -> String {
    error.to_string()
}
