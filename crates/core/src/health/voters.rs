//! The leader's report about the nodes, from which each node learns how many more voters may fail (rule 49).
//!
//! A voter that answers probes may still be unable to commit: its disk may hang, or large packets may get lost on the
//! way to it. The voter itself may see nothing of that. So the leader judges all nodes by their acknowledgements.

use std::sync::Arc;
use std::time::Duration;

use super::lag::Lag;
use crate::context::Context;
use crate::io::Lane;
use crate::mutants::mutant;
use crate::peers::message::{Hindrance, PeerMessage, Report};
use crate::raft::{Configuration, Fitness, LeaderInfo, Raft};
use crate::sorted::VecMap;
use crate::{GroupId, Instant, NodeId};

/// Writes the reports on the leader, and reads them on the other nodes.
#[derive(Debug, Default)]
pub(super) struct Reports {
    /// The judgement of the present leader.
    pub(super) hindered: Option<HinderedNodes>,
    /// The zones whose loss would stop the cluster, by that judgement.
    pub(super) critical_zones: Option<Arc<[String]>>,
    /// At this time, the leader had led for this long.
    pub(super) leader_age: Option<(Instant, Duration)>,
    /// The latest report, until it is read, with its sender and the time of its arrival.
    unread: Option<(NodeId, Instant, Report)>,
    /// On the leader: how the disk of each node follows the log.
    disks: VecMap<NodeId, Lag>,
    next_report: Instant,
}

impl Reports {
    pub(super) fn on_leader_changed(&mut self) {
        *self = Reports { unread: self.unread.take(), ..Reports::default() };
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
            self.hindered = Some(HinderedNodes(report.hindered));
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
        let hindered = HinderedNodes(hindered);
        let critical_zones = hindered.critical_zones(cx, raft.configuration());
        // The same report was sent lately, and is not due again.
        let is_known = self.hindered.as_ref() == Some(&hindered)
            && self.critical_zones.as_deref() == critical_zones.as_deref()
            && now < self.next_report;
        if is_early || is_known {
            return;
        }
        self.critical_zones = critical_zones.as_deref().map(Into::into);
        let report = Report { group, term: raft.term(), leads_for, hindered: hindered.0.clone(), critical_zones };
        let report = PeerMessage::Report(report);
        for node in nodes {
            cx.send(node.id, Lane::Control, &report);
        }
        self.hindered = Some(hindered);
        self.next_report = now + REPORT_EVERY;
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

/// The nodes on which the cluster cannot rely now.
#[derive(Debug, PartialEq)]
pub(super) struct HinderedNodes(Vec<(NodeId, Hindrance)>);

impl HinderedNodes {
    pub(super) fn of(&self, node: NodeId) -> Option<Hindrance> {
        self.0.iter().find(|(id, _)| *id == node).map(|(_, hindrance)| *hindrance)
    }

    /// Whether a quorum stores entries. An unfit voter does not count toward `tolerates`, but it still stores them.
    pub(super) fn can_commit(&self, configuration: &Configuration) -> bool {
        configuration.is_quorum(|id| matches!(self.of(id), None | Some(Hindrance::Unfit)))
    }

    /// How many of the sound voters may fail. During a change, the old and the new voters each need a majority.
    pub(super) fn tolerates(&self, configuration: &Configuration) -> usize {
        let halves = [self.spare(configuration.voters()), self.spare(configuration.outgoing_voters())];
        halves.into_iter().flatten().min().unwrap_or_default()
    }

    /// The zones without which the sound voters are no majority, or `None` if no voter has a zone. A voter without one
    /// may be in any zone.
    fn critical_zones(&self, cx: &Context, configuration: &Configuration) -> Option<Vec<String>> {
        let peers = cx.bootstrap()?.formed_with().filter_map(|(id, hello)| Some((id, &hello.placement.as_ref()?.zone)));
        let voters = peers.chain([(cx.id(), &cx.options().zone)]).filter(|(id, _)| configuration.is_voter(*id));
        let zones: Vec<(NodeId, &str)> = voters.filter_map(|(id, zone)| Some((id, zone.as_deref()?))).collect();
        let is_critical = |lost: &&str| {
            let is_elsewhere = |id| zones.iter().any(|(voter, zone)| *voter == id && zone != lost);
            !configuration.is_quorum(|id| self.of(id).is_none() && is_elsewhere(id))
        };
        let mut critical: Vec<String> =
            zones.iter().map(|(_, zone)| *zone).filter(is_critical).map(Into::into).collect();
        critical.sort_unstable();
        critical.dedup();
        (!zones.is_empty()).then_some(critical)
    }

    /// How many of these voters may fail before the sound ones are no majority. `None` without voters.
    fn spare(&self, voters: impl Iterator<Item = NodeId>) -> Option<usize> {
        let (all, sound) =
            voters.fold((0, 0), |(all, sound), id| (all + 1, sound + usize::from(self.of(id).is_none())));
        if all == 0 { None } else { Some(sound.saturating_sub(all / 2 + 1)) }
    }
}

/// A report is repeated after this time, in case it was lost.
const REPORT_EVERY: Duration = Duration::from_secs(5);
