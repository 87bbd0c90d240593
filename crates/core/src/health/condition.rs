//! The causes of trouble, and the table of what follows from each.
//!
//! A *reserve* is a voter on which the cluster could rely if another one failed. The *host* is the driver, which knows
//! some causes that the core cannot see. *Jobs* are those of the work queues.

use std::fmt;

use crate::raft::Fitness;

/// Declares the causes with their rows. A macro keeps the table readable as a table.
macro_rules! causes {
    ($($(#[$doc:meta])+ $cause:ident: $leads:ident, $ready:literal, $sql:ident, $jobs:literal, $reserve:literal;)*) => {
        /// One reason why a node is not fully sound.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Cause {
            $($(#[$doc])+ $cause,)*
        }

        const TABLE: &[Row] = &[$(Row {
            cause: Cause::$cause,
            leads: Leads::$leads,
            is_ready: $ready,
            sql_writes: SqlWrites::$sql,
            takes_jobs: $jobs,
            is_reserve: $reserve,
        },)*];
    };
}

causes! {
    //              may lead      is ready  SQL writes   takes jobs  counts as a reserve
    /// An orderly stop has begun. It hands over and ends the jobs by itself, in its own order.
    Stopping:       Reluctantly,  false,    All,         true,       false;
    /// An operator has taken the work from this node. The host adds this cause once another node leads.
    Drained:        Reluctantly,  false,    All,         false,      true;
    /// This node was asked to give up the leadership, before a drain or a stop.
    Withdrawn:      Reluctantly,  true,     All,         true,       true;
    /// The storage has no space. The node stays ready, because it still serves reads.
    StorageFull:    No,           true,     All,         true,       false;
    /// A state machine applies nothing. Leader tasks and forwarded requests would need it.
    Halted:         No,           true,     All,         true,       false;
    /// This node applies nothing, although another one does. Its requests, tasks and jobs would all wait.
    ApplyStuck:     No,           false,    All,         false,      false;
    /// The followers commit without the disk of this leader (rule 29).
    DiskStuck:      No,           true,     All,         true,       false;
    /// An old file is damaged. Until a snapshot replaces it, the node can neither restart nor fill a new peer.
    Damaged:        No,           true,     All,         true,       false;
    /// A cooldown: this node has just handed over because of its trouble. As a follower, it may not see whether that
    /// lasts.
    Resting:        Reluctantly,  true,     All,         true,       false;
    /// A majority of the voters has another date. Raft reads no date, so the vote of this node is as good as any.
    WrongDate:      UnlessBetter, true,     All,         false,      true;
    /// No date has a majority, so no node is known to be better.
    DatesDiffer:    Yes,          true,     All,         true,       true;
    /// A quorum of the other voters is much quicker.
    Slow:           UnlessBetter, true,     Uncontested, false,      true;
    /// This node lacks committed entries. Raft keeps it from leading, and the leader sees that it is no reserve.
    Behind:         Yes,          false,    All,         true,       true;
    /// The disk is slow, but the cluster has no quicker quorum. Standing back would not help.
    SlowDisk:       Yes,          true,     All,         true,       true;
    /// A command takes seconds. It probably does so on all nodes, which must not all leave the load balancer.
    SlowApply:      Yes,          true,     All,         true,       true;

    // The host adds the following causes.

    /// The event loop has stood still for long, or a caller will wait forever. Only a restart helps.
    Hung:           Yes,          false,    All,         true,       true;
    /// The event loop stands still for the moment, or a service cannot answer.
    CannotServe:    Yes,          false,    All,         true,       true;
    /// Log lines wait or get lost. All nodes may share the collector, and none waits for it.
    LogBlocked:     Yes,          true,     All,         true,       true;
    /// A limit will soon refuse new data. All nodes have the same data, and jobs make room.
    NearLimit:      Yes,          true,     All,         true,       true;
    /// New data is refused. The node stays ready and takes jobs, because only deletes make room.
    MemoryFull:     Yes,          true,     All,         true,       true;
}

struct Row {
    cause: Cause,
    leads: Leads,
    /// A load balancer should send requests here.
    is_ready: bool,
    sql_writes: SqlWrites,
    /// Otherwise the workers of this node get a job only if no other worker can.
    takes_jobs: bool,
    /// The cluster could rely on this voter if another one failed. Only such voters count in "tolerates 1 failure".
    is_reserve: bool,
}

/// Whether a node may lead. With all values but `Yes`, it campaigns only after the others have had their chance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leads {
    /// A leader hands over to any voter that can take over.
    No,
    /// A leader hands over, but only to a voter that is better in this respect.
    UnlessBetter,
    /// A leader stays.
    Reluctantly,
    Yes,
}

/// Which writes to a shared database a node takes. A slow writer would make the writers of all nodes wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum SqlWrites {
    /// Only migrations and imports.
    Essential,
    /// Also other writes, while no other node writes to that database.
    Uncontested,
    /// All writes.
    #[default]
    All,
}

/// A set of causes, with one bit for each row of the table. Nodes send these bits to each other, so a new row must come
/// last. The set of a later release may have bits without a row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Causes(pub(crate) u32);

impl Causes {
    /// Replaces [`Cause::Slow`] if the network is the main reason. That may never pass, as in a remote zone.
    pub(crate) const DISTANT: Causes = Causes(1 << 31);
    /// The causes of a node that works, but slowly.
    pub(crate) const SLOW: Causes = Causes(Causes::DISTANT.0 | 1 << Cause::Slow as u32 | 1 << Cause::SlowDisk as u32);

    pub(crate) fn slow_by_distance(self) -> Causes {
        if self.has(Cause::Slow) { Causes(self.0 & !(1 << Cause::Slow as u32) | Causes::DISTANT.0) } else { self }
    }

    pub(crate) fn without(self, others: Causes) -> Causes {
        Causes(self.0 & !others.0)
    }

    pub(crate) fn has(self, cause: Cause) -> bool {
        self.0 & (1 << cause as u32) != 0
    }

    pub(crate) fn is_within(self, other: Causes) -> bool {
        self.without(other) == Causes::default()
    }
}

impl FromIterator<Cause> for Causes {
    fn from_iter<I: IntoIterator<Item = Cause>>(causes: I) -> Self {
        Causes(causes.into_iter().fold(0, |bits, cause| bits | 1 << cause as u32))
    }
}

/// The causes that hold for a node now. In each column of the table, the worst of their values counts. The default is a
/// sound follower.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Condition {
    /// One bit for each row of the table.
    causes: u32,
    is_leader: bool,
}

impl Condition {
    pub(crate) fn sound(is_leader: bool) -> Self {
        Condition { causes: 0, is_leader }
    }

    pub fn add_if(&mut self, holds: bool, cause: Cause) {
        self.causes |= u32::from(holds) << cause as u32;
    }

    pub fn has(self, cause: Cause) -> bool {
        Causes(self.causes).has(cause)
    }

    pub(crate) fn causes_and(self, others: Causes) -> Causes {
        Causes(self.causes | others.0)
    }

    /// The first cause that fails the readiness probe. The node also needs a leader, which the caller checks
    /// separately.
    pub fn why_not_ready(self) -> Option<Cause> {
        self.rows().find(|row| !row.is_ready).map(|row| row.cause)
    }

    pub fn sql_writes(self) -> SqlWrites {
        match self.rows().map(|row| row.sql_writes).min().unwrap_or_default() {
            // The writes of leader tasks cannot go to another node.
            _ if self.is_leader => SqlWrites::All,
            // A node that lacks entries does not see whether the others write.
            SqlWrites::Uncontested if self.has(Cause::Behind) => SqlWrites::Essential,
            writes => writes,
        }
    }

    pub fn takes_jobs(self) -> bool {
        self.rows().all(|row| row.takes_jobs)
    }

    /// The causes with this value in the column "may lead".
    pub(crate) fn causes_with(self, leads: Leads) -> impl Iterator<Item = Cause> {
        self.rows().filter(move |row| row.leads == leads).map(|row| row.cause)
    }

    /// The columns "may lead" and "counts as a reserve", in the form that Raft sends to the leader.
    pub(crate) fn fitness(self) -> Fitness {
        let of_row = |row: &Row| match (row.is_reserve, row.leads) {
            (false, _) => Fitness::Unfit,
            (true, Leads::Yes) => Fitness::Fit,
            (true, _) => Fitness::Reluctant,
        };
        self.rows().map(of_row).min().unwrap_or_default()
    }

    pub(crate) fn causes(self) -> impl Iterator<Item = Cause> {
        self.rows().map(|row| row.cause)
    }

    fn rows(self) -> impl Iterator<Item = &'static Row> {
        // Each turn of the node asks, and nearly always there is no cause.
        let rows = if self.causes == 0 { &[] } else { TABLE };
        rows.iter().filter(move |row| self.has(row.cause))
    }
}

impl fmt::Debug for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.causes()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::Cause::*;
    use super::*;

    #[test]
    fn the_causes_keep_their_bits_on_the_wire() {
        let sent = "[Stopping, Drained, Withdrawn, StorageFull, Halted, ApplyStuck, DiskStuck, Damaged, Resting, \
            WrongDate, DatesDiffer, Slow, Behind, SlowDisk, SlowApply, Hung, CannotServe, LogBlocked, NearLimit, \
            MemoryFull]";
        assert_eq!(format!("{:?}", Condition { causes: (1 << 20) - 1, is_leader: false }), sent);
    }

    #[test]
    fn the_worst_value_of_each_column_counts() {
        for (causes, is_leader, expected) in [
            (&[][..], false, (Fitness::Fit, None, SqlWrites::All, true)),
            (&[Behind], false, (Fitness::Fit, Some(Behind), SqlWrites::All, true)),
            (&[Slow], false, (Fitness::Reluctant, None, SqlWrites::Uncontested, false)),
            (&[Slow], true, (Fitness::Reluctant, None, SqlWrites::All, false)),
            (&[Slow, Behind], false, (Fitness::Reluctant, Some(Behind), SqlWrites::Essential, false)),
            (&[Behind, StorageFull, Drained], false, (Fitness::Unfit, Some(Drained), SqlWrites::All, false)),
        ] {
            let mut it = Condition::sound(is_leader);
            causes.iter().for_each(|cause| it.add_if(true, *cause));
            assert_eq!((it.fitness(), it.why_not_ready(), it.sql_writes(), it.takes_jobs()), expected, "{it:?}");
        }
    }
}
