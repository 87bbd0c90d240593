//! Chooses or checks the target of a leadership transfer.
//!
//! An operator may name the successor, and a leader that is slow or has a wrong clock needs one that is better in this
//! respect. A peer states its speed and its clock (its *pace*) in its answers to pings (`peers/echoes.rs`). If any
//! voter will do, Raft chooses the successor instead.
//!
//! A peer's `Fitness` is its own summary of how well it could lead. A refusal with `may_pass` is temporary.

use crate::NodeId;
use crate::context::Context;
use crate::raft::{Fitness, Raft};
use crate::wire::message::ChangeRefusal;

/// Refuses a successor that could not take over, or would hand the leadership back.
pub(super) fn check(cx: &Context, raft: &Raft, successor: NodeId) -> Result<(), ChangeRefusal> {
    let refuse = |reason: &str| Err(ChangeRefusal { reason: reason.to_owned(), may_pass: false });
    let (Some(peer), true) = (raft.peer(successor), raft.configuration().is_voter(successor)) else {
        return refuse("it has no vote");
    };
    // The fitness does not name its cause, but the pace does.
    let pace = cx.links().echoes.measured(successor).map(|(_, pace)| pace).unwrap_or_default();
    match peer.fitness {
        _ if !raft.timeouts().answers(cx.now(), peer.contact) => refuse("it does not answer the leader"),
        _ if pace.has_wrong_date => refuse("its clock is wrong, and it would hand the leadership back"),
        _ if pace.is_slow => refuse("it is much slower than the others, and would hand the leadership back"),
        Fitness::Reluctant => refuse("it is drained; restart it first"),
        Fitness::Unfit => refuse("it is stopping, or has had trouble with its disk or a state machine"),
        Fitness::Fit if peer.is_caught_up => Ok(()),
        Fitness::Fit => {
            Err(ChangeRefusal { reason: "it has not caught up with the leader".to_owned(), may_pass: true })
        }
    }
}

/// The quickest fit voter, if it would lead much better than this node.
pub(super) fn much_quicker(cx: &Context, raft: &Raft) -> Option<NodeId> {
    let echoes = &cx.links().echoes;
    let is_fit = |id: &NodeId| raft.peer(*id).is_some_and(|peer| peer.fitness == Fitness::Fit);
    let with_pace = |id: NodeId| echoes.measured(id).map(|(_round_trip, pace)| (id, pace));
    let paces = raft.configuration().voters().filter(is_fit).filter_map(with_pace);
    let better = paces.filter(|(_, pace)| pace.would_lead_better_than(&echoes.own));
    // Choose the peer under whose leadership a write costs least.
    better.min_by_key(|(_, pace)| pace.as_leader()).map(|(id, _)| id)
}

/// The fittest voter that has caught up, and whose clock agrees with the majority. Even a slow or drained one does less
/// harm than a wrong date. A voter whose date is unknown is the last choice.
pub(super) fn with_right_date(cx: &Context, raft: &Raft) -> Option<NodeId> {
    let ranked = raft.configuration().voters().filter_map(|id| {
        let peer = raft.peer(id)?;
        let pace = cx.links().echoes.measured(id).map(|(_, pace)| pace).unwrap_or_default();
        let is_able = peer.is_caught_up && peer.fitness > Fitness::Unfit && !pace.has_wrong_date;
        if is_able { Some((pace.date.is_some(), peer.fitness, id)) } else { None }
    });
    // The tuples prefer a voter that states a date, and then the fittest one.
    ranked.max().map(|(.., id)| id)
}
