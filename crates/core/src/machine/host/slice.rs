//! Limits the work of one step of the host (the apply loop), so that its thread stays responsive. A *slice* is the part
//! of the log that one step applies.

/// The most work of one step. A step applies at least one entry if it can.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    pub entries_max: usize,
    /// The most bytes of payload in one step, unless its first entry alone has more.
    pub bytes_max: usize,
}

/// The work that a step has done so far.
pub(in crate::machine) struct Slice {
    budget: Budget,
    entries: usize,
    bytes: usize,
}

impl Slice {
    pub(in crate::machine) fn new(budget: Budget) -> Self {
        Slice { budget, entries: 0, bytes: 0 }
    }

    #[inline]
    pub(in crate::machine) fn has_room_for(&self, payload: &[u8]) -> bool {
        self.entries == 0 || self.entries_left() > 0 && self.bytes + payload.len() <= self.budget.bytes_max
    }

    #[inline]
    pub(in crate::machine) fn entries_left(&self) -> usize {
        self.budget.entries_max.saturating_sub(self.entries)
    }

    #[inline]
    pub(in crate::machine) fn add(&mut self, payload: &[u8]) {
        self.entries += 1;
        self.bytes += payload.len();
    }
}
