//! Receives one request of `slimcluster sql`, runs it on a thread of its own, and streams the answer.
//!
//! `shell/mod.rs` has the protocol. The whole body is stored first, so a slow upload holds no lock.

use std::io::{self, BufRead as _, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use serde_json::{Value, json};
use slimcluster::metrics::{Action, ActionAnswer};
use slimcluster::{BoxError, ExtensionError, log};
use slimcluster_pages::{PageError, ScratchFolder, ScratchWriter};
use tokio::sync::{mpsc, oneshot};

use super::connections::{self, RUNNING_MAX, Shells};
use super::error::ShellError;
use super::memory_budget::MemoryBudget;
use super::script::{Mode, Request};
use super::steps::{RequestOptions, Steps};
use super::tally::Tally;
use super::{output, table};
use crate::base::address::Reads;
use crate::ffi::STACK_BYTES;
use crate::replica::Replica;
use crate::session::Journal;
use crate::{Cause, Error, transfer};

/// The version of the protocol, in the last line of each answer.
const VERSION: u32 = 2;

/// The limit for the first line of a `table` request.
const HEAD_BYTES_MAX: u64 = 64 << 10;
/// The limit for the body of `check-import`.
const SIZE_BYTES_MAX: usize = 32;
const UPLOAD: &str = "upload";

/// An uploaded SQLite file. It has a folder of its own, because SQLite puts further files beside one in WAL mode.
struct UploadedFile {
    path: PathBuf,
    writer: ScratchWriter,
    _folder: ScratchFolder,
}

impl UploadedFile {
    fn new(replica: &Replica) -> Result<Self, Error> {
        let folder = transfer::scratch_folder(replica.cluster())?;
        let path = folder.path().join(UPLOAD);
        Ok(UploadedFile { writer: folder.create(UPLOAD).map_err(transfer::at(&path))?, path, _folder: folder })
    }

    fn append(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.writer.write_all(bytes).map_err(transfer::at(&self.path))
    }
}

/// The stored body of a request.
enum Upload {
    /// Statements, in a buffer that spills to a temporary file.
    Script(Mode, Journal),
    /// A SQLite file that fills the empty database.
    File(UploadedFile),
    /// A SQLite file that replaces the content of the database.
    Replacement(UploadedFile),
    /// The first line of the body, which names tables to restore, and the SQLite file that has them.
    Table(Vec<u8>, UploadedFile),
}

/// Handles one request. `action` is the HTTP call, with its name and its body.
pub(super) async fn answer(shells: Arc<Shells>, mut action: Action) -> slimcluster::Result<ActionAnswer> {
    let replica = Arc::clone(&shells.replica);
    let refused = |status, reason: String| ExtensionError::not_applied(status, reason);
    let mode = match action.name.as_str() {
        "read" => Some(Mode::Read),
        "write" => Some(Mode::Write),
        "import" => Some(Mode::Import),
        // These upload a SQLite file instead of statements.
        "fill" | "replace" | "table" => None,
        "check-import" | "check-vacuum" => return check(replica, action).await,
        other => {
            return Err(refused(400, format!("{other:?} is unknown: give read, write, import, fill or table")).into());
        }
    };
    let busy = |_| refused(503, format!("this node runs the SQL of {RUNNING_MAX} shells already: ask another node"));
    let slot = Arc::clone(&shells.running).try_acquire_owned().map_err(busy)?;
    // Waits until this node has caught up. The argument says whether the request may write.
    replica.prepare_for_shell(mode != Some(Mode::Read)).await?;

    let (lines, answer) = output::channel(&replica);
    // The thread reports whether the upload is complete, so that a refusal can still be an HTTP error.
    let (report, received) = oneshot::channel();
    let work = move || {
        let upload = match receive(&replica, mode, &mut action) {
            Ok(upload) => upload,
            Err(error) => return drop(report.send(Err(error))),
        };
        // The body also ends if the client leaves. It may be incomplete then, so it must not run.
        if report.send(Ok(())).is_err() {
            return;
        }
        let mut tally = Tally::default();
        let outcome = run(&shells, upload, &lines, &mut tally);
        drop(slot);
        // The rows of committed transactions, including those that triggers and foreign keys have changed.
        let rows = tally.kept.direct + tally.kept.indirect;
        if mode != Some(Mode::Read) && rows > 0 {
            let node = replica.cluster().node_name();
            log!(INFO, node, database = replica.name(), "the statements of an operator have changed {rows} rows");
        }
        let _ = lines.blocking_send(format!("{}\n", last_line(outcome, &tally)).into_bytes());
    };
    std::thread::Builder::new().name("sql-shell".to_owned()).stack_size(STACK_BYTES).spawn(work)?;
    let received = received.await.map_err(io::Error::other)?;
    received.map_err(|error| refused(400, format!("the upload is refused, and nothing has run: {error}")))?;
    Ok(ActionAnswer::Streamed(answer))
}

/// Says whether a `VACUUM` would fit, or the import of a SQLite file whose size is the body. Nothing changes.
async fn check(replica: Arc<Replica>, mut action: Action) -> slimcluster::Result<ActionAnswer> {
    let obstacle = move || {
        if action.name == "check-vacuum" {
            return replica.vacuum_warning();
        }
        let body = std::iter::from_fn(|| action.body.blocking_recv()?.ok()).flatten();
        let size: String = body.take(SIZE_BYTES_MAX).map(char::from).collect();
        match size.trim().parse() {
            Ok(bytes) => replica.check_import(bytes, true).err().map(|failure| failure.to_string()),
            Err(_) => Some(format!("{size:?} is no size: send the number of bytes")),
        }
    };
    let obstacle = tokio::task::spawn_blocking(obstacle).await.map_err(io::Error::other)?;
    let outcome = obstacle.map_or(Ok(true), |reason| Err(ShellError::new(reason)));
    Ok(ActionAnswer::Whole(format!("{}\n", last_line(outcome, &Tally::default())).into_bytes()))
}

/// Runs a complete upload. Returns false if the shell wants to resume a connection that this node does not have.
/// Nothing has run then.
fn run(
    shells: &Arc<Shells>,
    upload: Upload,
    answer: &mpsc::Sender<Vec<u8>>,
    tally: &mut Tally,
) -> Result<bool, ShellError> {
    let replica = &shells.replica;
    let budget = &MemoryBudget::take(replica.cluster());
    let request = |mode, options, body| Request {
        replica,
        mode,
        options,
        body,
        objections: &[],
        budget,
        answer,
        began: Instant::now(),
    };
    match &upload {
        Upload::Script(mode, body) => {
            // The first line may have the options. With `resume` and `keep`, an interactive shell uses one connection
            // for all its requests.
            let options =
                Steps::new(body, budget.step_bytes_max()).read()?.and_then(|first| first.shell).unwrap_or_default();
            let RequestOptions { resume, keep, .. } = options;
            let handle = match resume.map(|number| shells.resume(number, *mode)) {
                Some(Some(kept)) => kept,
                Some(None) => return Ok(false),
                None => connections::open(replica, *mode)?,
            };
            let result = request(*mode, options, body).run(&handle, tally);
            if let Some(number) = keep {
                shells.keep(number, *mode, handle);
            }
            result?;
        }
        Upload::Table(head, file) => {
            // `plan` writes the SQL that restores the tables, and opens a connection with the uploaded file attached.
            let (wanted, handle, body) = table::plan(replica, head, &file.path)?;
            let request =
                Request { objections: &wanted.objections, ..request(Mode::Write, wanted.shell.clone(), &body) };
            request.run(&handle, tally).map_err(|error| wanted.with_remedy(error))?;
            // The counters of `AUTOINCREMENT` were changed too, but they are no restored rows.
            tally.kept.direct = tally.kept.direct.saturating_sub(wanted.sequences);
        }
        Upload::File(file) => fill(replica, &file.path)?,
        Upload::Replacement(file) => replace(replica, &file.path)?,
    }
    Ok(true)
}

fn last_line(outcome: Result<bool, ShellError>, tally: &Tally) -> Value {
    let mut line = json!(tally);
    line["version"] = VERSION.into();
    match outcome {
        Ok(true) => {}
        // This node no longer has the connection that the shell wanted to resume.
        Ok(false) => line["lost"] = true.into(),
        Err(ShellError { reason, is_unknown }) => [line["error"], line["unknown"]] = [reason.into(), is_unknown.into()],
    }
    line
}

/// Stores the body of the request.
fn receive(replica: &Arc<Replica>, mode: Option<Mode>, action: &mut Action) -> Result<Upload, BoxError> {
    let mut upload = match mode {
        Some(mode) => Upload::Script(mode, Journal::new(Arc::clone(replica))),
        None if action.name == "table" => Upload::Table(Vec::new(), UploadedFile::new(replica)?),
        None if action.name == "replace" => Upload::Replacement(UploadedFile::new(replica)?),
        None => Upload::File(UploadedFile::new(replica)?),
    };
    // The file of a `table` request is an earlier version of the whole database, so it may be larger by that size.
    let extra_bytes = if let Upload::Table(..) = upload { replica.snapshot(Reads::Local)?.bytes() } else { 0 };
    let bytes_max = replica.pages.transaction_bytes_max().saturating_add(extra_bytes);
    let mut bytes = 0;
    while let Some(piece) = action.body.blocking_recv().transpose()? {
        match &mut upload {
            _ if bytes > bytes_max => return Err(PageError::TooLarge(bytes_max).into()),
            Upload::Script(_, script) => script.write(bytes, &piece)?,
            Upload::File(file) | Upload::Replacement(file) => file.append(&piece)?,
            Upload::Table(head, file) => {
                let mut rest = &piece[..];
                // The bytes up to the first newline go to `head`, and all later ones to the file.
                if !head.ends_with(b"\n") {
                    (&mut rest).take(HEAD_BYTES_MAX.saturating_sub(bytes)).read_until(b'\n', head)?;
                }
                file.append(rest)?;
            }
        }
        bytes += piece.len() as u64;
    }
    Ok(upload)
}

/// Imports an uploaded file into the empty database.
fn fill(replica: &Replica, file: &Path) -> Result<(), ShellError> {
    // A `Database` of `slimcluster-sqlite` imports by itself. An error is a reason, and whether the outcome is unknown.
    let filled = match replica.wrapper() {
        Some(wrapper) => replica.background.block_on(wrapper.import(file)),
        None => match transfer::import(replica, file) {
            Ok(true) => Ok(()),
            // `false` means that an earlier import has filled the database.
            Ok(false) => Err((Error::NotEmpty.to_string(), false)),
            Err(error) => Err(reason_of(error)),
        },
    };
    filled.map_err(|reason| without_path(file, reason))
}

fn replace(replica: &Replica, file: &Path) -> Result<(), ShellError> {
    transfer::replace(replica, file).map_err(|error| without_path(file, reason_of(error)))?;
    let node = replica.cluster().node_name();
    log!(INFO, node, database = replica.name(), "an operator has replaced the content of the database");
    Ok(())
}

/// The reason, and whether the outcome is unknown.
fn reason_of(error: Error) -> (String, bool) {
    (error.to_string(), matches!(error, Error::Failed(it) if it.cause() == Cause::Unknown))
}

/// The path of the temporary file means nothing to the operator.
fn without_path(file: &Path, (reason, is_unknown): (String, bool)) -> ShellError {
    ShellError { reason: reason.replace(&*file.to_string_lossy(), "the file"), is_unknown }
}
