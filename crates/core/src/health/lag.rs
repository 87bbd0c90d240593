//! Whether one index follows another one in time, such as the applied index the commit index.
//!
//! The distance in entries says nothing: 1,000 entries are a millisecond under load, and one entry is an hour in an
//! idle cluster. So a lag picks the newest entry, measures the time until it is reached, and then picks the next one.

use std::time::Duration;

use crate::{Index, Instant};

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lag {
    /// The picked entry, and when it was picked.
    awaited: Option<(Index, Instant)>,
    is_behind: bool,
}

impl Lag {
    /// For a node that has yet to show that it keeps up.
    pub(super) fn behind() -> Self {
        Lag { awaited: None, is_behind: true }
    }

    pub(super) fn is_behind(&mut self, now: Instant, has: Index, wanted: Index, timeout: Duration) -> bool {
        let is_late = self.awaited.is_none_or(|(_, since)| now.since(since) >= timeout);
        if self.awaited.is_some_and(|(awaited, _)| has < awaited) {
            self.is_behind |= is_late;
        } else if has >= wanted {
            *self = Lag::default();
        } else {
            // Reaching an entry late is no recovery. Otherwise the verdict on a slow node would flap with each entry.
            self.is_behind &= is_late;
            self.awaited = Some((wanted, now));
        }
        self.is_behind
    }
}
