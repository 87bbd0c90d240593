//! Measures what a write costs on this node: the time of its disk, of its links and of its waits for a processor.
//!
//! Each node states this *pace* in its answers to echoes (pings). So it also knows the paces of its peers, and can work
//! out how quick a quorum is with it and without it.

use std::collections::VecDeque;
use std::time::Duration;

use crate::base::sorted::VecMap;
use crate::base::timeouts::{Delays, WRITE_MAX};
use crate::health::gauge::Gauge;
use crate::health::slowness::EVIDENCE_COUNTS_TIMEOUTS;
use crate::peers::echoes::Echoes;
use crate::raft::{Raft, Role};
use crate::wire::message::Pace;
use crate::{Instant, NodeId, WriteSeq};

/// Times the writes of the log. It makes none of its own, so an idle node leaves its disk alone.
#[derive(Debug, Default)]
pub(super) struct DiskTimer {
    /// The writes that are not durable yet, and when each began.
    writes: VecDeque<(WriteSeq, Instant)>,
    last_write: Duration,
    /// A write has ended since the last sample.
    has_written: bool,
    gauge: Gauge,
}

impl DiskTimer {
    pub(super) fn on_write(&mut self, now: Instant, seq: WriteSeq) {
        self.writes.push_back((seq, now));
    }

    pub(super) fn on_written(&mut self, now: Instant, seq: WriteSeq) {
        let ended = self.writes.partition_point(|(write, _)| *write <= seq);
        // One sync ends a whole batch. Its oldest write has waited longest.
        if let Some((_, began)) = self.writes.drain(..ended).next() {
            self.last_write = now.since(began);
            self.has_written = true;
        }
    }

    /// Samples go by time and not by write, so that the median covers seconds under any load. One long write gives only
    /// one sample.
    pub(super) fn sample(&mut self, now: Instant) {
        if std::mem::take(&mut self.has_written) {
            self.gauge.add(now, self.last_write);
        }
    }

    /// The time of a write that may count against this node. An idle disk cannot show that it has recovered, so old
    /// samples prove nothing. `timeout` is the longest election timeout.
    pub(super) fn proven(&self, now: Instant, timeout: Duration) -> Duration {
        let is_recent = self.gauge.is_younger_than(now, timeout * EVIDENCE_COUNTS_TIMEOUTS);
        if is_recent { self.usual(now) } else { self.unfinished_for(now) }
    }

    /// A disk that hangs gives no sample, so the unfinished write counts, too.
    fn usual(&self, now: Instant) -> Duration {
        self.gauge.median().max(self.unfinished_for(now))
    }

    fn unfinished_for(&self, now: Instant) -> Duration {
        self.writes.front().map_or(Duration::ZERO, |(_, began)| now.since(*began))
    }
}

/// The paces of a group at one moment.
#[derive(Debug, Default)]
pub(super) struct Paces {
    pub(super) own: Pace,
    /// The round trip to each node of the configuration that answers, and its pace.
    pub(super) peers: VecMap<NodeId, (Duration, Pace)>,
}

impl Paces {
    pub(super) fn measure(now: Instant, raft: &Raft, disk: &DiskTimer, echoes: &Echoes) -> Self {
        let nodes = raft.configuration().nodes().iter();
        let peers = nodes.filter_map(|node| Some((node.id, echoes.measured(node.id)?))).collect();
        let mut paces = Paces { own: Pace::default(), peers };
        // The echoes of a busy leader wait behind its entries. Those of its followers show the path alone.
        let path = |trip: Duration, pace: &Pace| {
            if raft.role() == Role::Leader && !pace.to_leader.is_zero() { trip.min(pace.to_leader) } else { trip }
        };
        // For `to_quorum`, this node counts with a round trip of zero.
        paces.own = Pace {
            disk: disk.usual(now),
            last_write: disk.last_write,
            // A throttled process is on time between its pauses, so the median would miss them.
            lateness: echoes.lateness.upper_third(),
            to_quorum: paces.of_quorum(raft, Some(Duration::ZERO), path).unwrap_or_default(),
            to_leader: raft.leader().and_then(|id| Some(paces.peers.get(&id)?.0)).unwrap_or_default(),
            ..Pace::default()
        };
        paces
    }

    /// The cost of a write on the quickest quorum without this node. `None` if the others are no quorum.
    pub(super) fn of_others(&self, raft: &Raft) -> Option<Duration> {
        // The distance of the followers from a leader says nothing about them as its successors.
        let cost = if raft.role() == Role::Leader { Pace::as_leader } else { Pace::as_follower };
        self.of_quorum(raft, None, |_, pace| cost(pace))
    }

    pub(super) fn delays(&self, raft: &Raft) -> Delays {
        // Timeouts must grow with the first slow write, so they use the last one instead of the median. If each quorum
        // has a disk that hangs, no timeout is long enough, and a short one reports the trouble sooner.
        let write = |pace: &Pace| if pace.disk < WRITE_MAX { pace.last_write } else { Duration::MAX };
        // `Duration::MAX` stands for a hung disk, which counts only if no quorum can do without it.
        let write = self.of_quorum(raft, Some(write(&self.own)), |_, pace| write(pace));
        Delays {
            round_trip: self.own.to_quorum,
            farthest: self.peers.values().map(|(trip, _)| *trip).max().unwrap_or_default(),
            write: write.filter(|time| *time < Duration::MAX).unwrap_or_default(),
        }
    }

    /// The lowest value of `metric` within which a quorum stays. This node counts only if it has an `own` value.
    fn of_quorum(
        &self,
        raft: &Raft,
        own: Option<Duration>,
        metric: impl Fn(Duration, &Pace) -> Duration,
    ) -> Option<Duration> {
        let of = |id| if id == raft.id() { own } else { self.peers.get(&id).map(|(trip, pace)| metric(*trip, pace)) };
        let configuration = raft.configuration();
        let metrics = configuration.voters().chain(configuration.outgoing_voters()).filter_map(of);
        metrics.filter(|limit| configuration.is_quorum(|id| of(id).is_some_and(|time| time <= *limit))).min()
    }
}

impl Pace {
    /// The cost of a write if this node leads. `lateness` is the wait for a processor, which a write meets twice: when
    /// it arrives, and when it is acknowledged.
    pub(crate) fn as_leader(&self) -> Duration {
        self.disk + 2 * self.lateness + self.to_quorum
    }

    /// The same with the round trip to the leader, if that is the longer one.
    pub(super) fn as_follower(&self) -> Duration {
        self.as_leader() + self.to_leader.saturating_sub(self.to_quorum)
    }

    /// Whether a transfer from the slow `leader` to this node is worth its interruption. A node that `has_yielded` was
    /// itself slow when it led lately.
    pub(crate) fn would_lead_better_than(&self, leader: &Pace) -> bool {
        !self.has_yielded && 2 * self.as_leader() < leader.as_leader()
    }

    /// The main reason for a slow pace, in words for an operator.
    pub(crate) fn slowest_part(&self) -> String {
        let link = self.to_quorum.max(self.to_leader);
        // A process that stands still also sees its writes and echoes end late.
        if 3 * self.lateness >= self.disk.max(link) {
            format!("its process often waits {} ms for a processor", self.lateness.as_millis())
        } else if self.disk >= link {
            format!("its disk needs {} ms for a write", self.disk.as_millis())
        } else if self.to_leader > 2 * self.to_quorum {
            format!("its link to the leader has a round trip of {} ms", link.as_millis())
        } else {
            format!("its links have a round trip of {} ms", link.as_millis())
        }
    }
}
