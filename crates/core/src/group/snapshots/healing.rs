//! Repairs corruption in the old log segments and snapshots of a running node (rule 60).
//!
//! The state in memory is a sound copy of everything that was applied. So the node saves it as a new snapshot, and
//! frees the log before that one. It keeps its id and its vote, and needs no peer. A restart would be too late for
//! this: the node could then only start empty, as a new member.
//!
//! A snapshot that exists already does not suffice, although it may cover the damaged entries. It lies on the same
//! disk, nothing may have read it for hours, and it would be the only copy once the log is freed.

use std::sync::Arc;
use std::time::Duration;

use super::kept::KeptSnapshots;
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes};
use crate::context::Context;
use crate::group::state::State;
use crate::io::{Event, Output};
use crate::log::storage::LatentDamage;
use crate::{Index, Instant};

#[derive(Debug, Default)]
pub(crate) struct DamageHealer {
    /// The latest result of the storage's own verification.
    pub(crate) found: Option<LatentDamage>,
    /// The latest report about damage in this process, for people.
    pub(crate) report: Option<Arc<str>>,
    /// When the next snapshot may be requested, and the present backoff.
    next_demand: Instant,
    pause: Duration,
}

impl DamageHealer {
    /// Keeps [`State::damage`] up to date, and demands snapshots until it is gone. Needs no timer, because it runs with
    /// each health check.
    pub(crate) fn poll(&mut self, cx: &mut Context, state: &mut State, snapshots: &mut KeptSnapshots) {
        let Some(raft) = &state.raft else { return };
        // A peer may need the damaged entries before the verification has reached them.
        let unreadable = || Some(LatentDamage::new("old entries of the log cannot be read back", raft.unreadable()?));
        let Some(LatentDamage { reason, through }) = self.found.clone().or_else(unreadable) else {
            if let Some(reason) = state.damage.take() {
                self.on_repaired(cx, &reason);
            }
            return;
        };
        // A new snapshot must cover the entries up to `through`. With 0, the storage has repaired the damage by itself,
        // so it is only reported.
        if through == Index(0) {
            self.found = None;
            self.on_damaged(cx, &reason);
            return self.on_repaired(cx, &reason);
        }
        // No snapshot up to this entry may become the only copy of its entries.
        snapshots.suspect_through = through;
        if state.damage.is_none() {
            // New damage resets the backoff, so its first snapshot waits at most `PAUSE_MIN`.
            (self.pause, self.next_demand) = (Duration::ZERO, self.next_demand.min(cx.now() + PAUSE_MIN));
            self.on_damaged(cx, &reason);
        }
        state.damage = Some(reason);
        // Entries that are not applied may exist nowhere else, so they stay. A new leader may have cut some off.
        if state.applied >= through.min(raft.last().index) && cx.now() >= self.next_demand && !mutant!(DamageNotHealed)
        {
            self.pause = (2 * self.pause).clamp(PAUSE_MIN, PAUSE_MAX);
            self.next_demand = cx.now() + self.pause;
            // Naming the index forces the state machine host to write the snapshot again, even if no command has come
            // since the last one.
            cx.output(Output::TakeSnapshot { damaged: Some(state.applied) });
        }
    }

    fn on_damaged(&mut self, cx: &mut Context, reason: &str) {
        self.publish_report(cx, Event::Damaged, format!("{reason}. This node replaces the file from its memory"));
    }

    fn on_repaired(&mut self, cx: &mut Context, reason: &str) {
        sometimes(Situation::LatentDamageHealed);
        self.publish_report(
            cx,
            Event::Repaired,
            format!("this node is repaired, but check its disk. The reason was: {reason}"),
        );
    }

    fn publish_report(&mut self, cx: &mut Context, event: fn(String) -> Event, report: String) {
        self.report = Some(report.as_str().into());
        cx.event(event(report));
    }
}

/// The pause between two demands doubles. A snapshot may hold up commands, on a failing disk each one may be in vain,
/// and on a slow one each new snapshot would replace the last one before that is stored.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(160);
