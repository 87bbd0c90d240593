//! Collects the JSON of an answer, within its limit and the memory of its database.

use std::io::{self, Write};

use axum::body::Bytes;
use base64::write::EncoderWriter;
use serde::Serialize;

use super::error::SqlError;
use super::limits::{ANSWER_BYTES_MAX, Loan};
use super::wire::BASE64;
use crate::ffi::{Cell, Prepared};

const LOAN_STEP_BYTES: usize = 16 << 10;

/// Columns and rows go through [`Write`], which fails at a limit. The rest is small, and must not fail: it may report a
/// commit.
pub(super) struct Answer {
    bytes: Vec<u8>,
    /// The bytes that `loan` covers.
    room: usize,
    loan: Loan,
}

impl Answer {
    pub fn new(loan: Loan) -> Self {
        Answer { bytes: Vec::with_capacity(512), room: 0, loan }
    }

    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    pub fn truncate(&mut self, length: usize) {
        self.bytes.truncate(length);
    }

    pub fn push(&mut self, json: &str) -> &mut Self {
        self.bytes.extend_from_slice(json.as_bytes());
        self
    }

    pub fn push_value(&mut self, value: &impl Serialize) -> &mut Self {
        // A vector takes all bytes, and the callers pass no map.
        let _ = serde_json::to_writer(&mut self.bytes, value);
        self
    }

    pub fn prepend(&mut self, json: &str) {
        self.bytes.splice(..0, json.bytes());
    }

    /// Fails if the answer is past a limit.
    pub fn check(&mut self) -> Result<(), SqlError> {
        self.reserve(0)
    }

    pub fn write_columns(&mut self, statement: &Prepared<'_>) -> Result<(), SqlError> {
        let [names, types] = statement.columns();
        self.push("[");
        for (place, (name, declared)) in names.iter().zip(&types).enumerate() {
            self.reserve(name.len() + declared.len())?;
            self.push(if place == 0 { r#"{"name":"# } else { r#",{"name":"# }).push_value(name);
            self.push(r#","decltype":"#).push_value(&(!declared.is_empty()).then_some(declared)).push("}");
        }
        self.push("]");
        Ok(())
    }

    pub fn write_row(&mut self, cells: &[Cell<'_>]) -> Result<(), SqlError> {
        for (place, cell) in cells.iter().enumerate() {
            self.push(if place == 0 { "[" } else { "," });
            // Only `Write for Answer` fails here, with its own error.
            self.write_cell(cell).map_err(|error| error.downcast().unwrap_or_else(SqlError::too_big))?;
        }
        self.push("]").check()
    }

    fn write_cell(&mut self, cell: &Cell<'_>) -> io::Result<()> {
        match *cell {
            Cell::Null => self.push(r#"{"type":"null"}"#),
            Cell::Integer(number) => self.push(r#"{"type":"integer","value":""#).push_value(&number).push(r#""}"#),
            // JSON has no word for infinity, so this is a number that no float can hold.
            Cell::Real(number) if number.is_infinite() => {
                self.push(r#"{"type":"float","value":"#).push(if number > 0.0 { "9e999}" } else { "-9e999}" })
            }
            Cell::Real(number) => self.push(r#"{"type":"float","value":"#).push_value(&number).push("}"),
            Cell::Text(bytes) => {
                self.push(r#"{"type":"text","value":"#);
                match str::from_utf8(bytes) {
                    Ok(text) if needs_no_escape(bytes) => {
                        self.push("\"").write_all(text.as_bytes())?;
                        self.push("\"");
                    }
                    Ok(text) => serde_json::to_writer(&mut *self, text)?,
                    Err(_) => serde_json::to_writer(&mut *self, &String::from_utf8_lossy(bytes))?,
                }
                self.push("}")
            }
            Cell::Blob(bytes) => {
                let mut encoder = EncoderWriter::new(self.push(r#"{"type":"blob","base64":""#), &BASE64);
                encoder.write_all(bytes)?;
                encoder.finish()?.push(r#""}"#)
            }
        };
        Ok(())
    }

    /// The memory counts until the client has the last byte.
    pub fn into_bytes(self) -> Bytes {
        Bytes::from_owner(self)
    }

    fn reserve(&mut self, bytes: usize) -> Result<(), SqlError> {
        let wanted = self.bytes.len() + bytes;
        if wanted <= self.room {
            return Ok(());
        }
        if wanted > ANSWER_BYTES_MAX {
            let mebibytes = ANSWER_BYTES_MAX >> 20;
            return Err(SqlError::too_big(format!(
                "the answer has more than {mebibytes} MiB: read fewer rows, with LIMIT"
            )));
        }
        let room = (wanted + LOAN_STEP_BYTES).min(ANSWER_BYTES_MAX);
        if !self.loan.grow((room - self.room) as u64) {
            return Err(SqlError::out_of_memory());
        }
        self.room = room;
        Ok(())
    }
}

impl Write for Answer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.reserve(bytes.len()).map_err(io::Error::other)?;
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl AsRef<[u8]> for Answer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Unlike the loop of serde_json, this one has no branch, so the compiler checks many bytes at once.
fn needs_no_escape(text: &[u8]) -> bool {
    !text.iter().fold(false, |found, &byte| found | (byte < b' ') | (byte == b'"') | (byte == b'\\'))
}
