//! The whole cluster: it works while a majority is healthy, keeps its leader, and converges after the last fault.

use std::collections::BTreeSet;

use slimcluster_core::io::{MemberState, Stage, Status};
use slimcluster_core::log::configuration::Configuration;
use slimcluster_core::raft::{Raft, Role};
use slimcluster_core::{Index, NodeId, Term};

use super::{Verdict, Violation};
use crate::cluster::network::Network;
use crate::world::Process;

/// The longest election timeout, in microseconds of the nodes' own clocks.
const ELECTION_TIMEOUT_MAX: u64 = 400_000;
/// The slowest clock runs at four fifths of the normal speed.
const SLOWEST_CLOCK: (u64, u64) = (4, 5);
/// Time for ten elections. Some end in a tie or have a candidate that lacks an entry, and the first one starts late.
const ELECTIONS: u64 = 10 * ELECTION_TIMEOUT_MAX;
/// Elections need connections. A dial without an answer times out after up to 3 s, and is repeated after up to 2 s.
const LINKS: u64 = 5_000_000;

/// After this time, a healthy and connected majority must work. The unit is virtual microseconds.
pub const WORKS_WITHIN: u64 = (LINKS + ELECTIONS) * SLOWEST_CLOCK.1 / SLOWEST_CLOCK.0;

/// Whether a place (simulated machine) has served operations that began in the current phase of the run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Served {
    pub write: bool,
    pub read: bool,
    pub lock: bool,
}

impl Served {
    pub fn missing(self) -> Option<&'static str> {
        match self {
            Served { write: false, .. } => Some("write"),
            Served { read: false, .. } => Some("read"),
            Served { .. } => None,
        }
    }
}

/// The healthy majority and the faults around it. All slices are indexed by place.
pub struct Majority<'a> {
    /// Whether the place belongs to the majority.
    pub is_core: &'a [bool],
    /// Operations that began after the majority became healthy.
    pub served: &'a [Served],
    /// Whether the disk or the processor of the place is slow.
    pub is_slow: &'a [bool],
    pub network: &'a Network,
    /// The least number of voters that commits.
    pub quorum: usize,
}

/// A healthy majority works, although all other nodes are permanently broken. It has a leader, and each of its nodes
/// serves a new write and a new read. Each node has links to and from the leader, so the quorum needs no broken node.
///
/// The leader may also be one of the broken nodes. When the time is up, two such cases are allowed:
/// * The leader reaches a quorum, but not the whole majority. Raft lets it stay leader, so the nodes that it does not
///   reach have no leader. If its quorum includes other broken nodes, possibly nothing commits.
/// * The leader's disk or processor is slow. It stays leader as long as it sends heartbeats, and nodes that lag behind
///   serve reads late. It transfers its leadership only if its disk lags by a whole election timeout.
///
/// Returns a reason why the majority does not work yet.
pub fn missing(processes: &[Option<&Process>], majority: &Majority<'_>) -> Option<String> {
    core(processes, majority).find_map(|place| missing_at(place, processes, majority))
}

/// Does the check of [`missing`] when the time is up, and allows the two cases that are described there.
pub fn missing_at_last(processes: &[Option<&Process>], majority: &Majority<'_>) -> Option<String> {
    let Majority { is_core, is_slow, network, quorum, .. } = *majority;
    let Some(leader) = leader(processes, majority) else { return missing(processes, majority) };
    let is_unreached = |place: usize| network.is_cut_between(leader, place);
    let reached = core(processes, majority).filter(|place| !is_unreached(*place)).count();
    if !is_core[leader] && (is_slow[leader] || 1 + reached < quorum) {
        return None;
    }
    core(processes, majority)
        .filter(|place| reached == 0 || !is_unreached(*place))
        .find_map(|place| missing_at(place, processes, majority))
}

fn core<'a>(processes: &'a [Option<&Process>], majority: &'a Majority<'_>) -> impl Iterator<Item = usize> + 'a {
    (0..processes.len()).filter(|place| majority.is_core.get(*place) == Some(&true))
}

/// The leader with the highest term. Leaders outside the majority count only if a node of the majority follows them.
fn leader(processes: &[Option<&Process>], majority: &Majority<'_>) -> Option<usize> {
    let is_followed = |leader: &Process| {
        let mut core = core(processes, majority).filter_map(|place| processes[place]);
        let place = leader.endpoint.place;
        let followed = |status: Status| status.leader.is_some_and(|known| known.id == leader.node.id());
        majority.is_core.get(place) == Some(&true) || core.any(|process| followed(process.node.status()))
    };
    let leads = |process: &&Process| process.node.raft().is_some_and(|raft| raft.role() == Role::Leader);
    let leaders = processes.iter().flatten().copied().filter(leads).filter(|leader| is_followed(leader));
    leaders.max_by_key(|process| process.node.status().term).map(|process| process.endpoint.place)
}

fn missing_at(place: usize, processes: &[Option<&Process>], majority: &Majority<'_>) -> Option<String> {
    let Majority { is_core, served, network, .. } = *majority;
    let name = format!("n{}", place + 1);
    let Some(process) = processes[place] else { return Some(format!("{name} is down")) };
    let status = process.node.status();
    if status.stage != Stage::Working || status.leader.is_none() {
        return Some(format!("{name} is not working: {:?}, leader {:?}", status.stage, status.leader));
    }
    if let Some(what) = served[place].missing() {
        return Some(format!("no fresh {what} was served at {name}"));
    }
    if process.app.has_tasks
        && status.leader.is_some_and(|leader| leader.id == process.node.id())
        && process.tenure.is_none()
    {
        return Some(format!("{name} leads, and does not run its tasks"));
    }
    if let Some(leader) = leader(processes, majority).filter(|leader| *leader != place && is_core[*leader])
        && !(network.is_linked(place, leader) && network.is_linked(leader, place))
    {
        return Some(format!("{name} and the leader n{} are not linked both ways", leader + 1));
    }
    None
}

/// A healthy majority must settle on a leader within this many elections, whatever the broken nodes do. Ties and
/// candidates that lack an entry rarely repeat. A broken node may still win an election, but then soon loses the lead.
const ELECTIONS_MAX: u32 = 10;

/// A working leader stays: once a healthy majority has settled on one of its own nodes as leader, no broken node
/// deposes this leader. Before that, the number of elections is limited.
#[derive(Debug, Default)]
pub struct Stability {
    elections: u32,
    settled: Option<(NodeId, Term)>,
}

impl Stability {
    pub fn settle(&mut self, leader: NodeId, term: Term) {
        self.settled = Some((leader, term));
    }

    /// The leader has a reason of its own for a leadership transfer.
    pub fn unsettle(&mut self) {
        self.settled = None;
    }

    pub fn is_settled(&self) -> bool {
        self.settled.is_some()
    }

    pub fn on_leader(&mut self, node: NodeId, term: Term) -> Verdict {
        self.elections += 1;
        match self.settled {
            // Late votes may still elect a broken node in an earlier term. That deposes nobody.
            Some((leader, of)) if term >= of && (leader, of) != (node, term) => {
                let detail =
                    format!("{leader} led in term {of} without a fault, and {node} was elected in term {term}");
                Err(Violation::of("stable leader", detail))
            }
            None if self.elections > ELECTIONS_MAX => {
                let detail = format!("{} elections, and a healthy majority has not settled", self.elections);
                Err(Violation::of("bounded elections", detail))
            }
            _ => Ok(()),
        }
    }

    pub fn on_view(&self, viewer: NodeId, view: Option<(NodeId, Term)>) -> Verdict {
        match self.settled {
            Some(settled) if view != Some(settled) => {
                let detail =
                    format!("{} led in term {} without a fault, and {viewer} follows {view:?}", settled.0, settled.1);
                Err(Violation::of("stable leader", detail))
            }
            _ => Ok(()),
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
struct View {
    leader: Option<NodeId>,
    configuration: Configuration,
    alive: BTreeSet<NodeId>,
    applied: Index,
}

/// Convergence: some time after the last fault, all nodes work and agree on the state of the cluster.
///
/// Returns a reason why the cluster has not converged yet. `is_lost[place]`: the node is permanently down.
pub fn not_converged(processes: &[Option<&Process>], is_lost: &[bool]) -> Option<String> {
    let mut first: Option<View> = None;
    let ids: BTreeSet<NodeId> = processes.iter().flatten().map(|process| process.node.id()).collect();
    for (place, process) in processes.iter().enumerate() {
        let name = format!("n{}", place + 1);
        let Some(process) = process else {
            if is_lost.get(place) == Some(&true) {
                continue;
            }
            return Some(format!("{name} is down"));
        };
        let status = process.node.status();
        let members = process.node.members();
        let alive = members.iter().filter(|member| member.state == MemberState::Alive).map(|member| member.id);
        let alive: BTreeSet<NodeId> = alive.collect();
        if alive != ids {
            return Some(format!("{name} sees {alive:?} alive, these run: {ids:?}"));
        }
        if status.stage != Stage::Working {
            return Some(format!("{name} is not working: {:?}", status.stage));
        }
        if !status.ready {
            return Some(format!("{name} is not ready"));
        }
        if !process.app.requests.is_empty() {
            return Some(format!("{name} owes the outcome of {} operations", process.app.requests.len()));
        }
        // A leader may wait for its tasks for seconds before a leadership transfer. Its successor then writes an entry.
        if process.changes > 0 || process.node.is_handing_over() {
            return Some(format!("{name} has not finished a request of the operator"));
        }
        let configuration = process.node.raft().map(Raft::configuration).cloned().unwrap_or_default();
        if let Some(text) = missing_votes(&configuration, &ids) {
            return Some(text);
        }
        let view = View {
            leader: status.leader.map(|leader| leader.id),
            configuration,
            alive,
            applied: process.host.applied(),
        };
        if view.leader.is_none() {
            return Some(format!("{name} knows no leader"));
        }
        match &first {
            None => first = Some(view),
            Some(first) if *first == view => {}
            Some(first) => return Some(format!("views differ: {first:?}, and at {name} {view:?}")),
        }
    }
    None
}

/// The names in the operator's choice that no voter has. The leader gives them their votes as soon as it can.
pub fn chosen_without_vote(configuration: &Configuration) -> impl Iterator<Item = &String> {
    let votes =
        |name: &String| configuration.nodes().iter().any(|it| it.name == *name && configuration.is_voter(it.id));
    configuration.chosen_voters().iter().filter(move |name| !votes(name))
}

/// Every running node has joined, and has a vote if votes are missing or the operator has chosen it.
fn missing_votes(configuration: &Configuration, running: &BTreeSet<NodeId>) -> Option<String> {
    if let Some(node) = running.iter().find(|node| !configuration.contains(**node)) {
        return Some(format!("{node:?} has not joined"));
    }
    let wanted = configuration.voters_wanted();
    let runs = |name: &&String| configuration.nodes().iter().any(|it| it.name == **name && running.contains(&it.id));
    if let Some(name) = chosen_without_vote(configuration).find(runs).filter(|_| wanted > 0) {
        return Some(format!("the operator has chosen {name}, which has no vote"));
    }
    let voters = configuration.voters().count();
    let has_learner = configuration.learners().any(|node| running.contains(&node));
    let gone = configuration.voters().find(|voter| !running.contains(voter));
    let is_complete = !has_learner || gone.is_none() && voters >= wanted;
    // If no number is wanted, the leader leaves the voters alone.
    if configuration.is_joint() || wanted > 0 && (voters > wanted || !is_complete) {
        return Some(format!("{voters} of {wanted} voters, {gone:?} is gone: {configuration:?}"));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_is_deposed_without_a_fault_is_found() {
        let mut stability = Stability::default();
        stability.on_leader(NodeId(1), Term(1)).unwrap();
        stability.on_view(NodeId(2), None).unwrap();
        stability.settle(NodeId(1), Term(1));
        stability.on_view(NodeId(2), Some((NodeId(1), Term(1)))).unwrap();
        stability.on_leader(NodeId(2), Term(0)).unwrap();
        assert_eq!(stability.on_leader(NodeId(2), Term(2)).unwrap_err().property, "stable leader");
        assert_eq!(stability.on_view(NodeId(2), None).unwrap_err().property, "stable leader");
    }

    #[test]
    fn elections_without_end_are_found() {
        let mut stability = Stability::default();
        let verdicts: Vec<Verdict> =
            (1..=11).map(|term| stability.on_leader(NodeId(term.into()), Term(term))).collect();
        assert!(verdicts[..10].iter().all(Result::is_ok));
        assert_eq!(verdicts[10].as_ref().unwrap_err().property, "bounded elections");
    }
}
