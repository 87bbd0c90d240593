//! Keeps clusters apart that share their cluster id and key, but were founded separately (rule 47).
//!
//! The *record* of a member, the data that it publishes about itself, names its cluster. A member of another cluster is
//! a *foreigner*: this node forgets it, ignores all news about it, and answers its questions only with [`Body::Apart`].
//! A node that has not joined a cluster yet has no foreigners, and is a foreigner to no node. So it may know two
//! clusters, but cannot introduce them to each other.

use std::net::SocketAddr;

use super::{Body, Event, Member, MemberState, Message, Output, Swim, Update};
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes};
use crate::base::sorted::VecMap;
use crate::{ClusterUuid, Generation, NodeId};

/// At this number, all foreigners are forgotten. Their records then show them again.
const FOREIGNERS_MAX: usize = 4_096;

#[derive(Debug, Default)]
pub(super) struct Foreigners(VecMap<NodeId, Foreigner>);

#[derive(Clone, Copy, Debug)]
struct Foreigner {
    cluster: ClusterUuid,
    /// The generation and the version of the record that named `cluster`. Only a later record can make the node a
    /// member again.
    order: (Generation, u64),
}

impl Swim {
    /// This node has joined or left a cluster. Gossips that, and checks all known members against the new cluster.
    pub(super) fn on_set_cluster(&mut self, cluster: Option<ClusterUuid>) {
        let before = std::mem::replace(&mut self.own.record.cluster, cluster);
        if before == cluster {
            return;
        }
        self.own.record.version += 1;
        // `true`: the update includes the record, which names the cluster.
        self.queue.push(self.own.id, true);
        // The former foreigners may be members of the new cluster, so look for them at once.
        if before.is_some() {
            self.foreigners.0.clear();
            self.sync.reconnect_now(self.now);
        }
        let stated = self.table.iter().filter_map(|(id, entry)| {
            let record = entry.known.record.as_ref()?;
            Some((id, Foreigner { cluster: record.cluster?, order: record.order() }))
        });
        for (id, foreigner) in stated.collect::<Vec<_>>() {
            self.on_cluster_stated(id, foreigner);
        }
    }

    /// Learns which cluster the update names. Returns true if the update is about a foreigner, and so must be ignored.
    pub(super) fn screen_for_foreigner(&mut self, update: &Update) -> bool {
        if let Some(record) = &update.record {
            // A later record may name another cluster, so the node is judged anew.
            if self.foreigners.0.get(&update.id).is_some_and(|known| known.order < record.order()) {
                self.foreigners.0.remove(&update.id);
            }
            if let Some(cluster) = record.cluster {
                self.on_cluster_stated(update.id, Foreigner { cluster, order: record.order() });
            }
        }
        self.foreigners.0.contains_key(&update.id)
    }

    /// Handles a message if it comes from a foreigner, or says that this node is one. Returns false for all others.
    pub(super) fn handle_foreign_message(
        &mut self,
        from: SocketAddr,
        sender: (NodeId, Generation),
        message: &Message,
    ) -> bool {
        let (sender, generation) = sender;
        if let Body::Apart { cluster, version } = message.body {
            self.on_cluster_stated(sender, Foreigner { cluster, order: (generation, version) });
        } else if let Some(self_description) = message.updates.iter().find(|update| update.id == sender) {
            self.screen_for_foreigner(self_description);
        }
        let foreigner = self.foreigners.0.get(&sender).copied();
        let (Some(Foreigner { cluster, .. }), Some(own)) = (foreigner, self.own.record.cluster) else {
            let is_outdated = matches!(message.body, Body::Apart { .. });
            if is_outdated {
                // The sender knows an earlier cluster of this node.
                self.queue.push(self.own.id, true);
            }
            return is_outdated;
        };
        self.outputs.push_back(Output::Foreigner { address: from, cluster });
        let body = Body::Apart { cluster: own, version: self.own.record.version };
        let bytes = (self.sizer.head)(&body);
        // Tell the foreigner, so that it forgets this node, too. An `Apart` gets no answer, or the exchange would never
        // end. The size limit keeps a forged source address from amplifying traffic.
        if matches!(message.body, Body::Ping { .. } | Body::SyncRequest { .. })
            && bytes <= self.amplification.room(from)
        {
            self.amplification.spend(from, bytes);
            let message = Message { body, updates: Vec::new() };
            self.outputs.push_back(Output::Send { to: from, message, bytes_min: 0 });
        }
        true
    }

    /// Handles the statement that node `id` belongs to `stated.cluster`. If that cluster was founded separately, the
    /// node becomes a foreigner, unless this node has a later record of it. Also reports a *successor*: a cluster that
    /// has replaced this one by a disaster recovery.
    fn on_cluster_stated(&mut self, id: NodeId, stated: Foreigner) {
        let Some(own) = self.own.record.cluster.filter(|own| *own != stated.cluster) else { return };
        if stated.cluster.succeeds(own) {
            self.outputs.push_back(Output::Successor(id));
        }
        let record = self.table.get(id).and_then(|entry| entry.known.record.as_ref());
        let latest_known_order =
            record.map(super::Record::order).or(self.foreigners.0.get(&id).map(|known| known.order));
        let is_outdated = latest_known_order > Some(stated.order);
        // A recovery changes the uuid too, but only a cluster that was founded separately is foreign.
        if !own.is_foreign_to(stated.cluster) || is_outdated || mutant!(ForeignersAdmitted) {
            return;
        }
        // The application sees a member that was alive or suspect leave.
        if let Some(member) = self.member(id).filter(|member| member.state <= MemberState::Suspect) {
            sometimes(Situation::ForeignerForgotten);
            self.outputs.push_back(Output::Event(Event::Left(Member { state: MemberState::Left, ..member })));
        }
        self.probe.order.remove(id);
        self.queue.remove_member(id);
        self.table.forget(id);
        if self.foreigners.0.len() >= FOREIGNERS_MAX {
            self.foreigners.0.clear();
        }
        self.foreigners.0.insert(id, stated);
    }
}
