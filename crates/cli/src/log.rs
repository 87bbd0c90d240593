//! `slimcluster log inspect` and `verify`: read the data directory of a stopped node, and check its Raft log, snapshots
//! and databases for corruption. They change nothing.
//!
//! The log is stored in *segment* files, as *records*. A *batch* is the records of one fsync, and a *run* is the
//! consecutive log entries in one record. The *hard state* is Raft's term and vote.

use std::fmt::Arguments;
use std::io::{self, BufWriter, StdoutLock, Write as _};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use serde_json::{Value, json};
use slimcluster_core::log::configuration::Configuration;
use slimcluster_core::log::storage::{Baseline, Identity, Phase};
use slimcluster_core::{HardState, Index, Run};
use slimcluster_wal::{Agreement, Damage, Flaw, Inspection, Seen, SnapshotSummary, StdDisk, WalError};

use crate::recover::verify_database;
use crate::text::mebibytes;

/// The exit code for a directory that could not be read.
const EXIT_UNREADABLE: u8 = 2;

/// Prints everything up to the first damage. Exits with 1 on damage, with 2 if the directory cannot be read.
pub fn inspect(directory: &Path, as_json: bool) -> ExitCode {
    // `true`: print every record, segment and peer, and not only the summary.
    read_and_print(directory, true, as_json)
}

/// Verifies everything and prints a short summary. The exit codes are those of [`inspect`].
pub fn verify(directory: &Path, as_json: bool) -> ExitCode {
    read_and_print(directory, false, as_json)
}

fn read_and_print(directory: &Path, prints_all: bool, as_json: bool) -> ExitCode {
    let disk = match StdDisk::open_read_only(directory) {
        Ok(disk) => Arc::new(disk),
        Err(error) => {
            let directory = directory.display();
            eprintln!("cannot open {directory}: {error}; give the directory in which a node keeps its data");
            return ExitCode::from(EXIT_UNREADABLE);
        }
    };
    let out = BufWriter::new(io::stdout().lock());
    let mut printer = Printer {
        out,
        prints_all,
        as_json,
        summary: json!({ "damage": [] }),
        records: 0,
        bytes: 0,
        batches: 0,
        last: None,
    };
    // `disk` keeps the directory locked while the databases are read.
    let result = slimcluster_wal::inspect(Arc::<StdDisk>::clone(&disk), &mut |seen| printer.seen(seen));
    let states = result.as_ref().map_or(Ok(Vec::new()), |inspection| verify_states(inspection, &disk));
    match &result {
        Ok(inspection) => printer.end(inspection, states.as_deref().ok()),
        Err(WalError::Damaged(damage @ Damage { file, offset, what, .. })) => {
            let lost_data_text = loss(damage, printer.last);
            printer.summary["damage"] =
                json!([{ "file": file, "offset": offset, "what": what, "loss": lost_data_text }]);
            printer.totals();
        }
        Err(_) => {}
    }
    // Flush now, so that the error on stderr comes last. The flush fails if the reader has gone, as after `| head`.
    let _ = printer.out.flush();
    match result {
        Ok(inspection) => match states {
            Ok(states) => ExitCode::from(u8::from(!is_intact(&inspection, &states))),
            Err(error) => {
                eprintln!("{error}");
                ExitCode::from(EXIT_UNREADABLE)
            }
        },
        Err(ref error @ WalError::Damaged(ref damage)) => {
            eprintln!("{error}\n{}", loss(damage, printer.last));
            ExitCode::FAILURE
        }
        Err(WalError::InUse { directory }) => {
            eprintln!("{directory} is in use by a running node: stop it first, or look at a copy");
            ExitCode::from(EXIT_UNREADABLE)
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(EXIT_UNREADABLE)
        }
    }
}

/// The result of verifying a database, or another on-disk state machine.
struct VerifiedState {
    name: String,
    folder: String,
    /// Its blocks were verified. That is possible only for a database, and not for the application's own state
    /// machines.
    is_verified: bool,
    damage: Option<String>,
}

fn verify_states(inspection: &Inspection, disk: &Arc<StdDisk>) -> Result<Vec<VerifiedState>, String> {
    let mut found = inspection.states.clone()?;
    crate::recover::excuse_removed(Arc::<StdDisk>::clone(disk), &mut found);
    let mut states = Vec::new();
    for mut state in found {
        // This reads the database's files, and updates `state.agreement`. It returns `None` for other state machines.
        let found = verify_database(&mut state, &std::env::temp_dir())?;
        let is_verified = found.is_some();
        let damage = match (found, state.agreement) {
            (Some(Err(reason)), _) => Some(Flaw::Damaged(reason).to_string()),
            // An incomplete transfer, or files that are ahead of the log, are not corruption: a healthy node may stop
            // while it receives the state from its leader.
            (_, Agreement::Flawed(Flaw::InTransfer | Flaw::Ahead(_))) => None,
            (_, Agreement::Flawed(flaw)) => Some(flaw.to_string()),
            _ => None,
        };
        states.push(VerifiedState {
            name: state.name,
            folder: state.files.folder().display().to_string(),
            is_verified,
            damage,
        });
    }
    Ok(states)
}

/// A snapshot's `baseline` is its header (last entry and configuration), or the offset of its damage.
fn is_intact(inspection: &Inspection, states: &[VerifiedState]) -> bool {
    inspection.snapshots.iter().all(|kept| kept.baseline.is_ok()) && states.iter().all(|state| state.damage.is_none())
}

/// Says which data the damage has cost. `last` is the last entry that could be read.
fn loss(damage: &Damage, last: Option<Index>) -> String {
    // The name of the damaged file tells its kind.
    let lost = match (damage.file.rsplit('.').next().and_then(|name| name.split('-').next()), last) {
        (Some("identity"), _) => "The identity of the node is".to_owned(),
        (Some("hardstate"), _) => "The term and the vote are".to_owned(),
        (Some("snapshot"), _) => "The snapshot that precedes the log is".to_owned(),
        (_, Some(last)) => format!("The entries after {last} are"),
        (_, None) => "All entries of the log are".to_owned(),
    };
    format!("{lost} lost here. The other nodes, if there are any, have the acknowledged entries.")
}

/// Says how a node starts without the damaged snapshot of this name.
fn snapshot_fallback(inspection: &Inspection, damaged: &str) -> &'static str {
    match inspection.snapshots.iter().rfind(|kept| kept.baseline.is_ok()) {
        // The names of snapshots sort by age, the oldest first.
        Some(sound) if sound.name.as_str() < damaged => "a node uses the previous one",
        Some(_) => "a node uses the newer one",
        None => "a node rebuilds the state from the log",
    }
}

struct Printer {
    out: BufWriter<StdoutLock<'static>>,
    prints_all: bool,
    as_json: bool,
    /// The last line of the JSON.
    summary: Value,
    records: u64,
    bytes: u64,
    batches: u64,
    /// The last entry that could be read.
    last: Option<Index>,
}

impl Printer {
    fn seen(&mut self, seen: Seen<'_>) {
        match seen {
            Seen::Identity(identity) => self.identity(identity),
            Seen::HardState { state, number } => self.hard_state(state, number),
            Seen::Record { segment, offset, bytes, batch, ends_batch, kind, run } => {
                self.records += 1;
                self.bytes += bytes;
                self.batches += u64::from(ends_batch);
                self.last = run.map(Run::last).or(self.last);
                if self.prints_all && self.as_json {
                    let entries =
                        run.map(|run| json!({ "first": run.first().0, "last": run.last().0, "term": run.term().0 }));
                    let record = json!({
                        "record": format!("{kind:?}"), "segment": segment, "offset": offset, "bytes": bytes,
                        "batch": batch, "entries": entries,
                    });
                    let _ = writeln!(self.out, "{record}");
                } else if self.prints_all {
                    let end = if ends_batch { ", its last" } else { "" };
                    let run = run.map(describe_run).unwrap_or_default();
                    self.line(format_args!(
                        "record:      segment {segment} at {offset}, {bytes} bytes, batch {batch}{end}: {kind:?}{run}"
                    ));
                }
            }
        }
    }

    fn identity(&mut self, identity: &Identity) {
        self.summary["node"] = json!(identity.node.to_string());
        self.summary["cluster_id"] = json!(identity.cluster_id);
        self.line(format_args!("node:        {}", identity.node));
        // `store` is the random id of this data directory, and the generation counts the starts of the node.
        self.line(format_args!("store:       {}", identity.store));
        self.line(format_args!("cluster id:  {}", identity.cluster_id));
        self.line(format_args!("generation:  {}", identity.generation));
        let phase = match &identity.phase {
            // The phase says how far the bootstrap has come, in which the first nodes promise each other to form a
            // cluster.
            Phase::Fresh => "fresh, part of no cluster".to_owned(),
            Phase::Promised(set) => format!("in the bootstrap, has promised to form a cluster of {}", names(set)),
            Phase::Formed { uuid, founders } => format!("formed {uuid} with {}", names(founders)),
            Phase::JoinOnly { uuid } => format!("may only join {uuid}"),
        };
        self.line(format_args!("phase:       {phase}"));
        for abandoned in &identity.abandoned {
            let count = abandoned.set.len();
            self.line(format_args!(
                "abandoned:   an unfinished bootstrap among {count} nodes, under the id {}",
                abandoned.node
            ));
        }
    }

    fn hard_state(&mut self, state: HardState, write_count: u64) {
        self.summary["term"] = json!(state.term.0);
        self.summary["vote"] = json!(state.vote.map(|node| node.to_string()));
        let vote = state.vote.map_or("nobody".to_owned(), |node| node.to_string());
        self.line(format_args!("hard state:  term {}, voted for {vote} (write {write_count})", state.term));
    }

    fn totals(&mut self) {
        let records = self.records;
        let batches = self.batches;
        let bytes = self.bytes;
        self.line(format_args!("verified:    {records} records, {batches} batches, {bytes} bytes"));
        if self.as_json {
            self.summary["verified"] = json!({ "records": records, "batches": batches, "bytes": bytes });
            let _ = writeln!(self.out, "{}", self.summary);
        }
    }

    /// Prints the rest of the report. `states` is `None` if the on-disk state machines could not be read.
    fn end(&mut self, inspection: &Inspection, states: Option<&[VerifiedState]>) {
        if self.prints_all {
            for segment in &inspection.segments {
                let name = &segment.name;
                let used = segment.used;
                let length = segment.length;
                self.line(format_args!("segment:     {name}, {used} of {length} bytes used"));
            }
            for peer in &inspection.peers {
                let id = peer.id;
                let name = &peer.name;
                let address = peer.address;
                self.line(format_args!("peer:        {id} {name:?} at {address}, generation {}", peer.generation));
            }
        }
        let before_first = inspection.log.base();
        let last = inspection.log.last();
        if before_first == last {
            self.line(format_args!("log:         empty, after entry {}", before_first.index));
        } else {
            let first = before_first.index.next();
            self.line(format_args!("log:         entries {first} to {}, the last of term {}", last.index, last.term));
        }
        let mut sound = Vec::new();
        let mut damaged = Vec::new();
        for SnapshotSummary { name, bytes, baseline } in &inspection.snapshots {
            let size = mebibytes(*bytes);
            match baseline {
                Ok(Baseline { last, configuration, .. }) => {
                    let index = last.index;
                    let voters = names(configuration);
                    sound.push(json!({ "file": name, "bytes": bytes, "index": index.0 }));
                    self.line(format_args!("snapshot:    {name}, {size}: the state after entry {index}, of {voters}"));
                }
                Err(offset) => {
                    let what = snapshot_fallback(inspection, name);
                    damaged.push(json!({ "file": name, "offset": offset, "what": what, "loss": null }));
                    self.line(format_args!("snapshot:    {name}, {size}: damaged at offset {offset}; {what}"));
                }
            }
        }
        for VerifiedState { name, folder, is_verified, damage } in states.into_iter().flatten() {
            let finding = match damage {
                Some(damage) => {
                    let what = format!("{damage}; the node fetches it from a peer, or rebuilds it from the log");
                    damaged.push(json!({ "file": folder, "offset": 0, "what": what, "loss": null }));
                    what
                }
                None if *is_verified => "is sound".to_owned(),
                None => "is not verified, because it has no files of a database".to_owned(),
            };
            self.line(format_args!("on disk:     the state of {name:?} {finding}"));
        }
        self.summary["log"] = json!({ "first": before_first.index.next().0, "last": last.index.0 });
        self.summary["torn_tail"] = json!(inspection.has_torn_tail);
        self.summary["snapshots"] = json!(sound);
        self.summary["damage"] = json!(damaged);
        self.totals();
        if inspection.has_torn_tail {
            self.line(format_args!(
                "torn tail:   bytes of a batch that was never acknowledged; the next start cuts them"
            ));
        }
        if states.is_some_and(|states| is_intact(inspection, states)) {
            self.line(format_args!("no damage"));
        }
    }

    /// Prints a line for people. Ignores errors, because the reader may have gone, as after `| head`.
    fn line(&mut self, line: Arguments<'_>) {
        if !self.as_json {
            let _ = writeln!(self.out, "{line}");
        }
    }
}

fn names(configuration: &Configuration) -> String {
    let mut names: Vec<&str> = configuration.nodes().iter().map(|node| node.name.as_str()).collect();
    names.sort_unstable();
    names.join(", ")
}

fn describe_run(run: &Run) -> String {
    format!(", {:?} {} to {} of term {}", run.kind(), run.first(), run.last(), run.term())
}
