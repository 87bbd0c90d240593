//! `slimcluster backup --list` and `--verify`: shows the backups in a backup target, and the time spans that
//! point-in-time recovery can reach. That needs the *shipped log*: the Raft log, which the cluster copies to the target
//! continuously.

use std::io;
use std::path::Path;

use serde_json::{Value, json};
use slimcluster_backup::{Contents, Span, StoredBackup, StoredLog};

use super::error_text;
use super::targets::{date, open};
use crate::text::{age, mebibytes, number, printable, table};

/// Prints the backups, or the one with this name. With `verifies`, it reads them, and fails unless all are good.
#[tokio::main(flavor = "current_thread")]
pub(super) async fn list(
    target: Option<&Path>,
    name: Option<&str>,
    verifies: bool,
    as_json: bool,
) -> Result<(), String> {
    let backups = open(target)?;
    let mut all = backups.list().await.map_err(error_text)?;
    // A backup's name begins with its number, padded to six digits.
    let has_number = |backup: &StoredBackup, number| backup.name.starts_with(&format!("{number:0>6}-"));
    all.retain(|backup| name.is_none_or(|name| backup.name == name || has_number(backup, name)));
    for backup in all.iter_mut().filter(|backup| verifies && backup.contents.is_ok()) {
        // Reading a backup verifies every byte, so its data can be discarded.
        backup.contents = backups.read(Some(&backup.name), io::sink()).await;
    }
    if all.iter().any(|backup| backup.contents.is_err()) {
        // The cluster may have removed old backups meanwhile.
        let present = backups.list().await.map_err(error_text)?;
        all.retain(|backup| backup.contents.is_ok() || present.iter().any(|other| other.name == backup.name));
    }
    let log = match (name, verifies) {
        // With a name, only that backup is shown, without the shipped log.
        (Some(_), _) => StoredLog::default(),
        (None, true) => backups.verify_log().await.map_err(error_text)?,
        (None, false) => backups.list_log().await.map_err(error_text)?,
    };
    // Without verification, it is only known that all parts of a backup exist.
    let good = if verifies { "good" } else { "whole" };
    let head = ["BACKUP", "AGE", "CLUSTER", "NODE", "ENTRY", "SIZE", "SENT", "STATE"];
    let text = match as_json {
        true => format!("{}\n", with_log(all.iter().map(object).collect(), &log)),
        false => table(head, all.iter().map(|it| row(it, good))) + &spans(&log),
    };
    crate::print(text.as_bytes());
    match all.iter().filter(|backup| backup.contents.is_err()).count() {
        0 if all.is_empty() && verifies => Err("there is no such backup: check the target, and the name".to_owned()),
        0 if !log.flaws.is_empty() => {
            Err("some moments cannot be restored, for the reasons above. Run `slimcluster backup --now` to save the \
             current state"
                .to_owned())
        }
        0 if all.is_empty() && !as_json => {
            eprintln!("There is no backup{}: check the target.", name.map(|it| format!(" {it:?}")).unwrap_or_default());
            Ok(())
        }
        0 => Ok(()),
        count => Err(format!("{count} of {} backups cannot be restored, for the reasons above", all.len())),
    }
}

/// A table of the time spans that `restore --at` can reach, and a line for each gap or damage in the shipped log. A
/// span's `base` is the backup with which it begins. Its `history` is the cluster's uuid, which changes with each
/// restore or recovery.
pub(super) fn spans(log: &StoredLog) -> String {
    let row = |it: &Span| [date(it.from), date(it.to), mebibytes(it.bytes), it.base.clone(), it.history.to_string()];
    let spans = table(["LOG FROM", "TO", "SIZE", "BASE", "HISTORY"], log.spans.iter().map(row));
    let flaws: String = log.flaws.iter().map(|flaw| printable(&format!("flaw: {flaw}")) + "\n").collect();
    if log.spans.is_empty() { flaws } else { format!("\n{spans}{flaws}") }
}

/// Adds the shipped log to the JSON of the newest backup, so that the output stays a plain list of backups.
fn with_log(mut backups: Vec<Value>, log: &StoredLog) -> Value {
    let object = |it: &Span| {
        let history = it.history.to_string();
        json!({ "from": date(it.from), "to": date(it.to), "bytes": it.bytes, "base": it.base, "history": history })
    };
    let spans: Value = log.spans.iter().map(object).collect();
    let flaws: Value = log.flaws.iter().map(error_text).collect();
    let has_log = *log != StoredLog::default();
    if has_log && let Some(newest) = backups.last_mut() {
        newest["log"] = json!({ "spans": spans, "flaws": flaws });
    }
    backups.into()
}

/// One row of the table. `sent_bytes` is the part of the backup that no earlier backup had. `good` is the word for a
/// usable backup.
fn row(StoredBackup { name, contents, .. }: &StoredBackup, good: &str) -> [String; 8] {
    match contents {
        Ok(it) => [
            name.clone(),
            age(it.time.elapsed().unwrap_or_default().as_secs()),
            it.cluster_id.clone(),
            it.node.clone(),
            number(it.index),
            mebibytes(it.bytes),
            mebibytes(it.sent_bytes),
            good.to_owned(),
        ],
        Err(error) => [name, "-", "-", "-", "-", "-", "-", &error.to_string()].map(str::to_owned),
    }
}

fn object(StoredBackup { name, contents, .. }: &StoredBackup) -> Value {
    match contents {
        Ok(Contents { cluster_id, node, time, index, bytes, sent_bytes, .. }) => json!({
            "name": name, "error": null, "cluster_id": cluster_id, "node": node, "index": index, "bytes": bytes,
            "sent_bytes": sent_bytes, "time": jiff::Timestamp::try_from(*time).ok().map(|time| format!("{time:.0}")),
        }),
        Err(error) => json!({ "name": name, "error": error.to_string() }),
    }
}
