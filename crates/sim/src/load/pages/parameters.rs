//! The sizes of a page store and its load. They are so small that a file of ten blocks reaches every limit.

use serde::{Deserialize, Serialize};
use slimcluster_core::base::random::Random;
use slimcluster_pages::{BLOCK_BYTES, Limits};

use crate::run::knobs::knobs;
use crate::run::parameters::log_uniform;

knobs! {
    /// Probabilities are in percent, and apply during the faults.
    #[derive(Copy)]
    PageParameters, CALM = {
        /// The connections of each process. With 0, the machine on disk is not the page store.
        connections: usize = 0,
        page_bytes: usize = BLOCK_BYTES,
        file_blocks_max: usize = 10,
        /// The probability that the host gives a command up as unknown. The command may reach the log much later.
        given_up: u64 = 0,
        /// The probability that a process crashes during a checkpoint. An import is hit ten times as often.
        crash: u64 = 0,
    }
}

impl PageParameters {
    pub fn draw(rng: &mut Random) -> Self {
        PageParameters {
            connections: 2 + rng.below(3) as usize,
            page_bytes: [512, 1_000, 1_024, 4_096, 4_096, 5_003, 8_192][rng.below(7) as usize],
            file_blocks_max: 6 + rng.below(9) as usize,
            given_up: rng.below(4) * log_uniform(rng, 1, 3),
            crash: rng.below(4),
        }
    }

    pub fn is_possible(&self) -> bool {
        self.connections <= 100
            && self.file_blocks_max <= 1_000
            && (512..=self.file_blocks_max * BLOCK_BYTES).contains(&self.page_bytes)
    }

    pub(super) fn pages_max(&self) -> usize {
        self.file_blocks_max * BLOCK_BYTES / self.page_bytes
    }

    /// Each process has limits of its own.
    pub(super) fn draw_limits(&self, rng: &mut Random) -> Limits {
        Limits {
            transaction_bytes_max: (6 + rng.below(self.file_blocks_max as u64)) * BLOCK_BYTES as u64,
            command_blocks_max: 2 * self.page_bytes.div_ceil(BLOCK_BYTES) + rng.below(3) as usize,
            checkpoint_blocks: 2 + rng.below(12) as usize,
            checkpoint_journal_bytes: log_uniform(rng, 2 << 10, 64 << 10),
            step_blocks: 1 + rng.below(6) as usize,
            old_blocks_max: rng.below(30) as usize,
            log_bytes: 4 * BLOCK_BYTES as u64,
        }
    }
}
