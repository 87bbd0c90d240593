//! Takes the measurements, and keeps the condition and the problems up to date.
//!
//! The work runs at three rates. Plain facts are copied in each turn, because a leader must hear at once that its
//! successor is stopping. The lags and the problems follow every 40 ms, and the paces (the latencies of disks,
//! processors and links) about four times per second. No timer is needed: a node with consensus wakes often
//! enough for its heartbeats or its elections.

use std::sync::Arc;
use std::time::Duration;

use super::pace::{DiskTimer, Paces};
use super::texts;
use super::voters::Reports;
use crate::base::mutants::mutant;
use crate::context::Context;
use crate::health::condition::{Cause, Causes, Condition};
use crate::health::dates::{ClockOffset, DateAgreement};
use crate::health::lag::{Lag, StallDetector};
use crate::health::measurements::Measurements;
use crate::health::problem::{Problem, RecentProblems};
use crate::health::slowness::SlownessDetector;
use crate::raft::{LeaderInfo, Raft, Role};
use crate::wire::message::{Findings, Hindrance, Pace, Report};
use crate::{GroupId, Index, Instant, NodeId, WallTime, WriteSeq};

/// The health of one node in one group.
#[derive(Debug, Default)]
pub(crate) struct Health {
    measured: Measurements,
    condition: Condition,
    /// These causes only go to the peers. The host itself adds them to the condition that it publishes.
    pub(crate) host_causes: Causes,
    problems: Arc<[Problem]>,
    /// How many more voters may fail, by the leader's report.
    tolerates: Option<usize>,
    /// Problems that show only as single events.
    pub(crate) recent: RecentProblems,
    /// The leader's reports about the nodes on which the cluster cannot rely now, which are called *hindered*.
    reports: Reports,
    disk: DiskTimer,
    paces: Paces,
    slowness: SlownessDetector,
    apply: Lag,
    apply_stall: StallDetector,
    /// The entry to which [`Measurements::unwritten_since`] refers.
    unwritten: Index,
    /// Since when the leader has reported that this node does not answer.
    reported_silent_since: Option<Instant>,
    /// The last entry of the log, and when this node first saw it.
    last_entry: (Index, Instant),
    next_poll: Instant,
    next_paces: Instant,
}

/// The state of a group, as far as health needs it.
pub(crate) struct Observation<'a> {
    pub(crate) group: GroupId,
    /// `None` before the cluster has formed, and after consensus has stopped.
    pub(crate) raft: Option<&'a Raft>,
    pub(crate) leader: Option<LeaderInfo>,
    pub(crate) is_stopping: bool,
    /// This node was asked to give up the leadership.
    pub(crate) is_withdrawn: bool,
    pub(crate) stepped_down_at: Option<Instant>,
    /// Why the storage is full.
    pub(crate) full: Option<&'a str>,
    pub(crate) has_halted: bool,
    /// The damage in old files that is not healed yet.
    pub(crate) damage: Option<&'a str>,
    /// `None` while apply waits for a state machine. The stage of the node then gives the reason.
    pub(crate) applied: Option<Index>,
    pub(crate) has_caught_up: bool,
    /// The log says which commands this build can read.
    pub(crate) is_announced: bool,
}

/// The results.
impl Health {
    pub(crate) fn condition(&self) -> Condition {
        self.condition
    }

    pub(crate) fn problems(&self) -> Arc<[Problem]> {
        Arc::clone(&self.problems)
    }

    pub(crate) fn tolerates(&self) -> Option<usize> {
        self.tolerates
    }

    /// The zones whose loss would stop the cluster. They come from the same report as `tolerates`.
    pub(crate) fn critical_zones(&self) -> Option<Arc<[String]>> {
        if self.tolerates.is_some() { self.reports.critical_zones.clone() } else { None }
    }

    pub(crate) fn leader_age(&self) -> Option<(Instant, Duration)> {
        self.reports.leader_age
    }
}

/// Events.
impl Health {
    pub(crate) fn on_write(&mut self, now: Instant, seq: WriteSeq) {
        self.disk.on_write(now, seq);
    }

    pub(crate) fn on_loading_state(&mut self, is_loading: bool) {
        self.measured.is_loading_state = is_loading;
        if !is_loading {
            // Only now can apply go on.
            self.apply_stall = StallDetector::default();
            self.measured.is_apply_stalled = false;
        }
    }

    pub(crate) fn on_written(&mut self, now: Instant, seq: WriteSeq) {
        self.disk.on_written(now, seq);
    }

    pub(crate) fn on_report(&mut self, now: Instant, from: NodeId, report: Report) {
        self.reports.on_report(now, from, report);
        self.poll_soon();
    }

    pub(crate) fn on_leader_changed(&mut self) {
        self.reports.on_leader_changed();
        self.poll_soon();
    }

    /// The unfinished writes will get no answer, and must not count against the disk if Raft starts again.
    pub(crate) fn on_raft_ended(&mut self) {
        self.measured = Measurements::default();
        self.disk = DiskTimer::default();
        self.paces = Paces::default();
        self.slowness = SlownessDetector::default();
        self.apply_stall = StallDetector::default();
        self.next_paces = Instant::ZERO;
    }

    /// For a change that should not wait: a new link needs the report, and a lost one changes it.
    pub(crate) fn poll_soon(&mut self) {
        self.next_poll = Instant::ZERO;
        self.reports.repeat();
    }
}

/// The work at the three rates.
impl Health {
    /// Call this at the beginning of each turn, with the wall clock. Returns the date for new entries.
    pub(crate) fn agree_on_date(&mut self, cx: &mut Context, raft: &Raft, wall: WallTime) -> WallTime {
        let now = cx.now();
        if cx.echoes_mut().take_date_changed() {
            self.compare_dates(cx, raft);
        }
        match self.measured.dates {
            DateAgreement::Outvoted { majority, .. } if !mutant!(WrongDateWritten) => majority.date_at(now),
            _ => wall,
        }
    }

    /// Call this at the end of each turn.
    pub(crate) fn observe(&mut self, now: Instant, seen: &Observation<'_>) {
        let Some(raft) = seen.raft else {
            self.condition = Condition::default();
            return self.condition.add_if(seen.is_stopping, Cause::Stopping);
        };
        let measured = &mut self.measured;
        measured.is_leader = raft.role() == Role::Leader;
        measured.is_stopping = seen.is_stopping;
        measured.is_withdrawn = seen.is_withdrawn;
        measured.stepped_down_at = seen.stepped_down_at;
        measured.is_full = seen.full.is_some() && !mutant!(FullLeaderStays);
        measured.has_halted = seen.has_halted;
        measured.is_damaged = seen.damage.is_some();
        // Only committed entries count, so a cluster in which all disks are slow keeps its leader.
        if !measured.is_leader || raft.durable_index() >= raft.commit_index() || mutant!(StuckLeaderStays) {
            measured.unwritten_since = None;
        } else if measured.unwritten_since.is_none() || raft.durable_index() >= self.unwritten {
            // Time the newest committed entry, until this disk has it. So a disk that advances restarts the timer.
            self.unwritten = raft.commit_index();
            measured.unwritten_since = Some(now);
        }
        self.condition = measured.condition(now, raft.timeouts());
    }

    /// Whether it is time for [`Health::measure_paces`] and [`Health::poll`].
    pub(crate) fn is_due(&self, now: Instant, is_ready: impl FnOnce() -> bool) -> bool {
        // A node that has caught up must not show a problem beside `ready`.
        now >= self.next_poll || self.condition.has(Cause::Behind) && is_ready()
    }

    /// Gives Raft the delays for its timeouts, and the echoes the pace of this node. `has_yielded`: this node has
    /// lately transferred the leadership because it was slow.
    pub(crate) fn measure_paces(&mut self, cx: &mut Context, raft: &mut Raft, has_yielded: bool) {
        let now = cx.now();
        if now < self.next_paces {
            return;
        }
        let timeout = raft.timeouts().election_max;
        // 250 ms by default.
        self.next_paces = now + timeout * 5 / 8;
        self.disk.sample(now);
        self.choose_echoes(cx, raft);
        let echoes = cx.echoes_mut();
        self.paces = Paces::measure(now, raft, &self.disk, echoes);
        raft.set_delays(self.paces.delays(raft));

        // A write to a full disk waits for space, which says nothing about the speed.
        self.measured.disk = if self.measured.is_full { Duration::ZERO } else { self.disk.proven(now, timeout) };
        // The time that a write costs on this node. It is compared with that of the quickest quorum of the others.
        let own = Pace { disk: self.measured.disk, ..self.paces.own }.as_follower();
        self.measured.is_slow = self.slowness.judge(now, timeout, own, self.paces.of_others(raft));
        echoes.own = Pace { is_slow: self.measured.is_slow, has_yielded, ..self.paces.own };
        // Clocks also drift apart without a jump, and the voters change.
        self.compare_dates(cx, raft);
    }

    /// Exchanges the reports, measures the lags, and lists the problems. `others` are those of other parts.
    pub(crate) fn poll(&mut self, cx: &mut Context, seen: &Observation<'_>, others: &[Problem]) {
        self.next_poll = cx.now() + POLL_EVERY;
        self.reports.read(seen.leader);
        cx.echoes_mut().own.applied = seen.applied;
        if let Some(raft) = seen.raft {
            self.reports.write(cx, seen.group, raft);
            self.measure_lags(cx, raft, seen);
        }
        self.observe(cx.now(), seen);
        cx.echoes_mut().own_findings = seen.raft.map(|raft| self.findings(cx, raft));

        let of_cause = |cause| texts::of_cause(cause, &self.measured, &self.paces.own, seen);
        let mut problems: Vec<Problem> = self.condition.causes().filter_map(of_cause).collect();
        self.tolerates = None;
        if let Some(configuration) = seen.raft.map(Raft::configuration) {
            problems.extend(texts::of_slow_voters(configuration, &self.paces));
            if let Some(hindered) = &self.reports.hindered {
                problems.extend(texts::of_voters(cx, configuration, hindered));
                // The report may be older than the configuration of this node, or much newer if this node lags.
                let by_own_log = hindered.tolerates(configuration);
                self.tolerates = Some(self.reports.tolerates.map_or(by_own_log, |reported| reported.min(by_own_log)));
            }
        }
        problems.extend_from_slice(others);
        problems.extend(self.recent.at(cx.now()));
        problems.sort_by_key(|problem| problem.kind);
        // The host compares the status in each turn, which is quick while the list stays the same allocation.
        if *self.problems != *problems {
            self.problems = problems.into();
        }
    }

    fn findings(&self, cx: &Context, raft: &Raft) -> Findings {
        let configuration = raft.configuration();
        let is_down = |id| !cx.can_send_to(id) || cx.links().echoes.is_silent(id);
        let nodes = configuration.nodes().iter().map(|node| node.id);
        let causes = self.condition.causes_and(self.host_causes);
        let Pace { to_leader, disk, lateness, .. } = self.paces.own;
        Findings {
            causes: if to_leader > disk + lateness { causes.slow_by_distance() } else { causes },
            nodes_digest: configuration.nodes_digest(),
            unreached: nodes.filter(|id| is_down(*id)).collect(),
        }
    }

    /// Decides which links get frequent pings. Those between voters decide elections. Those of learners are urgent only
    /// during writes or trouble.
    fn choose_echoes(&mut self, cx: &mut Context, raft: &Raft) {
        let now = cx.now();
        if self.last_entry.0 != raft.last().index {
            self.last_entry = (raft.last().index, now);
        }
        let is_busy = now.since(self.last_entry.1) < BUSY_FOR || raft.leader().is_none() || self.measured.is_slow;
        let configuration = raft.configuration();
        let is_hindered = |id| self.reports.hindered.as_ref().is_some_and(|hindered| hindered.of(id).is_some());
        let are_voters = |id| configuration.is_voter(id) && configuration.is_voter(raft.id());
        // A node that has just started has such findings. Its vote should not wait for a rare ping.
        let may_pass = |findings: &Findings| {
            findings.nodes_digest != configuration.nodes_digest()
                || findings.causes.has(Cause::Behind)
                || findings.unreached.iter().any(|id| configuration.is_voter(*id) && !is_hindered(*id))
        };
        let is_awaited = |id| raft.role() == Role::Leader && cx.findings_of(id).is_some_and(may_pass);
        let is_urgent = |id| are_voters(id) || is_busy || is_hindered(id) || is_hindered(raft.id()) || is_awaited(id);
        // A leader measures its links to all nodes, and any other node only those to the voters.
        let is_measured = |id| raft.role() == Role::Leader || configuration.is_voter(id);
        // Without gossip, only its link tells whether a member lives.
        let has_gossip = cx.membership().swim().is_some();
        let nodes = || configuration.nodes().iter().map(|node| node.id);
        // `needed` links get about three pings per second, and `spare` links the fewest.
        cx.echoes_mut().needed = nodes().filter(|id| is_measured(*id) && is_urgent(*id)).collect();
        cx.echoes_mut().spare = nodes().filter(|id| has_gossip && !is_measured(*id)).collect();
    }

    fn compare_dates(&mut self, cx: &mut Context, raft: &Raft) {
        let now = cx.now();
        let echoes = cx.echoes_mut();
        let own = echoes.own_clock();
        let clock_of = |id| if id == raft.id() { Some(own) } else { echoes.clock_of(now, id) };
        let mut voters: Vec<ClockOffset> = raft.configuration().voters().filter_map(clock_of).collect();
        self.measured.dates = self.measured.dates.judge(own, &mut voters);
        echoes.own.has_wrong_date = matches!(self.measured.dates, DateAgreement::Outvoted { .. });
    }

    fn measure_lags(&mut self, cx: &Context, raft: &Raft, seen: &Observation<'_>) {
        let now = cx.now();
        let timeout = raft.timeouts().lag();
        // Apply stays close to the disk, so it is not to blame for entries that are not written.
        let due = raft.commit_index().min(raft.durable_index());
        let applies_late = self.apply.is_behind(now, seen.applied.unwrap_or(due), due, timeout);
        self.measured.applies_late = applies_late && seen.has_caught_up;
        let voters = self.paces.peers.iter().filter(|(id, _)| raft.configuration().is_voter(**id));
        // The highest entry that another voter has applied, by its answers to pings.
        let elsewhere = voters.filter_map(|(_, (_, pace))| pace.applied).max().unwrap_or_default();
        let stall_timeout = raft.timeouts().stuck_apply();
        let indices = [seen.applied.unwrap_or(due), elsewhere, due];
        self.measured.is_apply_stalled = self.apply_stall.is_stalled(now, indices, stall_timeout);

        // If the others cannot commit either, no node is better than this one, and all stay ready.
        let hindered = self.reports.hindered.as_ref().filter(|hindered| hindered.can_commit(raft.configuration()));
        let hindrance = hindered.and_then(|hindered| hindered.of(raft.id()));
        // A node whose disk hangs cannot store a new term, and so cannot answer the leader of that term.
        let is_unheard = hindrance == Some(Hindrance::Silent) && !mutant!(UnheardNodeReady);
        self.reported_silent_since = if is_unheard { self.reported_silent_since.or(Some(now)) } else { None };
        let stays_unheard = self.reported_silent_since.is_some_and(|since| now.since(since) >= timeout);

        let has_leader = seen.leader.is_some_and(|leader| cx.can_send_to(leader.id));
        let has_all = seen.has_caught_up && seen.is_announced;
        self.measured.is_catching_up = has_leader && seen.applied.is_some() && !has_all;
        self.measured.is_left_out = has_leader && (stays_unheard || hindrance == Some(Hindrance::Behind));
    }
}

/// A little less than the default interval of heartbeats, so that an idle node polls at each one.
const POLL_EVERY: Duration = Duration::from_millis(40);
/// After an entry, echoes go on for this time, which renews most samples of a gauge.
const BUSY_FOR: Duration = Duration::from_secs(2);
