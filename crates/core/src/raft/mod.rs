//! Raft as one value without I/O. Messages, completed writes and the time go in. Messages, writes and committed entries
//! come out. Entries are handled in *runs*: a run has consecutive entries of one term.
//!
//! "The paper" is Ongaro and Ousterhout's "In Search of an Understandable Consensus Algorithm" (extended version). "The
//! thesis" is Ongaro's "Consensus: Bridging Theory and Practice".
//!
//! # Figure 2 of the paper, by file
//!
//! | Figure 2 | file |
//! |---|---|
//! | Persistent state: currentTerm, votedFor | `state` (as the *hard state*) |
//! | Persistent state: log[] | `log`; `watermark` tracks the last durable index |
//! | Volatile state: commitIndex, lastApplied | `state` |
//! | Volatile state on leaders: nextIndex[], matchIndex[] | `progress` |
//! | AppendEntries RPC, RequestVote RPC: receiver | `follower` |
//! | Rules for Servers: all | `raft` (adopts higher terms), `state` (applies entries) |
//! | Rules for Servers: followers, candidates, leaders | `follower`, `candidate`, `leader` |
//! | Thesis, chapter 4: changes of the configuration | `log/configuration.rs`, `change` |
//! | Thesis 3.10: transfer of leadership | `leadership_transfer` |
//! | Thesis 6.4: reads | `read`, `lease` |
//! | Figure 3, as far as one node can check it alone | `invariants` |
//!
//! # Beyond Figure 2
//!
//! * **The gate.** A message waits in `state` until this node's term and vote are durable.
//! * **Pre-vote** (thesis 9.6): a node that is cut off from the others does not raise its term. `raft` explains why
//!   nodes with different terms never block each other.
//! * **Stickiness** (thesis 4.2.3): a voter in contact with a leader refuses to vote.
//! * **Check-quorum** (thesis 6.2): a leader that loses contact with a quorum steps down.
//! * **Pipelining.** The leader does not wait for acknowledgements before it sends more entries (`progress`).
//! * **The commit index** travels with the next entries if these are likely to come at once (`commit_notifier`).
//! * **Rounds.** The leader sends heartbeats in numbered rounds. A follower answers a new round immediately, even if
//!   its disk is slow. Answers from a quorum prove contact (check-quorum) and confirm reads (`read`).
//! * **The hash chain.** A run has a hash of all entries before it. If two logs have different hashes at the same index
//!   and term, one term had two leaders, or data is corrupt. Then the group stops.
//!
//! ```text
//! propose ─► staged ─► append ─┬─► AppendEntries ─► peer disk ─► AppendEntriesResponse ─┐
//!                              └─► Write ─► Written ────────────────────────────────────┴─► quorum ─► commit ─► Apply
//! ```
//!
//! # Terms of this project
//!
//! * The *base* is the last entry that log compaction has removed. The log starts after it.
//! * A *tenure* is the time in which a leader may run the application's leader tasks (`tenure_length`).
//! * A voter's [`Fitness`] says how well it could lead. Less fit voters start their elections later.
//! * An idle learner *rests*: it gets fewer heartbeats (`learner_rest`).
//!
//! # Deliberately absent
//!
//! * The transfer of snapshots. Raft only says which peer needs one ([`Output::OfferSnapshot`]).
//! * The choice of voters. The caller decides on it, and Raft carries it out ([`Raft::change`]).
//! * Priorities of nodes.
//! * Any knowledge of SWIM. A hint that the leader is gone ([`Input::LeaderGone`]) only shortens the wait before an
//!   election.
//!
//! # The path of AppendEntries at a follower
//!
//! 1. In the driver, `net/links.rs` reads a frame and checks its length. `wire/peer.rs` decodes the message.
//!    `links/frames.rs` knows the sender from the greeting that opened the connection. A malformed frame closes the
//!    connection.
//! 2. `raft/raft.rs` checks the term. `raft/follower.rs` checks the previous entry, splices the new entries into the
//!    log, and requests the write. The follower notes that an acknowledgement is due, but does not send it yet.
//! 3. `raft/watermark.rs` learns that the write is durable. `raft/state.rs` computes the acknowledgement from the state
//!    at that moment, and sends it.
//!
//! `core/src/group/mod.rs` describes the leader's side, as part of the path of a command.
//!
//! In this code, `mutant!` marks a deliberate bug that the tests must detect. It is false, or does nothing, in a normal
//! build. `sometimes` only counts a rare case for the simulator.
//!
//! The form `mutant!(Name skips step)` does run the step in a normal build. Only the bug leaves it out.

mod options;

mod io;

mod message;

mod commit_notifier;

#[expect(clippy::module_inception, reason = "the chapter and its main type share the name of the protocol")]
mod raft;

mod state;

mod follower;

mod candidate;

mod leader;

mod change;
mod leadership_transfer;
mod lease;

mod progress;

mod log;

mod tenure_length;
mod watermark;

mod learner_rest;
mod staged;

mod read;

mod invariants;

pub use invariants::{Observed, check_state, check_step};
pub use io::{
    ChangeError, DropReason, Fatal, Input, LeaderInfo, Leadership, Output, PeerState, ProposeError, ReadError, ReadId,
    RecoveredLog, Role,
};
pub use message::{
    AppendEntries, AppendEntriesResponse, Conflict, Fitness, Message, PreVote, PreVoteResponse, RequestVote,
    RequestVoteResponse, Resign,
};
pub use options::{Options, OptionsError};
pub use raft::Raft;
pub use read::ReadMark;
