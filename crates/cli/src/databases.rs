//! `slimcluster databases`: lists, creates, removes, exports and replaces databases, and prints their tokens.
//! `vfs/src/shell/mod.rs` has the protocol.

use std::io::{self, BufRead as _, BufReader, IsTerminal as _};
use std::path::{Path, PathBuf};

use clap::Subcommand;
use serde::{Deserialize, Serialize};
use serde_json::json;
use slimcluster_wal::fsync::sync_all;

use crate::node::{Failure, Node, encode};
use crate::recover::{keep_database_file, new_database_file};
use crate::sql::{Remote, open_database_file};
use crate::text::{line, number, printable, table};
use crate::values;

#[derive(Subcommand)]
pub enum DatabaseCommand {
    /// Lists the databases with their sizes.
    List,
    /// Creates an empty database. The program migrates it at its first use.
    Create { name: String },
    /// Deletes a database on all nodes. Backups keep its data until they expire.
    Remove {
        name: String,
        /// Does not ask first.
        #[arg(long)]
        yes: bool,
    },
    /// Prints an API token for libSQL's clients that opens only this database, so that a tenant can hold it.
    Token {
        name: String,
        /// The token cannot write.
        #[arg(long)]
        read_only: bool,
    },
    /// Writes a database of one moment into a new, ordinary SQLite file. Writers go on meanwhile.
    Export {
        name: String,
        #[arg(value_parser = values::path())]
        file: PathBuf,
    },
    /// Replaces the content of a database by that of a SQLite file, in one transaction. The jobs in its outbox stay.
    Replace {
        name: String,
        #[arg(value_parser = values::path())]
        file: PathBuf,
        /// Does not ask first.
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Deserialize, Serialize)]
pub struct Database {
    pub name: String,
    bytes: u64,
    #[serde(skip_serializing)]
    creation: u64,
}

#[derive(Deserialize, Serialize)]
struct TokenAnswer {
    token: String,
}

/// The first line of an export.
#[derive(Deserialize)]
struct ExportHead {
    bytes: u64,
}

pub fn run(node: &Node, command: DatabaseCommand, as_json: bool) -> Result<Vec<u8>, Failure> {
    let change = |action: &str, name: &str, done: &str| {
        node.confirmed(&node.send("POST", &path(action, name), b"")?, &path(action, name), done)
    };
    let (done, name) = match command {
        DatabaseCommand::List if as_json => return Ok(line(&json!(list(node)?))),
        DatabaseCommand::List => {
            let rows = list(node)?.into_iter().map(|database| [database.name, number(database.bytes)]);
            return Ok(table(["DATABASE", "BYTES"], rows).into_bytes());
        }
        DatabaseCommand::Token { name, read_only } => {
            let path = path(if read_only { "read-token" } else { "token" }, &name);
            let answer: TokenAnswer =
                node.read(&node.send("POST", &path, b"").map_err(|failure| failure.reason)?, &path)?;
            return Ok(if as_json { line(&json!(answer)) } else { (answer.token + "\n").into_bytes() });
        }
        DatabaseCommand::Create { name } => change("create", &name, "created").map(|_| ("created", name))?,
        DatabaseCommand::Remove { name, yes } => {
            change("remove", &ask(node, &name, "deletes", yes)?, "removed").map(|_| ("removed", name))?
        }
        DatabaseCommand::Export { name, file } => export(node, &name, &file).map(|()| ("exported", name))?,
        DatabaseCommand::Replace { name, file, yes } => {
            let file = open_database_file(&file)?;
            let confirmed = ask(node, &name, "overwrites", yes)?;
            let mut remote = Remote::open(node.clone(), Some(name.clone()), true, false)?;
            remote.database = confirmed;
            remote.upload("replace", file)?.check()?;
            ("replaced", name)
        }
    };
    Ok(if as_json { line(&json!({ done: name })) } else { format!("{name} is {done}\n").into_bytes() })
}

/// The path of an action on a database.
pub fn path(action: &str, name: &str) -> String {
    format!("/admin/slimcluster/database/{action}?name={}", encode(name))
}

pub fn list(node: &Node) -> Result<Vec<Database>, Failure> {
    let path = path("list", "");
    // The request is a POST, but changes nothing.
    let listed = node.send("POST", &path, b"").and_then(|answer| match answer.status {
        404 if !answer.text().is_empty() => {
            Err(format!("{} has no database, or runs release 0.1.8: upgrade it first", node.url()).into())
        }
        _ => node.read(&answer, &path),
    });
    Ok(listed.map_err(|failure| failure.reason)?)
}

/// Lets the user confirm the loss of a database by typing its name. Returns a name that means only this creation
/// of it, because the user may take long.
fn ask(node: &Node, name: &str, verb: &str, is_confirmed: bool) -> Result<String, Failure> {
    let Some(Database { bytes, creation, .. }) = list(node)?.into_iter().find(|database| database.name == name) else {
        let remedy = "`slimcluster databases list` has the names, and `create` adds one";
        return Err(printable(&format!("no database is named {name:?}: {remedy}")).into());
    };
    let confirmed = format!("{name}@{creation}");
    if is_confirmed {
        return Ok(confirmed);
    }
    let loss = format!("this {verb} the {} bytes of {name} in the cluster at {}", number(bytes), node.url());
    if !io::stdin().is_terminal() {
        return Err(format!("nothing has changed, because {loss}: add --yes if you mean that").into());
    }
    eprint!("{loss}. Type its name to go on: ");
    match io::stdin().lines().next() {
        Some(Ok(typed)) if typed.trim() == name => Ok(confirmed),
        _ => Err(format!("nothing has changed, because you did not type {name}").into()),
    }
}

fn export(node: &Node, name: &str, file: &Path) -> Result<(), Failure> {
    let mut new = new_database_file(file)?;
    let mut answer = BufReader::new(node.upload(&path("export", name), "", false)?.into_reader());
    let mut receive = || {
        let mut head = String::new();
        answer.read_line(&mut head)?;
        if serde_json::from_str::<ExportHead>(&head)?.bytes != io::copy(&mut answer, &mut new)? {
            return Err(io::Error::other("the answer is cut off, so check that the node runs, and try again"));
        }
        sync_all(new.as_file())
    };
    receive().map_err(|error| format!("cannot complete {}: {error}", file.display()))?;
    Ok(keep_database_file(new, file)?)
}
