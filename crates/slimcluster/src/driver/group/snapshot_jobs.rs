//! The jobs of the snapshot thread, which are too slow for the thread that applies commands.
//!
//! * Write a snapshot from frozen copies of the states.
//! * Verify a new snapshot by loading it again. The snapshot replaces the log, so an unloadable one would lose data.
//! * Finish a *sample*: the digests of the states, which the nodes compare to detect diverging replicas.
//!
//! A *frozen copy* is an immutable copy of a state, which can be written while commands go on. To *read back* a
//! snapshot is to load it again as a check.

use std::collections::BTreeMap;
use std::time::Duration;

use slimcluster_core::machine::{Finding, Loadability, NewSample, NewSnapshot, Sampled, Written};

use super::check_memory::CheckMemory;
use crate::driver::shared::Shared;
use crate::memory::GivenUp;
use crate::os::time::thread_time;

pub(super) enum SnapshotJob {
    /// Write a snapshot from frozen copies, and then verify it.
    Write(NewSnapshot),
    /// Verify a snapshot that the apply thread has written.
    ReadBack(Written),
    Sample {
        sample: NewSample,
        /// The processor time so far.
        cost: Duration,
    },
}

pub(super) enum SnapshotJobResult {
    Snapshot(Written),
    Sample { sampled: Sampled, cost: Duration },
}

#[derive(Default)]
pub(super) struct EarlierChecks {
    loadability: Loadability,
    given_up: BTreeMap<String, GivenUp>,
}

impl SnapshotJob {
    /// Runs the job. The findings say which states can be loaded.
    pub fn finish(self, shared: &Shared, earlier: &mut EarlierChecks) -> (SnapshotJobResult, Vec<Finding>) {
        let mut written = match self {
            SnapshotJob::Write(snapshot) => snapshot.write(),
            SnapshotJob::ReadBack(written) => written,
            SnapshotJob::Sample { sample, cost } => {
                let began = thread_time();
                let sampled = sample.finish();
                let cost = cost + thread_time().saturating_sub(began);
                let findings = earlier.loadability.on_sample(&sampled);
                return (SnapshotJobResult::Sample { sampled, cost }, findings);
            }
        };
        let mut memory = CheckMemory::new(shared, &mut earlier.given_up);
        let has_room = &mut |machine: &str, bytes| memory.has_room(machine, bytes);
        let findings = earlier.loadability.check_snapshot(&mut written, has_room);
        (SnapshotJobResult::Snapshot(written), findings)
    }
}
