//! Keeps a node with an incompatible build from blocking the cluster (rule 57).
//!
//! Each node announces in the log which commands its build can read, and the cluster rejects a command that some node
//! cannot read. So one node that lacks a state machine, or runs another program, would block all commands. The leader
//! therefore writes a *stand-in* for it: an announcement that copies that of a compatible node. Then only the
//! incompatible node stops applying, and all nodes report it as a health problem.

use std::time::Duration;

use super::state::State;
use crate::base::mutants::mutant;
use crate::base::sorted::VecMap;
use crate::health::{Problem, ProblemKind};
use crate::machine::{Builds, MachineEntry};
use crate::{Instant, Run, RunHeader, RunKind};

/// A new node has this time to attach a state machine. After twice as long, it would announce that it lacks it, and the
/// cluster would refuse the commands. The leader also repeats a correction after this time.
const ATTACH_WITHIN: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct IncompatibleNodes {
    /// The stand-ins that the log lacks, or entries that end one, and when each is due.
    corrections: Vec<(MachineEntry, Instant)>,
    pub(super) problems: Vec<Problem>,
}

impl IncompatibleNodes {
    /// `builds` has the announcements of all nodes, as far as this node has applied the log.
    pub(super) fn on_builds(&mut self, now: Instant, builds: &Builds) {
        // A correction that is already listed keeps its time.
        let known: VecMap<_, _> =
            self.corrections.iter().map(|(it, due)| ((it.node, it.name.as_str()), *due)).collect();
        let with_time = |entry: MachineEntry| {
            // A node that has announced nothing for this state machine may still be starting.
            let first = if builds.before(&entry).is_some() { now } else { now + ATTACH_WITHIN };
            let due = known.get(&(entry.node, entry.name.as_str())).copied().unwrap_or(first);
            (entry, due)
        };
        self.corrections = builds.corrections().into_iter().map(with_time).collect();
        let problem = |(node, machine)| {
            let text = format!("{node} cannot apply the commands of {machine:?}, so the cluster goes on without it");
            Problem::new(ProblemKind::BuildsDiffer, text)
        };
        self.problems = builds.stand_ins().map(problem).collect();
    }

    /// Appends the stand-ins that are due, if this node leads. Needs no timer, because a leader with a peer wakes for
    /// its heartbeats.
    pub(super) fn correct_log(&mut self, now: Instant, state: &mut State) {
        mutant!(OddNodeAwaited => return);
        for (entry, due) in self.corrections.iter_mut().filter(|(_, due)| *due <= now) {
            let is_apply_stopped = state.waiting.is_some();
            // A leader that has not applied the whole log may judge by outdated announcements.
            let knows_builds = state.leads() && state.caught_up_at.is_some() && !is_apply_stopped;
            if !knows_builds {
                return;
            }
            let Some(raft) = &mut state.raft else { return };
            let header = RunHeader::unplaced(state.id, RunKind::Machine, raft.term());
            if raft.propose(now, Run::single(header, entry.encode())).is_ok() {
                *due = now + ATTACH_WITHIN;
            }
        }
    }
}
