//! Keeps a transaction from showing results that rest on stale or uncommitted data.
//!
//! Most transactions catch up, and read a committed version. Two kinds begin sooner, and owe a proof:
//!
//! | Transaction | May read | Its results wait for |
//! |---|---|---|
//! | a write outside `BEGIN` | pending commits, and a stale version | its commit, or a commit without changes |
//! | a writer within a request | pending commits | the end of the request, which holds back the answer |
//!
//! Once the second kind has left its request, each of its statements waits for those commits itself.

use std::sync::Arc;

use slimcluster_pages::PageError;

use super::session::Session;
use crate::mutants::mutant;
use crate::replica::{Request, block_on};
use crate::{Cause, Failure};

/// The reasons why the reads of the open transaction are not certain, apart from its pending commits.
#[derive(Default)]
pub(super) struct Proof {
    /// The transaction has made no linearizable read.
    pub may_be_stale: bool,
    /// The request within which a transaction has begun on pending commits. `None` for a write outside `BEGIN`.
    pub request: Option<Arc<Request>>,
}

impl Session {
    /// Whether a request vouches for pending commits that the transaction reads.
    pub fn relies_on_request(&self) -> bool {
        self.proof.request.is_some() && self.file.connection.builds_on_pending()
    }

    /// A statement goes on within `request`. It waits for the pending commits unless they are the business of that
    /// request.
    pub fn check_request(&mut self, request: Option<&Arc<Request>>) -> Result<(), Failure> {
        let Some(own) = &self.proof.request else { return Ok(()) };
        let is_within = request.and_then(|it| it.of(&self.replica)).is_some_and(|it| Arc::ptr_eq(&it, own));
        if is_within || mutant!(RequestOutlived) { Ok(()) } else { self.settle() }
    }

    /// The program commits. A transaction that has only read gets no verdict, and SQLite ignores the errors of its end.
    /// So it waits here.
    pub fn before_commit_statement(&mut self) -> Result<(), Failure> {
        if self.is_writing() || mutant!(ReaderCommitsAtOnce) {
            return Ok(());
        }
        self.file.connection.release();
        self.settle()
    }

    /// A write outside a transaction returns a row before its commit.
    pub fn prove_reads(&mut self) -> Result<(), Failure> {
        if mutant!(RowsNotProved) {
            return Ok(());
        }
        if !std::mem::take(&mut self.proof.may_be_stale) {
            return self.settle();
        }
        let catch_up = self.replica.catch_up_statement(self.access.reads, None);
        self.replica.background.block_on(self.file.connection.prove_reads(catch_up)).map_err(interrupted)
    }

    /// Waits for the pending commits that the transaction builds on. Fails if they are lost.
    fn settle(&mut self) -> Result<(), Failure> {
        block_on(self.file.connection.settle()).map_err(interrupted)
    }

    /// A statement has violated a constraint, perhaps because of a pending row. Its program may now look for that row
    /// through another connection, before it has rolled back.
    pub fn on_violation(&mut self) {
        // If the commit is lost, this transaction cannot commit either.
        let _ = block_on(self.file.connection.settle_reads());
    }

    /// Drops the writes, and releases the write lock. Fails unless the reads were true.
    pub(super) fn roll_back(&mut self) -> Result<(), Failure> {
        let connection = &mut self.file.connection;
        let is_current = !std::mem::take(&mut self.proof.may_be_stale)
            || mutant!(ErrorNotProved)
            || block_on(connection.commit_nothing()).is_ok();
        let is_committed = block_on(connection.roll_back());
        let reason = "the statement may have read outdated rows, or a commit that has then failed: run it again";
        if is_current && is_committed { Ok(()) } else { Err(Failure::new(Cause::Interrupted, reason)) }
    }
}

/// `SQLITE_BUSY` would make SQLite try again, which cannot succeed within this transaction.
fn interrupted(error: PageError) -> Failure {
    let failure = Failure::of(error);
    if failure.cause() == Cause::Busy { Failure::new(Cause::Interrupted, failure) } else { failure }
}
