//! The follower's side of a snapshot transfer (InstallSnapshot in the Raft paper).
//!
//! The leader offers a snapshot. This node then requests one piece at a time, and stores it before it asks for the
//! next. It first counts the pieces that it already has, so an interrupted transfer continues where it stopped.

use std::time::Duration;

use bytes::Bytes;

use crate::base::situations::{Situation, sometimes, sometimes_if};
use crate::context::Context;
use crate::group::state::State;
use crate::io::warnings::Subject;
use crate::io::{Lane, Output, Receiving};
use crate::log::snapshots::{PIECE_BYTES, Received};
use crate::log::storage::Baseline;
use crate::wire::message::PeerMessage;
use crate::{Index, Instant, NodeId};

/// If a piece takes longer than this, its sender is gone or a message was lost. The next offer continues the transfer.
const PIECE_WITHIN: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct SnapshotReceiver(Option<IncomingTransfer>);

#[derive(Debug)]
struct IncomingTransfer {
    from: NodeId,
    baseline: Baseline,
    /// The pieces that are stored.
    pieces: u64,
    /// The pieces of the whole snapshot. 0 until the first one arrives.
    of: u64,
    stage: ReceiveStage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReceiveStage {
    /// The host stores a piece, or counts those that it has.
    Storing,
    AwaitingPiece {
        piece: u64,
        since: Instant,
    },
    /// An on-disk state machine must first copy its files from a peer, or a piece was not stored.
    Paused {
        since: Instant,
    },
    /// The snapshot is complete, and the storage makes it permanent.
    Keeping,
}

impl SnapshotReceiver {
    pub(crate) fn is_receiving(&self) -> bool {
        self.0.is_some()
    }

    pub(crate) fn progress(&self) -> Option<Receiving> {
        let bytes = |pieces: u64| pieces.saturating_mul(PIECE_BYTES as u64);
        let transfer = self.0.as_ref().filter(|transfer| transfer.of > 0)?;
        Some(Receiving { index: transfer.baseline.last.index, bytes: bytes(transfer.pieces), of: bytes(transfer.of) })
    }

    pub(crate) fn on_offer(&mut self, cx: &mut Context, state: &State, from: NodeId, baseline: Baseline) {
        if !state.is_led_by(from) {
            return cx.count_drop("a snapshot of a node that does not lead");
        }
        // The leader repeats its offer until this node has caught up. An offer restarts only a stalled transfer.
        let is_progressing = self.0.as_ref().is_some_and(|transfer| match transfer.stage {
            ReceiveStage::Storing | ReceiveStage::Keeping => true,
            ReceiveStage::AwaitingPiece { since, .. } | ReceiveStage::Paused { since } => {
                cx.now().since(since) < PIECE_WITHIN && cx.links().is_up(transfer.from)
            }
        });
        if !is_progressing && !has_committed(state, baseline.last.index) {
            // Without a piece, this only asks how many pieces are stored already.
            cx.output(Output::Receive { index: baseline.last.index, piece: None });
            self.0 = Some(IncomingTransfer { from, baseline, pieces: 0, of: 0, stage: ReceiveStage::Storing });
        }
    }

    pub(crate) fn on_piece(&mut self, cx: &mut Context, from: NodeId, index: Index, piece: u64, of: u64, bytes: Bytes) {
        let Some(transfer) = &mut self.0 else { return };
        let is_awaited = matches!(transfer.stage, ReceiveStage::AwaitingPiece { piece: asked, .. } if asked == piece);
        if is_awaited && transfer.from == from && transfer.baseline.last.index == index {
            transfer.of = of;
            transfer.stage = ReceiveStage::Storing;
            cx.output(Output::Receive { index, piece: Some((piece, bytes)) });
        }
    }

    /// Asks for the next piece, or keeps the snapshot if it is complete.
    pub(crate) fn on_stored(
        &mut self,
        cx: &mut Context,
        state: &State,
        index: Index,
        stored: Result<Received, String>,
    ) {
        let is_current = |transfer: &&mut IncomingTransfer| {
            transfer.baseline.last.index == index && transfer.stage != ReceiveStage::Keeping
        };
        let Some(transfer) = self.0.as_mut().filter(is_current) else { return };
        match stored {
            // Meanwhile the entries have arrived one by one.
            _ if has_committed(state, index) => self.0 = None,
            Ok(Received { pieces, awaits_disk: true, .. }) => {
                sometimes(Situation::SnapshotAwaitedImage);
                // The request only makes the sender keep this snapshot and the log after it. A later offer repeats it.
                transfer.pieces = pieces;
                transfer.stage = ReceiveStage::Paused { since: cx.now() };
                // All pieces are here, so ask for the last one again. `on_piece` ignores the answer.
                let request = PeerMessage::SnapshotRequest { group: state.id, index, piece: pieces - 1 };
                cx.send(transfer.from, Lane::Control, &request);
            }
            Ok(Received { pieces, is_complete: true, .. }) => {
                transfer.pieces = pieces;
                transfer.stage = ReceiveStage::Keeping;
                cx.output(Output::KeepSnapshot(transfer.baseline.clone()));
            }
            // Pieces count from 0, so the number of stored pieces is the number of the next one.
            Ok(Received { pieces: piece, .. }) => {
                sometimes_if(transfer.of == 0 && piece > 0, Situation::TransferContinued);
                transfer.pieces = piece;
                transfer.stage = ReceiveStage::AwaitingPiece { piece, since: cx.now() };
                let request = PeerMessage::SnapshotRequest { group: state.id, index, piece };
                cx.send(transfer.from, Lane::Control, &request);
            }
            Err(reason) => {
                // An offer after a pause tries again.
                transfer.stage = ReceiveStage::Paused { since: cx.now() };
                let text = format!("the snapshot at {index} from another node is not stored: {reason}");
                cx.warn_of(Subject::Snapshot, text);
            }
        }
    }

    pub(crate) fn on_kept(&mut self, baseline: &Baseline) {
        self.0.take_if(|transfer| transfer.baseline == *baseline);
    }

    /// The storage has not kept a snapshot. If it came from another node, the next offer tries again.
    pub(crate) fn on_failed(&mut self) {
        self.0 = None;
    }
}

fn has_committed(state: &State, index: Index) -> bool {
    state.raft.as_ref().is_none_or(|raft| raft.commit_index() >= index)
}
