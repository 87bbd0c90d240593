//! Turns a measurement of the memory into a level, which decides whether the node accepts more data.
//!
//! The *room* is the limit, minus the memory in use, the reserve for snapshots, and a safety margin. The level is `Low`
//! when the room is at most a fifth of the usable memory, and `Full` when there is no room.
//!
//! `docs/operate/tuning.md` calls the margin the *request reserve*. It is a fifth of the limit, and at most 512 MiB. If
//! `SLIMCLUSTER_MEMORY_LIMIT` is not set, it is also capped at twice the size of the state, but not below 16 MiB. For
//! example, in a 1 GiB container with 50 MiB of state, it is 100 MiB instead of 205 MiB.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    #[default]
    Fine,
    /// The node warns, but still accepts new data.
    Low,
    /// The state must not grow.
    Full,
}

/// The memory under one limit, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Usage {
    /// Where the limit comes from, for messages, such as "its cgroup".
    pub origin: &'static str,
    pub limit: u64,
    /// The part of the limit that cannot hold data, such as the address space of stacks.
    pub unusable: u64,
    pub used: u64,
    /// Freed memory that still counts against the limit. The allocator uses it again.
    pub retained: u64,
    /// The room that snapshots will need.
    pub snapshot_reserve: u64,
    /// Whether the limit comes from the node's settings, and not from the system.
    pub is_setting: bool,
}

impl Usage {
    /// The new level, given the level `before`. It has hysteresis: leaving a level needs more room than entering it, so
    /// that it does not flap.
    pub fn level(&self, before: Level) -> Level {
        // A node that is at `level` or worse leaves it only with an eighth of the margin as additional room.
        let slack = |level| if before >= level { self.margin() / 8 } else { 0 };
        match self.room() {
            room if room <= slack(Level::Full) => Level::Full,
            room if room <= self.warning_room() + slack(Level::Low) => Level::Low,
            _ => Level::Fine,
        }
    }

    /// The bytes until growth is refused.
    pub fn room(&self) -> u64 {
        let free = self.usable().saturating_sub(self.used);
        // Retained memory may be too fragmented for new data. So half of the margin must be free without it.
        let untouched = free.saturating_sub(self.retained).saturating_sub(self.margin() / 2);
        free.saturating_sub(self.snapshot_reserve).saturating_sub(self.margin()).min(untouched)
    }

    /// The room at which the node warns.
    pub(super) fn warning_room(&self) -> u64 {
        self.usable() / 5
    }

    /// The room for commands that are under way when the refusal begins, and for reads and deletes.
    pub(super) fn margin(&self) -> u64 {
        // Under a limit of the system, a small state gets a small margin. The program may fill its container with other
        // things, and refusing its few keys would not help. The reserve for snapshots stands for the size of the state.
        let by_state =
            if self.is_setting { u64::MAX } else { self.snapshot_reserve.saturating_mul(2).max(MARGIN_OF_SMALL_STATE) };
        // Usually a fifth of the usable memory.
        (self.usable() / 5).min(by_state).clamp(MARGIN_MIN, MARGIN_MAX)
    }

    /// The usage as it will be when these bytes are freed.
    pub fn without(self, bytes: u64) -> Usage {
        Usage { used: self.used.saturating_sub(bytes), ..self }
    }

    pub fn usable(&self) -> u64 {
        self.limit.saturating_sub(self.unusable)
    }
}

/// Enough for one large command, with its copies in the log and on the connections.
const MARGIN_MIN: u64 = 8 << 20;
/// Under a limit of the system, a small state lowers the margin only down to this size.
const MARGIN_OF_SMALL_STATE: u64 = 16 << 20;
/// More than all queues of commands in a node.
const MARGIN_MAX: u64 = 512 << 20;

#[cfg(test)]
mod tests {
    use super::Level::*;
    use super::*;

    #[test]
    fn the_level_follows_the_room() {
        // The numbers are MiB: limit, unusable, used, retained, copies.
        for (case, numbers, before, expected) in [
            ("plenty", [1000, 0, 599, 0, 0], Fine, Fine),
            ("the warning comes first", [1000, 0, 600, 0, 0], Fine, Low),
            ("just before the margin", [1000, 0, 799, 0, 0], Low, Low),
            ("at the margin", [1000, 0, 800, 0, 0], Low, Full),
            ("beyond the limit", [1000, 0, 2000, 0, 0], Fine, Full),
            ("the refusal does not flap", [1000, 0, 780, 0, 0], Full, Full),
            ("the refusal ends", [1000, 0, 770, 0, 0], Full, Low),
            ("the warning does not flap", [1000, 0, 580, 0, 0], Low, Low),
            ("the warning ends", [1000, 0, 570, 0, 0], Low, Fine),
            ("a snapshot needs room", [1000, 0, 420, 0, 380], Low, Full),
            ("freed memory is room", [1000, 0, 100, 500, 0], Full, Fine),
            ("freed memory is not the only room", [1000, 0, 100, 800, 0], Low, Full),
            ("a large limit has a bounded margin", [64_000, 0, 63_000, 0, 0], Low, Low),
            ("reserved addresses are no usage", [1000, 900, 10, 0, 0], Fine, Fine),
            ("reserved addresses are no room", [1000, 900, 80, 0, 0], Fine, Full),
            ("no memory", [0, 10, 0, 0, 0], Fine, Full),
        ] {
            let [limit, unusable, used, retained, snapshot_reserve] = numbers.map(|mib: u64| mib << 20);
            let usage = Usage { origin: "", limit, unusable, used, retained, snapshot_reserve, is_setting: true };
            assert_eq!(usage.level(before), expected, "{case}");
        }
    }

    #[test]
    fn a_small_state_may_grow_beside_a_large_cache() {
        let (limit, used) = (512 << 20, 450 << 20);
        let with = |snapshot_reserve| Usage {
            origin: "",
            limit,
            unusable: 0,
            used,
            retained: 0,
            snapshot_reserve,
            is_setting: false,
        };
        assert_eq!([4 << 20, 30 << 20].map(|snapshot_reserve| with(snapshot_reserve).level(Fine)), [Low, Full]);
    }
}
