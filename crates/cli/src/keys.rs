//! `slimcluster kv` and `slimcluster locks`. They need a node that serves the routes under `/v1`, such as an agent.

use std::cell::Cell;
use std::io::{self, Read as _, Write as _};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Subcommand;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::node::{Failure, Node, encode};
use crate::text::{age, line, printable, table};

#[derive(Subcommand)]
pub enum KeyCommand {
    /// Prints the value of a key, exactly as it is stored. Exit code 1 if there is no such key.
    Get { key: String },
    /// Writes a key, and prints its new revision.
    Put {
        key: String,
        /// The value to store, or `-` to read it from standard input.
        value: String,
        /// The time to live: the key expires after this time, such as 90 (seconds) or 15m.
        #[arg(long, value_name = "SECONDS", value_parser = slimcluster::settings::duration)]
        ttl: Option<Duration>,
        /// Writes only if the key has this revision (compare-and-swap). With `absent`, writes only if the key does not
        /// exist.
        #[arg(long, value_name = "REVISION|absent")]
        if_revision: Option<String>,
    },
    /// Deletes a key.
    Delete {
        key: String,
        /// Deletes the key only if it has this revision.
        #[arg(long, value_name = "REVISION")]
        if_revision: Option<String>,
    },
    /// Lists the keys that begin with a prefix.
    List {
        /// The key prefix. The empty prefix selects all keys.
        #[arg(default_value = "")]
        prefix: String,
    },
    /// Prints the keys that begin with a prefix, and then each change to them, until you interrupt the command or its
    /// connection closes.
    Watch {
        /// The key prefix. The empty prefix selects all keys.
        #[arg(default_value = "")]
        prefix: String,
        /// Prints the changes after this revision, instead of starting with the current keys. An id such as
        /// REVISION@UUID also names the cluster, so that the watch begins anew in another one.
        #[arg(long, value_name = "REVISION", value_parser = slimcluster::settings::text)]
        from: Option<String>,
    },
    /// Forgets the history of all keys, so that later backups lack the deleted, replaced and expired values. Upgrade
    /// all nodes first. Afterwards, you cannot downgrade to release 0.1.7 or earlier.
    Compact,
}

#[derive(Deserialize)]
struct Entry {
    key: String,
    #[serde(default)]
    value: Value,
    revision: u64,
}

#[derive(Deserialize)]
struct LockView {
    name: String,
    owner: String,
    /// The fencing token.
    token: u64,
    remaining_ms: u64,
}

/// A node refuses a larger value.
const VALUE_BYTES_MAX: u64 = 1 << 20;
/// The most keys of one request.
const PAGE_KEYS_MAX: usize = 1_000;
/// A node sends a line every 15 s, even without changes.
const SILENCE_MAX: Duration = Duration::from_secs(20);

pub fn run(node: &Node, command: KeyCommand, as_json: bool) -> Result<Vec<u8>, Failure> {
    match command {
        KeyCommand::Get { key } => {
            let path = format!("/v1/kv/{}", encode(&key));
            let answer = node.send("GET", &path, b"")?;
            // A node always sends the revision with a value. A 200 without it comes from another server.
            let revision = if answer.status == 200 { answer.revision } else { None };
            match revision {
                None => Err(node.refused(&answer, &path)),
                Some(_) if !as_json => Ok(answer.body),
                Some(revision) => {
                    let value = match std::str::from_utf8(&answer.body) {
                        Ok(text) => json!(text),
                        Err(_) => json!({ "base64": STANDARD.encode(&answer.body) }),
                    };
                    Ok(line(&json!({ "key": key, "value": value, "revision": revision })))
                }
            }
        }
        KeyCommand::Put { key, value, ttl, if_revision } => {
            let mut bytes = value.into_bytes();
            if bytes == b"-" {
                bytes.clear();
                let read = io::stdin().take(VALUE_BYTES_MAX + 1).read_to_end(&mut bytes);
                if read.map_err(|error| format!("cannot read standard input: {error}"))? as u64 > VALUE_BYTES_MAX {
                    return Err(format!(
                        "the value has more than {VALUE_BYTES_MAX} bytes: store it elsewhere, or split it"
                    )
                    .into());
                }
            }
            let ttl = ttl.map(|ttl| format!("ttl_ms={}", u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)));
            write(node, "PUT", &key, ttl.into_iter().chain(condition(if_revision)), &bytes, as_json)
        }
        KeyCommand::Delete { key, if_revision } => write(node, "DELETE", &key, condition(if_revision), b"", as_json),
        KeyCommand::List { prefix } => {
            let mut entries = Vec::new();
            let mut after = String::new();
            loop {
                let path = format!("/v1/kv?prefix={}&after={}&limit={PAGE_KEYS_MAX}", encode(&prefix), encode(&after));
                let page: Vec<Value> = node.get(&path)?;
                let is_last = page.len() < PAGE_KEYS_MAX;
                entries.extend(page);
                let last = entries.last().and_then(|entry| entry["key"].as_str());
                match last {
                    Some(last) if !is_last => after = last.to_owned(),
                    _ => break,
                }
            }
            if as_json {
                return Ok(line(&Value::Array(entries)));
            }
            let entries = entries.into_iter().filter_map(|entry| serde_json::from_value::<Entry>(entry).ok());
            let rows = entries.map(|Entry { key, value, revision }| [key, revision.to_string(), value_text(&value)]);
            Ok(table(["KEY", "REVISION", "VALUE"], rows).into_bytes())
        }
        KeyCommand::Watch { prefix, from } => watch(node, &prefix, from, as_json),
        KeyCommand::Compact => compact(node, as_json),
    }
}

fn compact(node: &Node, as_json: bool) -> Result<Vec<u8>, Failure> {
    let path = "/admin/compact";
    let body = node.confirmed(&node.send("POST", path, b"")?, path, "compacted")?;
    eprintln!(
        "Earlier backups and the log still have the old values. A downgrade to release 0.1.7 or earlier is no longer \
         possible."
    );
    let done = format!("the history is forgotten up to revision {}\n", body["compacted"]);
    Ok(if as_json { line(&body) } else { done.into_bytes() })
}

fn condition(revision: Option<String>) -> Option<String> {
    revision.map(|revision| format!("if_revision={}", encode(&revision)))
}

fn write(
    node: &Node,
    method: &str,
    key: &str,
    conditions: impl IntoIterator<Item = String>,
    value: &[u8],
    as_json: bool,
) -> Result<Vec<u8>, Failure> {
    let conditions: Vec<String> = conditions.into_iter().collect();
    let path = format!("/v1/kv/{}?{}", encode(key), conditions.join("&"));
    let answer = node.send(method, path.trim_end_matches('?'), value)?;
    // The condition `--if-revision` has failed. The body has the key's current revision, or null.
    if answer.status == 409 {
        let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        return Err(Failure::from(match body["revision"].as_u64() {
            None => format!("nothing was written: there is no key {key:?}"),
            Some(revision) => format!("nothing was written: {key:?} has revision {revision}"),
        }));
    }
    // A node confirms the write with the field `revision`. A 200 without it is an error.
    let body = node.confirmed(&answer, &path, "revision")?;
    Ok(if as_json { line(&body) } else { format!("revision {}\n", body["revision"]).into_bytes() })
}

/// Prints the changes as they come.
fn watch(node: &Node, prefix: &str, from: Option<String>, as_json: bool) -> Result<Vec<u8>, Failure> {
    // The last id that was received. Errors name it, so that the user can resume there.
    let last = Cell::new(from.clone());
    let ended = |reason: String| match last.take() {
        Some(id) => Failure::from(format!("{reason}; continue with --from {id}")),
        None => reason.into(),
    };
    let from = from.map_or_else(String::new, |from| format!("&from={}", encode(&from)));
    let path = format!("/v1/watch?prefix={}{from}", encode(prefix));
    let mut out = io::stdout();
    for event in node.events(&path, SILENCE_MAX, |id| last.set(Some(printable(id))))? {
        let (event, data) = event.map_err(|failure| ended(failure.reason))?;
        let text = match serde_json::from_str::<Entry>(&data) {
            // Insert the event's name as the first field of the node's JSON object.
            Ok(_) if as_json => format!("{{\"event\":{event:?},{}", data.trim_start_matches('{')),
            Ok(Entry { key, value, revision }) => {
                format!("{event} {} {revision} {}", printable(&key), printable(&value_text(&value)))
            }
            // This event is a notice about the watch itself, such as `stale`, and not a change of a key.
            Err(_) => match serde_json::from_str::<Value>(&data).unwrap_or_default()["reason"].as_str() {
                Some(reason) if as_json => json!({ "event": event, "reason": reason }).to_string(),
                Some(reason) => format!("{event}: {}", printable(reason)),
                None if as_json => json!({ "event": event }).to_string(),
                None => event,
            },
        };
        // The write fails if the reader has gone.
        if writeln!(out, "{}", text.trim_end()).is_err() {
            return Ok(Vec::new());
        }
    }
    Err(ended(format!("{}: the node has ended the watch", node.url())))
}

/// The holders of all locks.
pub fn locks(node: &Node, as_json: bool) -> Result<Vec<u8>, Failure> {
    let answer = node.send("GET", "/v1/locks", b"")?;
    let locks: Vec<LockView> = node.read(&answer, "/v1/locks")?;
    if as_json {
        return Ok(answer.body);
    }
    let rows = locks.into_iter().map(|LockView { name, owner, token, remaining_ms }| {
        [name, owner, token.to_string(), age(remaining_ms / 1_000)]
    });
    Ok(table(["LOCK", "OWNER", "TOKEN", "ENDS IN"], rows).into_bytes())
}

/// Formats a value of the API, which is text, or an object with base64 if it is not UTF-8.
fn value_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}
