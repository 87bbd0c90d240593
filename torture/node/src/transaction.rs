//! Transactions, as their clients have seen them.

use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Outcome;

/// The name of a list.
pub type Key = u32;
/// The clients append each element at most once, so it identifies its transaction.
pub type Element = u32;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Transaction {
    pub node: usize,
    pub begin: Begin,
    pub steps: Vec<Step>,
    pub outcome: Outcome,
    /// From before the request until after the answer, on one clock for all clients.
    pub time: Range<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Begin {
    Plain,
    Immediate,
    /// One statement without `BEGIN`.
    Single,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Step {
    Append(Key, Element),
    /// The list is empty in a request, and only counts if the transaction has committed.
    Read(Key, Vec<Element>),
}

/// The way of a transaction to its database. The first two share one database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Way {
    Database,
    DriverOnDatabase,
    DriverOnFile,
}

#[derive(Serialize, Deserialize)]
pub struct Request {
    pub way: Way,
    pub begin: Begin,
    pub steps: Vec<Step>,
}

/// The steps with the lists that they have read, or the failure.
pub type Answer = Result<Vec<Step>, Outcome>;

impl Transaction {
    pub fn writes(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, Step::Append(..)))
    }
}
