//! SWIM: all nodes together find out which nodes are alive.
//!
//! Every node keeps a table of all members and probes one of them per interval. News about members travels in the pings
//! and answers, and in extra datagrams while it is fresh. Neither the size of a message nor the load of a node grows
//! with the cluster. The table is only advice: **it never changes a quorum.** (Das, Gupta, Motivala: "SWIM", DSN 2002)
//!
//! # A probe
//!
//! ```text
//!  A                         B                      C, D, E
//!  |-- Ping (B, generation) ->|                         |      random order: each member within 2n-1 intervals
//!  |<-------- Ack ------------|                         |      done
//!  |        no Ack within probe_timeout                 |
//!  |-- Ping once more ------->|                         |
//!  |-- PingReq (B) ------------------------------------>|      to k others, each of which
//!  |                          |<------- Ping -----------|      pings B at the address that it knows itself
//!  |                          |-------- Ack ----------->|
//!  |<------------------ Ack ----------------------------|      done
//!  |        no Ack until the end of the interval        |
//!  |  Suspect (B): sent to B first, then gossiped to all
//!  |        B hears it: Alive with the next incarnation, gossiped to all
//!  |        no refutation within suspicion_mult intervals: Dead
//! ```
//!
//! A ping names the node that it is meant for, and the node's generation, which rises with each start of its process.
//! If the ping reaches another node, or the same node after a restart, the answer is `Gone`. So one round trip proves a
//! restart. If another node has taken over B's address, A asks the others immediately.
//!
//! A probe passes through these files:
//!
//! 1. `swim/probe.rs` pings the next member of a shuffled list. `swim/dissemination.rs` fills the datagram with the
//!    latest updates.
//! 2. If neither the direct ping nor the indirect pings get an ack, `swim/suspicion.rs` marks the member as a suspect.
//! 3. The suspect refutes the suspicion, or is declared dead. `swim/member.rs` decides between conflicting opinions.
//! 4. `node/peer_events.rs` passes the result on: addresses to the links, a hint to Raft, and an event to the
//!    application.
//!
//! # Which opinion wins
//!
//! An *opinion* is a node's belief about the state of a member. Each opinion has a [`Key`]: (generation, whether it
//! left, incarnation, state). The greater key wins. This rule needs no clock, and merging is commutative, associative
//! and idempotent. Only the member itself raises its generation and incarnation. The next incarnation refutes Dead.
//! Only the next generation refutes Left.
//!
//! A member describes itself (name, address, meta, an announced restart) in its [`Record`], which has a version of its
//! own. A member never adopts another node's opinion about it. Instead, it raises its own generation or incarnation
//! until its own opinion wins.
//!
//! Dead and Left members stay in the table as tombstones for 24 hours. Their age is gossiped too, so all nodes forget
//! them at the same time, and no stale record revives them.
//!
//! # Joining and rejoining
//!
//! A node joins by reading a seed's table, page by page ([`Body::SyncRequest`]). Later reads of other tables find news
//! that gossip has missed, and heal partitions. If two tables disagree about a member, the node asks that member. Such
//! a read is called a *sync*. A member is *present* while it is alive or suspect.
//!
//! # The files, in reading order
//!
//! `member` (which opinion wins, the record), `message`, `options`, `table` (and its events), `swim` (inputs, outputs,
//! dispatch), `probe`, `suspicion` (and refutation), `isolation` (this node is cut off), `roll_call` (most members have
//! died), `dissemination` (the content of a datagram), `amplification` (limits on what is sent to addresses that never
//! answered), `sync` (join, anti-entropy, reconnection), `foreigners` (members of other clusters), `goodbye` (graceful
//! shutdown), `tags`, `invariants`.
//!
//! # Deliberately absent
//!
//! Lifeguard's nacks, suspicion times that shrink with independent accusers, adapted probe timeouts, digests instead of
//! whole tables, network coordinates.
//!
//! In the code, `mutant!` marks a deliberate bug for mutation tests, and is off in normal builds. `sometimes` only
//! counts a rare situation for the simulator.

mod amplification;
mod dissemination;
mod foreigners;
mod goodbye;
mod invariants;
mod isolation;
mod member;
mod message;
mod options;
mod probe;
mod roll_call;
mod suspicion;
#[expect(clippy::module_inception, reason = "the value has the protocol's name")]
mod swim;
mod sync;
mod table;
mod tags;

pub use amplification::QUESTION_BYTES_MIN;
pub use member::{
    HTTP_BYTES_MAX, Incarnation, Key, Member, MemberState, Meta, NAME_BYTES_MAX, RESTARTING_MAX, Record, Update,
    is_plain, is_usable,
};
pub use message::{Body, Message, Seq};
pub use options::{Options, OptionsError};
pub use swim::{Event, Input, Local, Output, Sizer, Swim};
pub use tags::{TAGS_BYTES_MAX, TagError, Tags};
