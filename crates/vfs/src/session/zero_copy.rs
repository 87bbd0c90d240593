//! Decides whether SQLite borrows a block of the shared block cache (a zero-copy read), or gets a copy for its own
//! cache.
//!
//! Borrowing once is cheaper than copying. But SQLite asks again at each visit of a borrowed block, while a copy stays
//! in its cache. So it gets a copy of a block that it visits often, such as the root of an index in a join.

/// The number of blocks whose visits are counted. SQLite's default cache holds about as many pages.
const SLOTS: usize = 512;
/// Borrowing a block this many times costs about as much as one copy.
const LOANS_MAX: u8 = 3;

/// The numbers of recently visited blocks, and their visits since SQLite has dropped its cache.
///
/// The slots are filled at the first visit. Most writers borrow nothing, and so touch no slot while they hold the write
/// lock.
pub(super) struct ZeroCopyPolicy(Vec<VisitedBlock>);

#[derive(Clone, Copy, Default)]
struct VisitedBlock {
    number: u32,
    visits: u8,
}

impl ZeroCopyPolicy {
    /// No block was visited yet.
    pub const NONE: ZeroCopyPolicy = ZeroCopyPolicy(Vec::new());

    /// SQLite has dropped its cache.
    pub fn forget(&mut self) {
        self.0.clear();
    }

    /// Counts a visit of this block. Returns whether SQLite should borrow it.
    pub fn allow(&mut self, number: u32) -> bool {
        self.0.resize(SLOTS, VisitedBlock::default());
        let VisitedBlock { number: visited, visits } = &mut self.0[number as usize % SLOTS];
        // Blocks share slots. Another block takes the slot over, and begins its own count.
        *visits = if std::mem::replace(visited, number) == number { visits.saturating_add(1) } else { 1 };
        *visits <= LOANS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_borrows_all_blocks_and_a_join_copies_its_root() {
        let mut zero_copy = ZeroCopyPolicy::NONE;
        assert!((0..10_000).all(|number| zero_copy.allow(number)));
        assert_eq!((0..1_000).filter(|_| zero_copy.allow(7)).count(), 3);
        zero_copy.forget();
        assert!(zero_copy.allow(7));
    }
}
