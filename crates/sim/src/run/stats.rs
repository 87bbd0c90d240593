//! The counts of a run: its events, operations and faults.

use std::collections::BTreeMap;

/// Declares the counts of a run, and how the counts of several runs are added.
macro_rules! counts {
    ($($(#[doc = $doc:literal])+ $count:ident,)*) => {
        /// The counts of a run.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct Stats {
            $($(#[doc = $doc])+ pub $count: u64,)*
            /// Planned faults, and the constant faults of network and disks.
            pub faults: FaultCounts,
        }

        impl Stats {
            pub fn add(&mut self, other: &Stats) {
                $(self.$count += other.$count;)*
                self.faults.add(&other.faults);
            }
        }
    };
}

counts! {
    /// Events of the world.
    events,
    /// Virtual microseconds.
    time,
    /// Operations that clients began.
    operations,
    /// Acknowledged appends.
    acknowledged,
    /// Appends that were acknowledged during the phase of faults.
    acknowledged_in_faults,
    /// Answered reads.
    reads,
    /// Appends that were certainly not applied.
    refused,
    /// Operations whose outcome was unknown, at least for a while.
    unknown,
    /// Starts of processes.
    starts,
    /// Ends of processes.
    crashes,
    /// Starts that crashed during recovery.
    recovery_crashes,
    /// Elected leaders.
    elections,
    /// Batches that became durable.
    writes,
    /// Reads from the log.
    fetches,
    /// Acknowledged entries that were looked up on the disks.
    media_checks,
    /// Appends that at least one replica applied.
    applied,
    /// Changes of the configuration that were committed.
    changes,
    /// Virtual microseconds until a healthy majority worked; 0 if no majority had formed a cluster.
    majority_after,
    /// Virtual microseconds from the healing of all faults until everything worked.
    settled_after,
    /// Virtual microseconds from the cold restart of all nodes until everything worked.
    restarted_after,
    /// How often a caller got a lock.
    locks,
    /// Crashes of a leader after which another node began its tenure.
    takeovers,
    /// Of these: later than a second.
    takeovers_slow,
    /// Of these: later than one and a half seconds.
    takeovers_late,
    /// Tenures that ended in order, after which another one began.
    leadership_transfers,
    /// Of these: later than 100 ms.
    leadership_transfers_late,
    /// Datagrams that were sent in worlds of SWIM alone.
    datagrams,
    /// Microseconds without disturbances, summed over all members. A member that is declared dead in this time is a
    /// false positive.
    watched,
}

/// Faults by kind. Planned faults are counted by class.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FaultCounts(BTreeMap<&'static str, u64>);

/// Counts packet faults in bursts. Many packets that are lost at the same time are one fault.
#[derive(Clone, Debug, Default)]
pub struct Bursts {
    counts: FaultCounts,
    /// The start of the last burst of each kind.
    began: BTreeMap<&'static str, u64>,
}

impl Bursts {
    /// The length of a burst in virtual microseconds.
    const TIME: u64 = 100_000;

    pub fn count(&mut self, now: u64, kind: &'static str) {
        let began = self.began.get(kind);
        if began.is_none_or(|began| now >= began + Bursts::TIME) {
            self.began.insert(kind, now);
            self.counts.count(kind);
        }
    }

    pub fn counts(&self) -> &FaultCounts {
        &self.counts
    }
}

impl FaultCounts {
    pub fn count(&mut self, kind: &'static str) {
        *self.0.entry(kind).or_default() += 1;
    }

    pub fn add(&mut self, other: &FaultCounts) {
        for (kind, count) in &other.0 {
            *self.0.entry(kind).or_default() += count;
        }
    }

    pub fn total(&self) -> u64 {
        self.0.values().sum()
    }

    /// Sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.0.iter().map(|(kind, count)| (*kind, *count))
    }
}

/// The middle value; 0 if there is no value.
pub fn median(values: impl IntoIterator<Item = u64>) -> u64 {
    let mut values: Vec<u64> = values.into_iter().collect();
    values.sort_unstable();
    values.get(values.len() / 2).copied().unwrap_or_default()
}
