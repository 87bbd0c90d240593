//! Moves a snapshot to a node that needs entries which the leader has forgotten.
//!
//! The leader offers its newest snapshot. The other node pulls it, and stores each piece before it asks for the next
//! one. So the leader needs neither a window nor a timer. After an interruption, the leader offers the same snapshot
//! again, although it may have a newer one by now, and the transfer continues where it stopped.

use std::time::Duration;

use bytes::Bytes;

use super::io::{self, Lane, Output};
use super::message::PeerMessage;
use super::node::{Node, SNAPSHOTS};
use super::problem::{Problem, ProblemKind};
use super::warnings::Subject;
use crate::mutants::mutant;
use crate::raft::Raft;
use crate::situations::{Situation, sometimes};
use crate::snapshots::{PIECE_BYTES, Received};
use crate::sorted::VecMap;
use crate::storage::{Baseline, StorageError};
use crate::{Index, Instant, NodeId};

/// If a piece takes longer than this, its sender is gone or a message was lost. The next offer continues the transfer.
const PIECE_WITHIN: Duration = Duration::from_secs(5);
/// A peer that asks for no piece for this time has probably failed permanently. A restart takes less time.
const CONTINUES_WITHIN: Duration = Duration::from_secs(60);
/// The pause before the snapshot of a converted log is tried again. Each attempt may hold up apply.
const CONVERTED_AGAIN_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Transfers {
    receiving: Option<Receiving>,
    sending: VecMap<NodeId, Sending>,
}

#[derive(Debug)]
struct Receiving {
    from: NodeId,
    baseline: Baseline,
    /// The pieces that are stored.
    pieces: u64,
    /// The pieces of the whole snapshot. 0 until the first one arrives.
    of: u64,
    /// The piece that the sender was asked for.
    asked: Option<u64>,
    /// Since when this node waits for the sender. `None` while it stores a piece or keeps the snapshot.
    waits_since: Option<Instant>,
}

#[derive(Debug)]
struct Sending {
    index: Index,
    asked: Instant,
    /// The storage reads a piece for this peer.
    is_reading: bool,
}

impl Transfers {
    pub(super) fn progress(&self) -> Option<io::Receiving> {
        let bytes = |pieces: u64| pieces.saturating_mul(PIECE_BYTES as u64);
        let receiving = self.receiving.as_ref().filter(|receiving| receiving.of > 0)?;
        let index = receiving.baseline.last.index;
        Some(io::Receiving { index, bytes: bytes(receiving.pieces), of: bytes(receiving.of) })
    }

    pub(super) fn is_receiving(&self) -> bool {
        self.receiving.is_some()
    }

    /// Whether a peer has begun to receive the snapshot at `index`, and may continue.
    pub(super) fn is_sending(&self, index: Index, now: Instant) -> bool {
        self.sending.values().any(|sending| sending.index == index && now.since(sending.asked) < CONTINUES_WITHIN)
    }

    /// The log up to `index` is gone. A peer with an earlier snapshot could not continue.
    pub(super) fn forget_before(&mut self, index: Index) {
        self.sending.retain(|_, sending| sending.index >= index);
    }
}

impl Node {
    pub(super) fn offer_snapshot(&mut self, to: NodeId) {
        let begun = self.transfers.sending.get(&to).map(|sending| sending.index);
        let begun = self.kept.iter().find(|kept| Some(kept.last.index) == begun);
        if let Some(baseline) = begun.or(self.kept.back()).cloned() {
            self.links.send(to, Lane::Control, &PeerMessage::SnapshotOffer { group: self.group, baseline });
        }
    }

    pub(super) fn on_snapshot_offer(&mut self, from: NodeId, baseline: Baseline) {
        if self.leader.is_none_or(|leader| leader.id != from) {
            return self.count_drop("a snapshot of a node that does not lead");
        }
        let goes_on = self.transfers.receiving.as_ref().is_some_and(|Receiving { from, waits_since, .. }| {
            waits_since.is_none_or(|at| self.now.since(at) < PIECE_WITHIN && self.links.is_up(*from))
        });
        if !goes_on && !self.has_committed(baseline.last.index) {
            self.outputs.push_back(Output::Receive { index: baseline.last.index, piece: None });
            self.transfers.receiving =
                Some(Receiving { from, baseline, pieces: 0, of: 0, asked: None, waits_since: None });
        }
    }

    fn has_committed(&self, index: Index) -> bool {
        self.raft.as_ref().is_none_or(|raft| raft.commit_index() >= index)
    }

    /// Asks for the next piece, or keeps the snapshot if it is complete.
    pub(super) fn on_received(&mut self, index: Index, received: Result<Received, String>) {
        let is_over = self.has_committed(index);
        let Some(receiving) = &mut self.transfers.receiving else { return };
        if receiving.baseline.last.index != index {
            return;
        }
        if is_over {
            // Meanwhile the entries have arrived one by one.
            self.transfers.receiving = None;
            return;
        }
        if let Ok(received) = &received {
            receiving.pieces = received.pieces;
        }
        match received {
            Ok(Received { is_complete: true, .. }) => {
                self.outputs.push_back(Output::KeepSnapshot(receiving.baseline.clone()));
            }
            Ok(Received { pieces: piece, .. }) => {
                if receiving.of == 0 && piece > 0 {
                    sometimes(Situation::TransferContinued);
                }
                (receiving.asked, receiving.waits_since) = (Some(piece), Some(self.now));
                let (group, from) = (self.group, receiving.from);
                self.links.send(from, Lane::Control, &PeerMessage::SnapshotRequest { group, index, piece });
            }
            Err(reason) => {
                // An offer after a pause tries again.
                receiving.waits_since = Some(self.now);
                let text = format!("the snapshot at {index} from another node is not stored: {reason}");
                self.warn_of(Subject::Snapshot, text);
            }
        }
    }

    pub(super) fn on_snapshot_request(&mut self, from: NodeId, index: Index, piece: u64) {
        if !self.raft.as_ref().is_some_and(|raft| raft.configuration().contains(from)) {
            return self.count_drop("a request for a snapshot from outside the configuration");
        }
        let before = self.transfers.sending.insert(from, Sending { index, asked: self.now, is_reading: true });
        if before.is_some_and(|before| before.is_reading) {
            return self.count_drop("a request for a second piece of a snapshot at the same time");
        }
        self.outputs.push_back(Output::ReadPiece { to: from, index, piece });
    }

    pub(super) fn on_piece_read(
        &mut self,
        to: NodeId,
        index: Index,
        piece: u64,
        read: Result<(Bytes, u64), StorageError>,
    ) {
        if let Some(sending) = self.transfers.sending.get_mut(&to) {
            sending.is_reading = false;
        }
        match read {
            Ok((bytes, of)) => {
                let group = self.group;
                self.links.send(to, Lane::Log, &PeerMessage::SnapshotPiece { group, index, piece, of, bytes });
            }
            // The peer asks again.
            Err(StorageError::Full(_)) => {}
            // A damaged snapshot is not offered again.
            Err(StorageError::Failed(reason)) if self.kept.iter().any(|kept| kept.last.index == index) => {
                self.kept.retain(|kept| kept.last.index != index);
                self.warn_of(Subject::Snapshot, format!("the snapshot at {index} cannot be sent: {reason}"));
                self.outputs.push_back(Output::TakeSnapshot { damaged: Some(index) });
            }
            // Newer snapshots have replaced this one.
            Err(StorageError::Failed(_)) => {}
        }
    }

    pub(super) fn on_snapshot_piece(&mut self, from: NodeId, index: Index, piece: u64, of: u64, bytes: Bytes) {
        let Some(receiving) = &mut self.transfers.receiving else { return };
        let place = (receiving.from, receiving.baseline.last.index, receiving.asked);
        if place == (from, index, Some(piece)) {
            (receiving.asked, receiving.waits_since) = (None, None);
            receiving.of = of;
            self.outputs.push_back(Output::Receive { index, piece: Some((piece, bytes)) });
        }
    }

    /// A snapshot was not written or not kept.
    pub(super) fn on_snapshot_lost(&mut self, reason: String) {
        // If it came from another node, the next offer tries again.
        self.transfers.receiving = None;
        if self.lacks_converted_snapshot() {
            self.next_demand.get_or_insert(self.now + CONVERTED_AGAIN_AFTER);
        }
        self.warn_of_problem(Subject::Snapshot, Problem::new(ProblemKind::SnapshotFailed, reason));
    }

    /// The storage has kept a snapshot. If it came from another node, this node continues with it.
    pub(super) fn on_snapshot_kept(&mut self, baseline: Baseline) {
        // Raft may have entries ready to apply. They come before the new state, not after it.
        self.drain_parts();
        self.health.forget(ProblemKind::SnapshotFailed);
        if self.raft.as_mut().is_some_and(|raft: &mut Raft| raft.begin_after(&baseline)) {
            sometimes(Situation::SnapshotInstalled);
            if !mutant!(StateNotReplaced) {
                self.outputs.push_back(Output::Restore(baseline.clone()));
            }
            // The log after earlier snapshots is gone.
            self.kept.clear();
        }
        self.transfers.receiving.take_if(|receiving| receiving.baseline == baseline);
        self.snapshot.take_if(|older| older.last <= baseline.last);
        if self.kept.back().is_none_or(|newest| newest.last < baseline.last) {
            self.kept.push_back(baseline);
        }
        if self.kept.len() > SNAPSHOTS {
            self.kept.pop_front();
        }
    }
}
