//! Reads the history while it grows.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::sync::LazyLock;
use std::time::Instant;

use torture_node::{Entry, HISTORY, now, record};

use crate::Result;

pub struct History {
    file: BufReader<File>,
    /// The beginning of a line whose end is not written yet.
    line: Vec<u8>,
    entries: Vec<Entry>,
}

impl History {
    pub fn open() -> Result<History> {
        Ok(History { file: BufReader::new(File::open(HISTORY)?), line: Vec::new(), entries: Vec::new() })
    }

    pub fn read(&mut self) -> Result<&[Entry]> {
        while self.file.read_until(b'\n', &mut self.line)? > 0 && self.line.ends_with(b"\n") {
            match serde_json::from_slice(self.line.trim_ascii_end()) {
                // The line is empty, or its writer was killed.
                Err(error) if error.is_eof() => {}
                entry => self.entries.push(entry?),
            }
            self.line.clear();
        }
        Ok(&self.entries)
    }
}

pub fn note(text: String) {
    static BEGAN: LazyLock<Instant> = LazyLock::new(Instant::now);
    println!("{:6.1} s  {text}", BEGAN.elapsed().as_secs_f64());
    record(&Entry::Note(now(), text));
}
