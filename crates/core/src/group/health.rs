//! The health of a node and its cluster: the problems, and how many more voters may fail (rule 49).
//!
//! A voter that answers probes may still be unable to commit: its disk may hang, or large packets may get lost. Only
//! the leader sees that. So the leader judges all nodes by their acknowledgements, and reports to the others.

use std::sync::Arc;
use std::time::Duration;

use super::state::State;
use crate::context::Context;
use crate::io::{Lane, MemberState, Refused};
use crate::mutants::mutant;
use crate::peers::message::{Hindrance, PeerMessage, Report};
use crate::problem::{Problem, ProblemKind};
use crate::raft::{Configuration, Fitness, Raft};
use crate::situations::{Situation, sometimes};
use crate::sorted::VecMap;
use crate::storage::Phase;
use crate::warnings::Subject;
use crate::{Index, Instant, NodeId};

/// The node looks when it wakes anyway, for a heartbeat or an election.
const LOOK_EVERY: Duration = Duration::from_millis(40);
/// A report is repeated after this time, in case it was lost.
const REPORT_EVERY: Duration = Duration::from_secs(5);
/// A node is behind if an entry takes longer than this many of the longest election timeouts: 2 s by default. A
/// slow cluster gets more time.
const BEHIND_AFTER_TIMEOUTS: u32 = 5;

#[derive(Debug, Default)]
pub(super) struct Health {
    pub(super) problems: Arc<[Problem]>,
    pub(super) tolerates: Option<usize>,
    /// At this time, the leader had led for this long.
    pub(super) leader_age: Option<(Instant, Duration)>,
    /// The latest report, until it is read, with its sender and the time of its arrival.
    report: Option<(NodeId, Instant, Report)>,
    /// The judgement of the present leader.
    hindered: Option<Vec<(NodeId, Hindrance)>>,
    /// On the leader: how the disk of each node follows the log.
    disks: VecMap<NodeId, Lag>,
    apply: Lag,
    /// Since when the leader has reported that this node does not answer.
    unheard_since: Option<Instant>,
    /// The problems that show only as single events, and until when each one counts.
    recent: VecMap<ProblemKind, (Instant, String)>,
    next_look: Instant,
    next_report: Instant,
}

/// Whether one index follows another one in time.
#[derive(Clone, Copy, Debug, Default)]
struct Lag {
    awaited: Option<(Index, Instant)>,
    is_behind: bool,
}

impl Lag {
    /// A follower that is behind stays so until it reaches an index in time.
    fn is_behind(&mut self, now: Instant, has: Index, wanted: Index, patience: Duration) -> bool {
        let is_late = |(_, since): (Index, Instant)| now.since(since) >= patience;
        match self.awaited {
            Some(awaited) if has < awaited.0 => self.is_behind |= is_late(awaited),
            reached => {
                self.is_behind &= has < wanted && reached.is_none_or(is_late);
                self.awaited = (has < wanted).then_some((wanted, now));
            }
        }
        self.is_behind
    }
}

impl Health {
    /// A problem has just shown itself. It counts until it has not done so for a while.
    fn note(&mut self, now: Instant, kind: ProblemKind, text: impl FnOnce() -> String) {
        // Seeds are asked about every 10 s, and snapshots are rare. Commands come often.
        let seconds = if matches!(kind, ProblemKind::OtherCluster | ProblemKind::SnapshotFailed) { 30 } else { 3 };
        self.recent.get_or_insert_with(kind, || (now, text())).0 = now + Duration::from_secs(seconds);
    }

    pub(super) fn forget(&mut self, kind: ProblemKind) {
        self.recent.remove(&kind);
    }

    pub(super) fn on_leader_changed(&mut self) {
        self.hindered = None;
        self.leader_age = None;
        self.disks.clear();
        self.look_now();
    }

    /// A new link needs the report, and a lost one changes it.
    pub(super) fn look_now(&mut self) {
        self.next_look = Instant::ZERO;
        self.next_report = Instant::ZERO;
    }

    pub(super) fn on_report(&mut self, now: Instant, from: NodeId, report: Report) {
        self.report = Some((from, now, report));
        self.look_now();
    }

    /// A report may arrive before the first entry that shows its sender as the leader.
    fn read_report(&mut self, state: &State) {
        let leader = state.leader.map(|leader| (leader.id, leader.term));
        if let Some((_, at, report)) = self.report.take_if(|(from, _, report)| leader == Some((*from, report.term))) {
            self.leader_age.get_or_insert((at, report.leads_for));
            self.hindered = Some(report.hindered);
        }
    }

    pub(super) fn warn_of_problem(&mut self, cx: &mut Context, subject: Subject, problem: Problem) {
        cx.warn_of(subject, problem.to_string());
        self.note(cx.now(), problem.kind, || problem.text);
    }

    pub(super) fn note_refusal(&mut self, now: Instant, state: &State, refused: &Refused) {
        match refused {
            Refused::Overloaded if state.full.is_none() => {
                self.note(now, ProblemKind::Overloaded, || "this node refuses commands".to_owned());
            }
            Refused::Unreadable(nodes) => {
                // The names change during a deployment.
                self.forget(ProblemKind::OlderBuild);
                let names = names_of(state, nodes);
                self.note(now, ProblemKind::OlderBuild, || format!("{names} cannot read the commands of this build"));
            }
            _ => {}
        }
    }

    pub(super) fn is_due(&self, now: Instant, is_ready: impl FnOnce() -> bool) -> bool {
        // A node that has caught up must not show a problem beside `ready`.
        now >= self.next_look || self.problems.iter().any(|p| p.kind == ProblemKind::Behind) && is_ready()
    }

    /// `is_announced`: the log says which commands this build can read.
    pub(super) fn judge<'a>(
        &mut self,
        cx: &mut Context,
        state: &State,
        is_announced: bool,
        others: impl Iterator<Item = &'a Problem>,
    ) {
        self.next_look = cx.now() + LOOK_EVERY;
        self.read_report(state);
        self.judge_nodes(cx, state);
        let now = cx.now();
        self.recent.retain(|_, (until, _)| now < *until);
        let mut problems = self.own_problems(cx, state, is_announced);
        problems.extend(others.cloned());
        self.tolerates = None;
        if let (Some(raft), Some(hindered)) = (&state.raft, &self.hindered) {
            problems.extend(problems_of_voters(cx, raft.configuration(), hindered));
            self.tolerates = Some(spare(raft.configuration(), |id| hindrance(hindered, id).is_none()));
        }
        problems.extend(self.recent.iter().map(|(kind, (_, text))| Problem::new(*kind, text)));
        problems.sort_by_key(|problem| problem.kind);
        if *self.problems != *problems {
            self.problems = problems.into();
        }
    }

    /// The leader judges all nodes, and reports each change.
    fn judge_nodes(&mut self, cx: &mut Context, state: &State) {
        let Some((raft, leadership)) = state.raft.as_ref().and_then(|raft| Some((raft, raft.leadership()?))) else {
            return;
        };
        let now = cx.now();
        let timeout = raft.options().election_timeout_max;
        let allowance = raft.delays().allowance();
        let configuration = raft.configuration();
        self.leader_age = Some((leadership.elected, Duration::ZERO));
        self.disks.retain(|id, _| configuration.contains(*id));
        if self.disks.len() < configuration.nodes().len() {
            // A new node needs the report, even if it has caught up too quickly to change it.
            self.next_report = now;
        }
        let mut hindered = Vec::new();
        for id in configuration.nodes().iter().map(|node| node.id) {
            let (answers, has, fitness) = match raft.peer(id) {
                Some(peer) => {
                    (cx.links().is_up(id) && now.since(peer.contact) < timeout, peer.match_index, peer.fitness)
                }
                None => (true, raft.durable_index(), raft.fitness()),
            };
            let disk = self.disks.get_or_insert_with(id, || Lag { awaited: None, is_behind: true });
            let is_behind = disk.is_behind(now, has, raft.last().index, timeout * BEHIND_AFTER_TIMEOUTS + allowance);
            hindered.extend(match (answers, is_behind && !mutant!(LagIgnored), fitness) {
                (false, ..) => Some((id, Hindrance::Silent)),
                (true, true, _) => Some((id, Hindrance::Behind)),
                (true, false, Fitness::Unfit) => Some((id, Hindrance::Unfit)),
                (true, false, _) => None,
            });
        }
        let leads_for = now.since(leadership.elected);
        // The nodes need a moment to answer a new leader.
        let is_early = self.hindered.is_none() && !hindered.is_empty() && leads_for < timeout + allowance;
        if is_early || self.hindered.as_ref() == Some(&hindered) && now < self.next_report {
            return;
        }
        let report = Report { group: state.id, term: raft.term(), leads_for, hindered: hindered.clone() };
        let report = PeerMessage::Report(report);
        for node in configuration.nodes() {
            cx.send(node.id, Lane::Control, &report);
        }
        self.hindered = Some(hindered);
        self.next_report = now + REPORT_EVERY;
    }

    fn own_problems(&mut self, cx: &Context, state: &State, is_announced: bool) -> Vec<Problem> {
        let mut problems = Vec::new();
        if cx.is_stopping() && state.failure.is_none() {
            problems.push(Problem::new(ProblemKind::Stopped, "this node is stopping"));
        }
        let Some(raft) = &state.raft else { return problems };
        if let Some(reason) = &state.full {
            problems.push(Problem::new(ProblemKind::StorageFull, format!("the storage is full: {reason}")));
        }
        let patience = raft.options().election_timeout_max * BEHIND_AFTER_TIMEOUTS;
        // Apply stays close to the disk, so it is not to blame for entries that are not written.
        let due = raft.commit_index().min(raft.durable_index());
        let applies_late = self.apply.is_behind(cx.now(), state.applied, due, patience) && state.waiting.is_none();
        let has_leader = state.reachable_leader(cx).is_some();
        // A node whose disk hangs cannot store a new term, and so cannot answer the leader of that term.
        let is_unheard = self.is_left_out(raft, Hindrance::Silent) && !mutant!(UnheardNodeReady);
        self.unheard_since = is_unheard.then(|| self.unheard_since.unwrap_or(cx.now()));
        let stays_unheard = self.unheard_since.is_some_and(|since| cx.now().since(since) >= patience);
        if has_leader && state.waiting.is_none() && !(state.caught_up.is_some() && is_announced) {
            problems.push(Problem::new(ProblemKind::Behind, "this node has not caught up with the leader yet"));
        } else if has_leader && (stays_unheard || self.is_left_out(raft, Hindrance::Behind)) {
            problems.push(Problem::new(ProblemKind::Behind, "this node does not store the leader's entries in time"));
        } else if applies_late && state.caught_up.is_some() {
            problems.push(Problem::new(ProblemKind::SlowApply, "this node needs seconds to apply a command"));
        }
        problems
    }

    /// Whether the other voters commit without this node, for this reason.
    fn is_left_out(&self, raft: &Raft, reason: Hindrance) -> bool {
        let hindered = self.hindered.as_deref().unwrap_or_default();
        hindrance(hindered, raft.id()) == Some(reason) && can_commit(raft.configuration(), hindered)
    }
}

fn problems_of_voters(cx: &Context, configuration: &Configuration, hindered: &[(NodeId, Hindrance)]) -> Vec<Problem> {
    let mut problems = Vec::new();
    if !can_commit(configuration, hindered) {
        problems.push(Problem::new(ProblemKind::NoQuorum, "most voters do not store the leader's entries"));
    }
    for &(id, hindrance) in hindered.iter().filter(|(id, _)| configuration.is_voter(*id)) {
        let member = cx.membership().gossiped(id);
        let has_stopped = member.is_some_and(|member| member.restarting || member.state == MemberState::Left);
        let (kind, text) = match hindrance {
            _ if has_stopped => (ProblemKind::VoterStopped, "has stopped"),
            Hindrance::Silent => (ProblemKind::VoterSilent, "does not answer the leader"),
            Hindrance::Behind => {
                sometimes(Situation::VoterBehind);
                (ProblemKind::VoterBehind, "does not store the leader's entries in time")
            }
            Hindrance::Unfit => (ProblemKind::VoterUnfit, "has trouble with its storage or a state machine"),
        };
        let name = configuration.get(id).map_or("", |node| &node.name);
        problems.push(Problem::new(kind, format!("the voter {name} {text}")));
    }
    let voters = configuration.voters().count();
    let wanted = configuration.voters_wanted();
    if voters < wanted {
        problems.push(Problem::new(ProblemKind::FewVoters, format!("the cluster has {voters} of {wanted} voters")));
    } else if let Some(asked) = unmet_wish(cx, configuration) {
        let text = format!(
            "this copy asks for {asked} voters, but the cluster was founded with {wanted}, and keeps that number until \
             you run `slimcluster voters {asked}`"
        );
        problems.push(Problem::new(ProblemKind::FewVoters, text));
    } else if voters == 2 {
        problems.push(Problem::new(ProblemKind::FewVoters, "the cluster has 2 voters, and needs both"));
    }
    problems
}

/// The number of nodes in the settings of this copy, if the cluster has grown but its voters have not. A number other
/// than that of the founders is the choice of an operator.
fn unmet_wish(cx: &Context, configuration: &Configuration) -> Option<usize> {
    let Phase::Formed { founders, .. } = &cx.identity().phase else { return None };
    let options = &cx.options().consensus.as_ref()?.bootstrap;
    let wanted = configuration.voters_wanted();
    let has_grown = wanted == founders.nodes().len() && configuration.learners().next().is_some();
    let is_unmet = has_grown && options.may_vote && options.voters_asked > wanted;
    (is_unmet && !mutant!(GrowthUnreported)).then_some(options.voters_asked)
}

fn names_of(state: &State, nodes: &[NodeId]) -> String {
    let configured = nodes.iter().filter_map(|node| state.raft.as_ref()?.configuration().get(*node));
    let mut names: Vec<&str> = configured.map(|node| node.name.as_str()).collect();
    names.sort_unstable();
    if names.is_empty() { "some nodes".to_owned() } else { names.join(", ") }
}

fn hindrance(hindered: &[(NodeId, Hindrance)], node: NodeId) -> Option<Hindrance> {
    hindered.iter().find(|(id, _)| *id == node).map(|(_, hindrance)| *hindrance)
}

fn can_commit(configuration: &Configuration, hindered: &[(NodeId, Hindrance)]) -> bool {
    configuration.is_quorum(|id| hindrance(hindered, id).is_none_or(|hindrance| hindrance == Hindrance::Unfit))
}

/// How many of the sound voters may fail. During a change, the old and the new voters each need a majority.
fn spare(configuration: &Configuration, is_sound: impl Fn(NodeId) -> bool) -> usize {
    let of = |voters: &mut dyn Iterator<Item = NodeId>| {
        let (all, sound) = voters.fold((0, 0), |(all, sound), id| (all + 1, sound + usize::from(is_sound(id))));
        (all > 0).then(|| sound.saturating_sub(all / 2 + 1))
    };
    let halves = [of(&mut configuration.voters()), of(&mut configuration.outgoing_voters())];
    halves.into_iter().flatten().min().unwrap_or_default()
}
