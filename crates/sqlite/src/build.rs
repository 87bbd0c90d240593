//! The migrations, typed commands and event types that this build of the user's program has registered with the
//! [`DatabaseBuilder`](crate::DatabaseBuilder).

use std::any::TypeId;
use std::collections::BTreeMap;

use bytes::Bytes;
use slimcluster::{Codec as _, Index, MessagePack};

use crate::events::Decode;
use crate::{Command, SqlError, SqlErrorKind, Transaction};

/// The variable that names log entries which the statement engine (release 0.1.2, which runs each write on every node)
/// must skip, such as `main:1234,main:1240`. It is the way out if the SQL of an entry never finishes.
pub(crate) const SKIP_VARIABLE: &str = "SLIMCLUSTER_SQL_SKIP";

#[derive(Default)]
pub(crate) struct Build {
    pub migrations: BTreeMap<u64, String>,
    pub commands: BTreeMap<&'static str, Handler>,
    /// The event types by their names, each with its decoder.
    pub events: BTreeMap<String, (TypeId, Decode)>,
    /// The log entries of this database that [`SKIP_VARIABLE`] names.
    pub skipped: Vec<Index>,
}

/// The type-erased form of a [`Command`] type.
pub(crate) struct Handler {
    pub type_id: TypeId,
    pub version: u32,
    pub apply: Apply,
}

/// Decodes a command, runs it, and encodes its reply. The outer error says that this build cannot decode the command.
type Apply = fn(&[u8], &mut Transaction<'_>) -> Result<Result<Bytes, SqlError>, String>;

impl Handler {
    pub fn of<C: Command>() -> Self {
        let apply = |bytes: &[u8], tx: &mut Transaction<'_>| {
            let command: C = MessagePack.decode(bytes).map_err(|error| error.to_string())?;
            let unwritable =
                |error| SqlError::new(SqlErrorKind::Mismatch, format!("the reply cannot be encoded: {error}"));
            Ok(command.apply(tx).and_then(|reply| MessagePack.encode(&reply).map_err(unwritable)))
        };
        Handler { type_id: TypeId::of::<C>(), version: C::VERSION, apply }
    }
}

/// The entries of this database in a value of [`SKIP_VARIABLE`].
pub(crate) fn skipped_entries(value: &str, database: &str) -> Result<Vec<Index>, String> {
    let mut skipped = Vec::new();
    for item in value.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        let parsed = item.split_once(':').and_then(|(name, index)| Some((name.trim(), index.trim().parse().ok()?)));
        let (name, index) =
            parsed.ok_or_else(|| format!("{SKIP_VARIABLE} has {item:?}: write DATABASE:ENTRY, such as main:1234"))?;
        skipped.extend((name == database).then_some(Index(index)));
    }
    Ok(skipped)
}
