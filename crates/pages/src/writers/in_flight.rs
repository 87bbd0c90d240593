//! The commands of this process that are sent to the log, and whose outcome is not processed yet (pipelining).
//!
//! A commit may be sent while earlier ones are undecided. It names its predecessor, so the *ledger*, the replicated
//! state that gives each command its *verdict*, accepts it only after that one. Outcomes may arrive in any order, and
//! are processed in the order of sending.
//!
//! An election can reorder the commands. The ledger then refuses a commit only because it came before its predecessor.
//! If all commands that remain in flight are refused, their commits are sent again, so that the callers do not notice
//! the election. If one of them has another outcome, the refusal stands, and the commits fail.

use std::collections::VecDeque;
use std::time::Duration;

use slimcluster_core::Instant;
use slimcluster_core::base::situations::{Situation, sometimes_if};

use super::pending::Payload;
use crate::PageError;
use crate::mutants::mutant;

/// The most commands in flight. They are spread evenly over the time of one round trip.
const COMMANDS_MAX: usize = 4;
/// The shortest time between two commands in flight. Each costs messages and an fsync on every node.
const SEND_INTERVAL_MIN: Duration = Duration::from_millis(1);

#[derive(Default)]
pub(super) struct InFlight {
    commands: VecDeque<SentCommand>,
    /// The time from sending to verdict, for the last accepted command.
    round_trip: Duration,
    /// Whether a commit may be sent behind the last command: that one makes a new version, and keeps the token.
    may_be_followed: bool,
}

pub(super) struct SentCommand {
    /// The number of the command within this process.
    serial: u64,
    /// When it was sent.
    pub at: Instant,
    /// The pending commits that it carries.
    pub payload: Payload,
    /// Another command was in flight when this one was sent, so this one may have overtaken it.
    has_predecessor: bool,
    outcome: Option<CommandOutcome>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CommandOutcome {
    Accepted,
    Refused,
    /// Refused, perhaps only because it reached the log before its predecessor. Its payload can be sent again.
    OutOfOrder,
    /// The code that submits commands has stopped retrying, without a verdict. With `PageError::Unknown`, the log may
    /// still have the command.
    Failed(PageError),
}

impl InFlight {
    pub fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// When the oldest command was sent.
    pub fn oldest(&self) -> Option<Instant> {
        self.commands.front().map(|sent| sent.at)
    }

    /// The payload of all commands together. Only commits overlap, so any other command is alone.
    pub fn payload(&self) -> Payload {
        match self.commands.front().map_or(Payload::Nothing, |sent| sent.payload) {
            // Normal builds always take this arm for commits: `mutant!` is false unless a test has planted that bug.
            Payload::Transactions(_) if !mutant!(LaterCommitNotCommitted) => Payload::Transactions(self.transactions()),
            payload => payload,
        }
    }

    pub fn transactions(&self) -> usize {
        self.commands.iter().map(|sent| if let Payload::Transactions(count) = sent.payload { count } else { 0 }).sum()
    }

    /// The earliest time for the next commit. `None` if it must wait for an outcome.
    pub fn next_send_at(&self) -> Option<Instant> {
        let Some(last) = self.commands.back() else { return Some(Instant::ZERO) };
        // An outcome that is still here is not processed yet. It may be a refusal, which a further commit would share.
        let may_follow = self.may_be_followed && self.commands.iter().all(|sent| sent.outcome.is_none());
        let interval = SEND_INTERVAL_MIN.max(self.round_trip / COMMANDS_MAX as u32);
        let has_room = self.commands.len() < COMMANDS_MAX;
        if may_follow && has_room { Some(last.at + interval) } else { None }
    }

    pub fn push(&mut self, now: Instant, serial: u64, payload: Payload, may_be_followed: bool) {
        let has_predecessor = !self.is_empty();
        sometimes_if(has_predecessor, Situation::CommitsOverlapped);
        self.commands.push_back(SentCommand { serial, at: now, payload, has_predecessor, outcome: None });
        self.may_be_followed = may_be_followed;
    }

    /// Records an outcome. A verdict of the ledger is final, and replaces a failure that is not processed yet.
    pub fn on_outcome(&mut self, serial: u64, outcome: CommandOutcome) {
        let is_undecided = |sent: &&mut SentCommand| {
            sent.serial == serial && matches!(sent.outcome, None | Some(CommandOutcome::Failed(_)))
        };
        if let Some(sent) = self.commands.iter_mut().find(is_undecided) {
            sent.outcome = Some(outcome);
        }
    }

    /// Removes the oldest command, if it has an outcome. Unless it is accepted, all later commands are removed too,
    /// because they build on it. The returned payload then covers them all.
    pub fn poll_outcome(&mut self, now: Instant) -> Option<(SentCommand, CommandOutcome)> {
        let first = self.commands.front()?;
        let outcomes = || self.commands.iter().map(|sent| &sent.outcome);
        let outcome = match first.outcome.clone()? {
            CommandOutcome::Accepted => {
                self.round_trip = now.since(first.at);
                return Some((self.commands.pop_front()?, CommandOutcome::Accepted));
            }
            // Wait until all later commands are refused, too. If this commit were sent again now, an old copy of a
            // later one could be accepted behind it, while this process counts that one as unsent.
            CommandOutcome::Refused if first.has_predecessor && outcomes().any(Option::is_none) => return None,
            CommandOutcome::Refused
                if first.has_predecessor && outcomes().all(|outcome| *outcome == Some(CommandOutcome::Refused)) =>
            {
                CommandOutcome::OutOfOrder
            }
            outcome => outcome,
        };
        let payload = self.payload();
        Some((SentCommand { payload, ..self.commands.drain(..).next()? }, outcome))
    }
}

#[cfg(test)]
mod tests {
    use super::CommandOutcome::*;
    use super::*;

    #[test]
    fn ends_count_in_the_order_of_sending() {
        let lost = || Failed(PageError::Unknown(String::new()));
        for (outcomes, expected) in [
            (vec![(1, Accepted), (2, Accepted)], vec![(1, Accepted), (1, Accepted)]),
            (vec![(1, Refused)], vec![(3, Refused)]),
            (vec![(2, Accepted), (1, lost())], vec![(3, lost())]),
            (vec![(2, lost()), (1, Accepted)], vec![(1, Accepted), (2, lost())]),
            (vec![(2, Refused), (1, Accepted)], vec![(1, Accepted)]),
            (vec![(2, Refused), (2, lost()), (1, Accepted), (3, Refused)], vec![(1, Accepted), (2, OutOfOrder)]),
            (vec![(2, Refused), (1, Accepted), (3, lost())], vec![(1, Accepted), (2, Refused)]),
        ] {
            let (mut in_flight, mut found) = (InFlight::default(), Vec::new());
            (1..=3).for_each(|serial| in_flight.push(Instant::ZERO, serial, Payload::Transactions(1), true));
            for (serial, outcome) in outcomes.clone() {
                in_flight.on_outcome(serial, outcome);
                while let Some((SentCommand { payload: Payload::Transactions(count), .. }, outcome)) =
                    in_flight.poll_outcome(Instant::ZERO)
                {
                    found.push((count, outcome));
                }
            }
            assert_eq!(found, expected, "{outcomes:?}");
        }
    }

    #[cfg(feature = "mutants")]
    #[test]
    #[should_panic(expected = "assertion")]
    fn the_mutant_that_forgets_later_commits_is_caught() {
        use slimcluster_core::base::mutants::{Mutant, plant};
        let _planted = plant(Some(Mutant::LaterCommitNotCommitted));
        ends_count_in_the_order_of_sending();
    }
}
