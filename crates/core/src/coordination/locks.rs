//! The queues of the locks: who holds a lock, and who is next.

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

use super::presence::Owner;
use crate::Index;

/// A lock, or a semaphore, which several waiters can hold.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Lock {
    // Both maps are sorted by turn.
    holders: RedBlackTreeMapSync<Index, Seat>,
    waiting: RedBlackTreeMapSync<Index, Seat>,
}

/// The owner of a waiter in a queue.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Seat {
    pub(super) owner: Owner,
    /// The presence to which the waiter belongs.
    pub(super) opened: Index,
    #[serde(rename = "place")]
    pub(super) waiter: u64,
    /// The waiter may hold the lock together with up to this many others, including itself. Copies of a service may
    /// disagree about this number for a while, because a new build has changed it.
    pub(super) permits: u32,
    /// The lock goes to the owner with the fewest shares.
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

    pub(super) fn join(&mut self, turn: Index, seat: Seat) {
        self.waiting.insert_mut(turn, seat);
    }

    /// Returns the waiter that has left.
    pub(super) fn leave(&mut self, turn: Index) -> Option<Seat> {
        let seat = self.holders.get(&turn).or_else(|| self.waiting.get(&turn)).copied();
        let _ = self.holders.remove_mut(&turn) || self.waiting.remove_mut(&turn);
        seat
    }

    /// Gives a free permit to the waiter that waits longest, if `is_present` holds for it. A share goes to the owner
    /// with the lowest `load`.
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
