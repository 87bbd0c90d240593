//! The health of a node: what is wrong with it, and which work it should therefore leave to the others.
//!
//! Raft knows two kinds of nodes, those that answer and those that do not. Most real trouble lies in between. A leader
//! with a throttled disk sends its heartbeats on time, and makes every write of the cluster slow. A follower whose disk
//! hangs answers every probe, although it would be of no use if another voter failed.
//!
//! So each node examines itself, in three steps that only go one way:
//!
//! ```text
//!  disk, links, processor ─┐                                  ┌─► Raft: who campaigns, who hands over
//!  storage, machines, date ┼─► Measurements ─► Condition ─────┼─► /readyz, SQL writes, jobs
//!  the leader's report ────┘        │          (its causes)   └─► problems, for people
//!                                   └─► delays ─► `timeouts`
//! ```
//!
//! 1. The *measurements* are facts, such as "this disk has lacked a committed entry for 600 ms". All memory and all
//!    smoothing are in this step.
//! 2. One pure function turns them into the *condition*, which is a set of [causes](Cause).
//! 3. One table says what follows from each cause. Code that must decide something asks the condition. Problems are
//!    only texts for people.
//!
//! A new kind of trouble therefore needs a measurement, a row and a text. Each node also states its causes and its
//! missing links, its *findings*, in its answers to pings. The leader needs them to choose the voters.
//!
//! One question is left to the leader: how many more voters may fail? Only the leader sees whose acknowledgements
//! arrive, so it judges that, and reports to the others (rule 49). `monitor/texts.rs` turns that report and the node's
//! own condition into health problems. `driver/publish.rs` puts them into the status, which the HTTP routes read, and
//! `driver/problem_log.rs` logs a warning for those that persist.
//!
//! Some terms: a *link* is a connection to a peer, and an *echo* is a ping on it. A node's *pace* is the latency of its
//! disk, processor and links. A *turn* is one iteration of the event loop, which the *host* (the driver) runs. To *hand
//! over* is to transfer the leadership. The *configuration* is the list of voters and learners.
//!
//! # Rejected alternatives
//!
//! * **Fixed limits, such as "an fsync of 100 ms is slow".** On cheap volumes, all nodes would be slow at once, and all
//!   would leave the load balancer. A node is slow only beside a quorum that can do without it.
//! * **The peers vote a node out.** A node with a bad link sees all others as slow, so accusations would need a
//!   consensus of their own. A node that judges only itself can at worst take itself out.
//! * **One score, as in the phi accrual detector.** The consequences have no order: a full node is ready but must not
//!   lead, and a node that is behind may lead but is not ready. A score also names no cause for the operator.
//! * **The condition in the log.** All nodes would agree on it, but it is needed most when nothing commits.
//!
//! Health decides only waits and preferences (rule 58). Every voter still votes, and campaigns if no other one does.
//!
//! Reading order: `condition` (the table), `measurements` (the function), `slowness`, `dates`, `problem`. `gauge` and
//! `lag` are the instruments. `group/monitor/mod.rs` feeds them from a running node.
//!
//! In this code, `mutant!` marks a deliberate bug that the tests must detect. It is false, or does nothing, in a normal
//! build. `sometimes` only counts a rare case for the simulator. `cx` is the node's `Context`: the time, the identity,
//! the options, the links to peers, and the queue of outputs.

pub(crate) mod condition;
pub(crate) mod dates;
pub(crate) mod gauge;
pub(crate) mod lag;
pub(crate) mod measurements;
pub(crate) mod problem;
pub(crate) mod slowness;

pub(crate) use condition::Leads;
pub use condition::{Cause, Causes, Condition, SqlWrites};
pub(crate) use dates::ClockOffset;
pub(crate) use gauge::Gauge;

pub use problem::{Problem, ProblemKind};
