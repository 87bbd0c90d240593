//! Parses the body of a `slimcluster sql` request. Each line is one JSON object, a *step*: a statement with its
//! parameters, or the options of the request.

use std::io::{self, BufRead as _, BufReader, Read};

use serde::Deserialize;
use slimcluster_script::Cell as SentCell;

use super::error::ShellError;
use crate::ffi::Cell;
use crate::session::Journal;

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename = "Wishes")]
pub(super) struct RequestOptions {
    /// Uses the connection that an earlier request has kept under this number.
    pub resume: Option<u64>,
    /// Keeps the connection under this number.
    pub keep: Option<u64>,
    /// All statements are one transaction.
    pub whole: bool,
    /// That transaction is rolled back at its end (a dry run).
    pub trial: bool,
    /// Other writers wait as long as it takes.
    pub hold_writers: bool,
    /// Triggers do not fire.
    pub no_triggers: bool,
}

#[derive(Deserialize)]
pub(super) struct Step {
    /// Set in the line that has the options, which has no statement.
    pub shell: Option<RequestOptions>,
    /// Without it, the step repeats the last statement with other parameters.
    pub sql: Option<String>,
    #[serde(default)]
    params: Vec<Param>,
    /// The line in the user's file.
    pub line: Option<u64>,
    /// The name of that file, if another script has included it.
    pub file: Option<String>,
}

/// One parameter.
#[derive(Deserialize)]
#[serde(try_from = "SentCell")]
enum Param {
    Text(Vec<u8>),
    Null,
    Integer(i64),
    Real(f64),
    Blob(Vec<u8>),
}

/// Reads the steps one at a time, because a large body is in a temporary file.
pub(super) struct Steps<'a> {
    body: BufReader<Body<'a>>,
    /// The limit for one line.
    bytes_max: u64,
    /// Kept only for its memory.
    line: Vec<u8>,
}

struct Body<'a> {
    /// A buffer that spills to a temporary file.
    file: &'a Journal,
    read: u64,
}

impl<'a> Steps<'a> {
    pub fn new(file: &'a Journal, bytes_max: u64) -> Self {
        Steps { body: BufReader::new(Body { file, read: 0 }), bytes_max, line: Vec::new() }
    }

    pub fn read(&mut self) -> Result<Option<Step>, ShellError> {
        let line = &mut self.line;
        line.clear();
        let malformed = |error| ShellError::new(format!("a line is malformed: {error}"));
        match (&mut self.body).take(self.bytes_max).read_until(b'\n', line).map_err(ShellError::new)? as u64 {
            0 => Ok(None),
            bytes if bytes < self.bytes_max => serde_json::from_slice(line).map(Some).map_err(malformed),
            bytes => Err(ShellError::new(format!("a statement has more than {} MiB: split it", bytes >> 20))),
        }
    }

    /// The part of the body that was read, from 0 to 1.
    pub fn share(&self) -> f64 {
        let Body { file, read } = self.body.get_ref();
        *read as f64 / file.bytes as f64
    }
}

impl Step {
    pub fn params(&self) -> Vec<Cell<'_>> {
        let cells = self.params.iter().map(|param| match param {
            Param::Text(text) => Cell::Text(text),
            Param::Null => Cell::Null,
            Param::Integer(number) => Cell::Integer(*number),
            Param::Real(number) => Cell::Real(*number),
            Param::Blob(bytes) => Cell::Blob(bytes),
        });
        cells.collect()
    }
}

impl TryFrom<SentCell> for Param {
    type Error = &'static str;

    fn try_from(cell: SentCell) -> Result<Self, Self::Error> {
        let bytes = |digits: String| hex::decode(digits).map_err(|_| "a blob needs pairs of hexadecimal digits");
        Ok(match cell {
            SentCell::Null => Param::Null,
            SentCell::Integer(number) => Param::Integer(number),
            SentCell::Text(text) => Param::Text(text.into_bytes()),
            SentCell::Real { real } => real.parse().map_or_else(|_| Param::Text(real.into_bytes()), Param::Real),
            SentCell::Blob { hex } => Param::Blob(bytes(hex)?),
            SentCell::Bytes { text } => Param::Text(bytes(text)?),
        })
    }
}

impl Read for Body<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read(self.read, buffer).map_err(io::Error::other)?;
        self.read += length as u64;
        Ok(length)
    }
}
