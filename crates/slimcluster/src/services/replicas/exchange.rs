//! Detects replicas that have diverged, for example through a nondeterministic `apply`. A *sample* has the digests of a
//! node's in-memory state machines at one place in the log. This file sends this node's samples to its peers, answers
//! theirs, and reports differences as the health problem `replicas_differ`.
//!
//! All of this runs on the thread of the node, so it outlives any runtime of the application. It uses requests
//! (`Cluster::request`), because a node that sends plain messages connects to every member. A node of an earlier
//! release answers that it has no handler.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use slimcluster_core::machine::{Difference, Doubts, Host, Sample, StateComparison};
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::sleep;

use super::program::BUILD_HASH;
use crate::base::spawn::{boxed, spawn_local};
use crate::driver::{Request, Shared};
use crate::services::messages::ask;
use crate::services::state::Services;
use crate::{LogTime, NodeId, ProblemKind, Unanswered};

/// The topic for samples. The request has new ones, and the answer has the peer's samples at the same log positions.
const SAMPLES: &str = "slimcluster/samples";
/// The topic for `slimcluster compare`. The request has the log time at which the peer must take a sample.
pub(super) const TAKE_SAMPLE: &str = "slimcluster/take-sample";
/// A peer that has not answered is asked again after this time.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(in crate::services) struct Replicas {
    comparison: Mutex<StateComparison>,
    /// Notified when this node has taken a new sample.
    added: Notify,
    /// The last sample that an operator has asked for.
    pub(super) requested: watch::Sender<Sample>,
    /// The machines for which this node reports a difference.
    differing: Mutex<BTreeSet<String>>,
    /// The doubts that the host knows.
    doubts: Mutex<Doubts>,
}

impl Replicas {
    pub fn on_sample(&self, sample: Sample, is_requested: bool) {
        if !sample.states.is_empty() {
            self.comparison().add(sample.clone());
            self.added.notify_one();
        }
        if is_requested {
            self.requested.send_replace(sample);
        }
    }

    pub(super) fn comparison(&self) -> MutexGuard<'_, StateComparison> {
        self.comparison.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the comparison. If no state has changed since the last sample, that sample is first declared valid up to
    /// the applied entry, so that it can be compared with later samples of peers.
    fn extended(&self, shared: &Shared) -> MutexGuard<'_, StateComparison> {
        let applied = shared.applied().clone();
        let mut comparison = self.comparison();
        comparison.extend(applied.changed_at, applied.index);
        comparison
    }
}

/// Makes `host`, which runs the state machines, take samples, and starts their exchange with the peers.
pub(in crate::services) fn start(services: &Arc<Services>, shared: &Arc<Shared>, host: &mut Host) {
    // Each sample names the build, because the digests of two different builds may differ for the same state.
    host.take_samples(*BUILD_HASH);
    let exchange = Exchange { services: Arc::clone(services), shared: Arc::clone(shared) };
    exchange.answer(SAMPLES, |exchange, peer, bytes| Sample::encode_all(&exchange.on_samples(peer, bytes)));
    exchange.answer(TAKE_SAMPLE, |exchange, _, bytes| {
        if let Ok(at) = bytes.try_into().map(|at| LogTime(u64::from_le_bytes(at))) {
            // Ignore a failure: the asking node then lists this one as not compared. The answer would only repeat the
            // log time, so its receiver is dropped.
            let _ = exchange.shared.inbox().push(Request::Sample { at: Some(at), answer: oneshot::channel().0 });
        }
        Bytes::new()
    });
    spawn_local(exchange.send_samples());
}

#[derive(Clone)]
struct Exchange {
    services: Arc<Services>,
    shared: Arc<Shared>,
}

impl Exchange {
    fn answer(&self, topic: &str, handler: fn(&Exchange, NodeId, &[u8]) -> Bytes) {
        let this = self.clone();
        let start = move |peer, _: &str, bytes: Bytes| {
            let this = this.clone();
            tokio::spawn(boxed(async move { handler(&this, peer, &bytes) }))
        };
        // The node has only just started, so the topic is free.
        let _ = self.services.topics.answer(topic.to_owned(), Box::new(start));
    }

    /// Sends each new sample to all peers, and retries those that do not answer.
    async fn send_samples(self) {
        let replicas = &self.services.replicas;
        let mut changes = self.shared.watch_changes();
        // How many samples each peer has got.
        let mut sent = BTreeMap::<NodeId, u64>::new();
        // Wait for the first sample. From then on, `count()` is at least 1.
        replicas.added.notified().await;
        loop {
            let peers = present_peers(&self.shared);
            sent.retain(|peer, _| peers.contains(peer));
            self.report();
            let mut answers = Vec::new();
            let count = {
                let comparison = replicas.extended(&self.shared);
                for peer in peers {
                    // A new peer starts one below the count, so it gets only the latest sample.
                    let unsent = comparison.after(*sent.entry(peer).or_insert(comparison.count() - 1));
                    if !unsent.is_empty() {
                        answers.push((
                            peer,
                            ask(&self.shared, peer, SAMPLES, Sample::encode_all(&unsent), ANSWER_TIMEOUT),
                        ));
                    }
                }
                comparison.count()
            };
            for (peer, answer) in answers {
                match answer.await {
                    Ok(bytes) => drop(self.on_samples(peer, &bytes)),
                    // The peer compares no states. Count the samples as sent, because a retry would not help.
                    Err(Unanswered::NoHandler) => {}
                    // Leave `sent` as it is, so that this peer is asked again.
                    Err(_) => continue,
                }
                sent.insert(peer, count);
            }
            tokio::select! {
                // Wake for a new sample, for a change of the members, or to retry a peer.
                () = replicas.added.notified() => {}
                _ = changes.changed() => {}
                () = sleep(ANSWER_TIMEOUT), if sent.values().any(|sent| *sent < count) => {}
            }
        }
    }

    /// Compares the samples of a peer with ours. Returns ours for the same log positions.
    fn on_samples(&self, peer: NodeId, bytes: &[u8]) -> Vec<Sample> {
        let mut comparison = self.services.replicas.extended(&self.shared);
        let mut own: Vec<_> =
            Sample::decode_all(bytes).iter().flat_map(|theirs| comparison.compare(peer, theirs)).collect();
        // Several samples of the peer may match the same one of ours.
        own.dedup();
        drop(comparison);
        self.report();
        own
    }

    /// Updates the health problems and the doubts of the host from the comparison.
    fn report(&self) {
        let Services { replicas, reported, .. } = &*self.services;
        let peers = present_peers(&self.shared);
        let mut comparison = replicas.comparison();
        comparison.keep_peers(|peer| peers.contains(&peer));
        let doubts = comparison.doubts();
        let mut known = replicas.doubts.lock().unwrap_or_else(PoisonError::into_inner);
        if *known != doubts {
            known.clone_from(&doubts);
            // The push fails only if the node has stopped.
            let _ = self.shared.inbox().push(Request::Doubts(doubts));
        }
        let mut shown = replicas.differing.lock().unwrap_or_else(PoisonError::into_inner);
        let before = std::mem::take(&mut *shown);
        for Difference { machine, differing, equal } in comparison.differences() {
            let text = difference(machine, self.shared.names_of(&differing), self.shared.names_of(&equal));
            reported.set_for(ProblemKind::ReplicasDiffer, machine, text);
            shown.insert(machine.to_owned());
        }
        // Clear the problems of the machines that no longer differ.
        for machine in before.difference(&shown) {
            reported.set_for(ProblemKind::ReplicasDiffer, machine, None);
        }
    }
}

/// The other voters and learners, unless they are dead or have left.
pub(super) fn present_peers(shared: &Shared) -> Vec<NodeId> {
    let view = shared.view();
    let peers = view.members.iter().filter(|member| !member.is_self && member.is_present());
    peers.map(|member| member.id).filter(|id| view.configuration.contains(*id)).collect()
}

/// Describes a difference by the names of the peers on either side. Returns `None` if no peer differs. Only a majority
/// names the odd (diverged) nodes: if each of three nodes called itself odd, an operator might wipe them all.
pub(crate) fn difference(machine: &str, mut differing: Vec<String>, mut equal: Vec<String>) -> Option<String> {
    if differing.is_empty() {
        return None;
    }
    differing.sort_unstable();
    equal.sort_unstable();
    let others = differing.join(", ");
    let odd = match differing.len() {
        // This node and its equals must outnumber the differing ones. `equal` does not count this node.
        count if count > equal.len() => String::new(),
        1 => format!(", so {others} is the odd node"),
        _ => format!(", so {others} are the odd nodes"),
    };
    let equal = if equal.is_empty() { "no other node".to_owned() } else { equal.join(", ") };
    Some(format!("the state of {machine:?} differs from that on {others}, and equals that on {equal}{odd}"))
}
