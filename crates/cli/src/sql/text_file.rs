//! Reads a script or a CSV file. The shell keeps its text in memory, so that has a limit.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use slimcluster_script::decode;

const BYTES_MAX: u64 = 4 << 30;

/// It accepts UTF-8, and UTF-16 with a byte order mark. `start` has the bytes that were read from `file` already.
pub fn read_rest(start: Vec<u8>, file: File) -> Result<String, String> {
    check_size(file.metadata().map_err(|error| error.to_string())?.len())?;
    read(start, file)
}

pub fn read_path(path: &Path) -> Result<String, String> {
    let text = File::open(path).map_err(|error| error.to_string()).and_then(|file| read_rest(Vec::new(), file));
    text.map_err(|reason| format!("{}: {reason}", path.display()))
}

pub fn read_standard_input() -> Result<String, String> {
    read(Vec::new(), io::stdin()).map_err(|reason| format!("standard input: {reason}"))
}

fn read(mut bytes: Vec<u8>, source: impl Read) -> Result<String, String> {
    source.take(BYTES_MAX + 1).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    check_size(bytes.len() as u64)?;
    decode(bytes)
}

fn check_size(bytes: u64) -> Result<(), String> {
    let remedy = "split it, or load it into a SQLite file with sqlite3, and import that";
    if bytes > BYTES_MAX { Err(format!("it has more than {} GiB: {remedy}", BYTES_MAX >> 30)) } else { Ok(()) }
}
