//! The *tenure* of a leader: a lease for running the application's leader tasks, which must run on one node at a time.
//!
//! A leader cannot know whether the others have already elected another one. The limits of its tenure make sure that at
//! most one node has a tenure, even if their clocks run up to 20 % too fast or too slow:
//!
//! * A tenure ends one `election_timeout_max` after the beginning of the last round of messages that a quorum answered.
//!   One voter of that quorum also voted for the successor, after its answer. So the round began before the election.
//! * The successor waits one and a half times as long after its election. It need not wait if the leader before it has
//!   resigned after the end of its tenure.
//!
//! If the round trips are too long for that, the leader states a longer time in the log.
//!
//! The end is final: the leader steps down, although a late answer may show that it still leads.
//!
//! The *host* is the driver, which starts and stops the tasks. A *round* is one numbered heartbeat to the peers.

use std::time::Duration;

use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes};
use crate::context::Context;
use crate::group::state::State;
use crate::io::{Output, Tenure};
use crate::raft::{self, Leadership, Raft};
use crate::{Index, Instant, Term};

/// How long the tasks of a stopping leader may take to end in order.
const TASKS_END_WITHIN: Duration = Duration::from_secs(3);
const EXPIRED_WARNING: &str = "this node resigns, because no majority has confirmed it in time for its leader \
    tasks. If that repeats, give the nodes more processor time, or raise the election timeout";

#[derive(Debug, Default)]
pub(crate) struct Tenures {
    /// The application has tasks for the leader.
    is_wanted: bool,
    current: Option<Tenure>,
    /// The term of the last tenure that this node has ended in order.
    ended: Option<Term>,
    /// The last applied entry in which a leader stated the length of its tenure, and how long the tenure of an earlier
    /// leader may still last. That time is zero after an orderly transfer.
    opened: Option<(Index, Duration)>,
    /// When a stopping leader ends its tenure, although tasks still run.
    ends_by: Option<Instant>,
    /// All tasks of a stopping leader have ended.
    has_no_tasks: bool,
}

impl Tenures {
    /// The application has tasks for the leader from now on.
    pub(crate) fn want(&mut self) {
        self.is_wanted = true;
    }

    pub(crate) fn on_tasks_ended(&mut self) {
        self.has_no_tasks = self.current.is_some_and(|current| current.is_ending);
    }

    /// The extension of the tenure has reached the host too late, so a task may already have seen the end.
    pub(crate) fn lose(&mut self) {
        self.current.iter_mut().for_each(|current| current.until = Instant::ZERO);
    }

    /// The first entry of a leader may have been applied. It states the longest tenure of the leaders before it.
    pub(crate) fn on_applied(&mut self, opened: Option<(Index, Duration)>) {
        self.opened = opened.or(self.opened);
    }

    /// Begins the tenure, makes it longer, or ends it. `may_begin` is false while this node's clock is wrong.
    /// `is_ending`: the node stops, or transfers the leadership.
    pub(crate) fn update(&mut self, cx: &mut Context, state: &mut State, may_begin: bool, is_ending: bool) {
        if self.current.is_none() && !may_begin {
            return;
        }
        let next = self.next(cx.now(), state, is_ending);
        let before = std::mem::replace(&mut self.current, next);
        if before == next {
            return;
        }
        cx.output(Output::Tenure(next));
        if before.is_none() {
            sometimes(Situation::TenureBegan);
            self.ends_by = None;
            self.has_no_tasks = false;
        }
        // If the tenure has expired while this node still leads, it resigns. A second tenure in the same term would
        // have the same fencing token.
        let (Some(before), None) = (before, next) else { return };
        if state.raft.as_ref().is_some_and(|raft| raft.leadership().is_some() && raft.term() == before.term) {
            sometimes(Situation::TenureRanOut);
            cx.warn(EXPIRED_WARNING.to_owned());
            state.feed(cx.now(), raft::Input::Resign { is_final: false });
        }
    }

    /// The tenure that this node has from now on, if any.
    fn next(&self, now: Instant, state: &State, is_ending: bool) -> Option<Tenure> {
        let raft = state.raft.as_ref()?;
        let Leadership { opening: first_entry, heard: answered_round_began, tenure, .. } = raft.leadership()?;
        let until = answered_round_began? + tenure;
        let has_ended = |current: Tenure| current.until <= now && !(mutant!(TenureRevived) && now < until);
        match self.current {
            // A task may have seen the end. Or this node has lost the leadership and won it again.
            Some(current) if has_ended(current) || current.term != raft.term() => None,
            Some(current) => Some(Tenure { until: until.max(current.until), is_ending, ..current }),
            None => {
                let may_begin =
                    self.earliest_begin(raft)? <= now && now < until && !is_ending && !state.awaits_recovery_base;
                // After a recovery, an offset keeps the fencing tokens above the lost ones (rule 50). The tenure waits
                // until that offset is known.
                let token = Index(state.builds.era.base + first_entry.0);
                may_begin.then_some(Tenure { term: raft.term(), token, until, is_ending: false })
            }
        }
    }

    /// When this leader may begin its tenure. `None` if it does not lead, or has not applied its first entry.
    fn earliest_begin(&self, raft: &Raft) -> Option<Instant> {
        if !self.is_wanted {
            return None;
        }
        // The length of an earlier tenure counts only if this leader's own entry stated it.
        let (stated_in, earlier_tenure) = self.opened?;
        let Leadership { elected, .. } = raft.leadership().filter(|leadership| leadership.opening <= stated_in)?;
        if earlier_tenure.is_zero() || mutant!(TenureAtOnce) {
            return Some(elected);
        }
        let longest = earlier_tenure.max(raft.options().election_timeout_max);
        // A margin of one eighth allows for clocks with a coarse resolution.
        Some(elected + longest * 3 / 2 + longest / 8)
    }

    pub(crate) fn poll_timeout(&self, now: Instant, state: &State) -> Option<Instant> {
        match self.current {
            Some(current) => Some(self.ends_by.map_or(current.until, |by| by.min(current.until))),
            None => self.earliest_begin(state.raft.as_ref()?).filter(|earliest_begin| *earliest_begin > now),
        }
    }

    /// Ends the tenure of a leader that stops or transfers the leadership. Returns false while tasks still run.
    pub(crate) fn end(&mut self, cx: &mut Context, state: &mut State) -> bool {
        let Some(current) = self.current else { return true };
        let ends_by = *self.ends_by.get_or_insert(cx.now() + TASKS_END_WITHIN);
        if current.until > cx.now() && ends_by > cx.now() && !self.has_no_tasks {
            return false;
        }
        self.current = None;
        self.ended = Some(current.term);
        cx.output(Output::Tenure(None));
        // If a task does not end, the successor must wait as after a crash.
        if self.has_no_tasks
            && let Some(raft) = &mut state.raft
        {
            // The resignation then tells the successor that it need not wait.
            raft.end_tenure();
        }
        true
    }

    pub(super) fn has_ended_in(&self, term: Term) -> bool {
        self.ended == Some(term)
    }
}
