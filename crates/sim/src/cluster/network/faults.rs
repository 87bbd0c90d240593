//! The random faults that the network produces all the time, and the temporary faults between two places (machines).

use serde::{Deserialize, Serialize};
use slimcluster_core::base::random::Random;

use crate::run::knobs::knobs;

pub(super) const MILLION: u64 = 1_000_000;

knobs! {
    /// Times are in microseconds, probabilities in parts per million.
    #[derive(Copy)]
    NetworkFaults, HEALTHY = {
        /// The shortest time that a packet takes.
        latency: u64 = 100,
        /// The largest random addition to the latency.
        jitter: u64 = 200,
        /// How often a packet takes much longer.
        tail: u64 = 0,
        /// The largest addition to the latency of a packet that takes much longer.
        tail_latency: u64 = 0,
        /// How often a packet is lost. On a reliable stream, it is sent again and arrives late.
        loss: u64 = 0,
        /// How often a packet arrives twice. Reliable streams are not affected.
        duplicate: u64 = 0,
        /// The second copy of a packet arrives up to this much later.
        duplicate_latency: u64 = 0,
        /// How often one bit of a packet is flipped.
        corrupt: u64 = 0,
        /// How often a dial gets no answer although there is a listener.
        black_hole: u64 = 0,
        /// How often the machine answers a dial, but no process ever takes the connection.
        silent_accept: u64 = 0,
        /// The probability that a path (one direction between two places) always loses packets above a certain size.
        holes: u64 = 0,
        /// The size above which packets are lost, in bytes.
        hole_bytes: u64 = 0,
        /// Streams lose, duplicate and reorder frames.
        unreliable_streams: bool = false,
        /// The time after which the sender gives up a stalled stream.
        stall_max: u64 = 3_000_000,
    }
}

/// A receiver that takes bytes off its links slowly, so that they pile up at the senders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlowReader {
    /// The speed on each link. It must not be 0.
    pub bytes_per_second: u64,
}

#[derive(Debug)]
pub(super) struct Paths {
    /// Indexed by `[from][to]`.
    paths: Vec<Vec<Path>>,
    /// Indexed by place.
    slow_readers: Vec<Option<SlowReader>>,
}

#[derive(Clone, Debug, Default)]
struct Path {
    /// The number of partitions that cut this path.
    cuts: u32,
    /// The temporary holes: for each, the size of the largest packet that passes.
    holes: Vec<usize>,
    /// The path has a permanent hole, which loses packets while [`NetworkFaults::holes`] is not 0.
    has_hole: bool,
    /// Each packet takes this much longer.
    delay: u64,
}

impl Paths {
    pub(super) fn new(places: usize, rng: &mut Random, faults: &NetworkFaults) -> Self {
        let mut paths = vec![vec![Path::default(); places]; places];
        if faults.holes > 0 {
            paths.iter_mut().flatten().for_each(|path| path.has_hole = rng.chance(faults.holes, MILLION));
        }
        Paths { paths, slow_readers: vec![None; places] }
    }

    pub(super) fn cut(&mut self, from: usize, to: usize, cut: bool) {
        let cuts = &mut self.paths[from][to].cuts;
        *cuts = if cut { *cuts + 1 } else { cuts.saturating_sub(1) };
    }

    pub(super) fn hole(&mut self, from: usize, to: usize, bytes_max: usize, is_open: bool) {
        let holes = &mut self.paths[from][to].holes;
        if is_open {
            holes.push(bytes_max);
        } else if let Some(at) = holes.iter().position(|hole| *hole == bytes_max) {
            holes.swap_remove(at);
        }
    }

    pub(super) fn set_delay(&mut self, from: usize, to: usize, delay: u64) {
        self.paths[from][to].delay = delay;
    }

    pub(super) fn delay(&self, from: usize, to: usize) -> u64 {
        self.paths[from][to].delay
    }

    pub(super) fn set_reader(&mut self, place: usize, reader: Option<SlowReader>) {
        self.slow_readers[place] = reader;
    }

    /// Ends all temporary faults. The random faults of the network stay.
    pub(super) fn heal(&mut self) {
        for path in self.paths.iter_mut().flatten() {
            path.cuts = 0;
            path.delay = 0;
            path.holes.clear();
        }
        self.slow_readers.fill(None);
    }

    pub(super) fn is_cut(&self, from: usize, to: usize) -> bool {
        self.paths[from][to].cuts > 0
    }

    pub(super) fn is_too_large(&self, from: usize, to: usize, bytes: usize, faults: &NetworkFaults) -> bool {
        let path = &self.paths[from][to];
        path.holes.iter().any(|bytes_max| bytes > *bytes_max)
            || (path.has_hole && faults.holes > 0 && bytes as u64 > faults.hole_bytes)
    }

    pub(super) fn slow_reader(&self, place: usize) -> Option<SlowReader> {
        self.slow_readers[place]
    }
}
