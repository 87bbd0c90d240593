//! Deliberate bugs that the test in `interleavings` must catch. They exist only in the unit tests of this crate.

/// Whether this thread has the bug.
macro_rules! mutant {
    ($mutant:ident) => {{
        #[cfg(test)]
        let is_active = crate::mutants::is_planted(crate::mutants::Mutant::$mutant);
        #[cfg(not(test))]
        let is_active = false;
        is_active
    }};
}

pub(crate) use mutant;
#[cfg(test)]
pub(crate) use planting::{Mutant, is_planted, plant};

#[cfg(test)]
mod planting {
    use std::cell::Cell;

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(crate) enum Mutant {
        /// A statement outside all requests makes no round.
        RoundOfAnotherRequest,
        /// A transaction outside all requests builds on pending commits.
        TransactionOnPending,
        /// `BEGIN IMMEDIATE` makes no round.
        TransactionNotCaughtUp,
        /// A write outside a transaction that has made no round reports its error at once.
        ErrorNotProved,
        /// Such a write returns rows before its commit.
        RowsNotProved,
        /// A transaction goes on after the end of its request, in a commit that is lost.
        RequestOutlived,
        /// A transaction that has only read a lost commit reports a successful `COMMIT`.
        ReaderCommitsAtOnce,
        /// A violation of a constraint reaches the program while the conflicting row is still pending.
        ViolationShownAtOnce,
        /// A query goes on after the rollback of its transaction, in a commit that is lost.
        CursorOutlivesLostCommit,
        /// A pragma beside that query counts the pages of the lost commit.
        WholeFileAfterFailure,
    }

    thread_local! {
        static PLANTED: Cell<Option<Mutant>> = const { Cell::new(None) };
    }

    pub(crate) fn plant(mutant: Option<Mutant>) {
        PLANTED.set(mutant);
    }

    pub(crate) fn is_planted(mutant: Mutant) -> bool {
        PLANTED.get() == Some(mutant)
    }
}
