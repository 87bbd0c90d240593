//! The write path of one process: who may write, how commits reach the Raft log, and how they survive a failover.
//!
//! There is one writer at a time. A connection needs the *write lock* of its process, and the process needs the *write
//! token* of the cluster. A commit is *pending* until the log has decided it. It releases the lock at once, unless its
//! connection keeps the lock to write again (`keeps_lock`). The next transaction builds on the pending commit
//! (pipelining), and commits that wait together share one command (group commit).
//!
//! The *ledger* (`pages/src/ledger.rs`) is the replicated state that decides. It has the queue for the write token, and
//! the id of the last commit, the *head*. Every node applies the same commands to it, and so reaches the same *verdict*
//! on each: accepted or refused. A *round* is the time from sending a command to its verdict.
//!
//! # The life of a commit
//!
//! 1. **Write token.** A connection queues for the write lock (`write_lock`). Its process sends `Action::Ask` through
//!    the log, and holds the token when it is first in the ledger's queue (`token`).
//! 2. **Commit.** The transaction writes private blocks. Its commit gives them a new `CommitId`, and queues them in
//!    memory (`pending`). The caller blocks. A commit without changes keeps the id of its predecessor, and so does not
//!    move the head.
//! 3. **Replication.** Pending commits become one `Action::Commit`, which names the commit that it builds on: its
//!    *predecessor* (`outgoing`). The host submits the command to Raft. Up to four are undecided at a time
//!    (`in_flight`).
//! 4. **Verdict.** A majority stores the command, and every node applies it. The ledger accepts it only if its sender
//!    holds the token, and its predecessor is the head.
//! 5. **Acknowledgement.** The caller gets `Ok` only when the store of its own node has applied and accepted the
//!    command (`Writers::on_applied`).
//!
//! # Failover
//!
//! **The writing node dies, or is cut off.** Each acknowledged commit is in the Raft log of a majority, so every later
//! leader has it. A node that wants to write sees no activity of the holder for about a second, and sends
//! `Action::Take`. It learns that it has the token by applying the log up to that command. So it has all earlier
//! commits before its first transaction begins.
//!
//! The order of the log decides each commit that the old holder still had in flight. Before the successful `Take`, the
//! commit is accepted as usual, although its caller may never hear that, and the new holder builds on it. After the
//! `Take`, every node refuses it, unless its writer has regained the token and the head has not moved. It then still
//! builds on the latest version, so accepting it is safe. A commit that never reached the log is lost, and was never
//! acknowledged.
//!
//! **Fencing** needs no epoch and no clock: the ledger's check is a compare-and-swap on the head. The check of the
//! holder rejects a writer that has lost the token. The check of the predecessor rejects a stale commit even if its
//! writer has the token again. A restarted process has a new `WriterId` and no pending commits, and queues like any
//! other.
//!
//! **The Raft leader dies, and the writing node lives.** The write token is replicated state, so an election does not
//! move it. The host retries the command (`vfs/src/replica/sender.rs`), and the node applies it at most once, however
//! often it is sent (`commands/proposals.rs`). Usually the caller sees only a delay. An election can reorder commands
//! in flight. If the ledger has refused all that remain in flight, `in_flight` has their commits sent again. Otherwise
//! a refusal fails the pending commits.
//!
//! **The outcome is unknown** if the host stops retrying without a verdict, or if the local store fails meanwhile. The
//! process then discards all pending commits, and returns to the head. It begins no transaction until another of its
//! commands has passed through the log. The abandoned command may still be applied later. That is safe: once one commit
//! has moved the head, the ledger refuses any other with the same predecessor.
//!
//! | The caller gets | The transaction | The program |
//! |---|---|---|
//! | `Ok` | is durable on a majority | goes on |
//! | `PageError::Unknown` | is committed whole, or not at all | must check within the repeated transaction |
//! | any other error | is not committed, and never will be | may run the transaction again |
//!
//! A plain read is no such check, because the command can still be applied after that read. A repeated write
//! transaction that looks for the first one's effect is safe: the ledger accepts only one of two commits that change
//! the same version. This crate never runs a transaction again. Only commands are retried.
//!
//! # Invariants
//!
//! 1. The pending commits form a chain that begins at a committed version. If one fails, all later ones fail, and the
//!    open transaction loses the write lock, because they have read its changes.
//! 2. Outcomes are processed in the order of sending.
//! 3. Only a commit that was sent can end as unknown.
//! 4. The safety of commits rests on the ledger alone, and not on timeouts or this process's belief about the token.
//!    A transaction that has made no linearizable read, and fails on a duplicate key, gets its verdict by a commit
//!    without changes.
//!
//! # Locks
//!
//! `Writers` does no IO and reads no clock. One mutex in `Pages` guards it, and callers are woken after its release.
//! The write lock is plain data inside it, so it can be revoked from a connection that hangs.
//!
//! The *host* is the code around this crate, and the *store* applies the log to the files of this node. `sometimes`
//! counts a rare path for the simulator, and `mutant!` plants a bug for mutation testing. Neither changes the behaviour
//! of a normal build.
//!
//! Reading order: `write_lock`, `token`, `throttle`, `pending`, `outgoing`, `in_flight`, `writers` (joins them).

mod in_flight;
mod outgoing;
mod pending;
#[cfg(test)]
mod tests;
mod throttle;
mod token;
mod write_lock;
#[allow(clippy::module_inception)]
mod writers;

pub(crate) use pending::Tip;
pub use write_lock::LockTimes;
pub(crate) use write_lock::{BaseVersion, LockId};
pub(crate) use writers::{Verdict, Writers};

/// The callers that must be woken, each with its result.
type Answers = Vec<(crate::answer::Answer, crate::answer::Outcome)>;
