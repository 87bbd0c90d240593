//! The health problems that a node reports: why it cannot take a write, or why its cluster is at risk.
//!
//! One table declares all kinds. Each row has the name for JSON and metrics, these columns, and the remedy:
//!
//! * `stops_writes`: writes fail on this node.
//! * `grace`: the seconds that the problem may last in a healthy cluster, before it is logged. With `None`, it is
//!   intended, or its source has logged it.
//! * `cause`: its effect on the node's condition. It has none if the stage of the node already keeps requests away, if
//!   the core has added the cause, if it concerns other nodes or all alike, or if an operator must judge the risk.
//! * `in_core`: its kind in the core, if the core finds it.

use std::fmt;
use std::time::Duration;

use slimcluster_core::health::Cause;
use slimcluster_core::io::{self, Stage};

use crate::base::logging;

/// A reason why a node cannot take a write, or why its cluster would not survive what it should.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Problem {
    /// The kind. All kinds that extensions declare are [`ProblemKind::Custom`] here.
    pub kind: ProblemKind,
    /// The problem in plain words.
    pub text: String,
    /// The name and the remedy of a custom kind.
    custom: Option<(&'static str, &'static str)>,
}

macro_rules! kinds {
    ($(
        $(#[$doc:meta])+
        $kind:ident = $name:literal, stops_writes: $stops_writes:literal, grace: $grace:expr, cause: $cause:expr
        $(, in_core: $in_core:ident)? => $remedy:expr;
    )*) => {
        /// The kind of a [`Problem`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum ProblemKind {
            $($(#[$doc])+ $kind,)*
        }

        impl ProblemKind {
            pub(crate) const ALL: &'static [ProblemKind] = &[$(ProblemKind::$kind,)*];

            /// The name in JSON and in metrics, such as `no_leader`.
            pub fn name(self) -> &'static str {
                match self {
                    $(ProblemKind::$kind => $name,)*
                }
            }

            /// Whether writes on this node fail now. Otherwise they work, but the cluster is at risk.
            pub fn stops_writes(self) -> bool {
                match self {
                    $(ProblemKind::$kind => $stops_writes,)*
                }
            }

            /// What an operator should do.
            pub fn remedy(self) -> &'static str {
                match self {
                    $(ProblemKind::$kind => $remedy,)*
                }
            }

            pub(crate) fn grace_period(self) -> Option<Duration> {
                let seconds = match self {
                    $(ProblemKind::$kind => $grace,)*
                };
                seconds.map(Duration::from_secs)
            }

            pub(crate) fn cause(self) -> Option<Cause> {
                match self {
                    $(ProblemKind::$kind => $cause,)*
                }
            }

            fn of_core(kind: io::ProblemKind) -> Self {
                match kind {
                    $($(io::ProblemKind::$in_core => ProblemKind::$kind,)?)*
                }
            }
        }
    };
}

kinds! {
    /// This node is not part of a cluster yet.
    NoCluster = "no_cluster", stops_writes: true, grace: Some(30), cause: None =>
        "Start the other nodes, and check the seeds and the key";
    /// This node knows no leader.
    NoLeader = "no_leader", stops_writes: true, grace: Some(5), cause: None =>
        "Start the missing voters, and check the network and the disks of the nodes";
    /// There is a leader, but most voters do not store its entries.
    NoQuorum = "no_quorum", stops_writes: true, grace: Some(5), cause: None, in_core: NoQuorum =>
        "Check the disks of the voters and the network between them";
    /// This node is stopping, or its consensus has stopped.
    Stopped = "stopped", stops_writes: true, grace: None, cause: None, in_core: Stopped =>
        "If that is not intended, remove the cause and start the node again";
    /// The thread that runs this node stands still.
    Stalled = "stalled", stops_writes: true, grace: Some(5), cause: Some(Cause::CannotServe) =>
        "Check that no plug-in and no inline state machine blocks, for example on a log line";
    /// A state machine is missing on this node, or has failed.
    StateMachine = "state_machine", stops_writes: true, grace: Some(5), cause: None =>
        "After an error of a file, remove its cause and restart the node. Otherwise deploy a build that can apply the \
         command. If this is another program, correct its seeds";
    /// This node needs seconds to apply a command.
    SlowApply = "slow_apply", stops_writes: true, grace: Some(5), cause: None, in_core: SlowApply =>
        "Check its disk and its processor. In a state machine of your own, look for a call that blocks, or a long read";
    /// This node lacks entries that the cluster has committed.
    Behind = "behind", stops_writes: true, grace: Some(30), cause: Some(Cause::Behind), in_core: Behind =>
        "If this lasts, check its disk, and whether large packets from the leader arrive";
    /// The disk of this node has no space, or its log has reached its limit.
    StorageFull = "storage_full", stops_writes: true, grace: Some(5), cause: None, in_core: StorageFull =>
        "Free some space or enlarge the disk; the node then continues by itself";
    /// This node has just refused a command, because a queue or the disk of the leader was full.
    Overloaded = "overloaded", stops_writes: true, grace: Some(0), cause: None, in_core: Overloaded =>
        "Send fewer commands at the same time, and check the disk of the leader";
    /// A command was just refused, because the build of some node cannot read it.
    OlderBuild = "older_build", stops_writes: true, grace: Some(0), cause: None, in_core: OlderBuild =>
        "Finish the upgrade, or remove the nodes that run another program or will not come back";
    /// A key was just refused, because all keys together have reached their limit.
    KeysFull = "keys_full", stops_writes: true, grace: Some(0), cause: None =>
        "Delete keys, or let them expire";
    /// A state machine on disk lacks its state on this node, or its disk has no space.
    StateOnDisk = "state_on_disk", stops_writes: true, grace: Some(5), cause: Some(Cause::CannotServe) =>
        "A full disk needs space, and too many open files a higher `ulimit -n`. A missing or damaged state comes from \
         another node. If none has it, put the files back and restart this node, or else restore a backup";
    /// A voter has stopped in order.
    VoterStopped = "voter_stopped", stops_writes: false, grace: None, cause: None, in_core: VoterStopped =>
        "Stop no other voter until it is back, or remove it";
    /// A voter does not answer the leader.
    VoterSilent = "voter_silent", stops_writes: false, grace: Some(5), cause: None, in_core: VoterSilent =>
        "Start it, or check the network, also for large packets. If it is lost, start another node";
    /// A voter answers, but does not store new entries in time.
    VoterBehind = "voter_behind", stops_writes: false, grace: Some(30), cause: None, in_core: VoterBehind =>
        "If this lasts, check its disk, and whether large packets reach it";
    /// The storage of a voter is full or damaged, its disk was slow, or one of its state machines applies nothing.
    VoterUnfit = "voter_unfit", stops_writes: false, grace: Some(15), cause: None, in_core: VoterUnfit =>
        "The status of that node names the reason";
    /// The cluster has fewer voters than it should have, or exactly two.
    FewVoters = "few_voters", stops_writes: false, grace: Some(60), cause: None, in_core: FewVoters =>
        "Start another node, or change the number with `slimcluster voters`";
    /// This node could not save its state, or could not load it again, so its log grows.
    SnapshotFailed = "snapshot_failed", stops_writes: false, grace: None, cause: None, in_core: SnapshotFailed =>
        io::Problem::SNAPSHOT_REMEDY;
    /// The same commands have given a state machine another state here than on another node.
    ///
    /// The node whose state differs from the rest reports that its state "equals that on no other node". Only nodes
    /// with the same executable file report a difference, because another build may encode the same state differently.
    ///
    /// States in memory of up to 4 MiB are compared in rounds of at most 4 MiB for all machines together. A difference
    /// shows in its second round. The rounds are 2 s apart, or more if they would take over 1 % of a processor, so some
    /// megabytes can take minutes. `slimcluster compare` also runs a second round if the digests of a small state
    /// differ, and the nodes then pause again.
    ///
    /// Equal states can have different bytes, because each `HashMap` and `HashSet` has its own order. So if digests
    /// differ, each node loads and encodes its own bytes up to 20 times. The difference counts only if both nodes
    /// reproduce their digest. The result depends on the contents of the state:
    ///
    /// * With lists, sorted containers and `HashMap`s, the comparison finds each changed value, and each value that has
    ///   moved within a list.
    /// * With a `HashSet` or a `BinaryHeap`, which serde shows as a list, it finds each changed value. It finds no
    ///   moved value, even in the other lists of that state. Use a `BTreeSet` to find both.
    /// * With a hash container within a text or a byte string, it finds nothing. `slimcluster compare` says "cannot be
    ///   compared", and exits with 0.
    /// * Above 4 MiB, it finds each changed value, but no moved one. The nodes do not try to reproduce their digests,
    ///   so a hash container within a text looks like a difference.
    ///
    /// Equal states also raise this problem if the order of a `Serialize` depends on the process. For example, a
    /// `BTreeSet` of interned keys is sorted by the time at which each process first saw them. A hash map with a fixed
    /// hasher, such as `FxHashMap`, may get another order after a restart, which counts if you collect it into a `Vec`.
    ReplicasDiffer = "replicas_differ", stops_writes: false, grace: Some(5), cause: None =>
        "A state in memory only seems to differ if the order of its `Serialize` depends on the process or its history, \
         as with interned keys or a hash map that is stored as a list: sort the items, or add \
         `const BACKGROUND_CHECKS: bool = false;` to the state machine. Otherwise make the commands deterministic, \
         and take two snapshots on the leader with a write in between. Then stop the node that is wrong, delete its \
         data, and start it again";
    /// A node of another cluster with the same cluster id and key speaks to this node.
    OtherCluster = "other_cluster", stops_writes: false, grace: None, cause: None, in_core: OtherCluster =>
        io::Problem::OTHER_CLUSTER_REMEDY;
    /// A caller of a state machine on disk will wait forever, or the event loop has stood still for 30 s.
    NeedsRestart = "needs_restart", stops_writes: false, grace: Some(5), cause: Some(Cause::Hung) =>
        "Start the process again";
    /// A migration of a database has failed. It has changed nothing.
    Migration = "migration_failed", stops_writes: false, grace: Some(0), cause: None =>
        "Correct the migration or the data, and deploy again";
    /// A database has been busy with one write for a long time, and its other writes wait.
    SlowStatement = "slow_statement", stops_writes: true, grace: Some(0), cause: None =>
        "Wait for its end. If it is an ordinary statement, correct it or split it into smaller ones";
    /// A database has the format of release 0.1.2, and takes no writes until the nodes have converted it.
    NotConverted = "not_converted", stops_writes: true, grace: Some(0), cause: None =>
        "Remove the obstacle that the text names, and the conversion goes on by itself. It needs all nodes: \
         `slimcluster remove` takes out one that will not return";
    /// Committed jobs stay in the outbox of a database.
    OutboxBlocked = "outbox_blocked", stops_writes: false, grace: Some(5), cause: None =>
        "Make room in the queue, or correct the row; the jobs then follow by themselves";
    /// A node runs another program, or a build that is too old for the data. It cannot work, but the others do.
    BuildsDiffer = "builds_differ", stops_writes: false, grace: Some(5), cause: None, in_core: BuildsDiffer =>
        "Start the current build there. If it is another program, stop it, remove it, and correct its seeds";
    /// This node will soon refuse new data, because it is near its memory limit.
    MemoryLow = "memory_low", stops_writes: false, grace: Some(0), cause: Some(Cause::NearLimit) =>
        "Delete data, or give the node more memory";
    /// New data is refused, because this node or a voter is near its memory limit.
    MemoryFull = "memory_full", stops_writes: true, grace: Some(0), cause: Some(Cause::MemoryFull) =>
        "Delete data, or give that node more memory";
    /// A backup that is due has failed on this node, or the node cannot reach the place of the backups.
    BackupFailed = "backup_failed", stops_writes: false, grace: Some(5), cause: None =>
        "The node tries again by itself, and the older backups stay as they are";
    /// This node has no data, and waits to join its cluster or to restore it from a backup.
    Restoring = "restoring", stops_writes: true, grace: None, cause: None =>
        "The node goes on by itself as soon as it can. If this lasts, check the other nodes and the backup target";
    /// This node is much slower than a majority of the others, because of its disk, its links or its processor.
    ///
    /// The disk latency in the text includes the wait for the previous fsync, so it can be up to twice the duration of
    /// one fsync. A slow leader transfers the leadership to the fastest voter. Queue workers on a slow node take new
    /// jobs only if the queue has no active worker elsewhere.
    SlowNode = "slow_node", stops_writes: false, grace: Some(5), cause: Some(Cause::Slow), in_core: SlowNode =>
        "Repair that part, or move the node. If the difference is intended, raise the election timeout on all nodes";
    /// A voter is much slower than a majority of the others.
    VoterSlow = "voter_slow", stops_writes: false, grace: Some(5), cause: None, in_core: VoterSlow =>
        "Repair that part, or move that node. If the difference is intended, raise the election timeout on all nodes";
    /// The disk of this node needs more than a second for a write, and the cluster cannot do without it.
    SlowDisk = "slow_disk", stops_writes: false, grace: Some(5), cause: None, in_core: SlowDisk =>
        "Check whether the volume is throttled, or whether another program keeps it busy";
    /// This node refuses writes to a database, because it is slow and would hold up those of the other nodes.
    SlowWriter = "slow_writer", stops_writes: true, grace: Some(5), cause: Some(Cause::CannotServe) =>
        "Send the writes to another node. This one takes them again when it is quick";
    /// A variable has a key for backups, but the program makes none.
    NoBackups = "no_backups", stops_writes: false, grace: Some(0), cause: None =>
        "Check SLIMCLUSTER_BACKUP, and start the node with `slimcluster_backup::start(builder).await?`";
    /// A kind that an extension declares. [`Problem::name`] and [`Problem::remedy`] describe it.
    Custom = "custom", stops_writes: false, grace: Some(5), cause: None =>
        "See the documentation of the program";
    /// An old file of this node is damaged, and the node has not replaced it yet.
    Damaged = "damaged", stops_writes: false, grace: Some(5), cause: None, in_core: Damaged =>
        "Do not restart this node until it has replaced the file by itself. Then check its disk";
    /// A majority of the voters has another date than this node.
    WrongDate = "wrong_date", stops_writes: false, grace: Some(5), cause: None, in_core: WrongDate =>
        "Let NTP set the clock of this host; the node needs no restart";
    /// The dates of the voters differ, and none has a majority.
    DatesDiffer = "dates_differ", stops_writes: false, grace: Some(5), cause: None, in_core: DatesDiffer =>
        "Let NTP set the clocks of all hosts. Until then, the leader's date counts";
    /// The log output of this process takes no lines. The node works on.
    LogBlocked = "log_blocked", stops_writes: false, grace: Some(5), cause: Some(Cause::LogBlocked) =>
        "Check the log collector, or whatever else reads the output of this process";
    /// Four fifths of a limit are in use, such as the number of queues.
    NearLimit = "near_limit", stops_writes: false, grace: Some(5), cause: Some(Cause::NearLimit) =>
        "Delete what is no longer needed, or raise the limit if it is a setting";
    /// This node has applied nothing for 10 s, although another voter has. It leaves all work to the others.
    ///
    /// A higher election timeout extends those 10 s. If a command is equally slow on all nodes, none of them is stuck,
    /// and no work moves.
    ApplyStuck = "apply_stuck", stops_writes: true, grace: Some(0), cause: Some(Cause::ApplyStuck), in_core: ApplyStuck =>
        "Look for a read closure or an `apply` that blocks. A large snapshot may also take that long. The node goes on by itself afterwards";
    /// A task has ended, because the tokio runtime that started it was dropped.
    TaskLost = "task_lost", stops_writes: false, grace: Some(5), cause: None =>
        "Start it on a runtime that lives as long as the node";
    /// Two voters answer the leader, but one cannot reach the other. They could not elect the next leader together.
    VotersUnlinked = "voters_unlinked", stops_writes: false, grace: Some(5), cause: None, in_core: VotersUnlinked =>
        "Check the firewalls and the routes between them, in both directions";
}

impl Problem {
    /// A problem of a known kind, for [`Cluster::show_problem`](crate::Cluster::show_problem).
    pub fn new(kind: ProblemKind, text: impl Into<String>) -> Self {
        Problem { kind, text: text.into(), custom: None }
    }

    /// A problem of your own kind, such as `certificate_expires`. It counts as a risk, so the node stays ready. Give
    /// the text and the remedy as sentences without a full stop.
    pub fn custom(name: &'static str, text: impl Into<String>, remedy: &'static str) -> Self {
        Problem { kind: ProblemKind::Custom, text: text.into(), custom: Some((name, remedy)) }
    }

    /// The name of the kind in JSON and in metrics, also for a custom kind.
    pub fn name(&self) -> &'static str {
        self.custom.map_or(self.kind.name(), |(name, _)| name)
    }

    /// The advice for an operator, also for a custom kind.
    pub fn remedy(&self) -> &'static str {
        self.custom.map_or(self.kind.remedy(), |(_, remedy)| remedy)
    }

    /// Converts a problem that the core (the pure Raft and SWIM logic) has found.
    pub(crate) fn of_core(problem: &io::Problem) -> Self {
        Problem::new(ProblemKind::of_core(problem.kind), &problem.text)
    }

    pub(crate) fn of_blocked_log() -> Option<Problem> {
        let text = "the log output of this process has taken no line for seconds";
        logging::is_blocked().then(|| Problem::new(ProblemKind::LogBlocked, text))
    }

    /// The problem of a node that does not work in this stage.
    pub(crate) fn of_stage(stage: &Stage) -> Option<Problem> {
        Some(match stage {
            Stage::Forming { waiting } => {
                Problem::new(ProblemKind::NoCluster, format!("there is no cluster yet: {waiting}"))
            }
            Stage::WaitingForLeader { waiting } => {
                Problem::new(ProblemKind::NoLeader, format!("this node waits for a leader: {waiting}"))
            }
            Stage::WaitingForMachine { waiting } => {
                Problem::new(ProblemKind::StateMachine, format!("nothing is applied: {waiting}"))
            }
            Stage::Stopped { reason } => Problem::new(ProblemKind::Stopped, format!("this node has stopped: {reason}")),
            Stage::Working => return None,
        })
    }
}

/// The problem and its remedy.
impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}. {}", self.text, self.remedy())
    }
}
