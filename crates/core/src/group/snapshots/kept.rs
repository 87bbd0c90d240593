//! Snapshot retention and log compaction: when a snapshot becomes permanent, and how much of the log is then deleted.
//!
//! The state machine host *takes* a snapshot, which means that it writes the file. The storage then *keeps* it, so that
//! a restart begins with it. A node keeps two snapshots, and the log after the older one, in case the newer is damaged.
//!
//! One case needs an extra snapshot: release 0.1.0 encoded commands with Postcard. After such a log is *converted* to
//! MessagePack (`format.rs`), a snapshot must replace the old entries.

use std::collections::VecDeque;
use std::time::Duration;

use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes};
use crate::context::Context;
use crate::group::state::State;
use crate::io::Output;
use crate::log::format::LogFormat;
use crate::log::storage::Baseline;
use crate::raft::Raft;
use crate::{Index, Instant};

/// A storage keeps this many snapshots.
const KEPT_MAX: usize = 2;
const DEMAND_EVERY: Duration = Duration::from_secs(1);
/// The pause before the snapshot of a converted log is tried again. Each attempt may hold up apply.
const CONVERTED_AGAIN_AFTER: Duration = Duration::from_secs(10);

pub(crate) struct KeptSnapshots {
    /// The newest two snapshots in the storage, as far as known.
    kept: VecDeque<Baseline>,
    /// A snapshot that is written, but that the storage was not told to keep yet.
    taken: Option<Baseline>,
    /// When to demand the next snapshot: the storage is full, or the snapshot after the conversion has failed. A log at
    /// its limit does not grow, so no snapshot becomes due by itself.
    next_demand: Option<Instant>,
    /// The newest snapshot replaces damaged files, and the log before it is not freed yet.
    is_healing: bool,
    /// While there is damage: it may be in any snapshot up to this entry.
    pub(super) suspect_through: Index,
}

impl KeptSnapshots {
    pub(crate) fn new(kept: Vec<Baseline>) -> Self {
        KeptSnapshots {
            kept: kept.into(),
            taken: None,
            next_demand: None,
            is_healing: false,
            suspect_through: Index(0),
        }
    }

    pub(crate) fn newest(&self) -> Option<&Baseline> {
        self.kept.back()
    }

    pub(super) fn at(&self, index: Index) -> Option<&Baseline> {
        self.kept.iter().find(|kept| kept.last.index == index)
    }

    pub(super) fn forget_damaged(&mut self, index: Index) {
        self.kept.retain(|kept| kept.last.index != index);
    }

    /// A snapshot is written. During damage, it also replaces one at the same entry, which may be the damaged one.
    pub(crate) fn on_taken(&mut self, state: &State, baseline: Baseline) {
        // Meanwhile a newer one may have come from another node.
        let is_replaced =
            |newest: &Baseline| newest.last < baseline.last || state.damage.is_some() && newest.last == baseline.last;
        if self.newest().is_none_or(is_replaced) {
            self.taken = Some(baseline);
        }
    }

    /// A snapshot was not written or not kept.
    pub(crate) fn on_failed(&mut self, now: Instant, state: &State) {
        if self.lacks_snapshot_after_conversion(state) {
            self.next_demand.get_or_insert(now + CONVERTED_AGAIN_AFTER);
        }
    }

    pub(crate) fn on_storage_changed(&mut self, now: Instant, state: &State) {
        self.next_demand = (state.is_full() || self.lacks_snapshot_after_conversion(state)).then_some(now);
    }

    /// A snapshot counts only once the log is durable up to its last entry, because a restart needs both. It also waits
    /// while the older snapshot `is_sent` to a peer, because the storage would delete that one and the log after it.
    pub(crate) fn maybe_keep(&mut self, cx: &mut Context, state: &State, is_sent: impl FnOnce(Index) -> bool) {
        let Some(taken) = &self.taken else { return };
        let is_durable = taken.last.index <= state.raft.as_ref().map(Raft::durable_index).unwrap_or_default();
        let is_urgent = state.is_full() || state.damage.is_some();
        let is_needed = self.older().is_some_and(|older| is_sent(older.last.index)) && !is_urgent;
        cx.output_all(self.taken.take_if(|_| is_durable && !is_needed).map(Output::KeepSnapshot));
    }

    /// The log after the older of two snapshots stays, so that a damaged snapshot costs nothing. If the storage is
    /// full, only the log after the newest one stays. The same holds after damage, and until no Postcard command is
    /// left. Returns the last entry that is freed now.
    pub(crate) fn maybe_free_log(&mut self, cx: &mut Context, state: &mut State) -> Option<Index> {
        let older = self.older();
        // The log after the older snapshot would still have Postcard commands, because the conversion came later.
        let has_postcard =
            matches!(state.format, LogFormat::Converted { at } if older.is_none_or(|older| older.last.index < at));
        let covered = if state.is_full() || has_postcard || self.is_healing { self.newest() } else { older }?;
        let index = covered.last.index;
        // The damage may be in that snapshot, which must then not become the only copy of its entries. But a full
        // disk has no room for a new one, so it trusts a snapshot beyond the known damage.
        let is_trusted = self.is_healing || state.is_full() && index > self.suspect_through;
        if state.damage.is_some() && !is_trusted {
            return None;
        }
        let raft = state.raft.as_mut()?;
        // Entries that Raft has forgotten earlier may still lie in the damaged file.
        let frees_again = self.is_healing && index <= state.applied.min(raft.durable_index());
        if !raft.forget(covered) && !frees_again {
            return None;
        }
        cx.output(Output::FreeLog(covered.clone()));
        self.is_healing = false;
        Some(index)
    }

    /// The storage has kept a snapshot. If it came from another node, this node continues with it.
    pub(crate) fn on_kept(&mut self, cx: &mut Context, state: &mut State, baseline: Baseline) {
        // `begin_after` restarts the log after the snapshot, and returns true, only if the log lacks its last entry.
        if state.raft.as_mut().is_some_and(|raft| raft.begin_after(&baseline)) {
            sometimes(Situation::SnapshotInstalled);
            mutant!(StateNotReplaced skips cx.output(Output::Restore(baseline.clone())));
            // The log after earlier snapshots is gone.
            self.kept.clear();
            self.is_healing = false;
        } else if state.damage.is_some() {
            // The earlier snapshots may be damaged, so this one replaces them.
            self.kept.retain(|kept| kept.last > baseline.last);
            self.is_healing = true;
        }
        self.taken.take_if(|older| older.last <= baseline.last);
        if self.newest().is_none_or(|newest| newest.last < baseline.last) {
            self.kept.push_back(baseline);
        }
        if self.kept.len() > KEPT_MAX {
            self.kept.pop_front();
        }
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.next_demand
    }

    pub(crate) fn handle_timeout(&mut self, cx: &mut Context, state: &State) {
        if self.next_demand.is_some_and(|at| at <= cx.now()) {
            cx.output(Output::TakeSnapshot { damaged: None });
            self.next_demand = state.is_full().then(|| cx.now() + DEMAND_EVERY);
        }
    }

    fn older(&self) -> Option<&Baseline> {
        if self.kept.len() == KEPT_MAX { self.kept.front() } else { None }
    }

    /// Whether a restart would read the Postcard commands again, although the log is converted.
    fn lacks_snapshot_after_conversion(&self, state: &State) -> bool {
        matches!(state.format, LogFormat::Converted { at } if self.newest().is_none_or(|kept| kept.last.index < at))
    }
}
