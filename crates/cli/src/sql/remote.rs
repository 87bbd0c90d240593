//! The requests of the shell. `slimcluster-vfs` describes them.

use std::io::{BufRead as _, BufReader};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::Deserialize;
use serde_json::{Value, json};
use ureq::AsSendBody;

use crate::node::{Failure, Node, encode};
use crate::text::printable;
use crate::view::ClusterView;

pub struct Remote {
    node: Node,
    pub database: String,
    pub may_write: bool,
    /// Each request has a new connection, so it begins with these pragmas.
    pub settings: Vec<u8>,
    /// Ctrl-C sets this.
    pub is_interrupted: Arc<AtomicBool>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
pub enum Cell {
    Null,
    Integer(i64),
    Text(String),
    Real { real: String },
    Blob { hex: String },
}

/// A part of the results.
#[derive(Deserialize)]
#[serde(untagged)]
pub enum Part {
    Row(Vec<Cell>),
    Head { columns: Vec<String> },
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Line {
    Part(Part),
    Done { changes: u64 },
    Failed { error: String, unknown: bool },
}

/// Adds one line to the body of a request.
pub fn add_step(body: &mut Vec<u8>, step: &Value) {
    body.extend(crate::text::line(step));
}

impl Remote {
    /// Also checks the token, so that nobody types or uploads in vain.
    pub fn open(node: Node, database: Option<String>, may_write: bool) -> Result<Remote, Failure> {
        let known = ClusterView::fetch(&node)?.tables.databases();
        let database = match (database, &known[..]) {
            (_, []) => return Err(format!("{} has no database, or runs an older release", node.url()).into()),
            (None, [only]) => only.clone(),
            (Some(name), _) if known.contains(&name) => name,
            (given, _) => {
                let problem = given.map(|name| format!("{name:?} is no database: ")).unwrap_or_default();
                return Err(printable(&format!("{problem}first name one of {}", known.join(", "))).into());
            }
        };
        let remote = Remote { node, database, may_write, settings: Vec::new(), is_interrupted: Arc::default() };
        remote.send(remote.action(), "", &mut |_| Ok(())).map_err(|failure| failure.reason)?;
        Ok(remote)
    }

    pub fn action(&self) -> &'static str {
        if self.may_write { "write" } else { "read" }
    }

    /// The first column of a query with one parameter.
    pub fn texts(&self, sql: &str, param: &str) -> Result<Vec<String>, Failure> {
        let mut texts = Vec::new();
        self.send("read", crate::text::line(&json!({ "sql": sql, "params": [param] })), &mut |part| {
            if let Part::Row(row) = part
                && let Some(Cell::Text(text)) = row.into_iter().next()
            {
                texts.push(text);
            }
            Ok(())
        })?;
        Ok(texts)
    }

    /// Returns the number of changed rows.
    pub fn send(
        &self,
        action: &str,
        body: impl AsSendBody,
        take: &mut dyn FnMut(Part) -> std::io::Result<()>,
    ) -> Result<u64, Failure> {
        let writes = action != "read";
        let cut = |why: &str| {
            let doubt = if writes { "; the change may have been applied" } else { "" };
            Failure { reason: format!("{why}{doubt}"), is_unknown: writes }
        };
        let path = format!("/admin/slimcluster/database/{action}?name={}", encode(&self.database));
        let answer = self.node.upload(&path, body, writes)?;
        for line in BufReader::new(answer.into_reader()).lines().map_while(Result::ok) {
            match serde_json::from_str(&line) {
                Ok(Line::Done { changes }) => return Ok(changes),
                Ok(Line::Failed { error, unknown }) => {
                    return Err(Failure { reason: printable(&error), is_unknown: unknown });
                }
                _ if self.is_interrupted.load(Ordering::Relaxed) => return Err(cut("interrupted")),
                Ok(Line::Part(part)) => take(part).map_err(|error| cut(&format!("cannot print the rows: {error}")))?,
                Err(_) if line.is_empty() => {}
                Err(_) => break,
            }
        }
        Err(cut(&format!("{}: the answer is cut off, so check that the node runs", self.node.url())))
    }
}
