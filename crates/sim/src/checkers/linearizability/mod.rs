//! Checks histories of client operations for linearizability. A history contains the requests, their times and the
//! answers. The question is whether a single copy of the service could have given these answers in some order.
//!
//! The search is that of Wing and Gong (1993). It places one operation after the other, and applies each to a
//! sequential [`Model`]. Operation A may come next only if no remaining operation returned before A began. As in Lowe
//! (2017), the search remembers each set of placed operations with its state, and explores no such pair twice.
//!
//! An operation with an unknown outcome could take effect at any later time, or never. Many such operations would make
//! the search far too long. So the committed log of the run settles these outcomes, and limits the time of each effect.
//!
//! The number of steps is limited. If they are not enough, the result is [`Failure::Inconclusive`], which proves
//! nothing. For a linearizable history, the result is the order that proves it. For any other history, it is a
//! [`Window`]: a readable report of the first contradiction.
//!
//! Reading order: `history` (what clients saw), `search` (the search for an order), `window` (the report of a
//! contradiction), `keys` (the model of a key).

mod history;
mod keys;
mod search;
mod window;

pub use history::{History, Operation, OperationId, Outcome};
pub use keys::{Found, KeyAnswer, KeyCall, Record, check_key};
pub use search::{Failure, Model, check};
pub use window::Window;
