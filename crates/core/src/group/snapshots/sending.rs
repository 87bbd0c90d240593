//! The leader's side of a snapshot transfer (InstallSnapshot in the Raft paper).
//!
//! The leader offers a snapshot to a peer that needs compacted entries, and answers each of its requests with one
//! piece. It remembers which snapshot the peer has begun, so that this one is not deleted during the transfer.
//!
//! The leader keeps that snapshot for a minute after the peer last fetched a piece of it, so that an interrupted
//! transfer can resume. Snapshots and backups that would replace it wait meanwhile, unless the storage is full or
//! damaged.

use std::time::Duration;

use bytes::Bytes;

use super::kept::KeptSnapshots;
use crate::base::sorted::VecMap;
use crate::context::Context;
use crate::group::state::State;
use crate::io::warnings::Subject;
use crate::io::{Lane, Output};
use crate::log::storage::StorageError;
use crate::wire::message::PeerMessage;
use crate::{GroupId, Index, Instant, NodeId};

/// A peer that asks for no piece for this time has probably failed permanently. A restart takes less time.
const CONTINUES_WITHIN: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct SnapshotSender {
    group: GroupId,
    transfers: VecMap<NodeId, OutgoingTransfer>,
}

#[derive(Debug)]
struct OutgoingTransfer {
    index: Index,
    requested_at: Instant,
    /// The storage reads a piece for this peer.
    is_reading: bool,
}

impl SnapshotSender {
    pub(crate) fn new(group: GroupId) -> Self {
        SnapshotSender { group, transfers: VecMap::new() }
    }

    /// Whether a peer has begun to receive the snapshot at `index`, and may continue.
    pub(crate) fn is_sending(&self, index: Index, now: Instant) -> bool {
        self.transfers
            .values()
            .any(|transfer| transfer.index == index && now.since(transfer.requested_at) < CONTINUES_WITHIN)
    }

    /// The log up to `index` is gone. A peer with an earlier snapshot could not continue.
    pub(crate) fn forget_before(&mut self, index: Index) {
        self.transfers.retain(|_, transfer| transfer.index >= index);
    }

    pub(crate) fn offer(&self, cx: &mut Context, snapshots: &KeptSnapshots, to: NodeId) {
        // Prefer the snapshot that the peer has begun, so that its transfer continues instead of starting over.
        let begun = self.transfers.get(&to).and_then(|transfer| snapshots.at(transfer.index));
        if let Some(baseline) = begun.or(snapshots.newest()).cloned() {
            cx.send(to, Lane::Control, &PeerMessage::SnapshotOffer { group: self.group, baseline });
        }
    }

    pub(crate) fn on_request(&mut self, cx: &mut Context, state: &State, from: NodeId, index: Index, piece: u64) {
        if !state.is_configured(from) {
            return cx.count_drop("a request for a snapshot from outside the configuration");
        }
        let before = self.transfers.insert(from, OutgoingTransfer { index, requested_at: cx.now(), is_reading: true });
        if before.is_some_and(|before| before.is_reading) {
            return cx.count_drop("a request for a second piece of a snapshot at the same time");
        }
        cx.output(Output::ReadPiece { to: from, index, piece });
    }

    pub(crate) fn on_piece_read(
        &mut self,
        cx: &mut Context,
        snapshots: &mut KeptSnapshots,
        to: NodeId,
        index: Index,
        piece: u64,
        read: Result<(Bytes, u64), StorageError>,
    ) {
        if let Some(transfer) = self.transfers.get_mut(&to) {
            transfer.is_reading = false;
        }
        match read {
            Ok((bytes, piece_count)) => {
                cx.send(
                    to,
                    Lane::Log,
                    &PeerMessage::SnapshotPiece { group: self.group, index, piece, of: piece_count, bytes },
                );
            }
            // `Full` stands for a temporary lack of resources, such as file descriptors. The peer asks again.
            Err(StorageError::Full(_)) => {}
            // A damaged snapshot is not offered again.
            Err(StorageError::Failed(reason)) if snapshots.at(index).is_some() => {
                snapshots.forget_damaged(index);
                cx.warn_of(
                    Subject::Snapshot,
                    format!("the snapshot at {index} cannot be sent: {reason}. This node writes a new one"),
                );
                cx.output(Output::TakeSnapshot { damaged: Some(index) });
            }
            // Newer snapshots have replaced this one.
            Err(StorageError::Failed(_)) => {}
        }
    }
}
