//! Remembers which clients have lately got a lock, so that a grant wakes one waiting client instead of all.
//!
//! This is no part of a snapshot, and no command depends on it.

use std::collections::VecDeque;
use std::sync::Arc;

use super::Owner;

/// A batch of commands with more grants wakes all clients.
const KEPT_MAX: usize = 1_024;

#[derive(Clone, Debug, Default)]
pub(super) struct ClientGrants {
    position: GrantPosition,
    latest: VecDeque<Owner>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct GrantPosition {
    /// A state from a snapshot has another allocation. Only its address matters.
    origin: Arc<()>,
    count: usize,
}

/// The waiting clients that must look at their locks again.
#[derive(Debug, PartialEq, Eq)]
pub enum Woken {
    /// By their [ids](super::client_id).
    These(Vec<Owner>),
    All,
}

impl ClientGrants {
    pub fn push(&mut self, client: Owner) {
        if self.latest.len() == KEPT_MAX {
            self.latest.pop_front();
        }
        self.latest.push_back(client);
        self.position.count += 1;
    }

    /// The grants after `seen`, which moves to the end. `None` if some are unknown.
    pub fn take_since(&self, seen: &mut GrantPosition) -> Option<impl Iterator<Item = Owner>> {
        if !Arc::ptr_eq(&seen.origin, &self.position.origin) {
            seen.clone_from(&self.position);
            return None;
        }
        let new = self.position.count.checked_sub(std::mem::replace(&mut seen.count, self.position.count))?;
        Some(self.latest.range(self.latest.len().checked_sub(new)?..).copied())
    }
}

#[cfg(test)]
mod tests {
    use super::super::client_id;
    use super::*;

    #[test]
    fn a_reader_gets_each_grant_once_or_learns_that_it_has_missed_some() {
        let (mut grants, mut seen, client) = (ClientGrants::default(), GrantPosition::default(), client_id("a", "b"));
        let mut count_after = |pushes| {
            (0..pushes).for_each(|_| grants.push(client));
            grants.take_since(&mut seen).map(Iterator::count)
        };
        let counts = [1, 0, 2, KEPT_MAX, KEPT_MAX + 1, 1].map(&mut count_after);
        assert_eq!(counts, [None, Some(0), Some(2), Some(KEPT_MAX), None, Some(1)]);
    }
}
