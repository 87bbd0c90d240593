//! Writes the log entries that a process needs before it can submit commands, and repeats them until they are applied.
//!
//! * An *announcement* says, for one state machine, which commands this build can read. The replicas reject a command
//!   that some node cannot read, which makes rolling upgrades safe.
//! * A *session* lets the replicas detect retried commands of this process (thesis 6.3).
//!
//! A *forward* is the numbered message that takes an entry to the leader. An announcement is a `MachineEntry`. Without
//! `readable`, it says that this build lacks the state machine.

use std::time::Duration;

use bytes::Bytes;

use super::proposals::Proposals;
use crate::base::sorted::VecMap;
use crate::context::Context;
use crate::group::state::{ASK_AGAIN_AFTER, State};
use crate::log::format::FORMAT_RAISED;
use crate::machine::{BUILT_IN, MachineEntry, REGISTERS_WITHIN, SessionEntry};
use crate::wire::message::ForwardOutcome;
use crate::{Instant, RunKind};

/// An appended entry is usually applied within this time.
const APPLIED_WITHIN: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Registration {
    session: Option<SentEntry>,
    /// The entries about this build that the log still lacks.
    unannounced: Vec<(MachineEntry, Option<SentEntry>)>,
    /// One of them announces the built-in state machine.
    lacks_built_in: bool,
}

/// An entry that was sent to the present leader.
#[derive(Clone, Copy, Debug)]
struct SentEntry {
    at: Instant,
    forward: u64,
    /// The entry is in the leader's log.
    is_appended: bool,
}

impl SentEntry {
    /// When to ask again. An appended entry has no effect if this node is not in the configuration at that index.
    fn next(self) -> Instant {
        self.at + if self.is_appended { APPLIED_WITHIN } else { ASK_AGAIN_AFTER }
    }
}

impl Registration {
    /// Whether the log says which commands this build can read.
    pub(crate) fn is_announced(&self) -> bool {
        // Two kinds of entries need not be awaited: those about a state machine that this build lacks, and those that
        // only repeat an announcement to raise the format version.
        self.unannounced.iter().all(|(entry, _)| entry.readable.is_none() || entry.format > Some(FORMAT_RAISED))
    }

    /// The state machine host has found that the log lacks these entries.
    pub(crate) fn on_unannounced(&mut self, entries: Vec<MachineEntry>) {
        let before = std::mem::take(&mut self.unannounced);
        // Each state machine has at most one entry.
        let before: VecMap<&str, _> = before.iter().map(|known| (known.0.name.as_str(), known)).collect();
        self.lacks_built_in = entries.iter().any(is_built_in);
        for entry in entries {
            // An entry that was already sent keeps that state, so that it is not sent again at once.
            let asked = match before.get(entry.name.as_str()) {
                Some((known, asked)) if *known == entry => *asked,
                _ => None,
            };
            self.unannounced.push((entry, asked));
        }
    }

    pub(crate) fn on_session_opened(&mut self) {
        self.session = None;
    }

    /// Only the previous leader got the entries, so all of them are due again.
    pub(crate) fn on_leader_changed(&mut self) {
        self.all_sent().for_each(|asked| *asked = None);
    }

    pub(crate) fn on_answer(&mut self, forward: u64, outcome: ForwardOutcome) {
        for asked in self.all_sent().flatten().filter(|asked| asked.forward == forward) {
            asked.is_appended = outcome == ForwardOutcome::Appended;
        }
    }

    /// Takes the next entry that is due, with the number of its forward.
    pub(crate) fn poll_entry(
        &mut self,
        cx: &Context,
        state: &State,
        proposals: &mut Proposals,
    ) -> Option<(u64, RunKind, Bytes)> {
        let is_due = |asked: &Option<SentEntry>| asked.is_none_or(|asked| asked.next() <= cx.now());
        let (asked, kind, payload) = if self.wants_session(proposals) && is_due(&self.session) {
            let entry = SessionEntry::Open { node: cx.id(), generation: cx.identity().generation };
            (&mut self.session, RunKind::Session, entry.encode())
        } else {
            let may_go = |entry| self.announces_from(entry, state).is_some_and(|from| from <= cx.now());
            let at = self.unannounced.iter().position(|(entry, asked)| may_go(entry) && is_due(asked))?;
            let (entry, asked) = &mut self.unannounced[at];
            // The first announcement after a recovery must ask for this version, which gives the log a new offset for
            // ids and fencing tokens (rule 50).
            let format = entry.format.or(state.awaits_recovery_base.then_some(FORMAT_RAISED));
            (asked, RunKind::Machine, MachineEntry { format, ..entry.clone() }.encode())
        };
        let forward = proposals.next_forward();
        *asked = Some(SentEntry { at: cx.now(), forward, is_appended: false });
        Some((forward, kind, payload))
    }

    /// When [`Registration::poll_entry`] has another entry. Both functions must use the same conditions. Otherwise the
    /// node would wake again and again for nothing.
    pub(crate) fn poll_timeout(&self, cx: &Context, state: &State, proposals: &Proposals) -> Option<Instant> {
        if self.session.is_none() && self.unannounced.is_empty() {
            return None;
        }
        let session = self.session.filter(|_| self.wants_session(proposals)).map(SentEntry::next);
        let due = |(entry, asked): &(MachineEntry, Option<SentEntry>)| {
            self.announces_from(entry, state).map(|from| asked.map_or(from, SentEntry::next))
        };
        self.unannounced.iter().filter_map(due).chain(session).min().filter(|_| state.reachable_leader(cx).is_some())
    }

    /// Commands need a session. The replicas must know this build before they get its commands.
    fn wants_session(&self, proposals: &Proposals) -> bool {
        proposals.wants_session() && self.is_announced()
    }

    /// When this node may announce `entry`. Before it has caught up, the log may already say the same. It says that it
    /// lacks a state machine only when the application had time to attach it. The library's built-in state machine
    /// comes first: if the process then crashes, the other nodes do not wait for the state machines of its application.
    fn announces_from(&self, entry: &MachineEntry, state: &State) -> Option<Instant> {
        if self.lacks_built_in && !is_built_in(entry) {
            return None;
        }
        let caught_up_at = state.caught_up_at?;
        // The application has `REGISTERS_WITHIN` (10 s) to attach the state machine.
        Some(if entry.readable.is_some() { caught_up_at } else { caught_up_at + REGISTERS_WITHIN })
    }

    fn all_sent(&mut self) -> impl Iterator<Item = &mut Option<SentEntry>> {
        self.unannounced.iter_mut().map(|(_, asked)| asked).chain([&mut self.session])
    }
}

fn is_built_in(entry: &MachineEntry) -> bool {
    entry.name == BUILT_IN && entry.readable.is_some()
}
