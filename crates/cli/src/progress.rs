//! Shows the progress of long work on standard error: as a bar in a terminal, and otherwise as lines.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read, stderr};
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

const LINE_EVERY: Duration = Duration::from_secs(2);
const BAR_EVERY: Duration = Duration::from_millis(200);
const BAR_WIDTH: usize = 30;
const CLEAR_LINE: &str = "\r\x1b[K";

struct Meter {
    shown: Instant,
    has_bar: bool,
}

/// Returns a callback that takes the bytes that are done, and the total. `verb` begins each line.
pub fn progress(verb: &'static str) -> Box<dyn Fn(u64, u64) + Send + Sync> {
    let meter = Mutex::new(Meter { shown: Instant::now(), has_bar: false });
    let is_terminal = stderr().is_terminal();
    Box::new(move |bytes, total| {
        let mut meter = meter.lock().unwrap_or_else(PoisonError::into_inner);
        if bytes == total {
            return meter.clear();
        }
        if meter.shown.elapsed() < if is_terminal { BAR_EVERY } else { LINE_EVERY } {
            return;
        }
        meter.shown = Instant::now();
        meter.has_bar = is_terminal;
        let total = total.max(bytes);
        let text = format!("{verb} {} of {} MiB", bytes >> 20, total >> 20);
        match is_terminal {
            true => {
                eprint!("{CLEAR_LINE}[{:BAR_WIDTH$}] {text}", "#".repeat((bytes * BAR_WIDTH as u64 / total) as usize))
            }
            false => eprintln!("{text}"),
        }
    })
}

/// Prints the lines that `look` returns now and then, until the result is dropped. It is for work that a node does.
#[must_use]
pub fn follow(look: impl Fn() -> String + Send + 'static) -> Sender<()> {
    let (running, end) = channel();
    std::thread::spawn(move || {
        let runs_after = |wait| end.recv_timeout(wait) == Err(RecvTimeoutError::Timeout);
        let mut shown = String::new();
        while runs_after(LINE_EVERY) {
            let lines = look();
            if lines != shown && runs_after(Duration::ZERO) {
                eprint!("{lines}");
                shown = lines;
            }
        }
    });
    running
}

/// A file that shows how far it is read.
pub struct ProgressReader {
    file: File,
    done: u64,
    bytes: u64,
    show: Box<dyn Fn(u64, u64) + Send + Sync>,
}

impl ProgressReader {
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        Ok(ProgressReader { bytes: file.metadata()?.len(), file, done: 0, show: progress("read") })
    }
}

impl Read for ProgressReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        self.done += count as u64;
        (self.show)(self.done, self.bytes);
        Ok(count)
    }
}

impl Meter {
    fn clear(&mut self) {
        if std::mem::take(&mut self.has_bar) {
            eprint!("{CLEAR_LINE}");
        }
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.clear();
    }
}
