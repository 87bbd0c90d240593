//! The driver: the event loop and the threads that do the I/O of a node.
//!
//! The *core* (`slimcluster_core`) has Raft and SWIM as pure state machines without I/O, and makes all protocol
//! decisions. Everything that happens becomes an `Input` of the core. The event loop carries out every `Output` of the
//! core immediately, in order.
//!
//! ```text
//!  application ──► inbox ──►┌────────────────────────────┐──► links, datagrams, multicast, discovery
//!  (submit, read)           │ event_loop: core::Node     │◄── (local tasks on the same thread)
//!  wal_thread ◄── writes ───│ one thread per node        │
//!      └──────► inbox ─────►│                            │──► publish ──► status, events (application)
//!  apply_thread ◄── runs ───└────────────────────────────┘
//!      └──────► inbox (Applied), and the applied index straight to readers
//! ```
//!
//! A *turn* is one iteration of the loop. In it, the loop reads the sockets, gives all input to the core, carries out
//! the outputs, lets the *links* (the connections to other nodes) write their frames, publishes what has changed, and
//! waits. Input that arrives meanwhile is for the next turn.
//!
//! The driver does not depend on the *services* (locks, keys, tasks, messages). It passes their requests on unread, and
//! gives them the outputs that it does not handle itself.
//!
//! * `start` creates the thread and the node. If a step fails, nothing is left behind.
//!   `stop` lets the servers of the application end before the node.
//! * `inbox` is the only queue from other threads into the loop; `shared` is what these threads see of the node.
//!   `accessors` offers it to the layers above.
//! * `event_loop` runs the turns; `sleeper` waits between them with `timer`.
//!   `stall_detector` notices a blocked loop. `batch_window` lets requests wait briefly for a larger batch.
//! * `hooks` has the traits that the services implement.
//! * `answers` are the application's pending requests; `refusals` turns the refusals of the core into errors.
//! * `net` has the sockets. Its tasks reach the loop through `arrivals`.
//! * `group` applies the log, and `log_threads` write and read it. `threads` starts and ends them.
//! * `publish` makes events and status visible, and logs them; `problem_log` warns of problems that last.
//!   `timings` counts the durations of commits and syncs.
//! * `side_thread` takes work that grows with the number of clients.
//! * `memory_watch` reports that the memory runs out, and tells the other nodes.
//! * `known_format` is the format version of the applied log. `late_attach` warns of a program that would hang at its
//!   next start.
//!
//! # Threads
//!
//! * **Event loop** (`driver/event_loop.rs`), one per node. It owns the sockets and the core. Under steady load it
//!   spins briefly before it sleeps, because a wake-up takes longer than a turn.
//! * **Log** (`log_threads/wal_thread.rs`). It writes and fsyncs one batch while the next batch accumulates.
//!   `core/src/io/write_queue.rs` schedules this work, so the simulator runs the same code. If the log is in memory and
//!   this thread is idle, the event loop does the write itself.
//! * **Read** (`log_threads/read_thread.rs`). It reads the log and snapshots back, so that no read waits for an fsync.
//! * **Apply** (`group/apply_thread.rs`). It runs the state machines and writes their snapshots, so that a slow state
//!   machine never delays a heartbeat. If every state machine is `INLINE`, the event loop applies a few commands
//!   itself.
//! * **Snapshot** (in the same file). If every state machine offers a frozen copy of its state, this thread writes the
//!   snapshot while the apply thread continues.
//! * **Disk** (`group/disk_runner.rs`), one per on-disk state machine. It applies the commands of that state machine,
//!   so that a slow command delays no other state machine.
//! * **Memory** (`driver/memory_watch.rs`). It measures memory usage, because the kernel and the allocator may respond
//!   slowly.
//! * **Logging** (`base/logging.rs`), one per process while log lines are waiting. It calls the `tracing`
//!   subscriber, so that a full pipe blocks no other thread.
//! * **Side** (`driver/side_thread.rs`), one for the handshakes of forwarded requests and one for the watchers of keys.
//!   Each starts with its first job.
//!
//! The application's calls cross to the event loop's thread in batches. Each response crosses back once.
//!
//! # Clients must not delay a heartbeat
//!
//! All work that grows with clients or connections either runs elsewhere, or has a bound:
//!
//! | Work | Place or bound |
//! |---|---|
//! | HTTP connections, and the encryption of forwarded bytes | the application's runtime |
//! | The key exchange of a forwarded connection | a side thread |
//! | Dialling and accepting such a connection | a few system calls each; 12 at a time per peer |
//! | Matching changed keys against their watchers | a side thread |
//! | Copying a message to its subscriptions | 64 at once; further ones in slices between the turns |
//! | Commands, lock requests and messages of the application | 4,096 or 2 MiB in each turn |
//! | Linearizable reads | all reads of a turn share one request |
//! | Requests of a peer | the handler runs on the application's runtime; 1,024 per peer and topic |
//! | Waking the callers of a batch, a read or a new status | one wake-up each, and no other work |
//!
//! QUIC encrypts its own packets on the event loop's thread, in slices that quinn limits.

mod accessors;
mod answers;
mod arrivals;
mod batch_window;
mod event_loop;
mod group;
mod hooks;
mod inbox;
mod known_format;
mod late_attach;
mod log_threads;
mod memory_watch;
mod net;
mod problem_log;
mod publish;
mod refusals;
mod shared;
mod side_thread;
mod sleeper;
mod stall_detector;
mod start;
mod stop;
mod threads;
mod timer;
mod timings;

pub(crate) use answers::{Callers, Pending};
pub(crate) use arrivals::Arrivals;
pub(crate) use group::{Availability, DiskRunner, Exchange, Traced, Wakers};
pub(crate) use hooks::{ApplyObserver, Hooks, LoopHooks};
pub(crate) use inbox::{Inbox, Refusal, Request, Room, ServiceRequest};
pub use net::rehearse;
#[cfg(feature = "http")]
pub(crate) use net::{Carrier, ForwardedStream, ForwardedStreams};
#[cfg(test)]
pub(crate) use shared::tests::shared;
pub(crate) use shared::{Attached, Note, Shared, View};
pub(crate) use side_thread::SideThread;
pub(crate) use start::start;
pub(crate) use stop::{FinalLog, OwnServer, StopPhase};
pub(crate) use timings::Timings;
