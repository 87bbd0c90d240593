//! The tenure of a leader: the time in which it may run the application's leader tasks.
//!
//! A leader cannot know whether the others have already elected another one. The limits of its tenure make sure that at
//! most one node has a tenure, even if their clocks run up to 20 % too fast or too slow:
//!
//! * A tenure ends one `election_timeout_max` after the beginning of the last round of messages that a quorum answered.
//!   One voter of that quorum also voted for the successor, after its answer. So the round began before the election.
//! * The successor waits one and a half times as long after its election. It need not wait if the leader before it has
//!   resigned after the end of its tenure.
//!
//! The end is final: the leader steps down, although a late answer may show that it still leads.

use std::time::Duration;

use super::io::{Output, Tenure};
use super::node::Node;
use crate::mutants::mutant;
use crate::raft::{self, Leadership, Raft};
use crate::situations::{Situation, sometimes};
use crate::{Index, Instant, Term};

/// How long the tasks of a stopping leader may take to end in order.
const TASKS_END_WITHIN: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct Tenures {
    /// The application has tasks for the leader.
    pub(super) is_wanted: bool,
    current: Option<Tenure>,
    /// The term of the last tenure that this node has ended in order.
    pub(super) ended: Option<Term>,
    /// The first entry of the latest leader, and the longest tenure of the leaders before it.
    pub(super) opened: Option<(Index, Duration)>,
    /// When a stopping leader ends its tenure, although tasks still run.
    ends_by: Option<Instant>,
    /// All tasks of a stopping leader have ended.
    pub(super) has_no_tasks: bool,
}

impl Tenures {
    /// The host could not make the tenure longer in time, so a task may have seen the end.
    pub(super) fn lose(&mut self) {
        self.current.iter_mut().for_each(|current| current.until = Instant::ZERO);
    }

    pub(super) fn is_ending(&self) -> bool {
        self.current.is_some_and(|current| current.is_ending)
    }
}

impl Node {
    pub(super) fn look_after_tenure(&mut self) {
        let next = self.next_tenure();
        let before = std::mem::replace(&mut self.tenures.current, next);
        if before == next {
            return;
        }
        self.outputs.push_back(Output::Tenure(next));
        if before.is_none() {
            sometimes(Situation::TenureBegan);
            (self.tenures.ends_by, self.tenures.has_no_tasks) = (None, false);
        }
        let Some(before) = before.filter(|_| next.is_none()) else { return };
        let leadership = self.raft.as_ref().and_then(Raft::leadership);
        if leadership.is_some_and(|leadership| leadership.opening == before.token) {
            sometimes(Situation::TenureRanOut);
            self.feed_raft(raft::Input::Resign { is_final: false });
        }
    }

    fn next_tenure(&self) -> Option<Tenure> {
        let raft = self.raft.as_ref()?;
        let Leadership { opening, heard, .. } = raft.leadership()?;
        let until = heard? + raft.options().election_timeout_max;
        let has_ended = |current: Tenure| current.until <= self.now && !(mutant!(TenureRevived) && self.now < until);
        match self.tenures.current {
            // A task may have seen the end. Or this node has lost the leadership and won it again.
            Some(current) if has_ended(current) || current.token != opening => None,
            Some(current) => Some(Tenure { until: until.max(current.until), is_ending: self.ends_tenure(), ..current }),
            None => {
                let may_begin = self.tenure_begins()? <= self.now && self.now < until && !self.ends_tenure();
                may_begin.then_some(Tenure { term: raft.term(), token: opening, until, is_ending: false })
            }
        }
    }

    /// When this leader may begin its tenure. `None` if it does not lead, or has not applied its first entry.
    fn tenure_begins(&self) -> Option<Instant> {
        let raft = self.raft.as_ref().filter(|_| self.tenures.is_wanted)?;
        let Leadership { opening, elected, .. } = raft.leadership()?;
        let (_, before) = self.tenures.opened.filter(|(opened, _)| *opened == opening)?;
        if before.is_zero() || mutant!(TenureAtOnce) {
            return Some(elected);
        }
        let longest = before.max(raft.options().election_timeout_max);
        // The eighth is for clocks with coarse ticks.
        Some(elected + longest * 3 / 2 + longest / 8)
    }

    pub(super) fn next_tenure_change(&self) -> Option<Instant> {
        match self.tenures.current {
            Some(current) => Some(self.tenures.ends_by.map_or(current.until, |by| by.min(current.until))),
            None => self.tenure_begins().filter(|begins| *begins > self.now),
        }
    }

    fn ends_tenure(&self) -> bool {
        self.stopping.is_some() || self.is_handing_over()
    }

    /// Ends the tenure of a leader that stops or hands over. Returns false while tasks still run.
    pub(super) fn has_ended_tenure(&mut self) -> bool {
        let Some(current) = self.tenures.current else { return true };
        let ends_by = *self.tenures.ends_by.get_or_insert(self.now + TASKS_END_WITHIN);
        let has_no_tasks = self.tenures.has_no_tasks;
        if current.until > self.now && ends_by > self.now && !has_no_tasks {
            return false;
        }
        (self.tenures.current, self.tenures.ended) = (None, Some(current.term));
        self.outputs.push_back(Output::Tenure(None));
        // If a task does not end, the successor must wait as after a crash.
        self.raft.iter_mut().filter(|_| has_no_tasks).for_each(Raft::end_tenure);
        true
    }
}
