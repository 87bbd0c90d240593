//! The leader's report about the nodes, from which each node learns how many more voters may fail (rule 49).
//!
//! A voter that answers probes may still be unable to commit: its disk may hang, or large packets may get lost on the
//! way to it. The voter itself may see nothing of that. So the leader judges all nodes by their acknowledgements.
//! The links between the other voters decide the next election, and the leader knows them from their findings.

use std::sync::Arc;
use std::time::Duration;

use super::tolerance::HinderedNodes;
use crate::base::mutants::mutant;
use crate::base::sorted::VecMap;
use crate::bootstrap::Bootstrap;
use crate::context::Context;
use crate::health::lag::Lag;
use crate::io::Lane;
use crate::log::configuration::Configuration;
use crate::raft::{Fitness, LeaderInfo, Raft};
use crate::wire::message::{Hindrance, PeerMessage, Report};
use crate::{GroupId, Instant, NodeId};

/// Writes the reports on the leader, and reads them on the other nodes.
#[derive(Debug, Default)]
pub(super) struct Reports {
    /// The judgement of the present leader.
    pub(super) hindered: Option<HinderedNodes>,
    /// The zones whose loss would stop the cluster, by that judgement.
    pub(super) critical_zones: Option<Arc<[String]>>,
    /// How many more voters may fail. `None` until the leader has said it.
    pub(super) tolerates: Option<usize>,
    /// At this time, the leader had led for this long.
    pub(super) leader_age: Option<(Instant, Duration)>,
    /// The latest report, until it is read, with its sender and the time of its arrival.
    unread: Option<(NodeId, Instant, Report)>,
    /// On the leader: how the disk of each node follows the log.
    disks: VecMap<NodeId, Lag>,
    /// On the leader: since when two voters that both answer have lacked their link.
    breaks: VecMap<[NodeId; 2], Instant>,
    /// The links that any leader has reported as missing, until a report shows both ends without that.
    known_breaks: Vec<[NodeId; 2]>,
    next_report: Instant,
}

impl Reports {
    pub(super) fn on_leader_changed(&mut self) {
        let known_breaks = std::mem::take(&mut self.known_breaks);
        *self = Reports { unread: self.unread.take(), known_breaks, ..Reports::default() };
    }

    fn set_hindered(&mut self, hindered: HinderedNodes) {
        self.known_breaks.retain(|pair| pair.iter().any(|id| hindered.of(*id) == Some(Hindrance::Silent)));
        self.known_breaks.retain(|pair| !hindered.unlinked.contains(pair));
        self.known_breaks.extend(&hindered.unlinked);
        self.hindered = Some(hindered);
    }

    /// Sends the next report even if nothing has changed.
    pub(super) fn repeat(&mut self) {
        self.next_report = Instant::ZERO;
    }

    pub(super) fn on_report(&mut self, now: Instant, from: NodeId, report: Report) {
        self.unread = Some((from, now, report));
    }

    /// A report may arrive before the first entry that shows its sender as the leader, so it waits until then.
    pub(super) fn read(&mut self, leader: Option<LeaderInfo>) {
        let leader = leader.map(|leader| (leader.id, leader.term));
        if let Some((_, at, report)) = self.unread.take_if(|(from, _, report)| leader == Some((*from, report.term))) {
            self.leader_age.get_or_insert((at, report.leads_for));
            self.set_hindered(HinderedNodes { nodes: report.hindered, unlinked: report.unlinked });
            self.tolerates = report.tolerates;
            self.critical_zones = report.critical_zones.map(Into::into);
        }
    }

    /// If this node leads, judges all nodes, and tells them each change.
    pub(super) fn write(&mut self, cx: &mut Context, group: GroupId, raft: &Raft) {
        let Some(leadership) = raft.leadership() else { return };
        let now = cx.now();
        let nodes = raft.configuration().nodes();
        self.leader_age = Some((leadership.elected, Duration::ZERO));
        self.disks.retain(|id, _| raft.configuration().contains(*id));
        if self.disks.len() < nodes.len() {
            // A new node needs the report, even if it has caught up too quickly to change it.
            self.repeat();
        }
        let hindered: Vec<_> =
            nodes.iter().filter_map(|node| Some((node.id, self.judge(cx, raft, node.id)?))).collect();
        let leads_for = now.since(leadership.elected);
        // The nodes need a moment to answer a new leader. Otherwise each election would raise an alarm.
        let is_early = self.hindered.is_none() && !hindered.is_empty() && leads_for < raft.timeouts().catch_up();
        let hindered = HinderedNodes { unlinked: self.missing_links(cx, raft, &hindered), nodes: hindered };
        let critical_zones = hindered.critical_zones(raft.configuration(), &zones_of_voters(cx, raft.configuration()));
        let tolerates = Some(hindered.tolerates(raft.configuration()));
        // The same report was sent lately, and is not due again.
        let is_known = self.hindered.as_ref() == Some(&hindered)
            && self.critical_zones.as_deref() == critical_zones.as_deref()
            && self.tolerates == tolerates
            && now < self.next_report;
        if is_early || is_known {
            return;
        }
        self.tolerates = tolerates;
        self.critical_zones = critical_zones.as_deref().map(Into::into);
        let report = Report {
            group,
            term: raft.term(),
            leads_for,
            hindered: hindered.nodes.clone(),
            critical_zones,
            unlinked: hindered.unlinked.clone(),
            tolerates,
        };
        let report = PeerMessage::Report(report);
        for node in nodes {
            cx.send(node.id, Lane::Control, &report);
        }
        self.set_hindered(hindered);
        self.next_report = now + REPORT_EVERY;
    }

    /// The pairs of voters whose link has been down for long, in either direction. The time begins when both answer the
    /// leader, so a voter that returns raises no alarm.
    fn missing_links(&mut self, cx: &Context, raft: &Raft, hindered: &[(NodeId, Hindrance)]) -> Vec<[NodeId; 2]> {
        let configuration = raft.configuration();
        let is_present = |id: &NodeId| configuration.is_voter(*id) && !hindered.contains(&(*id, Hindrance::Silent));
        let before = std::mem::take(&mut self.breaks);
        for one in configuration.nodes().iter().map(|node| node.id).filter(is_present) {
            let Some(findings) = cx.findings_of(one) else { continue };
            for other in findings.unreached.iter().copied().filter(is_present) {
                let pair = [one.min(other), one.max(other)];
                self.breaks.insert(pair, before.get(&pair).copied().unwrap_or(cx.now()));
            }
        }
        let lasting = self.breaks.iter().filter(|(pair, since)| {
            self.known_breaks.contains(*pair) || cx.now().since(**since) >= raft.timeouts().missing_link()
        });
        lasting.map(|(pair, _)| *pair).collect()
    }

    fn judge(&mut self, cx: &Context, raft: &Raft, id: NodeId) -> Option<Hindrance> {
        let (answers, stored, fitness) = match raft.peer(id) {
            Some(peer) => (
                cx.links().is_up(id) && raft.timeouts().answers(cx.now(), peer.contact),
                peer.match_index,
                peer.fitness,
            ),
            // The leader judges itself by the same rules.
            None => (true, raft.durable_index(), raft.fitness()),
        };
        // A new node counts as behind until it has shown that it keeps up.
        let disk = self.disks.get_or_insert_with(id, Lag::behind);
        let is_behind = disk.is_behind(cx.now(), stored, raft.last().index, raft.timeouts().lag());
        match (answers, is_behind && !mutant!(LagIgnored), fitness) {
            (false, ..) => Some(Hindrance::Silent),
            (true, true, _) => Some(Hindrance::Behind),
            (true, false, Fitness::Unfit) => Some(Hindrance::Unfit),
            (true, false, _) => None,
        }
    }
}

/// The voters whose zones this node knows from their greetings.
fn zones_of_voters<'a>(cx: &'a Context, configuration: &Configuration) -> Vec<(NodeId, &'a str)> {
    let peers = cx.bootstrap().into_iter().flat_map(Bootstrap::formed_with);
    let peers = peers.filter_map(|(id, hello)| Some((id, &hello.placement.as_ref()?.zone)));
    let voters = peers.chain([(cx.id(), &cx.options().zone)]).filter(|(id, _)| configuration.is_voter(*id));
    voters.filter_map(|(id, zone)| Some((id, zone.as_deref()?))).collect()
}

/// A report is repeated after this time, in case it was lost.
const REPORT_EVERY: Duration = Duration::from_secs(5);
