//! The replicated queue of one lock or semaphore: its holders, and the requests that wait for it, first come, first
//! served.
//!
//! A *waiter* is one request of one process (its *owner*). It counts only while the owner's *presence*, its lease in
//! the log, has not expired. A *share* is a lock for one of many tasks, and goes to the waiting owner with the fewest
//! shares.
//!
//! The names of the types and fields are part of the stored format.

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

use super::presence::Owner;
use crate::Index;

/// A lock, or a semaphore that several waiters can hold at the same time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Lock {
    // The keys of both maps are the entries that added the waiters.
    holders: RedBlackTreeMapSync<Index, Seat>,
    waiting: RedBlackTreeMapSync<Index, Seat>,
}

/// The entry of one waiter in the queue.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Seat {
    pub(super) owner: Owner,
    /// The log entry that opened the owner's presence. A later presence of the same owner does not revive this waiter.
    pub(super) opened: Index,
    /// The number that the owner has given to this waiter.
    #[serde(rename = "place")]
    pub(super) waiter: u64,
    /// The waiter gets the lock only while it has fewer holders than this. During a deployment, the nodes of a service
    /// may disagree about the number.
    pub(super) permits: u32,
    /// The lock is a share, so it goes to the owner with the fewest shares.
    #[serde(default)]
    pub(super) is_share: bool,
}

impl Lock {
    /// Whether a new waiter would hold the lock at once.
    pub(super) fn is_free(&self, permits: u32) -> bool {
        self.waiting.is_empty() && self.holders.size() < permits as usize
    }

    pub(super) fn is_unused(&self) -> bool {
        self.waiting.is_empty() && self.holders.is_empty()
    }

    /// Appends a waiter. `turn` is the index of the log entry that adds it.
    pub(super) fn join(&mut self, turn: Index, seat: Seat) {
        self.waiting.insert_mut(turn, seat);
    }

    /// Returns the waiter that has left.
    pub(super) fn leave(&mut self, turn: Index) -> Option<Seat> {
        let seat = self.holders.get(&turn).or_else(|| self.waiting.get(&turn)).copied();
        // The waiter is in one of the two maps.
        let _ = self.holders.remove_mut(&turn) || self.waiting.remove_mut(&turn);
        seat
    }

    /// Gives a free permit to the first waiter, if that one `is_present`. A share goes to the present owner with the
    /// lowest `load` instead.
    pub(super) fn grant(&mut self, is_present: impl Fn(&Seat) -> bool, load: impl Fn(&Owner) -> usize) -> Option<Seat> {
        let (mut turn, mut seat) = self.waiting.first().map(|(turn, seat)| (*turn, *seat))?;
        if seat.is_share {
            let waiting = self.waiting.iter().filter(|(_, seat)| seat.is_share && is_present(seat));
            (turn, seat) = waiting.min_by_key(|(_, seat)| load(&seat.owner)).map(|(turn, seat)| (*turn, *seat))?;
        }
        if self.holders.size() >= seat.permits as usize || !is_present(&seat) {
            return None;
        }
        self.waiting.remove_mut(&turn);
        self.holders.insert_mut(turn, seat);
        Some(seat)
    }

    /// The owners that wait for a share.
    pub(super) fn candidates(&self) -> impl Iterator<Item = &Owner> {
        self.waiting.values().filter(|seat| seat.is_share).map(|seat| &seat.owner)
    }

    pub(super) fn waiting(&self) -> impl Iterator<Item = &Seat> {
        self.waiting.values()
    }

    pub(super) fn holders(&self) -> impl Iterator<Item = &Seat> {
        self.holders.values()
    }
}
