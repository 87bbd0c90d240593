//! Decides when a leader tells its followers of a new commit index: at once, or piggybacked on the next entries.
//!
//! Every AppendEntries carries the commit index. While the leader's own application sends commands back to back, the
//! index waits up to 1 ms for the next command. That saves a third of all messages. Otherwise it is sent at once,
//! because the followers cannot apply an entry before they know that it is committed.

use std::time::Duration;

use crate::base::situations::{Situation, sometimes};
use crate::{Index, Instant};

/// A command that comes this soon after a commit is probably followed by another one.
const PAUSE_MAX: Duration = Duration::from_micros(500);
/// The commit index waits at most this long for a command.
const WAIT_MAX: Duration = Duration::from_millis(1);

#[derive(Debug, Default)]
pub(super) struct CommitNotifier {
    /// The highest commit index that is worth a message of its own.
    urgent: Index,
    /// The last entry of the log at the last poll.
    last: Index,
    committed_at: Option<Instant>,
    /// The last command came right after a commit, so the next one probably will, too.
    expects_command: bool,
    /// When the waiting commit index must be sent alone.
    due: Option<Instant>,
}

impl CommitNotifier {
    pub(super) fn on_commit(&mut self, now: Instant) {
        self.committed_at = Some(now);
    }

    pub(super) fn on_own_command(&mut self, now: Instant) {
        self.expects_command = self.committed_at.is_some_and(|at| now.since(at) < PAUSE_MAX);
    }

    /// The reads of a peer wait for this commit index.
    pub(super) fn on_read(&mut self, commit: Index) {
        self.urgent = commit;
        self.due = None;
    }

    /// No further command will come, so the commit index must not wait for one.
    pub(super) fn on_resign(&mut self) {
        self.expects_command = false;
    }

    /// Returns the commit index that the peers must get now. `configured` is the entry of the latest configuration,
    /// whose commit never waits.
    pub(super) fn poll(&mut self, now: Instant, commit: Index, last: Index, configured: Index) -> Index {
        // No command has come in time, so stop waiting for one.
        if self.due.is_some_and(|due| due <= now) {
            sometimes(Situation::CommitNewsWaitedInVain);
            self.expects_command = false;
        }
        let has_appended = std::mem::replace(&mut self.last, last) != last;
        // New entries carry the commit index at no cost. With `configured > urgent`, the peers have not been told yet
        // that the latest configuration is committed.
        if has_appended || !self.expects_command || configured > self.urgent {
            self.urgent = commit;
            self.due = None;
        } else if commit > self.urgent {
            self.due.get_or_insert(now + WAIT_MAX);
        }
        self.urgent
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(micros: u64) -> Instant {
        Instant::ZERO + Duration::from_micros(micros)
    }

    /// Entry 2 is a command that came `pause` after the commit of entry 1, and is committed at 5,000 µs.
    fn after_pause(pause: u64) -> CommitNotifier {
        let mut commit_notifier = CommitNotifier::default();
        commit_notifier.on_commit(at(0));
        commit_notifier.on_own_command(at(pause));
        assert_eq!(commit_notifier.poll(at(pause), Index(1), Index(2), Index(1)), Index(1));
        commit_notifier.on_commit(at(5_000));
        commit_notifier
    }

    #[test]
    fn the_commit_index_of_a_lone_command_or_a_configuration_goes_at_once() {
        assert_eq!(after_pause(500).poll(at(5_000), Index(2), Index(2), Index(1)), Index(2));
        assert_eq!(after_pause(100).poll(at(5_000), Index(2), Index(2), Index(2)), Index(2));
    }

    #[test]
    fn the_commit_index_goes_with_the_next_command() {
        let mut commit_notifier = after_pause(100);
        assert_eq!(commit_notifier.poll(at(5_000), Index(2), Index(2), Index(1)), Index(1));
        assert_eq!(
            (commit_notifier.poll(at(5_100), Index(2), Index(3), Index(1)), commit_notifier.deadline()),
            (Index(2), None)
        );
    }

    #[test]
    fn the_commit_index_waits_in_vain_only_once() {
        let mut commit_notifier = after_pause(100);
        commit_notifier.poll(at(5_000), Index(2), Index(2), Index(1));
        assert_eq!(commit_notifier.deadline(), Some(at(6_000)));
        assert_eq!(commit_notifier.poll(at(6_000), Index(2), Index(2), Index(1)), Index(2));
        // A peer has forwarded entry 3.
        commit_notifier.poll(at(7_000), Index(2), Index(3), Index(1));
        assert_eq!(commit_notifier.poll(at(8_000), Index(3), Index(3), Index(1)), Index(3));
    }
}
