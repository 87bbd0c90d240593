//! The [`Node`] and its interface for the host: the driver, the simulator or a test.
//!
//! This file creates the node from its stored state, and dispatches each input to the part that handles it. The parent
//! module shows the host's loop, and names the files with the other methods.

use std::time::Duration;

use super::contacts::SavedPeers;
use super::majority_loss::MajorityLossDetector;
use super::other_clusters::ClusterAffiliation;
use super::repair::StoreRepair;
use super::restore_check::RestoreCheck;
use super::silent_seeds::SilentSeeds;
use super::stopping::Stopping;
use crate::base::invariant::Broken;
use crate::base::random::Random;
use crate::bootstrap;
use crate::context::Context;
use crate::group::Group;
use crate::health::Condition;
use crate::io::options::{ConsensusOptions, NodeOptions};
use crate::io::{Change, Input, Lane, Member, Output, Stage, Status};
use crate::log::storage::{Baseline, Identity, KnownPeer, Phase, Recovered};
use crate::members::Discovery;
use crate::peers::generations::Generations;
use crate::peers::links::{Contact, WINDOW_BYTES};
use crate::peers::topics::Topics;
use crate::raft::{Raft, ReadMark, RecoveredLog};
use crate::{GroupId, Instant, NodeId, WallTime, swim};

/// One node: its links, its members, its bootstrap, and its part in a Raft group.
///
/// The host, for example the driver, works in turns. It begins a turn with the current time ([`Node::begin_turn`]),
/// hands in everything that has arrived ([`Node::handle`]), and ends the turn ([`Node::end_turn`]). Then it drains
/// [`Node::poll_output`], and sleeps until an input arrives or [`Node::poll_timeout`] is due.
pub struct Node {
    /// The parts that the node lends to the group and to its other parts.
    pub(super) cx: Context,
    pub(super) group: Group,
    pub(super) rng: Random,
    /// The latest process of each peer, to detect copied data directories.
    pub(super) generations: Generations,
    /// The messages between the applications of the members.
    pub(super) topics: Topics,
    pub(super) discovery: Discovery,
    pub(super) saved_peers: SavedPeers,
    /// Which cluster this node names in its gossip.
    pub(super) affiliation: ClusterAffiliation,
    /// `Some` while a restored node checks whether its original cluster still works.
    pub(super) restore_check: Option<Box<RestoreCheck>>,
    /// Detects that a cluster without disks has lost its data.
    pub(super) majority_loss: MajorityLossDetector,
    /// Keeps a new node from founding a cluster while one may run at a seed.
    pub(super) silent_seeds: SilentSeeds,
    /// Replaces this node's data after corruption.
    pub(super) repair: StoreRepair,
    pub(super) lifecycle: Lifecycle,
    /// `Some` once all parts are done with this turn. Each call that brings new work resets it.
    pub(super) idle: Option<Idle>,
    search: DeadlineSearch,
}

/// When this turn looks for deadlines that are due.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DeadlineSearch {
    /// In `end_turn`.
    AtEnd,
    /// No deadline was due when the turn began, so `end_turn` may leave the search to `poll_output`.
    Deferrable,
    /// After the last output, together with the search for the next wake-up.
    Deferred,
}

pub(super) enum Lifecycle {
    Running,
    Stopping(Stopping),
    Stopped,
}

/// No part has anything to do until the next input or deadline, so the node need not ask them again.
#[derive(Clone, Copy)]
pub(super) struct Idle {
    until: Option<Instant>,
}

/// The interface for the host.
impl Node {
    /// Creates a node from the recovered state. Fails with a reason if this state contradicts itself.
    pub fn new(mut options: NodeOptions, recovered: Recovered, rng_seed: u64, now: Instant) -> Result<Node, String> {
        let Recovered { identity, hard_state, log, tail, mut snapshots, peers, damaged, .. } = recovered;
        options.meta.consensus = options.consensus.is_some();
        let mut rng = Random::new(rng_seed);
        let cx = Context::new(options, identity, &mut rng, now);
        let mut node = Node {
            group: Group::new(GroupId::DEFAULT, &cx, snapshots.clone()),
            rng,
            generations: Generations::new(&peers),
            topics: Topics::new(cx.first_request_number()),
            discovery: Discovery::new(cx.options(), now),
            saved_peers: SavedPeers(peers),
            affiliation: ClusterAffiliation::default(),
            restore_check: None,
            majority_loss: MajorityLossDetector::default(),
            silent_seeds: SilentSeeds::default(),
            repair: StoreRepair::default(),
            lifecycle: Lifecycle::Running,
            idle: None,
            search: DeadlineSearch::AtEnd,
            cx,
        };
        for KnownPeer { id, name, address, generation, .. } in node.saved_peers.0.clone() {
            node.cx.learn_contact(id, Contact { name, address, generation });
        }
        if !node.saved_peers.0.is_empty() {
            node.cx.add_addresses(node.saved_peers.addresses());
        }
        damaged.into_iter().for_each(|damaged| node.repair.on_damaged(damaged, node.cx.outbox_mut()));
        match (node.cx.options().consensus.clone(), &node.cx.identity().phase) {
            // The node already belongs to a cluster. Its state machines begin with the newest snapshot, or else with
            // the state at the start of the log.
            (Some(consensus), Phase::Formed { .. }) => {
                let state = snapshots.pop().unwrap_or_else(|| log.baseline().clone());
                let log = RecoveredLog { hard_state, log, tail, applied: state.last.index };
                node.cx.output(Output::Restore(state));
                // After a restore from a backup, Raft starts only once a check has found no leader of the original
                // cluster.
                match RestoreCheck::original_cluster(&node.cx, &consensus, &log) {
                    Some(original) => {
                        node.restore_check =
                            Some(Box::new(RestoreCheck::begin(&mut node.cx, &consensus, original, log)));
                    }
                    None => node.resume(log)?,
                }
            }
            _ => node.start_bootstrap(),
        }
        node.silent_seeds.consult(&mut node.cx);
        node.advertise_cluster();
        node.update_link_targets();
        Ok(node)
    }

    /// Begins a turn at `now`. `wall` is only compared with the peers, and written into log entries.
    ///
    /// Also tells SWIM how late this turn begins, so that members with unread answers do not count as silent. SWIM must
    /// learn this before it gets any message.
    pub fn begin_turn(&mut self, now: Instant, wall: WallTime) {
        let due = self.poll_timeout();
        self.idle = None;
        self.cx.advance_to(now);
        let is_due = due.is_some_and(|due| due <= self.cx.now());
        self.search = if is_due { DeadlineSearch::AtEnd } else { DeadlineSearch::Deferrable };
        // The answers to pings state this node's date, so that the peers can compare clocks.
        self.cx.echoes_mut().set_date(now, wall);
        self.group.set_wall_time(&mut self.cx, wall);
        if let Some(due) = due {
            self.cx.feed_swim(swim::Input::Lateness(self.cx.now().since(due)));
        }
    }

    /// For tests: replaces the date of this turn's entries. The peers do not see it, so they report no wrong clock.
    pub fn pretend_date(&mut self, date: WallTime) {
        self.group.pretend_date(date);
    }

    /// Replaces `submit_deadline` and `leader_wait` of the options, within a turn.
    pub fn set_request_timeout(&mut self, timeout: Duration, leader_wait: Duration) {
        self.group.set_request_timeout(self.cx.now(), timeout, leader_wait);
    }

    pub fn handle(&mut self, input: Input) {
        self.idle = None;
        if self.has_stopped() {
            return;
        }
        let now = self.cx.now();
        let cx = &mut self.cx;
        let group = &mut self.group;
        match input {
            Input::Datagram { from, bytes } => cx.on_datagram(from, &bytes),
            Input::Announcement { from, bytes } => cx.on_announcement(from, &bytes),
            Input::Discovered(addresses) => self.on_discovered(addresses),
            Input::Connected(link) => cx.on_connected(link, group.raft()),
            Input::Accepted { link, from } => cx.links_mut().handle_accepted(now, link, from),
            Input::Opened(link) => cx.links_mut().handle_opened(link),
            Input::Frame { link, bytes } => self.on_frame(link, &bytes),
            Input::Disconnected { link, end, .. } => cx.links_mut().handle_disconnected(now, link, end),
            Input::Advertise(meta) => self.advertise(meta),
            Input::Message(input) => {
                let own = cx.id();
                self.feed_topics(|topics, links| topics.handle(now, own, input, links));
            }

            Input::Written(seq) => self.on_written(seq),
            Input::StorageFailed(reason) => self.fail(format!("storage failed: {reason}")),
            Input::DamagedGivenUp => self.repair.on_given_up(cx.outbox_mut()),
            Input::StorageFull(why) => group.on_storage_full(now, why),
            Input::Verified(damage) => group.on_verified(damage),
            Input::Fetched(fetched) => group.on_fetched(now, fetched),
            Input::Applied(applied) => group.on_applied(cx, applied),
            Input::LoadingState(is_loading) => group.on_loading_state(is_loading),
            Input::SnapshotTaken(taken) => group.on_snapshot_taken(cx, taken),
            Input::SnapshotKept(baseline) => {
                // Raft may have entries ready to apply. They come before the new state, not after it.
                self.drain_parts();
                self.group.on_snapshot_kept(&mut self.cx, baseline);
            }
            Input::PieceRead { to, index, piece, read } => group.on_piece_read(cx, to, index, piece, read),
            Input::Received { index, received } => group.on_piece_stored(cx, index, received),

            Input::Submit { request, commands } => group.submit(cx, request, commands),
            Input::Resubmit { request, id } => group.resubmit(now, request, id),
            Input::Read { request, by_lease } => group.read(cx, request, by_lease),
            Input::Acquire { waiter, request } => group.acquire(cx, waiter, request),
            Input::Release { waiter } => group.locks().release(now, waiter),
            Input::OwnLocks(own_locks) => group.locks().on_own_locks(now, own_locks),
            Input::SkipTo(time) => group.skip_to(now, time),
            Input::HostCauses(causes) => group.set_host_causes(causes),
            Input::LeaderTasks => group.tenures().want(),
            Input::TasksEnded => group.tenures().on_tasks_ended(),
            Input::TenureLost => group.tenures().lose(),
            Input::RaiseFormat(version) => group.raise_format(cx, version),
            Input::HandOver { request } => group.drain(request),
            Input::Change { request, change } if change == Change::Remove(cx.id()) => self.leave(Some(request)),
            Input::Change { request, change } => group.change(cx, request, change),
            Input::Leave { request } => self.leave(Some(request)),
            // A restored node that is still checking leaves permanently. The members of the original cluster must not
            // wait for its return.
            Input::Shutdown => self.stop(self.restore_check.is_some()),
        }
    }

    /// Ends the turn. Deadlines are checked only now, because a heartbeat that has arrived must prevent an election.
    pub fn end_turn(&mut self) {
        self.idle = None;
        if cfg!(debug_assertions)
            && let Err(broken) = self.check()
        {
            self.fail(broken.to_string());
        }
        if self.search == DeadlineSearch::Deferrable {
            self.search = DeadlineSearch::Deferred;
        } else if self.is_due() {
            self.handle_timeout();
        }
    }

    /// Checks the invariants of the links and of the commands in flight. In a debug build, each turn does that.
    pub fn check(&self) -> Result<(), Broken> {
        self.cx.links().check()?;
        self.group.check()
    }

    /// Returns `None` when this turn has no more outputs.
    pub fn poll_output(&mut self) -> Option<Output> {
        while self.cx.outbox().len() == 0 && !self.has_stopped() {
            if self.idle.is_none() {
                // `run_parts` returns true if no work is left. The next deadline is then cached.
                self.idle = self.run_parts().then(|| Idle { until: self.find_deadline() });
            } else {
                debug_assert!(self.run_parts() && self.cx.outbox().len() == 0, "an idle node had work");
            }
            // An input seldom makes a deadline due. The search for the next wake-up finds that one, too, so most turns
            // need only that search.
            if self.cx.outbox().len() > 0 || self.search != DeadlineSearch::Deferred {
                break;
            }
            self.search = DeadlineSearch::AtEnd;
            if !self.is_due() {
                break;
            }
            self.idle = None;
            self.handle_timeout();
        }
        self.cx.outbox_mut().pop()
    }

    /// When the next turn must begin if nothing arrives. This is never before the current turn, because the node
    /// measures from this time how late its host is.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let Some(Idle { until }) = self.idle else { return self.find_deadline() };
        debug_assert_eq!(until, self.find_deadline());
        until
    }

    fn is_due(&self) -> bool {
        self.poll_timeout().is_some_and(|due| due <= self.cx.now())
    }

    /// The id changes only if an attempt to form the cluster fails, or if the data directory turns out to be a copy.
    pub fn id(&self) -> NodeId {
        self.cx.id()
    }

    /// Returns all members, including this node.
    pub fn members(&self) -> Vec<Member> {
        self.cx.members()
    }

    /// A peer whose datagrams do not arrive, as it has described itself on its link.
    pub fn only_linked(&self, peer: NodeId) -> Option<Member> {
        self.cx.membership().only_linked(peer, self.cx.links())
    }

    pub fn status(&self) -> Status {
        let stage = match self.cx.bootstrap() {
            _ if self.group.has_failed() => None,
            _ if self.has_stopped() => Some(Stage::Stopped { reason: "the node was shut down".to_owned() }),
            Some(bootstrap) if self.group.raft().is_none() => {
                Some(Stage::Forming { waiting: self.repair.waiting().unwrap_or_else(|| bootstrap.waiting()) })
            }
            _ => self.restore_check.as_ref().map(|restore_check| Stage::Forming { waiting: restore_check.waiting() }),
        };
        self.group.status(&self.cx, stage, self.repair.report())
    }

    pub fn condition(&self) -> Condition {
        self.group.condition()
    }

    /// The facts by which the host can serve reads on the leader without a turn. A node that refuses reads offers no
    /// lease here.
    pub fn read_mark(&self) -> ReadMark {
        self.group.read_mark(&self.cx)
    }

    /// Whether a leadership transfer is under way.
    pub fn is_handing_over(&self) -> bool {
        self.group.is_transferring_leadership()
    }

    /// The newest snapshot in the storage, and the identity that says to which cluster it belongs.
    pub fn newest_snapshot(&self) -> Option<(&Identity, &Baseline)> {
        Some((self.cx.identity(), self.group.newest_snapshot()?))
    }

    /// The offset that release 0.1.2 adds to the revisions of the key-value store after a recovery (rule 50).
    pub fn revision_base(&self) -> u64 {
        let Identity { cluster_id, phase: Phase::Formed { uuid, founders }, .. } = self.cx.identity() else { return 0 };
        crate::coordination::revision_base(*uuid, bootstrap::founding_uuid(cluster_id, founders))
    }

    /// Counts refused inputs by reason.
    pub fn drops(&self) -> impl Iterator<Item = (&str, u64)> {
        let drops = self.cx.outbox().drops().iter().chain(self.cx.links().drops.iter()).chain(self.topics.drops.iter());
        drops.map(|(reason, count)| (reason.as_str(), *count))
    }

    /// Returns the Raft state, for the checks of the simulator.
    pub fn raft(&self) -> Option<&Raft> {
        self.group.raft()
    }

    /// The most bytes that the host may queue for one lane (a send queue of a link). If more are waiting, the peer has
    /// stopped reading, so its link is closed.
    pub fn lane_bytes_max(&self, lane: Lane) -> usize {
        match (lane, &self.cx.options().consensus) {
            // Enough for several seconds of votes, heartbeats and answers.
            (Lane::Control, _) => 4 << 20,
            // Flow control keeps the application's messages within a window. The last chunk may exceed it, and headers
            // in JSON are longer than flow control assumes.
            (Lane::Messages, _) => 4 * WINDOW_BYTES,
            (Lane::Log, None) => 0,
            // Twice the unanswered bytes that Raft and forwards allow, because messages may be sent again. The last
            // message may exceed these limits.
            (Lane::Log, Some(ConsensusOptions { raft, proposals, .. })) => {
                let message = raft.append_bytes_max.max(raft.entry_bytes_max);
                2 * (raft.inflight_bytes_max + proposals.forwarded_bytes_max + 2 * message)
            }
        }
    }
}
