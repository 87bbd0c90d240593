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
        /// A predicted writer reads the pages of a pending commit before its first write.
        PendingPageRead,
        /// A violation of a constraint reaches the program while the conflicting row is still pending.
        ViolationShownAtOnce,
        /// A pragma about the whole file is compiled without waiting for the pending commits.
        WholeFileCompiledAtOnce,
        /// Such a pragma that was compiled earlier runs without waiting.
        WholeFileRunAtOnce,
        /// A connection with its own trace hook gets a guard, which misses the run of such a pragma.
        OwnTraceGuarded,
        /// A write outside a transaction builds on the pending commits of an open cursor, and no veto watches it.
        LoneWriteOnPending,
        /// A query goes on after the rollback of its transaction, in a commit that is lost.
        CursorOutlivesLostCommit,
        /// A pragma beside that query counts the pages of the lost commit.
        WholeFileAfterFailure,
        /// A backup whose awaited commit is lost gets `SQLITE_BUSY`, and goes on without that page.
        BackupGetsBusy,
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
