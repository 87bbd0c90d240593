//! Checks that a recovered cluster gives out no number that a client has seen before (rule 50).

use std::collections::BTreeMap;

use slimcluster_core::ClusterUuid;
use slimcluster_core::log::recovery::NUMBERS_END;

use crate::checkers::{Verdict, Violation};

/// The highest number of each kind.
type Highest = BTreeMap<&'static str, u64>;

#[derive(Default)]
pub(super) struct Numbers {
    seen: Highest,
    /// The numbers at the beginning of each recovered cluster.
    floors: BTreeMap<ClusterUuid, Highest>,
}

impl Numbers {
    pub fn on_recovered(&mut self, cluster: ClusterUuid) {
        self.floors.insert(cluster, self.seen.clone());
    }

    pub fn highest(&self, kind: &str) -> u64 {
        self.seen.get(kind).copied().unwrap_or(0)
    }

    pub fn on_seen(&mut self, cluster: ClusterUuid, kind: &'static str, number: u64) -> Verdict {
        let floor = self.floors.get(&cluster).and_then(|floors| floors.get(kind)).copied().unwrap_or(0);
        if number <= floor || number >= NUMBERS_END {
            return Err(Violation::of("no number repeats", format!("the {kind} {number} follows {floor}")));
        }
        let highest = self.seen.entry(kind).or_default();
        *highest = number.max(*highest);
        Ok(())
    }
}
