//! Throttles the sending of an *image* (a copy of an on-disk state, for another node) while the cluster commits
//! commands.
//!
//! A transfer at full speed keeps a CPU and a disk busy, and the fsyncs of the log then wait behind it. So the sender
//! pauses for as long as each piece has taken, which halves the load. That time includes the write of the receiver,
//! whose disk may be the same.

use std::time::{Duration, Instant};

use crate::{Index, NodeId};

/// The cluster counts as busy for this long after a commit. It is short, so that the periodic renewals of locks alone
/// hardly slow a transfer down.
const BUSY_FOR: Duration = Duration::from_millis(100);
/// Timers count in milliseconds, so shorter pauses are added up.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// The longest pause. A piece that takes longer has probably waited for the network.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// A slow transfer may never catch up with the writes. After this time, it runs at full speed.
const THROTTLED_FOR: Duration = Duration::from_secs(600);
/// The transfer of a peer has ended after this time without a request.
const ENDED_AFTER: Duration = Duration::from_secs(60);

/// The transfers from this node, one for each peer.
#[derive(Default)]
pub(super) struct TransferThrottle(Vec<Transfer>);

struct Transfer {
    peer: NodeId,
    began: Instant,
    /// The end of the last pause.
    working_since: Instant,
    /// The commit index at the last piece. A change shows that the cluster is busy.
    commit: Index,
    busy_until: Instant,
}

impl TransferThrottle {
    /// How long the piece that is ready for `peer` must wait. Call [`TransferThrottle::resume`] after a pause.
    pub fn pause(&mut self, now: Instant, peer: NodeId, commit: Index) -> Option<Duration> {
        self.0.retain(|transfer| now - transfer.working_since < ENDED_AFTER);
        // The first piece of a transfer never waits, because no time has been measured yet.
        let Some(transfer) = self.of(peer) else {
            self.0.push(Transfer { peer, began: now, working_since: now, commit, busy_until: now });
            return None;
        };
        if std::mem::replace(&mut transfer.commit, commit) != commit {
            transfer.busy_until = now + BUSY_FOR;
        }
        // No throttling is needed, so forget the time worked so far.
        if now >= transfer.busy_until || now - transfer.began >= THROTTLED_FOR {
            transfer.working_since = now;
        }
        let worked = now - transfer.working_since;
        (worked >= PAUSE_MIN).then(|| worked.min(PAUSE_MAX))
    }

    pub fn resume(&mut self, now: Instant, peer: NodeId) {
        if let Some(transfer) = self.of(peer) {
            transfer.working_since = now;
        }
    }

    fn of(&mut self, peer: NodeId) -> Option<&mut Transfer> {
        self.0.iter_mut().find(|transfer| transfer.peer == peer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of all pauses in a transfer. A commit happens before each `commit_every` pieces.
    fn paused(pieces: u64, micros_per_piece: u64, commit_every: u64) -> u64 {
        let (mut throttle, mut now, mut paused) = (TransferThrottle::default(), Instant::now(), Duration::ZERO);
        for piece in 0..pieces {
            now += Duration::from_micros(micros_per_piece);
            if let Some(pause) = throttle.pause(now, NodeId(1), Index(piece / commit_every)) {
                (now, paused) = (now + pause, paused + pause);
                throttle.resume(now, NodeId(1));
            }
        }
        paused.as_secs_f64().round() as u64
    }

    #[test]
    fn a_transfer_pauses_for_half_of_the_time_only_while_commands_flow() {
        assert_eq!(paused(10_000, 2_000, 1), 20);
        assert_eq!(paused(100_000, 200, 10), 20);
        assert_eq!(paused(10_000, 2_000, 500), 1);
        assert_eq!(paused(10_000, 2_000, u64::MAX), 0);
    }

    #[test]
    fn the_pauses_of_a_slow_or_long_transfer_are_limited() {
        assert_eq!(paused(1_000, 200_000, 1), 20);
        assert_eq!(paused(100_000, 10_000, 1), 300);
    }
}
