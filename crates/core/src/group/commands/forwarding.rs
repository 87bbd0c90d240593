//! Sends and receives *forwards*: the messages that take log entries from any node to the leader.
//!
//! The leader appends a forward or refuses it, and responds at once. A node that leads takes the same path for its own
//! commands, without the network.

use super::received::{ForwardLookup, ReceivedForwards};
use crate::base::situations::{Situation, sometimes, sometimes_if};
use crate::context::Context;
use crate::group::state::State;
use crate::io::Lane;
use crate::machine::{MachineEntry, ReadableCommands, SessionEntry};
use crate::peers::links::Sender;
use crate::raft::{ProposeError, Raft, Role};
use crate::swim::NAME_BYTES_MAX;
use crate::wire::message::{Forward, ForwardOutcome, ForwardResponse, PeerMessage};
use crate::{Instant, NodeId, Run, RunKind};

/// Sends a forward to the leader. Returns the answer if that is this node.
pub(crate) fn forward(
    cx: &mut Context,
    state: &mut State,
    leader: NodeId,
    forward: Forward,
) -> Option<ForwardResponse> {
    if leader != cx.id() {
        cx.send(leader, Lane::Log, &PeerMessage::Forward(forward));
        return None;
    }
    let Forward { run, number, .. } = forward;
    Some(ForwardResponse { group: state.id, number, kind: run.kind(), outcome: propose(cx.now(), state, run) })
}

/// Handles the forward of a peer. Its entries are appended at most once, and only in their term.
pub(crate) fn on_forward(
    cx: &mut Context,
    state: &mut State,
    received: &mut ReceivedForwards,
    sender: Sender,
    forward: Forward,
) {
    received.forget_absent(|| {
        // Also keep the answers to configured nodes without a link, because they repeat their forwards later.
        let configured = state.raft.iter().flat_map(|raft| raft.configuration().nodes());
        configured.map(|node| node.id).chain(cx.links().inbound_peers()).collect()
    });
    let number = forward.number;
    let kind = forward.run.kind();
    // `nonce` identifies the sender's process. A repeated forward gets its first answer again.
    let outcome = match received.look_up(sender.id, sender.nonce, &forward) {
        ForwardLookup::Expired => return cx.count_drop("an expired forward"),
        ForwardLookup::Answered(outcome) => {
            sometimes(Situation::ForwardTakenOnce);
            outcome
        }
        ForwardLookup::New if !is_allowed(state, sender, &forward.run) => {
            return cx.count_drop("a forward that its sender may not make");
        }
        ForwardLookup::New => {
            // `detached` copies the entries, so that the log does not keep the connection's receive buffer in memory.
            let outcome = propose(cx.now(), state, forward.run.detached());
            sometimes_if(outcome != ForwardOutcome::Appended, Situation::ForwardRefused);
            received.note(sender.id, number, outcome);
            outcome
        }
    };
    let response = ForwardResponse { group: state.id, number, kind, outcome };
    cx.send(sender.id, Lane::Control, &PeerMessage::ForwardResponse(response));
}

/// A peer may forward commands, and entries about its own session and build.
fn is_allowed(state: &State, Sender { id: from, generation, .. }: Sender, run: &Run) -> bool {
    match run.kind() {
        RunKind::Command => true,
        // The state machines forget a node when it is removed. An entry after that would never be forgotten.
        RunKind::Machine | RunKind::Session if !state.is_configured(from) => false,
        // A node may announce only its own build. `readable` lists the commands that this build can read.
        RunKind::Machine => MachineEntry::decode(&run.payload()).is_ok_and(|entry| {
            let is_short = entry.name.len() <= NAME_BYTES_MAX;
            entry.node == from && is_short && entry.readable.as_ref().is_none_or(ReadableCommands::is_allowed)
        }),
        RunKind::Session => SessionEntry::decode(&run.payload()) == Ok(SessionEntry::Open { node: from, generation }),
        RunKind::Configuration | RunKind::Noop => false,
    }
}

/// Appends the entries if this node leads in their term.
fn propose(now: Instant, state: &mut State, mut run: Run) -> ForwardOutcome {
    let header = *run.header();
    let is_full = state.is_full();
    // Check the leadership first. The other refusals also tell the sender that no earlier copy was appended, and only
    // the leader of this term knows that.
    let leads = |raft: &&mut Raft| raft.term() == header.term && raft.role() == Role::Leader;
    let Some(raft) = state.raft.as_mut().filter(leads) else { return ForwardOutcome::NotLeading };
    // While its storage is full, this node refuses commands from peers, as it refuses its own.
    if header.kind == RunKind::Command && is_full {
        return ForwardOutcome::Overloaded;
    }
    if header.kind == RunKind::Machine
        && let Some(stand_in) = MachineEntry::decode(&run.payload()).ok().and_then(|it| state.builds.replacement(&it))
    {
        // The leader replaces the announcement of an incompatible build by a stand-in, which copies that of a
        // compatible node (`incompatible_nodes.rs`). The sender then repeats its announcement forever. So refuse it if
        // the log already has this stand-in.
        if state.builds.before(&stand_in) == stand_in.readable.as_ref() {
            return ForwardOutcome::Overloaded;
        }
        run = Run::single(header, stand_in.encode());
    }
    match raft.propose(now, run) {
        Ok(_) => ForwardOutcome::Appended,
        Err(ProposeError::Overloaded | ProposeError::TooLarge { .. }) => ForwardOutcome::Overloaded,
        Err(_) => ForwardOutcome::NotLeading,
    }
}
