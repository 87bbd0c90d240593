//! Starts and stops consensus on this node.
//!
//! The bootstrap decides which cluster the node belongs to, and Raft starts once that is durable. This file carries out
//! the outputs of the bootstrap, and restarts the links when the node gets a new id or a cluster. After a fatal error,
//! it stops consensus, while the process and its gossip continue.

use super::node::Node;
use super::other_clusters::ClusterEnd;
use crate::base::situations::{Situation, sometimes};
use crate::bootstrap::{self, Bootstrap};
use crate::group::GroupEvent;
use crate::io::warnings::Subject;
use crate::io::{Event, Lane, Output};
use crate::log::configuration::Configuration;
use crate::log::storage::{Identity, Phase};
use crate::raft::RecoveredLog;
use crate::wire::message::{Hello, PeerMessage};
use crate::{ClusterUuid, HardState, NodeId, Nonce, Term, WriteSeq, swim};

/// Bootstrap, and the life of the group.
impl Node {
    pub(super) fn start_bootstrap(&mut self) {
        let Some(consensus) = &self.cx.options().consensus else { return };
        let mut options = consensus.bootstrap.clone();
        options.placement = Some(self.cx.options().placement());
        // This is true while the node replaces a corrupt data directory.
        if self.repair.forbids_founding() {
            // With 0, the node only joins. Empty nodes must not found a new cluster in the place of their damaged data.
            options.node_count = 0;
        }
        self.cx.start_bootstrap(options, self.rng.next());
    }

    /// Continues with the log of an earlier process, or of a restore.
    pub(super) fn resume(&mut self, log: RecoveredLog) -> Result<(), String> {
        self.start_group(log)?;
        // The node refuses votes for a moment, because a leader's lease may rely on a promise of the earlier process.
        self.group.on_restarted(self.cx.now());
        self.start_bootstrap();
        Ok(())
    }

    /// Starts consensus on a restored node, once it has found no leader of the original cluster.
    pub(super) fn advance_restore_check(&mut self) {
        let may_begin = !self.is_stopping() && !self.group.has_failed();
        let Some(restore_check) =
            self.restore_check.take_if(|restore_check| restore_check.handle_timeout(&mut self.cx) && may_begin)
        else {
            return;
        };
        let log = restore_check.end(&mut self.cx);
        if let Err(reason) = self.resume(log) {
            return self.fail(reason);
        }
        self.update_link_targets();
    }

    pub(super) fn pass_greeting_to_bootstrap(&mut self, hello: &Hello) {
        if let Some(peer) = &hello.bootstrap {
            self.cx.feed_bootstrap(bootstrap::Input::PeerHello { id: hello.from, hello: peer.clone() });
        }
    }

    pub(super) fn on_bootstrap_message(&mut self, from: NodeId, message: bootstrap::Message) {
        if let Some(reason) =
            self.restore_check.as_mut().and_then(|restore_check| restore_check.on_message(&self.cx, from, &message))
        {
            self.cx.output(Output::RefuseRestore);
            return self.fail(reason);
        }
        let now = self.cx.now();
        let Some(bootstrap) = self.cx.bootstrap_mut() else { return };
        // A cluster that has had a leader is final, so no message may make the bootstrap give it up.
        if self.group.has_had_a_leader() {
            bootstrap.handle(now, bootstrap::Input::MajorityFormed);
        }
        bootstrap.handle(now, bootstrap::Input::Message { from, message });
    }

    pub(super) fn take_bootstrap_outputs(&mut self) {
        while let Some(output) = self.cx.bootstrap_mut().and_then(Bootstrap::poll_output) {
            match output {
                bootstrap::Output::Send { to, message } => {
                    self.cx.send(to, Lane::Control, &PeerMessage::Bootstrap(message));
                }
                bootstrap::Output::WriteIdentity(identity) => self.write_identity(identity),
                bootstrap::Output::Formed { uuid, founders } => self.on_formed(uuid, founders),
                bootstrap::Output::NewIdentity(identity) => self.on_new_identity(identity),
                bootstrap::Output::Warning(text) => self.cx.warn_of(Subject::Forming, text),
            }
        }
    }

    fn write_identity(&mut self, identity: Identity) {
        // A node that gives up its id has no entry after the first configuration, so no data is lost. Consensus stops
        // immediately, because its later writes would belong to the new id.
        if !matches!(identity.phase, Phase::Formed { .. })
            && let Some(event) = self.group.end(self.cx.now())
        {
            self.on_group_event(event);
        }
        self.cx.outbox_mut().write_identity(self.group.id(), identity);
    }

    pub(super) fn on_written(&mut self, seq: WriteSeq) {
        let written = self.cx.outbox_mut().on_written(seq);
        if written.has_identity {
            self.cx.feed_bootstrap(bootstrap::Input::IdentityWritten);
        }
        if let Some(seq) = written.raft {
            self.group.on_written(self.cx.now(), seq);
        }
    }

    fn on_new_identity(&mut self, identity: Identity) {
        let cx = &mut self.cx;
        // The nonce identifies this process. With a new one, a late refusal of the old id does not hit the new id.
        cx.set_identity(identity, Nonce(self.rng.next()));
        // The locks of the old id are lost.
        self.group.locks().change_owner(cx.owner());
        cx.output(Output::Renamed { node: cx.identity().node, generation: cx.identity().generation });
        cx.restart_links();
        if cx.membership().swim().is_some() {
            self.topics.forget_members(cx.links_mut());
        }
        cx.restart_membership(self.affiliation.advertised(), &mut self.rng);
        if cx.identity().phase != Phase::Fresh {
            // A node without seeds knows only these addresses.
            cx.feed_swim(swim::Input::Discovered(self.saved_peers.addresses()));
        }
        self.update_link_targets();
    }

    /// Starts Raft with an empty log after the first configuration, `founders`, which counts as entry 1 of term 1.
    fn on_formed(&mut self, uuid: ClusterUuid, founders: Configuration) {
        self.cx.set_phase(Phase::Formed { uuid, founders });
        let log = self.cx.identity().phase.founding_log(self.group.id());
        let hard_state = HardState { term: Term(1), vote: None };
        let state = log.baseline().clone();
        let log = RecoveredLog { hard_state, log, tail: Vec::new(), applied: state.last.index };
        if let Err(reason) = self.start_group(log) {
            return self.fail(reason);
        }
        self.cx.output(Output::Restore(state));
        // Replace the earlier links: their greetings did not name a cluster yet.
        self.cx.restart_links();
        self.cx.event(Event::Formed(uuid));
        self.update_link_targets();
        self.remember_peers();
    }

    fn start_group(&mut self, log: RecoveredLog) -> Result<(), String> {
        self.group.start(&self.cx, log, self.rng.next())?;
        // Without disks, a long time without a leader may mean that the cluster has lost its data.
        self.majority_loss.watch(&self.cx, &self.group);
        Ok(())
    }

    pub(super) fn on_group_event(&mut self, event: GroupEvent) {
        match event {
            GroupEvent::LeaderChanged(leader) => {
                if let Some(bootstrap) = self.cx.bootstrap_mut() {
                    bootstrap.set_has_leader(leader.is_some());
                }
                self.majority_loss.watch(&self.cx, &self.group);
                self.update_link_targets();
                self.cx.event(Event::LeaderChanged(leader));
            }
            GroupEvent::ConfigurationChanged => {
                self.update_link_targets();
                self.remember_peers();
            }
            GroupEvent::Fatal(reason) => self.fail(reason),
        }
    }

    pub(super) fn on_cluster_ended(&mut self, end: ClusterEnd) {
        match (end, self.cx.bootstrap_mut()) {
            // This node has no data, so it takes a new id, and waits for an invitation to the cluster `uuid`.
            (ClusterEnd::JoinAnew(uuid), Some(bootstrap)) => {
                sometimes(Situation::EmptyNodeBeganAgain);
                bootstrap.join_anew(uuid);
                // Consensus must end before it accepts an entry.
                self.take_bootstrap_outputs();
            }
            (ClusterEnd::JoinAnew(_), None) => {}
            (ClusterEnd::Fail(reason), _) => self.fail(reason),
        }
    }

    /// Stops consensus on this node. The process continues.
    pub(super) fn fail(&mut self, reason: String) {
        if !self.group.has_failed() {
            self.cx.end_bootstrap();
            self.group.fail(&mut self.cx, reason);
            // The others learn that this node no longer votes, although its process answers.
            self.advertise(self.cx.options().meta.clone());
        }
    }
}
