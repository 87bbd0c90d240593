//! Decides whether SQLite borrows a block of the shared cache, or reads a copy of its own.
//!
//! A loan is cheaper than a copy, but SQLite pays for it at each visit. So it gets a copy of a block that it visits
//! often, such as the root of an index in a join.

/// SQLite's default cache holds about as many pages.
const SLOTS: usize = 512;
/// This many loans cost about as much as one copy.
const LOANS_MAX: u8 = 3;

/// The numbers of recently visited blocks, and their visits since SQLite has dropped its cache.
///
/// The slots are filled at the first visit. Most writers borrow nothing, and so touch no slot while they hold the lock.
pub(super) struct Loans(Vec<(u32, u8)>);

impl Loans {
    pub const NONE: Loans = Loans(Vec::new());

    pub fn forget(&mut self) {
        self.0.clear();
    }

    pub fn allow(&mut self, number: u32) -> bool {
        self.0.resize(SLOTS, (0, 0));
        let (visited, visits) = &mut self.0[number as usize % SLOTS];
        *visits = if std::mem::replace(visited, number) == number { visits.saturating_add(1) } else { 1 };
        *visits <= LOANS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_borrows_all_blocks_and_a_join_copies_its_root() {
        let mut loans = Loans::NONE;
        assert!((0..10_000).all(|number| loans.allow(number)));
        assert_eq!((0..1_000).filter(|_| loans.allow(7)).count(), 3);
        loans.forget();
        assert!(loans.allow(7));
    }
}
