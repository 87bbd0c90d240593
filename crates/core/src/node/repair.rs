//! Replaces a node's damaged *store*, which is its identity, vote, log and snapshots on disk (rule 20).
//!
//! The node may have forgotten a vote or an acknowledged entry, so it must not continue under its old id. It starts
//! with an empty store and a new id, and may only join an existing cluster. The leader then replaces the old voter by
//! it. Only after that is the damaged store *given up*: it is set aside, and the operator may delete it.

use std::sync::Arc;

use crate::NodeId;
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes};
use crate::context::Context;
use crate::io::outbox::Outbox;
use crate::io::{Event, Output};
use crate::log::storage::Damaged;
use crate::raft::Raft;

#[derive(Debug, Default)]
pub(super) struct StoreRepair {
    /// The latest report about damage in this process, for people.
    report: Option<Arc<str>>,
    under_way: Option<DamagedStore>,
}

#[derive(Debug)]
struct DamagedStore {
    reason: String,
    /// Where the operator will find the damaged files.
    kept_in: String,
    /// The ids of the damaged stores, as far as they can be read.
    former: Vec<NodeId>,
    /// The storage was told to give them up.
    is_ending: bool,
}

impl StoreRepair {
    /// Whether this node may only join a cluster. If all nodes saw damage and founded a new one, all data would be
    /// gone.
    pub(super) fn forbids_founding(&self) -> bool {
        self.under_way.is_some() && !mutant!(DamagedNodeFounds)
    }

    /// Why this node is not part of a cluster, if damage is the reason.
    pub(super) fn waiting(&self) -> Option<String> {
        let DamagedStore { reason, .. } = self.under_way.as_ref()?;
        Some(format!(
            "{reason}. This node waits for a leader, which gives it the data again. If most voters are lost, use \
             `slimcluster recover` on another node, or `slimcluster restore`"
        ))
    }

    pub(super) fn report(&self) -> Option<Arc<str>> {
        self.report.clone()
    }

    pub(super) fn on_damaged(&mut self, damaged: Damaged, outbox: &mut Outbox) {
        let report = match damaged {
            Damaged::File { reason } => format!("{reason}. This node does not need the file"),
            Damaged::Store { reason, node, kept_in } => {
                let report = format!("{reason}. This node has begun a new store, and joins as a new member");
                // A replacement store may have been damaged, too, so collect the ids of all of them.
                let former = self.under_way.take().into_iter().flat_map(|older| older.former).chain(node);
                self.under_way = Some(DamagedStore { reason, kept_in, former: former.collect(), is_ending: false });
                report
            }
        };
        self.report_damage(Event::Damaged, report, outbox);
    }

    /// Gives the old store up once a committed configuration has this node, and no vote of its old self.
    pub(super) fn maybe_give_up(&mut self, cx: &mut Context, raft: Option<&Raft>) {
        let (Some(repair), Some(raft)) = (&mut self.under_way, raft) else { return };
        if repair.is_ending {
            return;
        }
        let Some(configuration) = raft.committed_configuration() else { return };
        // The old id may be unreadable, so a voter with this node's name counts as its old self, too.
        let is_namesake = |id| configuration.get(id).is_some_and(|node| node.name == cx.options().name);
        let is_old_self = |id: NodeId| id != raft.id() && (repair.former.contains(&id) || is_namesake(id));
        let is_needed = configuration.voters().any(is_old_self) && !mutant!(StoreGivenUpEarly);
        if configuration.contains(raft.id()) && !is_needed {
            repair.is_ending = true;
            cx.output(Output::GiveUpDamaged);
        }
    }

    pub(super) fn on_given_up(&mut self, outbox: &mut Outbox) {
        if let Some(DamagedStore { reason, kept_in, .. }) = self.under_way.take() {
            sometimes(Situation::StoreRepaired);
            let report =
                format!("this node is repaired, and you may delete the old store, {kept_in}. The reason was: {reason}");
            self.report_damage(Event::Repaired, report, outbox);
        }
    }

    /// A peer has proved that this process runs on an old copy of its data directory (rule 21).
    pub(super) fn on_copied(&mut self, proof: &str, outbox: &mut Outbox) {
        let report = format!(
            "the data directory of this node was copied or restored: {proof}. This node takes a new id, and joins as a \
             new member once the other voters have a leader"
        );
        self.report_damage(Event::IdentityOutdated, report, outbox);
    }

    fn report_damage(&mut self, event: fn(String) -> Event, report: String, outbox: &mut Outbox) {
        self.report = Some(report.as_str().into());
        outbox.event(event(report));
    }
}
