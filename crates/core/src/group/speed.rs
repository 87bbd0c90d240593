//! How quick this node is beside the others (rule 58).
//!
//! Each node measures its disk, its links and its processor, and states this *pace* in its answers to echoes. It judges
//! only itself. It is *slow* if a quorum of other voters is much quicker. So a node that the others need is never slow,
//! and neither is a whole cluster.

use std::collections::VecDeque;
use std::time::Duration;

use super::state::State;
use crate::context::Context;
use crate::gauge::Gauge;
use crate::peers::message::Pace;
use crate::problem::{Problem, ProblemKind};
use crate::raft::{Configuration, Delays, Raft};
use crate::sorted::VecMap;
use crate::{Instant, NodeId, WriteSeq};

// The times are multiples of the longest election timeout, by default 400 ms.
/// A verdict changes only after its reason has lasted this long. The figures of the peers are up to 1 s older.
const LASTS_TIMEOUTS: u32 = 8;
/// An idle disk cannot show that it has recovered, so its figure counts against it only this long.
const DISK_COUNTS_TIMEOUTS: u32 = 25;
/// A disk that takes this long is reported even if the others are no quicker.
const SLOW_DISK_TIMEOUTS: u32 = 3;
/// A doubt ends after this time without a reason, and a verdict after the longer one.
const DOUBT_FADES_TIMEOUTS: u32 = 3;
const VERDICT_FADES_TIMEOUTS: u32 = 25;
/// A disk that takes this long takes no part in commits.
const HANGS_AFTER: Duration = Duration::from_secs(6);

#[derive(Debug, Default)]
pub(super) struct Speed {
    disk: Disk,
    /// Since when the figures have contradicted the verdict.
    doubted_since: Option<Instant>,
    seemed_slow: Instant,
    next_look: Instant,
    pub(super) problems: Vec<Problem>,
}

#[derive(Debug, Default)]
struct Disk {
    /// The writes that are not durable yet, and when each began.
    writes: VecDeque<(WriteSeq, Instant)>,
    last_write: Duration,
    /// A write has ended since the last sample.
    has_written: bool,
    gauge: Gauge,
}

/// The round trip to each node of the configuration that answers, and its pace.
type Peers = VecMap<NodeId, (Duration, Pace)>;

impl Speed {
    pub(super) fn on_write(&mut self, now: Instant, seq: WriteSeq) {
        self.disk.writes.push_back((seq, now));
    }

    pub(super) fn on_written(&mut self, now: Instant, seq: WriteSeq) {
        let Disk { writes, last_write, has_written, .. } = &mut self.disk;
        let ended = writes.partition_point(|(write, _)| *write <= seq);
        if let Some((_, began)) = writes.drain(..ended).next() {
            *last_write = now.since(began);
            *has_written = true;
        }
    }

    /// Measures and judges, if it is time for that. Raft gets the delays, and the echoes get the pace.
    pub(super) fn look(&mut self, cx: &mut Context, state: &mut State, has_yielded: bool) {
        let now = cx.now();
        let is_full = state.is_full();
        let leads = state.leads();
        let Some(raft) = state.raft.as_mut().filter(|_| now >= self.next_look) else { return };
        let timeout = raft.options().election_timeout_max;
        self.next_look = now + timeout * 5 / 8;
        self.disk.sample(now);
        let echoes = cx.echoes_mut();
        let nodes = || raft.configuration().nodes().iter().map(|node| node.id);
        echoes.needed = nodes().filter(|id| leads || raft.configuration().is_voter(*id)).collect();
        let peers: Peers = nodes().filter_map(|id| Some((id, echoes.measured(id)?))).collect();
        // The echoes of a busy leader wait behind its entries. Those of its followers show the path alone.
        let path = |trip: Duration, pace: &Pace| {
            if leads && !pace.to_leader.is_zero() { trip.min(pace.to_leader) } else { trip }
        };
        let pace = Pace {
            disk: self.disk.gauge.median().max(self.disk.unfinished_for(now)),
            last_write: self.disk.last_write,
            lateness: echoes.lateness.upper_third(),
            to_quorum: of_quorum(raft, Some(Duration::ZERO), &peers, path).unwrap_or_default(),
            to_leader: raft.leader().and_then(|id| Some(peers.get(&id)?.0)).unwrap_or_default(),
            is_slow: echoes.own.is_slow,
            has_yielded,
        };
        let is_disk_known = self.disk.gauge.is_younger_than(now, timeout * DISK_COUNTS_TIMEOUTS);
        let disk = if is_disk_known { pace.disk } else { self.disk.unfinished_for(now) };
        // A full disk has a problem of its own.
        let proven = Pace { disk: if is_full { Duration::ZERO } else { disk }, ..pace };
        // The distance of the followers from a leader says nothing about them as its successors.
        let others = of_quorum(raft, None, &peers, |_, pace| if leads { pace.as_leader() } else { pace.as_follower() });
        let is_slow = self.judge(now, timeout, &proven, others);
        echoes.own = Pace { is_slow, ..pace };
        let write = |pace: &Pace| if pace.disk < HANGS_AFTER { pace.last_write } else { Duration::MAX };
        let write = of_quorum(raft, Some(write(&pace)), &peers, |_, pace| write(pace));
        raft.set_delays(Delays {
            round_trip: pace.to_quorum,
            farthest: peers.values().map(|(trip, _)| *trip).max().unwrap_or_default(),
            write: write.filter(|time| *time < Duration::MAX).unwrap_or_default(),
        });
        self.problems = problems_of_voters(raft.configuration(), &peers);
        if is_slow {
            let text = format!("this node is much slower than the others: {}", pace.slowest_part());
            self.problems.push(Problem::new(ProblemKind::SlowNode, text));
        } else if proven.disk >= timeout * SLOW_DISK_TIMEOUTS {
            let text = format!("the disk of this node needs {} ms for a write", proven.disk.as_millis());
            self.problems.push(Problem::new(ProblemKind::SlowDisk, text));
        }
    }

    /// Returns whether this node is slow. `others` is the time that a quorum without it needs.
    fn judge(&mut self, now: Instant, timeout: Duration, own: &Pace, others: Option<Duration>) -> bool {
        let Some(others) = others else {
            self.doubted_since = None;
            return false;
        };
        let exceeds = |factor: u32, margin: Duration| own.as_follower() >= (others * factor).max(others + margin);
        // Between these two limits nothing changes for a while, so that the verdict does not flap.
        let seems_slow = exceeds(4, timeout / 8);
        let seems_quick = !exceeds(3, timeout / 16);
        let fades = timeout * if own.is_slow { VERDICT_FADES_TIMEOUTS } else { DOUBT_FADES_TIMEOUTS };
        if seems_slow {
            self.seemed_slow = now;
        } else if !seems_quick && now.since(self.seemed_slow) < fades {
            return own.is_slow;
        }
        if seems_slow != own.is_slow && now.since(*self.doubted_since.get_or_insert(now)) < timeout * LASTS_TIMEOUTS {
            return own.is_slow;
        }
        self.doubted_since = None;
        seems_slow
    }
}

impl Disk {
    /// One long write gives only one sample.
    fn sample(&mut self, now: Instant) {
        if std::mem::take(&mut self.has_written) {
            self.gauge.add(now, self.last_write);
        }
    }

    fn unfinished_for(&self, now: Instant) -> Duration {
        self.writes.front().map_or(Duration::ZERO, |(_, began)| now.since(*began))
    }
}

impl Pace {
    /// The time of a write if this node leads. A write passes its processor twice.
    pub(super) fn as_leader(&self) -> Duration {
        self.disk + 2 * self.lateness + self.to_quorum
    }

    fn as_follower(&self) -> Duration {
        self.as_leader() + self.to_leader.saturating_sub(self.to_quorum)
    }

    pub(super) fn slowest_part(&self) -> String {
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

/// The least figure within which a quorum stays. This node counts only with an `own` figure.
fn of_quorum(
    raft: &Raft,
    own: Option<Duration>,
    peers: &Peers,
    figure: impl Fn(Duration, &Pace) -> Duration,
) -> Option<Duration> {
    let of = |id| if id == raft.id() { own } else { peers.get(&id).map(|(trip, pace)| figure(*trip, pace)) };
    let configuration = raft.configuration();
    let figures = configuration.voters().chain(configuration.outgoing_voters()).filter_map(of);
    figures.filter(|limit| configuration.is_quorum(|id| of(id).is_some_and(|time| time <= *limit))).min()
}

fn problems_of_voters(configuration: &Configuration, peers: &Peers) -> Vec<Problem> {
    let voters = configuration.nodes().iter().filter(|node| configuration.is_voter(node.id));
    let problems = voters.filter_map(|node| {
        let (_, pace) = peers.get(&node.id).filter(|(_, pace)| pace.is_slow)?;
        let text = format!("the voter {} is much slower than the others: {}", node.name, pace.slowest_part());
        Some(Problem::new(ProblemKind::VoterSlow, text))
    });
    problems.collect()
}
