//! The callers that use coordination, and the checks of what they get.
//!
//! Each process has its own [`Callers`]. [`Records`] has the observations of all processes together.
//!
//! Reading order:
//! * the state: `callers`, `records`, `watchers` (copies that follow the changes of the keys);
//! * `requests`: starts the callers, and routes their commands and outcomes;
//! * `tenures`: the tasks of the leader; `schedules`: tasks with due times;
//! * `locks`; `owners`: shards; `rates`: rate limits;
//! * `ledger`: a state machine of the application; `fenced`: its commands; `subscribers`: its events;
//! * `keys`: writes and reads of keys; `watches`: moves the watchers from process to process.

mod callers;
mod fenced;
mod keys;
mod ledger;
mod locks;
mod owners;
mod rates;
mod records;
mod requests;
mod schedules;
mod subscribers;
mod tenures;
mod watchers;
mod watches;

pub use callers::Callers;
pub use records::Records;
