//! Checks, before a disaster recovery, that each on-disk state machine of a stopped node agrees with its log.
//! Afterwards, no peer is left to repair it (rule 55).
//!
//! A state must include the last command that the snapshot covers, and no command that the log lacks. This crate cannot
//! read a machine's own files, so it relies on the *label*, a small file that names the state's last command (see
//! `label.rs`). An *image* is a full copy of a state from another node.

use std::collections::BTreeMap;
use std::{fs, io};

use slimcluster_core::log::storage::LogSummary;
use slimcluster_core::machine::disk::DiskError;
use slimcluster_core::{Index, LogId, Term};

use crate::directory::Directory;
use crate::label::{Label, LostEntries, files_in};
use crate::machine_files::unless_missing;
use crate::recovery::StoreContents;
use crate::{MachineFiles, disk_error, snapshots, stores};

/// The files of one on-disk state machine, and the verdict on them.
#[derive(Clone, Debug)]
pub struct StateOnDisk {
    pub name: String,
    pub agreement: Agreement,
    pub files: MachineFiles,
    label: Label,
    /// The last command that the snapshot covers.
    needed: LogId,
    log: LogSummary,
}

/// Whether a state agrees with the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Agreement {
    Agrees,
    /// The state has no label, and no visible flaw. The node compares it with the log when it opens it.
    Unlabelled,
    /// The state has a flaw or no label, but all its commands follow the snapshot. So the node can apply them again.
    Rebuildable,
    /// The state must not be used, and the log cannot rebuild it.
    Flawed(Flaw),
}

/// The text continues a sentence that names the state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Flaw {
    #[error("is missing")]
    Missing,
    #[error("lacks its file {0}")]
    LacksFile(String),
    #[error("is not usable: {0}")]
    Damaged(String),
    #[error("ends with entry {last}, but the snapshot needs entry {needed}")]
    Behind { last: Index, needed: Index },
    #[error("is ahead of the log, which lacks its entry {0}")]
    Ahead(Index),
    #[error("was being replaced by that of another node")]
    InTransfer,
}

/// Judges each state that has files, or that the newest snapshot needs. `names` are the files of the store.
pub(crate) fn examine(
    directory: &Directory,
    names: &[String],
    found: &StoreContents,
) -> Result<Vec<StateOnDisk>, String> {
    let store = found.identity.identity.store;
    let Some(parent) = directory.path_of(&stores::folder_of_machines(directory.store, store)) else {
        return Ok(Vec::new());
    };
    let read_error = |error| format!("cannot read the files in {}: {error}", parent.display());
    let newest = found.snapshots.last();
    let needs = newest.map_or(Ok(Vec::new()), |kept| kept.last_commands_on_disk(store))?;
    let mut needs: BTreeMap<String, LogId> = needs.into_iter().collect();
    let listed = fs::read_dir(&parent).and_then(|entries| {
        for entry in entries {
            let name = entry?.file_name().to_string_lossy().into_owned();
            // Add the machines that have files but are not in the snapshot. They need no command, which is the default
            // id.
            needs.entry(name.strip_suffix(".import").unwrap_or(&name).to_owned()).or_default();
        }
        Ok(())
    });
    unless_missing(listed).map_err(read_error)?;

    // If the next start discards the log for a snapshot of the leader, compare with the log as it will be then.
    let anew = if found.begins_anew { newest.map(|kept| LogSummary::new(kept.baseline.clone())) } else { None };
    let log = anew.as_ref().unwrap_or(&found.replay.log);
    // A node imports its images before it keeps a snapshot of the leader.
    let receives_snapshot = snapshots::unfinished(names).any(|index| index > log.last().index);
    let mut states = Vec::new();
    for (name, needed) in needs {
        // Skip the names that are no machines, such as those of label files.
        let Ok(files) = MachineFiles::new(&parent, &name) else { continue };
        let label = Label::read(&files).map_err(read_error)?;
        // An interrupted recovery leaves a label that says nothing about the state.
        let known = label.as_ref().filter(|label| label.lost.is_empty() || describes_state(label));
        let agreement = match flaw(&files, known, needed, log, receives_snapshot).map_err(read_error)? {
            None if known.is_some() => Agreement::Agrees,
            // The snapshot needs no command of this machine, so the log has all its commands.
            _ if needed == LogId::default() => Agreement::Rebuildable,
            None => Agreement::Unlabelled,
            Some(flaw) => Agreement::Flawed(flaw),
        };
        states.push(StateOnDisk { name, agreement, files, label: label.unwrap_or_default(), needed, log: log.clone() });
    }
    Ok(states)
}

/// Whether the label has more than the record of a recovery.
fn describes_state(label: &Label) -> bool {
    label.damage.is_some() || LogId::from(label.last) != LogId::default()
}

/// The first reason why the state must not be used, if there is one.
fn flaw(
    files: &MachineFiles,
    label: Option<&Label>,
    needed: LogId,
    log: &LogSummary,
    receives_snapshot: bool,
) -> io::Result<Option<Flaw>> {
    // A part is an image that is still arriving. A whole image waits for its import.
    let has_part = files.part().try_exists()?;
    let has_image = files.image().try_exists()?;
    let present = files_in(files.folder())?;
    if !has_image && present.iter().all(|(_, bytes)| *bytes == 0) {
        return Ok(Some(Flaw::Missing));
    }
    let Some(label) = label else {
        return Ok((has_part || has_image || receives_snapshot).then_some(Flaw::InTransfer));
    };
    let last = LogId::from(label.last);
    // The label is written before an image replaces the state. If a crash came in between, the label and the files
    // describe different states.
    let is_about_other_files = if label.is_image { has_part } else { has_image };
    Ok(if let Some(reason) = &label.damage {
        Some(Flaw::Damaged(reason.clone()))
    } else if is_about_other_files {
        Some(Flaw::InTransfer)
    } else if let Some(flaw) = flaw_of_position(last, needed, log) {
        Some(flaw)
    } else {
        // A machine may replace its files by others, as a compaction does.
        let has_new_file = present.iter().any(|(name, bytes)| *bytes > 0 && !label.files.contains(name));
        let gone = label.files.iter().find(|listed| present.iter().all(|(name, _)| name != *listed));
        if has_new_file { None } else { gone.cloned().map(Flaw::LacksFile) }
    })
}

/// Checks that the state's `last` command is at least the `needed` one of the snapshot, and that the log has it.
fn flaw_of_position(last: LogId, needed: LogId, log: &LogSummary) -> Option<Flaw> {
    if last < needed {
        return Some(Flaw::Behind { last: last.index, needed: needed.index });
    }
    // The log cannot tell the term of an entry before its base, so only a later `last` is checked.
    (last > log.base() && log.term_at(last.index) != Some(last.term)).then_some(Flaw::Ahead(last.index))
}

impl StateOnDisk {
    /// Judges the state again, for a caller that can read its files. `found` is their last command, or their damage.
    pub fn judge_by_files(&mut self, found: Result<LogId, String>) {
        // Sound files do not disprove the label, because the node may have found that they differ from other replicas.
        // Damage in the label takes precedence over `found`.
        let flaw = match self.label.damage.clone().map_or(found, Err) {
            Ok(last) => flaw_of_position(last, self.needed, &self.log),
            Err(reason) => Some(Flaw::Damaged(reason)),
        };
        self.agreement = match flaw {
            None => Agreement::Agrees,
            Some(_) if self.needed == LogId::default() => Agreement::Rebuildable,
            Some(flaw) => Agreement::Flawed(flaw),
        };
    }

    /// The log removes the machine after the snapshot. So the snapshot needs none of its files, and the log has all
    /// commands of a later machine with this name.
    pub fn on_removed_by_log(&mut self) {
        self.needed = LogId::default();
        if let Agreement::Flawed(_) = self.agreement {
            self.agreement = Agreement::Rebuildable;
        }
    }

    /// Prepares the state for a log that ends with `last`, and continues in `term`. A rebuildable state is moved aside.
    /// For any other, the label records which entries are lost, so that the node refuses a state that includes one.
    pub(crate) fn prepare(&self, last: LogId, term: Term) -> Result<(), DiskError> {
        let prepared = if self.agreement == Agreement::Rebuildable {
            self.files.give_up()
        } else {
            let mut label = self.label.clone();
            label.lost.push(LostEntries { after: last.into(), below_term: term.0 });
            label.write(&self.files)
        };
        prepared.map_err(|error| disk_error(self.files.folder(), &error))
    }
}
