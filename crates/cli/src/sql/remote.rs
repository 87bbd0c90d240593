//! The SQL shell's client for a database on a node. The crate `slimcluster-vfs` defines the protocol.
//!
//! A request is a list of JSON lines (*steps*), usually one for each statement. The response has JSON lines too: the
//! header and the rows of each result, and then the outcome. The node can keep the SQLite connection between requests,
//! so that temporary tables survive.

use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, BufRead, BufReader, Seek as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::{Deserialize, Serialize};
use serde_json::json;
use slimcluster_script::Cell;
use ureq::AsSendBody;

use super::request::Request;
use super::script::Sql;
use crate::databases;
use crate::node::{Failure, Node};
use crate::progress::follow;
use crate::text::{mebibytes, printable, some_of};
use crate::view::ClusterView;

/// How often a request is repeated to find the node that has the shell's connection. Behind a load balancer, only some
/// requests reach it.
const TRIES_MAX: usize = 64;
const ANSWER_BUFFER_BYTES: usize = 64 << 10;
const CONNECTION_LOST: &str = "the node no longer has the connection of this shell, so its temporary tables are gone. \
                    The statement has not run: enter it again";

/// A callback for each part of the results.
pub type OnPart<'a> = &'a mut dyn FnMut(Part) -> io::Result<()>;

pub struct Remote {
    node: Node,
    pub database: String,
    pub may_write: bool,
    /// `--hold-writers`: a long write may block the application's writes.
    pub holds_writers: bool,
    /// The pragmas that the user has set. Each request begins with them, so they outlast a lost connection and an
    /// import.
    pub settings: Vec<Sql>,
    /// Ctrl-C sets this.
    pub is_interrupted: Arc<AtomicBool>,
    /// The node should keep the connection after a request.
    pub keeps_connection: bool,
    /// The random id of the SQLite connection that the node keeps for this shell.
    connection: Option<u64>,
}

/// A part of the results.
#[derive(Deserialize)]
#[serde(untagged)]
pub enum Part {
    Row(Vec<Cell>),
    Head { columns: Vec<String>, types: Option<Vec<String>> },
}

/// The last line of an answer.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Outcome {
    /// The changed rows that were committed.
    pub kept: Rows,
    /// The changed rows that were rolled back.
    pub undone: Rows,
    error: Option<String>,
    /// The write may have been applied in spite of `error`.
    unknown: bool,
    /// This node does not have the shell's connection, so nothing has run.
    lost: bool,
    /// The version of the protocol. A line without it is no outcome.
    version: u32,
}

#[derive(Clone, Copy, Default, Deserialize)]
pub struct Rows {
    pub direct: u64,
    /// The rows that triggers, foreign keys or virtual tables have changed.
    pub indirect: u64,
}

/// Adds one line to the body of a request.
pub fn add_step(body: &mut Vec<u8>, step: &impl Serialize) {
    // A vector takes all bytes, and a step has only texts as keys.
    let _ = serde_json::to_writer(&mut *body, step);
    body.push(b'\n');
}

impl Outcome {
    pub fn check(self) -> Result<Outcome, Failure> {
        match &self.error {
            Some(error) => Err(Failure { reason: printable(error), is_unknown: self.unknown }),
            None => Ok(self),
        }
    }
}

impl Remote {
    /// Chooses the database, and sends an empty request. That checks the API token before the user types or uploads
    /// anything.
    pub fn open(node: Node, database: Option<String>, may_write: bool, holds_writers: bool) -> Result<Remote, Failure> {
        // The node's status lists its databases in one of its tables.
        let mut known = ClusterView::fetch(&node)?.tables.databases();
        // That table has at most 100 rows. A node of release 0.1.8 shows all, and has no other list.
        if database.as_ref().is_none_or(|name| !known.contains(name))
            && let Ok(all) = databases::list(&node)
        {
            known = all.into_iter().map(|database| database.name).collect();
        }
        let database = match (database, &known[..]) {
            (_, []) => return Err(format!("{} has no database", node.url()).into()),
            (None, [only]) => only.clone(),
            (Some(name), _) if known.contains(&name) => name,
            (given, _) => {
                let problem = given.map(|name| format!("{name:?} is no database: ")).unwrap_or_default();
                return Err(printable(&format!("{problem}first name one of {}", some_of(&known))).into());
            }
        };
        let remote = Remote {
            node,
            database,
            may_write,
            holds_writers,
            settings: Vec::new(),
            is_interrupted: Arc::default(),
            keeps_connection: false,
            connection: None,
        };
        let first = remote.send(remote.action(), "", &mut |_| Ok(())).and_then(Outcome::check);
        first.map_err(|failure| failure.reason)?;
        Ok(remote)
    }

    /// The last part of the URL for statements. With `read`, the node refuses writes.
    pub fn action(&self) -> &'static str {
        if self.may_write { "write" } else { "read" }
    }

    /// Runs queries that change nothing and select only texts, and returns their rows. For a trial run (a request that
    /// is rolled back), it returns only those of the last query.
    pub fn texts(&mut self, request: &Request) -> Result<Vec<Vec<String>>, Failure> {
        let mut rows = Vec::new();
        let text = |cell| if let Cell::Text(text) = cell { text } else { String::new() };
        let outcome = self.run(self.action(), request, &mut |part| {
            match part {
                Part::Row(row) => rows.push(row.into_iter().map(text).collect()),
                Part::Head { .. } if request.is_trial => rows.clear(),
                Part::Head { .. } => {}
            }
            Ok(())
        });
        Ok(outcome.and_then(Outcome::check).map(|_| rows).map_err(|failure| failure.reason)?)
    }

    /// Runs statements on the connection of this shell.
    pub fn run(&mut self, action: &str, request: &Request, take: OnPart<'_>) -> Result<Outcome, Failure> {
        // `resume` names the connection to use, and `keep` the id under which the node keeps it afterwards.
        let resume = self.connection;
        // A new id is a random number: each `RandomState` has other keys.
        let keep = self.keeps_connection.then(|| resume.unwrap_or_else(|| RandomState::new().hash_one(0)));
        let mut body = Request::default();
        // `whole` makes all steps one transaction, and `trial` rolls it back at the end.
        let (whole, trial, holds) = (request.is_atomic, request.is_trial, self.holds_writers);
        let options = json!({ "resume": resume, "keep": keep, "whole": whole, "trial": trial, "hold_writers": holds });
        add_step(&mut body.steps, &json!({ "shell": options }));
        self.settings.iter().for_each(|sql| body.add(sql));
        body.steps.extend(&request.steps);
        let _shown = (request.has_vacuum && self.may_write && !request.is_trial).then(|| {
            if let Some(warning) = self.obstacle("check-vacuum", "") {
                eprintln!("{warning}");
            }
            let node = self.node.clone();
            follow(move || ClusterView::fetch_long_work(&node))
        });
        for _ in 0..TRIES_MAX {
            let outcome = self.send(action, &body.steps[..], take)?;
            // A node without the connection runs nothing, so a retry is safe.
            let node_lacks_connection = outcome.lost;
            if !node_lacks_connection {
                self.connection = keep;
                return Ok(outcome);
            }
        }
        self.connection = None;
        Err(CONNECTION_LOST.to_owned().into())
    }

    /// Uploads a SQLite file for the action `fill` or `replace`, and shows the progress.
    pub fn upload(&self, action: &str, file: File) -> Result<Outcome, Failure> {
        let bytes = file.metadata().map_err(|error| error.to_string())?.len();
        if let Some(reason) = self.obstacle("check-import", &bytes.to_string()) {
            return Err(format!("the file has {bytes} bytes, and is not imported: {reason}").into());
        }
        let file = Arc::new(file);
        let (node, uploaded) = (self.node.clone(), Arc::clone(&file));
        let _shown = follow(move || match (&*uploaded).stream_position() {
            Ok(sent) if sent < bytes => format!("uploaded {} of {}\n", mebibytes(sent), mebibytes(bytes)),
            _ => ClusterView::fetch_long_work(&node),
        });
        self.send(action, &*file, &mut |_| Ok(()))
    }

    /// Asks why some work would not fit. That only saves time, because the commit checks again. So the work goes ahead
    /// without an answer.
    fn obstacle(&self, check: &str, body: &str) -> Option<String> {
        self.send(check, body, &mut |_| Ok(())).ok()?.error.as_deref().map(printable)
    }

    /// Lets the node close the connection.
    pub fn close(&mut self) {
        self.keeps_connection = false;
        if self.connection.is_some() {
            let _ = self.run(self.action(), &Request::default(), &mut |_| Ok(()));
        }
    }

    /// Posts one request, passes the results to `take`, and returns the outcome.
    pub fn send(&self, action: &str, body: impl AsSendBody, take: OnPart<'_>) -> Result<Outcome, Failure> {
        let writes = action != "read";
        let interrupted_by = |why: &str| {
            let caveat = if writes { "; the change may have been applied" } else { "" };
            Failure { reason: format!("{why}{caveat}"), is_unknown: writes }
        };
        let answer = self.node.upload(&databases::path(action, &self.database), body, writes)?;
        let (mut lines, mut buffer) =
            (BufReader::with_capacity(ANSWER_BUFFER_BYTES, answer.into_reader()), String::new());
        while let Some(line) = next_line(&mut lines, &mut buffer) {
            // The untagged enum would first copy each row.
            let is_row = line.starts_with('[');
            match if is_row { serde_json::from_str(line).map(Part::Row) } else { serde_json::from_str(line) } {
                // A line that is not a part of the results must be the outcome.
                Err(_) if !line.is_empty() => match serde_json::from_str::<Outcome>(line) {
                    Ok(outcome) if outcome.version > 0 => return Ok(outcome),
                    _ => break,
                },
                _ if self.is_interrupted.load(Ordering::Relaxed) => return Err(interrupted_by("interrupted")),
                Ok(part) => take(part).map_err(|error| interrupted_by(&format!("cannot print the rows: {error}")))?,
                // The node sends empty lines while a statement runs. They keep proxies from timing out, and let the
                // check above notice Ctrl-C.
                Err(_) => {}
            }
        }
        Err(interrupted_by(&format!("{}: the answer is cut off, so check that the node runs", self.node.url())))
    }
}

/// Returns `None` at the end, or after an error.
fn next_line<'a>(lines: &mut impl BufRead, buffer: &'a mut String) -> Option<&'a str> {
    buffer.clear();
    (lines.read_line(buffer).ok()? > 0).then(|| buffer.trim_end_matches('\n'))
}
