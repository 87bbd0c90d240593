//! Receives one request of a shell, and runs it on a thread of its own.

use std::io::{self, BufRead as _, BufReader, Read, Write as _};
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use slimcluster::metrics::{Action, ActionAnswer};
use slimcluster::{BoxError, ExtensionError};
use tempfile::NamedTempFile;
use tokio::sync::{mpsc, oneshot};

use super::script::{self, Mode, Stop};
use super::table;
use crate::address::Reads;
use crate::replica::Replica;
use crate::session::Journal;
use crate::{Cause, Error, transfer};

/// Each running request has a thread, and keeps an old version of the database.
pub(crate) const SHELLS_MAX: usize = 8;
/// SQLite compiles nested SQL recursively. Only the used part of a stack takes memory.
const STACK_BYTES: usize = 256 << 20;
/// An empty line keeps a proxy waiting, and lets the shell notice Ctrl-C.
const EMPTY_LINE_EVERY: Duration = Duration::from_millis(250);
const HEAD_BYTES_MAX: u64 = 64 << 10;

enum Upload {
    Script(Mode, Script),
    File(NamedTempFile),
    /// The first line of the body, and the file after it.
    Table(Vec<u8>, NamedTempFile),
}

/// A large script goes to the disk of the database.
struct Script {
    file: Journal,
    read: u64,
}

pub(crate) async fn answer(replica: Arc<Replica>, mut action: Action) -> slimcluster::Result<ActionAnswer> {
    let refused = |status, reason: String| ExtensionError::not_applied(status, reason);
    let mode = match action.name.as_str() {
        "read" => Some(Mode::Read),
        "write" => Some(Mode::Write),
        "import" => Some(Mode::Import),
        "fill" | "table" => None,
        "convert" => {
            let other = || refused(409, format!("{:?} is no database of slimcluster-sqlite", replica.name()));
            return replica.wrapper().ok_or_else(other)?.convert().await;
        }
        other => {
            return Err(refused(400, format!("{other:?} is unknown: give read, write, import, fill or table")).into());
        }
    };
    let busy = |_| refused(503, format!("this node runs the SQL of {SHELLS_MAX} shells already: ask another node"));
    let slot = Arc::clone(&replica.shells).try_acquire_owned().map_err(busy)?;
    replica.prepare_for_shell(mode != Some(Mode::Read)).await?;

    let (lines, answer) = mpsc::channel(2);
    let (report, received) = oneshot::channel();
    let work = move || {
        let upload = match receive(&replica, mode, &mut action) {
            Ok(upload) => upload,
            Err(error) => return drop(report.send(Err(error))),
        };
        // The body also ends if the client leaves.
        if report.send(Ok(())).is_err() {
            return;
        }
        replica.background.runtime.spawn(send_empty_lines(lines.downgrade()));
        let outcome = match upload {
            Upload::Script(mode, script) => script::open(&replica, mode)
                .map_err(Stop::from)
                .and_then(|handle| script::run(&replica, handle, mode, BufReader::new(script), &lines)),
            Upload::Table(head, file) => table::import(&replica, &head, file.path(), &lines),
            Upload::File(file) => fill(&replica, &file).map(|()| 0),
        };
        drop(slot);
        let last = match outcome {
            Ok(changes) => json!({ "changes": changes }),
            Err(Stop { reason, is_unknown }) => json!({ "error": reason, "unknown": is_unknown }),
        };
        let _ = lines.blocking_send(format!("{last}\n").into_bytes());
    };
    std::thread::Builder::new().name("sql-shell".to_owned()).stack_size(STACK_BYTES).spawn(work)?;
    let received = received.await.map_err(io::Error::other)?;
    received.map_err(|error| refused(400, format!("the upload is refused, and nothing has run: {error}")))?;
    Ok(ActionAnswer::Streamed(answer))
}

fn receive(replica: &Arc<Replica>, mode: Option<Mode>, action: &mut Action) -> Result<Upload, BoxError> {
    let no_room = |error: io::Error| format!("{error}; the node needs room for the file in its TMPDIR");
    let mut upload = match mode {
        Some(mode) => Upload::Script(mode, Script { file: Journal::new(Arc::clone(replica)), read: 0 }),
        None if action.name == "table" => Upload::Table(Vec::new(), NamedTempFile::new().map_err(no_room)?),
        None => Upload::File(NamedTempFile::new().map_err(no_room)?),
    };
    // The file of a table is an earlier version of the whole database.
    let beside = if let Upload::Table(..) = upload { replica.snapshot(Reads::Local)?.bytes() } else { 0 };
    let bytes_max = replica.pages.transaction_bytes_max() + beside;
    let mut bytes = 0;
    while let Some(piece) = action.body.blocking_recv().transpose()? {
        match &mut upload {
            _ if bytes > bytes_max => return Err(format!("it has more than {bytes_max} bytes; split it").into()),
            Upload::Script(_, script) => script.file.write(bytes, &piece)?,
            Upload::File(file) => file.write_all(&piece).map_err(no_room)?,
            Upload::Table(head, file) => {
                let mut rest = &piece[..];
                if !head.ends_with(b"\n") {
                    (&mut rest).take(HEAD_BYTES_MAX.saturating_sub(bytes)).read_until(b'\n', head)?;
                }
                file.write_all(rest).map_err(no_room)?;
            }
        }
        bytes += piece.len() as u64;
    }
    Ok(upload)
}

fn fill(replica: &Replica, file: &NamedTempFile) -> Result<(), Stop> {
    let filled = match replica.wrapper() {
        Some(wrapper) => replica.background.block_on(wrapper.import(file.path())),
        None => match transfer::import(replica, file.path()) {
            Ok(true) => Ok(()),
            Ok(false) => Err((Error::NotEmpty.to_string(), false)),
            Err(error) => Err((error.to_string(), matches!(error, Error::Failed(it) if it.cause() == Cause::Unknown))),
        },
    };
    transfer::remove_companions(file.path());
    let path = file.path().to_string_lossy();
    filled.map_err(|(reason, is_unknown)| Stop { reason: reason.replace(&*path, "the file"), is_unknown })
}

async fn send_empty_lines(lines: mpsc::WeakSender<Vec<u8>>) {
    while lines.upgrade().map(|lines| lines.try_send(b"\n".to_vec())).is_some() {
        tokio::time::sleep(EMPTY_LINE_EVERY).await;
    }
}

impl Read for Script {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read(self.read, buffer).map_err(io::Error::other)?;
        self.read += length as u64;
        Ok(length)
    }
}
