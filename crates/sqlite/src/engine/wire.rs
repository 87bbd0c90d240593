//! The commands in the log, and their replies. Logs keep commands for long, so only additive changes are allowed.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::{Executed, Statement, Value};

/// A command. It is encoded like a variant with the name [`Body::variant`]. So the cluster refuses it until all nodes
/// have announced that name: a migration or a typed command waits for the last node of a deployment.
#[derive(Debug)]
pub(crate) struct Write(pub(super) Body);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Body {
    Statements(Vec<Statement>),
    /// `bytes` is the command as MessagePack.
    Typed {
        name: String,
        version: u32,
        bytes: Bytes,
    },
    Migrate {
        number: u32,
        sql: String,
    },
    BeginImport,
    /// `import` is the index of the command that has begun it.
    Import {
        import: u64,
        step: ImportStep,
    },
}

#[derive(Debug, Serialize, Deserialize)]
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

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Done {
    Statements(Vec<Executed>),
    Typed(Bytes),
    ImportBegun(u64),
    Nothing,
}

pub(super) const SQL: &str = "sql";
pub(super) const IMPORT: &str = "import";

pub(super) fn variant_of_command(name: &str, version: u32) -> String {
    // A backslash would hide the variant from the cluster.
    format!("command {version} {}", name.replace('\\', "/"))
}

pub(super) fn variant_of_migration(number: u32) -> String {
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
    pub(super) fn is_large(&self) -> bool {
        !matches!(self, Body::Statements(_) | Body::Typed { .. })
    }
}

impl Write {
    pub fn new(body: Body) -> Self {
        Write(body)
    }
}

impl Serialize for Write {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map([(self.0.variant(), &self.0)])
    }
}

impl<'de> Deserialize<'de> for Write {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let body = BTreeMap::<&str, Body>::deserialize(deserializer)?.pop_first();
        body.map(|(_, body)| Write(body)).ok_or_else(|| de::Error::custom("the command is empty"))
    }
}

impl fmt::Display for ImportStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ImportStep::Create { name, .. } => write!(f, "the definition of {name:?}"),
            ImportStep::Rows { table, .. } => write!(f, "the rows of {table:?}"),
            ImportStep::End => f.write_str("the end of the import"),
        }
    }
}
