//! The problems that the protocols find. The facade explains each kind, and adds those of its own.

use std::fmt;

/// A reason why a node cannot take a write, or why its cluster would not survive what it should.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub kind: ProblemKind,
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ProblemKind {
    NoQuorum,
    Stopped,
    SlowApply,
    Behind,
    StorageFull,
    Overloaded,
    OlderBuild,
    VoterStopped,
    VoterSilent,
    VoterBehind,
    VoterUnfit,
    FewVoters,
    SnapshotFailed,
    OtherCluster,
    BuildsDiffer,
    SlowNode,
    VoterSlow,
    SlowDisk,
}

impl Problem {
    // The core warns of these two kinds itself.
    pub const SNAPSHOT_REMEDY: &str = "Make room for three copies of the state, and check that it can be encoded";
    pub const OTHER_CLUSTER_REMEDY: &str = "Correct the seeds, and give each cluster its own name and key";

    pub(crate) fn new(kind: ProblemKind, text: impl Into<String>) -> Self {
        Problem { kind, text: text.into() }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            ProblemKind::SnapshotFailed => write!(f, "{}. {}", self.text, Problem::SNAPSHOT_REMEDY),
            ProblemKind::OtherCluster => write!(f, "{}. {}", self.text, Problem::OTHER_CLUSTER_REMEDY),
            _ => f.write_str(&self.text),
        }
    }
}
