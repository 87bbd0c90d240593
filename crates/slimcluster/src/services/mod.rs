//! The services that a node offers beside replicated state: locks, keys, tasks, shards, rate limits and messages.
//!
//! ```text
//!  application ──► handle ──► inbox ──► dispatch ──► on_loop ──► core
//!                    ▲                                  │
//!                    └────────────── state ◄────────────┘
//! ```
//!
//! Each service is a folder with up to three parts: the handles that the application gets from a
//! [`Cluster`](crate::Cluster), the state that all its handles share, and `on_loop`, the part that runs in the node's
//! event loop. Only the handles know `Cluster`.
//!
//! * `state` has one field for each service; `dispatch` connects all services to the driver. A new service adds a
//!   folder, and a few lines to these two files.
//! * `coordination` is the built-in state machine, and `owner` is this process in it.
//! * `grant` is the lease of a lock or a leader task, which the event loop extends; `hold` is its handle for the
//!   application.
//! * `locks`, `keys`, `tasks`, `shards`, `rates`, `secrets` and `messages` are the services.
//! * `replicas` compares the states of the nodes. `runtime_watch` notices work that has ended with its runtime.
//! * `reported` collects the health problems of the services, and `limits` warns of limits that are nearly reached.
//! * `time_skip` lets a test advance the time of all of them.

mod coordination;
mod dispatch;
mod grant;
mod hold;
pub(crate) mod keys;
mod limits;
pub(crate) mod locks;
pub(crate) mod messages;
mod owner;
pub(crate) mod rates;
mod replicas;
mod reported;
mod runtime_watch;
mod secrets;
mod shards;
mod state;
pub(crate) mod tasks;
#[cfg(feature = "testing")]
mod time_skip;

pub use hold::{Hold, HoldPart, Lost};
pub use keys::{Change, Entry, Kv, Watch, Write, WriteError};
pub use limits::LimitWarning;
pub use locks::{Guard, Holder, Lock, LockError};
pub use messages::{Message, MessageError, Subscription};
pub use rates::{RateError, RateLimit};
pub(crate) use replicas::difference;
pub use reported::ShownProblem;
pub(crate) use runtime_watch::RuntimeWatch;
pub use secrets::Secret;
pub use shards::{Shard, ShardError, Shards};
pub(crate) use state::Services;
pub use tasks::{Task, TaskError, Tick};
