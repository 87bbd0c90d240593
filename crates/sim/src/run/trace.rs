//! The trace of a run: everything that happens, as one hash, and as text on request.
//!
//! Every run computes the hash, so that two runs of a seed can be compared. Text costs ten times as much, so a normal
//! run writes none. A failing plan is run again with text.

use std::collections::VecDeque;
use std::io::{self, Write as _};

use xxhash_rust::xxh3::xxh3_64;

/// A failure report shows at most this many lines.
const LINES_MAX: usize = 120;

/// How much text a run records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// Only the hash.
    Hash,
    /// The last lines, for a failure report.
    Tail,
    /// Every line, printed to standard output immediately.
    Print,
}

/// The kind of an event. Its position goes into the hash, so add a new one at the end to keep the hashes of old seeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TraceEvent {
    // A process.
    Started,
    StartFailed,
    Ended,
    Arrival,
    DiskDone,
    Applied,
    // The outputs of a node.
    Datagram,
    Frame,
    Write,
    Apply,
    Connect,
    Submitted,
    ReadReady,
    OtherOutput,
    // The load.
    Operation,
    DiskMachineStep,
    DiskMachineTransfer,
    PagesSent,
    PagesGivenUp,
    // The plan of a run, and its faults.
    PhaseEnd,
    Fault,
    MajorityBroken,
    Damage,
    StoreRefused,
    DiskEmptied,
    DiskCloned,
    BuildChanged,
    // The special scenarios.
    OperatorStep,
    Ailment,
    HiddenDamage,
    Slowness,
    Recovery,
    GossipAct,
}

#[derive(Debug)]
pub struct Trace {
    detail: Detail,
    hash: u64,
    events: u64,
    lines: VecDeque<String>,
}

impl Trace {
    pub fn new(detail: Detail) -> Self {
        Trace { detail, hash: 0, events: 0, lines: VecDeque::new() }
    }

    /// Records an event at `at` (virtual microseconds). `words` go into the hash, `text` is for people.
    pub fn event(&mut self, at: u64, event: TraceEvent, words: [u64; 2], text: impl FnOnce() -> String) {
        self.events += 1;
        for word in [at, event as u64, words[0], words[1]] {
            self.hash = (self.hash.rotate_left(5) ^ word).wrapping_mul(0x517c_c1b7_2722_0a95);
        }
        if self.detail == Detail::Hash {
            return;
        }
        let line = format!("{:>3}.{:06} {}", at / 1_000_000, at % 1_000_000, text());
        if self.detail == Detail::Print {
            // The reader may have closed the pipe, as `head` does. The run goes on.
            let _ = writeln!(io::stdout(), "{line}");
        }
        if self.lines.len() == LINES_MAX {
            self.lines.pop_front();
        }
        self.lines.push_back(line);
    }

    pub fn hash(&self) -> u64 {
        self.hash ^ self.events
    }

    pub fn lines(&self) -> impl Iterator<Item = &str> {
        self.lines.iter().map(String::as_str)
    }
}

pub fn digest(bytes: &[u8]) -> u64 {
    xxh3_64(bytes)
}
