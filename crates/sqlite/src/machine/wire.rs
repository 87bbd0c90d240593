//! The commands of a database in the log, and their replies.
//!
//! They are stored by the names of their variants and fields, and old logs must stay readable. So only additive changes
//! are allowed. The *statement engine* is that of release 0.1.2, which replicates SQL; the current one replicates
//! database pages.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use slimcluster::{Codec as _, MessagePack};
use slimcluster_pages::Command;

use crate::events::Events;
use crate::{Executed, Statement, Value};

/// A command in the log. It is encoded like an enum variant with a computed name. The cluster refuses it until all
/// nodes have announced that name, so no node gets a command that its build cannot apply.
#[derive(Debug)]
pub(crate) enum Write {
    /// A write for the statement engine. Its name is [`Body::variant`].
    Sql(Body),
    /// A commit of changed pages. It is encoded like the command of `slimcluster-vfs`, so that a program can switch to
    /// `Database` in a rolling upgrade.
    Pages(Command),
    /// Begins the conversion of a database from the statement engine to the current one.
    Convert,
}

/// Extra data in a commit of pages, as MessagePack.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Note {
    /// The events of the typed commands in this commit.
    Events(Vec<Events>),
    /// The commit has pages that the conversion copies from the old database. It is refused after the conversion.
    Copy,
    /// Like `Copy`, near the end of the conversion. Nodes of release 0.1.8 hold their writes back for a moment.
    Pause,
    /// The pages equal the old database after this entry. The commit is refused if a write has followed.
    Converted { after: u64 },
}

/// The content of one write call.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Body {
    Statements(Vec<Statement>),
    /// A user's [`Command`](crate::Command). `bytes` is its value as MessagePack.
    Typed {
        name: String,
        version: u32,
        bytes: Bytes,
    },
    Migrate {
        number: u64,
        sql: String,
    },
    /// Empties the database for an import. Only the statement engine imports by commands.
    BeginImport,
    /// `import` is the index of the command that has begun it.
    Import {
        import: u64,
        step: ImportStep,
    },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ImportStep {
    Create {
        name: String,
        sql: String,
    },
    /// The first rows of a table replace those that SQLite has put there.
    Rows {
        table: String,
        columns: Vec<String>,
        rows: Vec<Vec<Value>>,
        is_first: bool,
    },
    End,
}

/// The reply to a successful write.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Done {
    Statements(Vec<Executed>),
    Typed(Bytes),
    ImportBegun(u64),
    Nothing,
    /// The database has the other engine. Nothing has changed.
    OtherEngine,
}

/// This and the next three are the names under which nodes announce the built-in commands (*variants*). A leading
/// U+0001 tells the cluster that the effect does not depend on a node's SQLite version.
pub(crate) const PAGES: &str = slimcluster_pages::VARIANT;
pub(crate) const CONVERT: &str = "\u{1}convert";
pub(crate) const SQL: &str = "sql";
pub(super) const IMPORT: &str = "import";

pub(super) fn variant_of_command(name: &str, version: u32) -> String {
    // The cluster ignores a variant name with a backslash, and would then not check that all nodes have it.
    format!("command {version} {}", name.replace('\\', "/"))
}

pub(crate) fn variant_of_migration(number: u64) -> String {
    format!("migration {number}")
}

impl Body {
    fn variant(&self) -> String {
        match self {
            Body::Statements(_) => SQL.to_owned(),
            Body::Typed { name, version, .. } => variant_of_command(name, *version),
            Body::Migrate { number, .. } => variant_of_migration(*number),
            Body::BeginImport | Body::Import { .. } => IMPORT.to_owned(),
        }
    }

    /// Whether the command may take long and grow the file by much. It then gets a batch of its own.
    pub fn is_large(&self) -> bool {
        !matches!(self, Body::Statements(_) | Body::Typed { .. })
    }
}

impl Note {
    pub fn encode(&self) -> Vec<u8> {
        MessagePack.encode(self).unwrap_or_default().into()
    }
}

impl From<Command> for Write {
    fn from(command: Command) -> Self {
        Write::Pages(command)
    }
}

impl Serialize for Write {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Write::Sql(body) => serializer.collect_map([(body.variant(), body)]),
            Write::Pages(command) => serializer.collect_map([(PAGES, command)]),
            Write::Convert => serializer.collect_map([(CONVERT, ())]),
        }
    }
}

impl<'de> Deserialize<'de> for Write {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(WriteVisitor)
    }
}

struct WriteVisitor;

impl<'de> de::Visitor<'de> for WriteVisitor {
    type Value = Write;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a command of a database")
    }

    fn visit_map<A: de::MapAccess<'de>>(self, mut map: A) -> Result<Write, A::Error> {
        match map.next_key()? {
            Some(PAGES) => map.next_value().map(Write::Pages),
            Some(CONVERT) => map.next_value().map(|()| Write::Convert),
            Some(_) => map.next_value().map(Write::Sql),
            None => Err(de::Error::custom("the command is empty")),
        }
    }
}
