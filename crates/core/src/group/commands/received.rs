//! The answers of this node to forwards. A forward is a message with commands, a session entry or a machine entry for
//! the leader. It is appended or refused once, however often it arrives.
//!
//! A peer that got no answer sends the forward again under the same number, and this node repeats its answer. Each
//! forward says which answers its sender still waits for. This node forgets all other answers.

use std::collections::BTreeMap;

use crate::base::sorted::VecMap;
use crate::wire::message::{Forward, ForwardOutcome};
use crate::{NodeId, Nonce};

/// The most remembered answers to one process of a peer. The process waits for about half as many answers at a time.
pub(super) const UNANSWERED_MAX: usize = 4_096;
/// The maximum number of peers with remembered answers. There are always fewer links, so unlinked peers can make room.
const PEERS_MAX: usize = 2_048;
/// The maximum number of processes of one peer with remembered answers.
const PROCESSES_MAX: usize = 4;

#[derive(Debug, Default)]
pub(crate) struct ReceivedForwards {
    /// The answers to each process of a peer. The process that was heard last is at the end.
    peers: VecMap<NodeId, Vec<Answers>>,
}

// Invariant: no number below `below` is remembered, and no forward below it is appended any more.
#[derive(Debug)]
struct Answers {
    nonce: Nonce,
    /// The sender no longer waits for the answers to forwards below this number.
    below: u64,
    outcomes: BTreeMap<u64, ForwardOutcome>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ForwardLookup {
    New,
    Answered(ForwardOutcome),
    /// The forward is so old that its sender no longer waits for an answer. It may have been appended.
    Expired,
}

impl ReceivedForwards {
    /// `nonce` identifies the process of the peer. Forwards of an earlier process may arrive late, or an attacker may
    /// repeat them. Such forwards do not remove the answers to the current process.
    pub(super) fn look_up(&mut self, from: NodeId, nonce: Nonce, forward: &Forward) -> ForwardLookup {
        let processes = self.peers.get_or_default(from);
        // Move this process to the end of the list. At the limit, the one that was heard longest ago makes room.
        let answers = match processes.iter().position(|answers| answers.nonce == nonce) {
            Some(at) => processes.remove(at),
            None => Answers { nonce, below: 0, outcomes: BTreeMap::new() },
        };
        if processes.len() == PROCESSES_MAX {
            processes.remove(0);
        }
        let last = processes.len();
        processes.push(answers);
        let answers = &mut processes[last];
        if forward.number < answers.below {
            return ForwardLookup::Expired;
        }
        if forward.answered_below > answers.below {
            answers.below = forward.answered_below.min(forward.number);
            answers.outcomes = answers.outcomes.split_off(&answers.below);
        }
        answers.outcomes.get(&forward.number).map_or(ForwardLookup::New, |outcome| ForwardLookup::Answered(*outcome))
    }

    /// Notes the answer to a forward that was just looked up.
    pub(super) fn note(&mut self, from: NodeId, number: u64, outcome: ForwardOutcome) {
        let Some(answers) = self.peers.get_mut(&from).and_then(|processes| processes.last_mut()) else { return };
        answers.outcomes.insert(number, outcome);
        if answers.outcomes.len() > UNANSWERED_MAX
            && let Some((oldest, _)) = answers.outcomes.pop_first()
        {
            // A copy of the forgotten forward must count as expired. As a new one, it would be appended twice.
            answers.below = oldest + 1;
        }
    }

    /// At the limit, keeps only the answers to peers that are `present`.
    pub(super) fn forget_absent(&mut self, present: impl FnOnce() -> Vec<NodeId>) {
        if self.peers.len() >= PEERS_MAX {
            let present = present();
            self.peers.retain(|peer, _| present.contains(peer));
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{GroupId, Run, RunHeader, RunKind, Term};

    const PEER: NodeId = NodeId(2);

    fn look_up(forwards: &mut ReceivedForwards, nonce: u64, number: u64, answered_below: u64) -> ForwardLookup {
        let run = Run::single(RunHeader::unplaced(GroupId::DEFAULT, RunKind::Session, Term(1)), Bytes::new());
        forwards.look_up(PEER, Nonce(nonce), &Forward { run, number, answered_below })
    }

    #[test]
    fn a_forward_that_comes_again_gets_the_answer_that_it_had() {
        let mut forwards = ReceivedForwards::default();
        assert_eq!(look_up(&mut forwards, 1, 7, 7), ForwardLookup::New);
        forwards.note(PEER, 7, ForwardOutcome::Appended);
        assert_eq!(look_up(&mut forwards, 1, 9, 7), ForwardLookup::New);
        forwards.note(PEER, 9, ForwardOutcome::Overloaded);
        assert_eq!(look_up(&mut forwards, 1, 7, 7), ForwardLookup::Answered(ForwardOutcome::Appended));
        assert_eq!(look_up(&mut forwards, 1, 9, 7), ForwardLookup::Answered(ForwardOutcome::Overloaded));
        // A forward that was overtaken by a later one is still new.
        assert_eq!(look_up(&mut forwards, 1, 8, 7), ForwardLookup::New);
        // The sender has the answer to 7.
        assert_eq!(look_up(&mut forwards, 1, 10, 8), ForwardLookup::New);
        assert_eq!(look_up(&mut forwards, 1, 7, 7), ForwardLookup::Expired);
        assert_eq!(look_up(&mut forwards, 2, 7, 7), ForwardLookup::New, "another process");
    }

    #[test]
    fn a_late_forward_of_an_earlier_process_does_not_erase_the_answers() {
        let mut forwards = ReceivedForwards::default();
        assert_eq!(look_up(&mut forwards, 2, 7, 7), ForwardLookup::New);
        forwards.note(PEER, 7, ForwardOutcome::Appended);
        assert_eq!(look_up(&mut forwards, 1, 3, 3), ForwardLookup::New);
        assert_eq!(look_up(&mut forwards, 2, 7, 7), ForwardLookup::Answered(ForwardOutcome::Appended));
    }

    #[test]
    fn a_forgotten_forward_is_never_appended() {
        let mut forwards = ReceivedForwards::default();
        for number in 1..=UNANSWERED_MAX as u64 + 10 {
            assert_eq!(look_up(&mut forwards, 1, number, 1), ForwardLookup::New);
            forwards.note(PEER, number, ForwardOutcome::Appended);
        }
        assert_eq!(look_up(&mut forwards, 1, 10, 1), ForwardLookup::Expired);
        assert_eq!(look_up(&mut forwards, 1, 11, 1), ForwardLookup::Answered(ForwardOutcome::Appended));
    }
}
