//! The request and the response of an admin action, which an extension offers over HTTP.
//!
//! An extension shows a table on the dashboard, with a row for each of its queues or databases. An *action* is an
//! operator's request about one such row, such as a query of a database.

use std::{fmt, io};

use bytes::Bytes;
use tokio::sync::mpsc;

/// A request to `POST /admin/slimcluster/TABLE/ACTION?name=ROW`. See
/// [`ShownTable::with_actions`](super::ShownTable::with_actions).
#[non_exhaustive]
pub struct Action {
    /// The name of the action.
    pub name: String,
    /// The name of the row.
    pub row: String,
    /// The body of the request, piece by piece. If the client has cut it off, the last item is an error.
    pub body: mpsc::Receiver<io::Result<Bytes>>,
}

/// The answer to an [`Action`]: lines of JSON.
#[derive(Debug)]
#[non_exhaustive]
pub enum ActionAnswer {
    /// All lines.
    Whole(Vec<u8>),
    /// The lines in pieces. The channel closes when the client has gone, or the node stops.
    Streamed(mpsc::Receiver<Vec<u8>>),
    /// The work goes on in the background: a 202 with this text, such as the progress.
    Running(String),
}

impl fmt::Debug for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Action").field("name", &self.name).field("row", &self.row).finish_non_exhaustive()
    }
}
