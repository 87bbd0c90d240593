//! The health problems that the core finds. The crate `slimcluster` gives each kind its name and its remedy, and adds
//! kinds of its own. `docs/operate/health.md` lists them.

use std::fmt;
use std::time::Duration;

use crate::base::sorted::VecMap;
use crate::log::proposal::Refused;
use crate::raft::Raft;
use crate::{Instant, NodeId};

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
    Damaged,
    WrongDate,
    DatesDiffer,
    ApplyStuck,
    VotersUnlinked,
}

impl Problem {
    // The core logs warnings of these two kinds itself, so it needs their remedies.
    pub const SNAPSHOT_REMEDY: &str =
        "If the disk is full, make room for three copies of the state. Otherwise make sure that it can be encoded";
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

/// The problems that show only as single events, such as a refused command, and until when each one counts.
#[derive(Debug, Default)]
pub(crate) struct RecentProblems(VecMap<ProblemKind, (Instant, String)>);

impl RecentProblems {
    /// A problem has just shown itself. It counts until it has not done so for a while.
    pub(crate) fn note(&mut self, now: Instant, kind: ProblemKind, text: impl FnOnce() -> String) {
        // A problem must last until its cause can show again. Another cluster is met only about every 10 s, and
        // snapshots are rare. Commands come often.
        let seconds = if matches!(kind, ProblemKind::OtherCluster | ProblemKind::SnapshotFailed) { 30 } else { 3 };
        self.0.get_or_insert_with(kind, || (now, text())).0 = now + Duration::from_secs(seconds);
    }

    pub(crate) fn forget(&mut self, kind: ProblemKind) {
        self.0.remove(&kind);
    }

    /// Notes the problem behind a refused command, if it has one.
    pub(crate) fn note_refusal(&mut self, now: Instant, raft: Option<&Raft>, is_full: bool, refused: &Refused) {
        match refused {
            // A full storage refuses in the same way, and has a problem of its own.
            Refused::Overloaded if !is_full => {
                self.note(now, ProblemKind::Overloaded, || {
                    "this node refuses commands, because too many are waiting or the leader's disk is full".to_owned()
                });
            }
            // Without nodes, the command was for a removed database.
            Refused::Unreadable(nodes) if !nodes.is_empty() => {
                // The names change during a deployment.
                self.forget(ProblemKind::OlderBuild);
                let names = names_of(raft, nodes);
                self.note(now, ProblemKind::OlderBuild, || format!("{names} cannot read the commands of this build"));
            }
            _ => {}
        }
    }

    pub(crate) fn at(&mut self, now: Instant) -> impl Iterator<Item = Problem> {
        self.0.retain(|_, (until, _)| now < *until);
        self.0.iter().map(|(kind, (_, text))| Problem::new(*kind, text))
    }
}

fn names_of(raft: Option<&Raft>, nodes: &[NodeId]) -> String {
    let configured = nodes.iter().filter_map(|node| raft?.configuration().get(*node));
    let mut names: Vec<&str> = configured.map(|node| node.name.as_str()).collect();
    names.sort_unstable();
    if names.is_empty() { "some nodes".to_owned() } else { names.join(", ") }
}
