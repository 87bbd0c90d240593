//! Holds back the first commands of a state machine while they would stop nodes that lack it (rule 57).
//!
//! A node stops applying the log at the first command for a state machine that it has not attached. Nodes attach theirs
//! at slightly different times. So the first commands wait up to 2 s for the other nodes, and are refused after that.

use std::collections::VecDeque;
use std::time::Duration;

use super::pending::Origin;
use super::proposals::Proposals;
use crate::base::sorted::VecMap;
use crate::context::Context;
use crate::group::state::State;
use crate::io::MemberState;
use crate::log::proposal::{Commands, Refused};
use crate::machine::Builds;
use crate::{Instant, MachineId, NodeId};

/// Nodes that start together attach their state machines at about the same time.
const OTHERS_ATTACH_WITHIN: Duration = Duration::from_secs(2);
/// The overhead of a batch, so that empty commands count toward the memory limit, too.
const BATCH_OVERHEAD_BYTES: usize = 256;

#[derive(Default)]
pub(crate) struct FirstCommands {
    /// For each state machine that has had no command yet, the nodes that have not attached it.
    awaited: VecMap<MachineId, Vec<NodeId>>,
    /// Each batch with the end of its wait.
    waiting: VecDeque<(Instant, Origin, Commands)>,
    bytes: usize,
}

impl FirstCommands {
    pub(crate) fn on_builds(&mut self, own: NodeId, announced_builds: &Builds) {
        self.awaited = announced_builds.awaited_by(own);
        self.awaited.retain(|_, nodes| !nodes.is_empty());
    }

    /// Passes the batch on, now or later. The batches of one machine keep their order.
    pub(crate) fn submit(&mut self, cx: &Context, proposals: &mut Proposals, origin: Origin, commands: Commands) {
        let machine = commands.kind().machine;
        if !self.awaited.contains_key(&machine) && self.waiting.iter().all(|(.., it)| it.kind().machine != machine) {
            return proposals.submit(cx.now(), origin, commands);
        }
        let bytes = self.bytes + commands.bytes() + BATCH_OVERHEAD_BYTES;
        if cx.options().consensus.as_ref().is_none_or(|consensus| bytes > consensus.proposals.pending_bytes_max) {
            return proposals.refuse(origin, &commands, Refused::Overloaded);
        }
        self.bytes = bytes;
        self.waiting.push_back((cx.now() + OTHERS_ATTACH_WITHIN, origin, commands));
    }

    /// Passes on or refuses the batches whose wait is over.
    pub(crate) fn release(&mut self, cx: &Context, state: &State, proposals: &mut Proposals) {
        while let Some((until, _, commands)) = self.waiting.front() {
            let awaited = self.awaited.get(&commands.kind().machine).into_iter().flatten();
            // A node that is down blocks nothing, unless it is a voter that may only be restarting.
            let counts = |node: &NodeId| may_run(cx, *node) || state.builds.is_known_voter(*node);
            let nodes: Vec<NodeId> = awaited.copied().filter(counts).collect();
            if !nodes.is_empty() && cx.now() < *until {
                return;
            }
            let Some((_, origin, commands)) = self.waiting.pop_front() else { return };
            self.bytes -= commands.bytes() + BATCH_OVERHEAD_BYTES;
            match state.caught_up_at {
                _ if nodes.is_empty() => proposals.submit(cx.now(), origin, commands),
                // Only a node that has caught up knows that the others really lack the state machine.
                Some(_) => proposals.refuse(origin, &commands, Refused::Unreadable(nodes)),
                None => proposals.refuse(origin, &commands, Refused::NoLeader),
            }
        }
    }

    /// `None` if no batch waits.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.waiting.front().map(|(until, ..)| *until)
    }

    pub(crate) fn shut_down(&mut self, proposals: &mut Proposals, reason: &Refused) {
        self.bytes = 0;
        self.waiting.drain(..).for_each(|(_, origin, commands)| proposals.refuse(origin, &commands, reason.clone()));
    }
}

fn may_run(cx: &Context, node: NodeId) -> bool {
    // `<= Suspect` means alive or suspect, but neither dead nor left.
    cx.can_send_to(node) || cx.membership().gossiped(node).is_some_and(|member| member.state <= MemberState::Suspect)
}
