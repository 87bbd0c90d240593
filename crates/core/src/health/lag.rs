//! Measures replication lag and apply lag as a time: for example, how long the applied index needs to reach the commit
//! index.
//!
//! The distance in entries says nothing: 1,000 entries are a millisecond under load, and one entry is an hour in an
//! idle cluster. So a lag picks the newest entry, measures the time until it is reached, and then picks the next one.

use std::time::Duration;

use crate::{Index, Instant};

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lag {
    /// The picked entry, and when it was picked.
    awaited: Option<(Index, Instant)>,
    is_behind: bool,
}

impl Lag {
    /// For a node that has yet to show that it keeps up.
    pub(crate) fn behind() -> Self {
        Lag { awaited: None, is_behind: true }
    }

    /// Takes a measurement: the node `has` reached one index, and the newest entry is `wanted`. It is behind once a
    /// picked entry has taken `timeout`.
    pub(crate) fn is_behind(&mut self, now: Instant, has: Index, wanted: Index, timeout: Duration) -> bool {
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

/// Whether apply stands still on this node alone. A node that only applies more slowly than the others does not stand
/// still.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StallDetector {
    /// The applied entry, and since when another node has been further.
    overtaken: Option<(Index, Instant)>,
    /// How the furthest other node follows the log.
    furthest: Lag,
}

impl StallDetector {
    /// `due` is the last entry that this node could apply, and `elsewhere` the last one that another node has applied.
    pub(crate) fn is_stalled(
        &mut self,
        now: Instant,
        [applied, elsewhere, due]: [Index; 3],
        timeout: Duration,
    ) -> bool {
        let elsewhere = elsewhere.min(due);
        // Nodes report their progress only after each batch of commands, and their batches end at different entries. So
        // a node may be a few quick commands further, and yet wait for the same slow command as this one.
        let are_all_slow = self.furthest.is_behind(now, elsewhere, due, timeout / 3);
        // The timer restarts if this node has advanced, if no node is further, or if all nodes are slow. Slowness of
        // the others does not end a stall that has already lasted for `timeout`.
        self.overtaken.take_if(|(at, since)| {
            *at != applied || elsewhere <= applied || are_all_slow && now.since(*since) < timeout
        });
        elsewhere > applied && now.since(self.overtaken.get_or_insert((applied, now)).1) >= timeout
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_stands_still_alone_is_stuck() {
        // The seconds at which the verdict holds, for the indices of this node, of the furthest one, and of the log.
        let stuck = |indices: fn(u64) -> [u64; 3]| {
            let mut apply_stall = StallDetector::default();
            let is_stuck = |second: &u64| {
                let now = Instant::ZERO + Duration::from_secs(*second);
                apply_stall.is_stalled(now, indices(*second).map(Index), Duration::from_secs(10))
            };
            (0..60).filter(is_stuck).collect::<Vec<_>>()
        };
        assert_eq!(stuck(|second| [if second < 13 { 0 } else { second }, second + 1, second + 2]), [10, 11, 12]);
        assert_eq!(stuck(|second| [second / 20, (second + 5) / 20, 9]), [0; 0], "each command takes 20 s on all nodes");
        assert_eq!(stuck(|second| [second / 5, second, second]), [0; 0], "this node is only slower");
        let in_one_slice = stuck(|second| [if second < 27 { 0 } else { 9 }, if second < 25 { 8 } else { 9 }, 9]);
        assert_eq!(in_one_slice, [0; 0], "entry 9 is slow on all nodes, and shares its slice only here");
        assert_eq!(stuck(|second| [0, 1, if second < 15 { 1 } else { 2 }]).len(), 50, "a stuck node stays stuck");
    }
}
