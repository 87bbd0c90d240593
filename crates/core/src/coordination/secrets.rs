//! Named secrets in the built-in state machine. They are stored apart from the key-value store, so that no listing,
//! watch or dashboard can show them.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::command::Reply;
use super::state::Coordination;

/// The most secrets. A secret is never deleted, and a program needs only a few.
pub const SECRETS_MAX: usize = 1_024;

/// Bytes that no log line shows.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hidden(pub Bytes);

impl fmt::Debug for Hidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

impl Coordination {
    pub fn secret(&self, name: &str) -> Option<&Hidden> {
        self.secrets.iter().find(|(known, _)| known == name).map(|(_, value)| value)
    }

    /// The first value wins. The reply does not repeat it, because every node stores replies for answering retries.
    pub(super) fn keep_secret(&mut self, name: String, value: Hidden) -> Reply {
        if self.secret(&name).is_none() {
            if self.secrets.len() >= SECRETS_MAX {
                return Reply::Full;
            }
            self.secrets.push((name, value));
        }
        Reply::Done
    }
}
