//! The format version of the applied log, and the nodes that cannot read newer ones.

use slimcluster_core::NodeId;
use slimcluster_core::log::format::{Era, FORMAT_MAX, FORMAT_RAISED};
use slimcluster_core::machine::Builds;

/// The format of the applied log.
#[derive(Default)]
pub(crate) struct KnownFormat {
    /// The version to which the log was raised, and the offset of ids after a recovery.
    pub era: Era,
    /// For each version from 6 on, the nodes whose builds cannot read it.
    older: Vec<Vec<NodeId>>,
}

impl KnownFormat {
    pub fn of(builds: &Builds) -> Self {
        let older = (FORMAT_RAISED..=FORMAT_MAX).map(|version| builds.without_format(version)).collect();
        KnownFormat { era: builds.era, older }
    }

    /// The nodes whose builds cannot read `version`.
    pub fn older_than(&self, version: u32) -> &[NodeId] {
        // `FORMAT_RAISED` is 6, the first version that is raised on demand.
        self.older.get((version - FORMAT_RAISED) as usize).map_or(&[], Vec::as_slice)
    }
}
