//! Streams the rows of a `slimcluster sql` request to the client, as one JSON array per line.
//!
//! The bytes go out in small pieces, so that a large value has no copy outside SQLite.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::sync::mpsc::{self, Receiver, Sender};

use crate::ffi::{Cell, Prepared, SqliteError};
use crate::replica::Replica;

const PIECE_BYTES: usize = 32 << 10;
/// An empty line keeps a proxy from timing out, and lets the shell notice Ctrl-C.
const EMPTY_LINE_EVERY: Duration = Duration::from_millis(250);

pub(super) struct Output<'a> {
    replica: &'a Replica,
    /// The channel to the client. `None` for an import, whose rows are dropped.
    pieces: Option<&'a Sender<Vec<u8>>>,
    unsent: Vec<u8>,
    /// How much longer a slow client may hold the request up.
    wait: Duration,
    /// The client has left, or has used up `wait`. Further rows are dropped.
    pub has_lost_client: bool,
}

/// A channel that fills each pause between two lines with empty ones.
pub(super) fn channel(replica: &Replica) -> (Sender<Vec<u8>>, Receiver<Vec<u8>>) {
    let (pieces, mut unsent) = mpsc::channel::<Vec<u8>>(1);
    let (client, answer) = mpsc::channel::<Vec<u8>>(1);
    replica.background.runtime.spawn(async move {
        let mut is_between_lines = true;
        loop {
            let piece = match tokio::time::timeout(EMPTY_LINE_EVERY, unsent.recv()).await {
                Ok(Some(piece)) => piece,
                Ok(None) => return,
                // The timeout has passed. Within a line, an empty one would break the JSON.
                Err(_) if is_between_lines => b"\n".to_vec(),
                Err(_) => continue,
            };
            is_between_lines = piece.ends_with(b"\n");
            if client.send(piece).await.is_err() {
                return;
            }
        }
    });
    (pieces, answer)
}

impl<'a> Output<'a> {
    pub fn new(replica: &'a Replica, pieces: Option<&'a Sender<Vec<u8>>>, wait: Duration) -> Self {
        Output { replica, pieces, unsent: Vec::new(), wait, has_lost_client: false }
    }

    /// Runs a statement, and sends its rows. It runs to its end even without a client, because a write that is left
    /// earlier would still commit.
    pub fn send_rows(&mut self, statement: &mut Prepared<'_>) -> Result<(), SqliteError> {
        let mut send = || {
            let mut has_row = statement.step()?;
            let [columns, types] = statement.columns();
            if !columns.is_empty() {
                // Errors of the output are ignored here and below, because `has_lost_client` records them.
                let _ = writeln!(self, "{}", json!({ "columns": columns, "types": types }));
            }
            while has_row {
                let _ = self.write_row(&statement.cells()?);
                has_row = statement.step()?;
            }
            Ok(())
        };
        let sent = send();
        let _ = self.flush();
        sent
    }

    fn write_row(&mut self, cells: &[Cell<'_>]) -> io::Result<()> {
        for (at, cell) in cells.iter().enumerate() {
            self.unsent.push(if at == 0 { b'[' } else { b',' });
            match *cell {
                Cell::Null => self.unsent.extend(b"null"),
                Cell::Integer(number) => serde_json::to_writer(&mut self.unsent, &number)?,
                // A real number travels as text, because parsers of JSON may round it.
                Cell::Real(number) => write!(self, r#"{{"real":"{number:?}"}}"#)?,
                Cell::Text(bytes) => match str::from_utf8(bytes) {
                    Ok(text) => serde_json::to_writer(&mut *self, text)?,
                    Err(_) => self.write_hex("text", bytes)?,
                },
                Cell::Blob(bytes) => self.write_hex("hex", bytes)?,
            }
        }
        self.unsent.extend(b"]\n");
        // The empty lines of `channel` fit only between lines, so no half row may wait for the next one. A row that was
        // sent in parts has left at least `PIECE_BYTES`, so its rest goes out now.
        if self.unsent.len() >= PIECE_BYTES { self.flush() } else { Ok(()) }
    }

    fn write_hex(&mut self, field: &str, bytes: &[u8]) -> io::Result<()> {
        write!(self, r#"{{"{field}":""#)?;
        bytes.chunks(PIECE_BYTES).try_for_each(|piece| self.write_all(hex::encode(piece).as_bytes()))?;
        self.write_all(br#""}"#)
    }

    /// Sends the first `bytes` of `unsent`, and blocks while the client is slow.
    fn send(&mut self, bytes: usize) -> io::Result<()> {
        let piece = self.unsent.drain(..bytes).as_slice().to_vec();
        let pieces = match self.pieces {
            Some(pieces) if !self.has_lost_client => pieces,
            _ => return Err(io::ErrorKind::BrokenPipe.into()),
        };
        let began = Instant::now();
        self.has_lost_client = self.replica.background.block_on(pieces.send_timeout(piece, self.wait)).is_err();
        self.wait = self.wait.saturating_sub(began.elapsed());
        Ok(())
    }
}

impl Write for Output<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // One piece stays behind, by which `write_row` notices that a part of its row was sent.
        if self.unsent.len() >= 2 * PIECE_BYTES {
            self.send(PIECE_BYTES)?;
        }
        self.unsent.write(&bytes[..bytes.len().min(PIECE_BYTES)])
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.unsent.is_empty() { Ok(()) } else { self.send(self.unsent.len()) }
    }
}
