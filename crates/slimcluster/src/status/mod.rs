//! The members, the leader and the status, as one node sees them.

// `status` has these three. `problem` declares the kinds of health problems, and `condition` says what follows from
// them. `versions` tracks the state machines of all nodes, and `events` announces changes.
pub(crate) mod condition;
pub(crate) mod events;
mod problem;
#[allow(clippy::module_inception)]
mod status;
pub(crate) mod versions;

pub use condition::Condition;
pub use problem::{Problem, ProblemKind};
pub use slimcluster_core::io::{MemberState, Receiving, Role, Stage};
pub use slimcluster_core::log::storage::{StoredLog, StoredSnapshot};
#[cfg(feature = "http")]
pub(crate) use status::OPS_TAG;
pub(crate) use status::{BUILD_TAG, HttpServer, MEMORY_TAG, SERVER_TAG, announce_http, build_of, state_name, tags_of};
pub use status::{Leader, Member, Status};
