//! The size limits for transactions, commands and checkpoints. Nodes may differ, and the simulator uses small values.
//!
//! A *block* is 4 KiB of the database file. Committed blocks first go to memory and to a redo *journal*. A *checkpoint*
//! later writes them into the file.

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The blocks that one transaction may change, in bytes. Each GiB takes about 10 MiB of memory.
    pub transaction_bytes_max: u64,
    /// The blocks in one command, which has at most 1.25 MiB. A larger transaction spills to disk, and is sent in
    /// chunks.
    pub command_blocks_max: usize,
    /// A checkpoint begins when this many blocks are only in memory. At twice as many, commands wait for it.
    pub checkpoint_blocks: usize,
    /// The same for the size of the journal, which a start must replay.
    pub checkpoint_journal_bytes: u64,
    /// A checkpoint syncs after this many blocks, so that a sync of the log never waits behind much data.
    pub step_blocks: usize,
    /// The overwritten blocks that are kept for readers of old versions, unless the file itself has more blocks. Beyond
    /// that, the oldest readers fail.
    pub old_blocks_max: usize,
    /// The part of a large commit that the log holds at one time: three snapshot intervals, and the next segment.
    pub log_bytes: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            transaction_bytes_max: 16 << 30,
            command_blocks_max: 256,
            checkpoint_blocks: 4_096,
            checkpoint_journal_bytes: 64 << 20,
            step_blocks: 512,
            old_blocks_max: 262_144,
            log_bytes: 256 << 20,
        }
    }
}
