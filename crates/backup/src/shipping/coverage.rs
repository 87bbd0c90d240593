//! Decides when the shipped log needs a new base backup: after a gap, and when the log since the last one (the *base*)
//! is too long to replay or too old.
//!
//! A restore replays the log from a base. The log is stored in objects (*parts*), and a *gap* is a range of entries
//! that were never uploaded.

use std::time::Duration;

use crate::repository::{CompletedBackup, LogPart};

/// A new base is due after this much log, or after the size of the last base if that is more.
const BYTES_MAX: u64 = 512 << 20;
/// A new base is due after this many log objects, because a restore makes one request for each.
const PARTS_MAX: usize = 10_000;
/// A new base is due at this age, because old log can be deleted only together with its base.
const AGE_MAX: Duration = Duration::from_secs(86_400);
/// A long log causes no new base before this age, because each base reads the whole state.
const AGE_MIN: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Coverage {
    /// The target has all shipped entries after this one.
    contiguous_after: u64,
    /// The parts since the last base. At [`PARTS_MAX`], each new part replaces the last one, so the newest date is
    /// always known.
    parts: Vec<LogPart>,
}

impl Coverage {
    pub fn add(&mut self, part: LogPart) {
        self.parts.truncate(PARTS_MAX - 1);
        self.parts.push(part);
    }

    /// Notes a gap: a base before this entry cannot be replayed to the present.
    pub fn note_gap(&mut self, index: u64) {
        self.contiguous_after = self.contiguous_after.max(index);
    }

    /// Whether the shipped log continues `base` without a gap.
    pub fn is_contiguous_since(&self, base: &CompletedBackup) -> bool {
        base.index >= self.contiguous_after
    }

    /// Whether the log since `base` is too long or too old. `window` is the recovery window. Both dates come from the
    /// leader, so the clock of this node does not matter.
    pub fn has_outgrown(&mut self, base: &CompletedBackup, window: Duration) -> bool {
        self.parts.retain(|part| part.last > base.index);
        let age = Duration::from_secs(self.parts.last().map_or(0, |part| part.to.seconds().abs_diff(base.time)));
        let bytes: u64 = self.parts.iter().map(|part| part.bytes).sum();
        let is_long = bytes >= BYTES_MAX.max(base.bytes) || self.parts.len() >= PARTS_MAX;
        age >= if is_long { AGE_MIN } else { AGE_MAX.min(window) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repository::Date;

    #[test]
    fn a_base_is_due_by_volume_by_number_and_by_age_but_not_all_the_time() {
        for (bytes, every, expected) in [(1, 60, 86_400), (1, 1, 10_000), (512 << 10, 1, 1_024), (1 << 30, 1, 600)] {
            let mut coverage = Coverage::default();
            let due = (1..).map(|count| count * every).find(|second| {
                coverage.add(LogPart { last: *second, to: Date::of_seconds(*second), bytes, ..LogPart::default() });
                coverage.has_outgrown(&CompletedBackup::default(), 7 * AGE_MAX)
            });
            assert_eq!(due, Some(expected));
            assert!(
                !coverage.has_outgrown(&CompletedBackup { index: expected, ..CompletedBackup::default() }, AGE_MAX)
            );
        }
    }
}
