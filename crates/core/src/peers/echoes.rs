//! Keepalive pings, called *echoes*. They measure the round trip of each outbound link, and detect dead connections.
//! Each response also has the peer's *pace*: the latency of its disk, processor and links, and its wall clock.
//!
//! Silence alone does not end a link. The peer may only be paused, and a new link would lose the messages on their
//! way. So the node first dials a *trial* connection. If the peer answers there but not on the link, the link is dead:
//! for example, a firewall has forgotten it.
//!
//! The rate of echoes depends on the use of a link: about three per second if commits need it, and one in 2.4 s if
//! they may need it soon, or if it carries messages of the application. All other links together get about one per
//! second, so the cost of an idle node does not grow with its cluster.
//!
//! Echoes are sent in *rounds*, about three per second. Each link gets one in every round, or only in some.

use std::sync::Arc;
use std::time::Duration;

use crate::base::mutants::mutant;
use crate::base::random::Random;
use crate::base::sorted::{VecMap, VecSet};
use crate::base::timeouts;
use crate::health::{ClockOffset, Gauge};
use crate::io::LinkHealth;
use crate::wire::message::{Findings, Pace};
use crate::{Instant, NodeId, WallTime};

/// Links that no commit needs get an echo only in one of this many rounds.
const ROUNDS_PER_RARE_ECHO: u64 = 8;
/// The interval of an unused link is this many rounds times the number of links. So their total rate is constant.
const ROUNDS_PER_LINK: u64 = 4;
/// That is 48 s. After a minute, TCP would send its own probes, and some firewalls forget a connection.
const ROUNDS_MAX: u64 = 160;
/// A new link that falls silent within this time counts as a relapse, which lengthens its timeout.
const RELAPSE_WITHIN: Duration = Duration::from_secs(5);
/// Relapses double the timeout at most this often.
const DOUBLINGS_MAX: u32 = 3;
/// The date of a peer counts for this time after its last answer. Otherwise a node with a wrong clock would lose the
/// majority that contradicts it just when that matters: after the leader has died. Clocks drift by less than a second
/// meanwhile.
const DATE_COUNTS_FOR: Duration = Duration::from_secs(3_600);

#[derive(Debug)]
pub(crate) struct Echoes {
    /// The longest election timeout.
    timeout: Duration,
    rng: Random,
    monitors: VecMap<NodeId, LinkMonitor>,
    /// These peers get an echo in each round.
    pub(crate) needed: VecSet<NodeId>,
    /// No commit needs the links to these peers, now or after the next command. They get the fewest echoes.
    pub(crate) spare: VecSet<NodeId>,
    /// The answers of this node state this pace.
    pub(crate) own: Pace,
    /// They also state these findings, while this node is part of a cluster.
    pub(crate) own_findings: Option<Findings>,
    /// How late this node begins its rounds, which shows how long it waits for a processor.
    pub(crate) lateness: Gauge,
    own_clock: ClockOffset,
    /// A clock has jumped, or a peer has stated its first date.
    has_date_changed: bool,
    rounds: u64,
    next_round: Instant,
    deadline: Option<Instant>,
    health: Arc<[(NodeId, LinkHealth)]>,
}

/// The knowledge about one peer. It outlasts a link.
#[derive(Debug, Default)]
struct LinkMonitor {
    stage: EchoStage,
    health: LinkHealth,
    /// When anything last came back on the link.
    heard: Instant,
    round_trips: Gauge,
    pace: Option<Pace>,
    findings: Option<Findings>,
    /// The wall clock of the peer, and when it was read.
    clock: Option<(ClockOffset, Instant)>,
    /// When the link was last replaced because of its silence.
    replaced: Instant,
    /// How often a replaced link has fallen silent again soon. Each time doubles the wait for an answer.
    relapses: u32,
    /// The link has carried a message of the application since its last echo.
    is_used: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum EchoStage {
    #[default]
    Unlinked,
    Answered,
    /// A trial begins at this time, unless the peer answers.
    Awaited(Instant),
    /// A trial has succeeded. The link ends at this time, unless the peer answers.
    Closing(Instant),
}

/// Work for the link to one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EchoAction {
    Echo,
    Trial { is_first: bool },
    Replace,
}

impl Echoes {
    pub(crate) fn new(timeout: Duration, rng: Random) -> Self {
        Echoes {
            timeout,
            rng,
            monitors: VecMap::new(),
            needed: VecSet::new(),
            spare: VecSet::new(),
            own: Pace::default(),
            own_findings: None,
            lateness: Gauge::default(),
            own_clock: ClockOffset::default(),
            has_date_changed: false,
            rounds: 0,
            next_round: Instant::ZERO,
            deadline: None,
            health: Arc::default(),
        }
    }

    /// The round trip to a peer, and its pace. `None` unless it answers echoes now.
    pub(crate) fn measured(&self, peer: NodeId) -> Option<(Duration, Pace)> {
        let monitor = self.monitors.get(&peer).filter(|monitor| !monitor.health.is_silent)?;
        Some((monitor.round_trips.median(), monitor.pace?))
    }

    /// The latest findings of a peer on its present link.
    pub(crate) fn findings_of(&self, peer: NodeId) -> Option<&Findings> {
        self.monitors.get(&peer)?.findings.as_ref()
    }

    pub(crate) fn is_silent(&self, peer: NodeId) -> bool {
        self.monitors.get(&peer).is_some_and(|monitor| monitor.health.is_silent)
    }

    pub(crate) fn set_date(&mut self, now: Instant, date: WallTime) {
        let clock = ClockOffset::of(date, now);
        self.has_date_changed |= clock.has_jumped_from(self.own_clock);
        self.own_clock = clock;
    }

    pub(crate) fn own_clock(&self) -> ClockOffset {
        self.own_clock
    }

    pub(crate) fn clock_of(&self, now: Instant, peer: NodeId) -> Option<ClockOffset> {
        let (clock, read) = self.monitors.get(&peer)?.clock?;
        if now.since(read) < DATE_COUNTS_FOR { Some(clock) } else { None }
    }

    pub(crate) fn take_date_changed(&mut self) -> bool {
        std::mem::take(&mut self.has_date_changed)
    }

    pub(super) fn answer(&self, now: Instant) -> Pace {
        Pace { date: Some(self.own_clock.date_at(now)), ..self.own }
    }

    /// The peers whose links have had trouble.
    pub(crate) fn health(&self) -> Arc<[(NodeId, LinkHealth)]> {
        Arc::clone(&self.health)
    }

    /// An echo may wait behind much data. So a receiver of data sends a keepalive after this time.
    pub(super) fn keepalive_interval(&self) -> Duration {
        self.timeout
    }

    pub(super) fn on_link_up(&mut self, now: Instant, peer: NodeId) {
        // No link was monitored, so the rounds begin now.
        if self.deadline.is_none() {
            self.next_round = now;
            self.deadline = Some(now);
        }
        self.monitors.get_or_default(peer);
        self.on_heard(now, peer);
    }

    pub(super) fn on_link_lost(&mut self, peer: NodeId) {
        if let Some(monitor) = self.monitors.get_mut(&peer) {
            monitor.stage = EchoStage::Unlinked;
            monitor.pace = None;
            monitor.findings = None;
        }
    }

    pub(super) fn on_used(&mut self, peer: NodeId) {
        if let Some(monitor) = self.monitors.get_mut(&peer) {
            monitor.is_used = true;
        }
    }

    /// Anything has come back on the link.
    pub(super) fn on_heard(&mut self, now: Instant, peer: NodeId) {
        let Some(monitor) = self.monitors.get_mut(&peer) else { return };
        monitor.stage = EchoStage::Answered;
        monitor.heard = now;
        if std::mem::take(&mut monitor.health.is_silent) {
            self.publish();
        }
    }

    pub(super) fn on_response(
        &mut self,
        now: Instant,
        peer: NodeId,
        sent: Instant,
        pace: Pace,
        findings: Option<Findings>,
    ) {
        if let Some(monitor) = self.monitors.get_mut(&peer) {
            monitor.round_trips.add(now, now.since(sent));
            monitor.pace = Some(pace);
            monitor.findings = findings;
            // A late answer gives no reading, so the last one stays.
            if let Some(clock) = pace.date.and_then(|date| ClockOffset::of_answer(date, sent, now)) {
                let before = monitor.clock.replace((clock, now));
                self.has_date_changed |= before.is_none_or(|(before, _)| clock.has_jumped_from(before));
            }
        }
        self.on_heard(now, peer);
    }

    /// A peer that wakes up reads its connections in any order, so the link gets half a timeout more before it is
    /// closed.
    pub(super) fn on_trial_answered(&mut self, now: Instant, peer: NodeId) {
        if let Some(monitor) = self.monitors.get_mut(&peer)
            && monitor.health.is_silent
            && matches!(monitor.stage, EchoStage::Awaited(_))
        {
            let end = now + self.timeout / 2;
            monitor.stage = EchoStage::Closing(end);
            self.deadline = self.deadline.min(Some(end));
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.deadline
    }

    /// Forgets the peers without a link, unless they are among the `targets`.
    pub(super) fn handle_timeout(&mut self, now: Instant, targets: &VecSet<NodeId>) -> Vec<(NodeId, EchoAction)> {
        if self.deadline.is_none_or(|at| at > now) {
            return Vec::new();
        }
        let is_round = now >= self.next_round;
        if is_round {
            self.rounds += 1;
            self.lateness.add(now, now.since(self.next_round));
            // A fixed interval could always miss the pauses of a throttled process.
            self.next_round = now + self.rng.duration(self.timeout / 2, self.timeout);
        }
        let rounds_if_unused = (ROUNDS_PER_LINK * self.monitors.len() as u64).clamp(ROUNDS_PER_RARE_ECHO, ROUNDS_MAX);
        let mut steps = Vec::new();
        for (&peer, monitor) in self.monitors.iter_mut() {
            let is_unused = self.spare.contains(&peer) && !monitor.is_used;
            let rounds = if is_unused { rounds_if_unused } else { ROUNDS_PER_RARE_ECHO };
            let is_due = is_round && (self.rounds.is_multiple_of(rounds) || self.needed.contains(&peer));
            monitor.is_used &= !is_due;
            steps.extend(monitor.step(now, self.timeout, is_due).map(|step| (peer, step)));
        }
        self.retain(|peer, monitor| monitor.stage != EchoStage::Unlinked || targets.contains(&peer));
        let deadlines = self.monitors.values().filter_map(|monitor| match monitor.stage {
            EchoStage::Unlinked => None,
            EchoStage::Answered => Some(self.next_round),
            EchoStage::Awaited(at) | EchoStage::Closing(at) => Some(at.min(self.next_round)),
        });
        self.deadline = deadlines.min();
        steps
    }

    fn retain(&mut self, keep: impl Fn(NodeId, &LinkMonitor) -> bool) {
        self.monitors.retain(|peer, monitor| keep(*peer, monitor));
        self.publish();
    }

    /// Updates the list that [`Echoes::health`] returns.
    fn publish(&mut self) {
        let all = self.monitors.iter().map(|(peer, monitor)| (*peer, monitor.health));
        self.health = all.filter(|(_, health)| *health != LinkHealth::default()).collect();
    }
}

impl LinkMonitor {
    fn step(&mut self, now: Instant, timeout: Duration, is_echo_due: bool) -> Option<EchoAction> {
        match self.stage {
            EchoStage::Closing(at) if at <= now && !mutant!(SilentLinkKept) => {
                self.health.replacements += 1;
                self.replaced = now;
                self.relapses = (self.relapses + 1).min(DOUBLINGS_MAX);
                Some(EchoAction::Replace)
            }
            EchoStage::Awaited(at) | EchoStage::Closing(at) if at <= now => {
                let is_first = !std::mem::replace(&mut self.health.is_silent, true);
                // Trials repeat after each timeout, for as long as the peer stays silent.
                self.stage = EchoStage::Awaited(now + timeout);
                Some(EchoAction::Trial { is_first })
            }
            EchoStage::Answered if is_echo_due => {
                if now.since(self.replaced) >= RELAPSE_WITHIN {
                    self.relapses = 0;
                }
                let answer_within = timeouts::echo(timeout, self.relapses, self.round_trips.median());
                // A peer that is receiving data sends its next keepalive only an interval after the last one, so wait
                // for that, too.
                self.stage = EchoStage::Awaited(now.max(self.heard + timeout / 2) + answer_within);
                Some(EchoAction::Echo)
            }
            // Further echoes to a paused peer would all measure the same pause.
            EchoStage::Awaited(_) if is_echo_due && !self.health.is_silent => Some(EchoAction::Echo),
            _ => None,
        }
    }
}
