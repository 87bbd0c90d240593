//! The load: the clients that use the cluster while the faults occur.
//!
//! Reading order:
//! * [`workload`]: the trait that decides which operations the clients send, and checks the answers;
//! * [`clients`]: when and where an operation begins and ends; `batches`: commands that arrive together;
//! * [`registers`]: the workload of the project's own tests; [`register_machine`]: its state machine;
//! * `coordination`: the callers that use locks, keys, schedules and rate limits;
//! * `on_disk`: a state machine on disk, and its callers; `pages`: the page store as that machine;
//! * `caller_kind`: which of these has made a request.

mod batches;
mod caller_kind;
pub mod clients;
pub(crate) mod coordination;
pub(crate) mod on_disk;
pub(crate) mod pages;
pub mod register_machine;
pub mod registers;
pub mod workload;
