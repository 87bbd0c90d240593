//! Makes SQL functions deterministic for the statement engine (release 0.1.2), which runs each write on every node.
//! Functions that describe the node fail, and random numbers come from a seed in the log. The clock is replaced in
//! `vfs.rs`.
//!
//! An authorizer is not enough, because it does not see the functions in the default of a column.

use std::sync::{Arc, Mutex};

use rusqlite::Connection;
use rusqlite::functions::{Context, FunctionFlags};
use xxhash_rust::xxh3::xxh3_64;

use super::connection::VALUE_BYTES_MAX;
use super::writer::Shared;
use crate::lock;

/// The functions that tell about the node, with the numbers of their arguments.
const NODE_SPECIFIC: [(&str, i32); 11] = [
    ("sqlite_version", 0),
    ("sqlite_source_id", 0),
    ("sqlite_compileoption_get", 1),
    ("sqlite_compileoption_used", 1),
    ("fts5_source_id", 0),
    ("fts5_locale", 2),
    ("fts3_tokenizer", 1),
    ("fts3_tokenizer", 2),
    ("total_changes", 0),
    ("load_extension", 1),
    ("load_extension", 2),
];

/// Replaces the functions. `shared` has the state of the current command: its random seed, its count of changes, and
/// the reason for a refusal.
pub(super) fn replace(connection: &Connection, shared: &Arc<Mutex<Shared>>) -> rusqlite::Result<()> {
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;
    for (name, arguments) in NODE_SPECIFIC {
        let shared = Arc::clone(shared);
        connection.create_scalar_function(name, arguments, flags, move |_| -> rusqlite::Result<i64> {
            let reason = format!("{name}() may differ between nodes: call it in a query, and pass the result");
            lock(&shared).rules.refusal = Some(reason.clone());
            Err(rusqlite::Error::UserFunctionError(reason.into()))
        })?;
    }
    // These two ignore SQLite's length limit, so they could exhaust the memory of every node.
    for (name, arguments) in [("jsonb_group_array", 1), ("jsonb_group_object", 2)] {
        connection.create_scalar_function(name, arguments, flags, move |_| -> rusqlite::Result<i64> {
            let remedy = format!("{name}() has no limit of memory: use jsonb({}(..))", name.replace("jsonb", "json"));
            Err(rusqlite::Error::UserFunctionError(remedy.into()))
        })?;
    }
    let of_number = Arc::clone(shared);
    let of_blob = Arc::clone(shared);
    let of_changes = Arc::clone(shared);
    // Like SQLite, this never returns the lowest number, which `abs` would refuse.
    let number = move || Ok(next(&mut lock(&of_number).random).cast_signed().max(-i64::MAX));
    connection.create_scalar_function("random", 0, flags, move |_| number())?;
    connection
        .create_scalar_function("randomblob", 1, flags, move |call| Ok(blob(call, &mut lock(&of_blob).random)))?;
    connection.create_scalar_function("changes", 0, flags, move |_| Ok(lock(&of_changes).last_changes.cast_signed()))
}

/// `randomblob(N)`. As in SQLite, `N` may be a text, and is at least 1.
fn blob(call: &Context<'_>, state: &mut u64) -> Vec<u8> {
    let text = || call.get::<String>(0).ok()?.trim().parse().ok();
    let length = call.get::<f64>(0).ok().or_else(text).unwrap_or(1.0).max(1.0) as usize;
    // SQLite refuses the result if it is too large.
    std::iter::repeat_with(|| next(state).to_le_bytes())
        .flatten()
        .take(length.min(VALUE_BYTES_MAX as usize + 1))
        .collect()
}

/// The next pseudo-random number. These numbers end up in rows, so the algorithm must never change.
fn next(state: &mut u64) -> u64 {
    *state = state.wrapping_add(1);
    xxh3_64(&state.to_le_bytes())
}
