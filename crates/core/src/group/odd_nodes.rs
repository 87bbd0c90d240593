//! The leader writes stand-ins for the nodes that must not hold up the others, and all nodes report them (rule 57).

use std::time::Duration;

use super::state::State;
use crate::health::{Problem, ProblemKind};
use crate::machine::{Builds, MachineEntry};
use crate::mutants::mutant;
use crate::{Instant, Run, RunHeader, RunKind};

/// A new node has this time to attach a machine. The commands would be refused after twice as long.
const PATIENCE: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct OddNodes {
    /// The entries that the log lacks, and when each is due.
    corrections: Vec<(MachineEntry, Instant)>,
    pub(super) problems: Vec<Problem>,
}

impl OddNodes {
    pub(super) fn on_builds(&mut self, now: Instant, builds: &Builds) {
        let with_time = |entry: MachineEntry| {
            let known =
                self.corrections.iter().find(|(known, _)| (known.node, &known.name) == (entry.node, &entry.name));
            let first = if builds.before(&entry).is_some() { now } else { now + PATIENCE };
            let due = known.map_or(first, |(_, due)| *due);
            (entry, due)
        };
        self.corrections = builds.corrections().into_iter().map(with_time).collect();
        let problem = |(node, machine)| {
            let text = format!("{node} cannot apply the commands of {machine:?}, so the cluster goes on without it");
            Problem::new(ProblemKind::BuildsDiffer, text)
        };
        self.problems = builds.stand_ins().map(problem).collect();
    }

    /// Needs no timer, because a leader with a peer wakes for its heartbeats.
    pub(super) fn correct_log(&mut self, now: Instant, state: &mut State) {
        mutant!(OddNodeAwaited => return);
        for (entry, due) in self.corrections.iter_mut().filter(|(_, due)| *due <= now) {
            let knows_builds = state.leads() && state.caught_up.is_some() && state.waiting.is_none();
            let Some(raft) = state.raft.as_mut().filter(|_| knows_builds) else { return };
            let header = RunHeader::unplaced(state.id, RunKind::Machine, raft.term());
            if raft.propose(now, Run::single(header, entry.encode())).is_ok() {
                *due = now + PATIENCE;
            }
        }
    }
}
