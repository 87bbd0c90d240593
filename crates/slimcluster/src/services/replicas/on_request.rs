//! `slimcluster compare`: compares the in-memory state machines of all nodes now, whatever their size.
//!
//! This node chooses a log time, and asks each peer to take a *sample* (the digests of its states) at that time. The
//! samples arrive through `exchange.rs`, and this file waits for the result of each peer. If digests differ for the
//! first time, a second round follows, in which the nodes try to reproduce them.

use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use slimcluster_core::machine::{Sample, Verdict};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};

use super::exchange::{ANSWER_TIMEOUT, TAKE_SAMPLE, present_peers};
use crate::driver::Request;
use crate::services::messages::ask;
use crate::{Cluster, NodeId};

/// Less than the CLI's timeout of 30 s, so that the CLI gets a response.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(25);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The names of the other voters and learners, by how their state compares with that of this node.
#[derive(Default, Serialize)]
pub(crate) struct Compared {
    machine: String,
    equal: Vec<String>,
    differing: Vec<String>,
    /// Their digests differ, but so do their builds.
    other_build: Vec<String>,
    /// They are down, or have not answered in time.
    not_compared: Vec<String>,
    /// The encoding of the state varies, or its checks are switched off.
    cannot_be_compared: Vec<String>,
    #[serde(skip)]
    is_untested: bool,
}

impl Cluster {
    /// Returns `None` if this node has no consensus, or has taken no sample in time.
    pub(crate) async fn compare_states(&self) -> Option<Vec<Compared>> {
        let deadline = Instant::now() + COMPARE_TIMEOUT;
        let mut compared = self.compare_once(deadline, false).await?;
        while compared.iter().any(|state| state.is_untested) && Instant::now() < deadline {
            let Some(again) = self.compare_once(deadline, true).await else { break };
            compared = again;
        }
        Some(compared)
    }

    async fn compare_once(&self, deadline: Instant, awaits_tests: bool) -> Option<Vec<Compared>> {
        let began = Instant::now();
        let (shared, replicas) = (self.shared(), &self.services().replicas);
        let mut requested = replicas.requested.subscribe();
        let (answer, chosen) = oneshot::channel();
        // Without `at`, this node chooses the log time of the sample, and returns it.
        shared.inbox().push(Request::Sample { at: None, answer }).ok()?;
        let log_time = timeout_at(deadline, chosen).await.ok()?.ok()?;
        let at = Bytes::copy_from_slice(&log_time.0.to_le_bytes());
        let request_sample = |peer| (peer, ask(shared, peer, TAKE_SAMPLE, at.clone(), ANSWER_TIMEOUT));
        let answers: Vec<_> = present_peers(shared).into_iter().map(request_sample).collect();
        let mut awaited = Vec::new();
        for (peer, answer) in answers {
            if answer.await.is_ok() {
                awaited.push(peer);
            }
        }
        // Wait until this node has reached that log time, and has taken its own sample.
        timeout_at(deadline, requested.changed()).await.ok()?.ok()?;
        // This is the node's own sample.
        let Sample { first: unchanged_since, states, unchecked, .. } = requested.borrow().clone();

        // Count only the peers that have accepted the request. An earlier sample of a stopped peer may match this
        // state, but it may restart with another one.
        let verdict = |machine: &str, peer: NodeId| {
            if awaited.contains(&peer) { replicas.comparison().verdict(machine, peer, unchanged_since) } else { None }
        };
        // The peers need about as long for their tests as this node. Another round would only pause them again.
        let tests_end = Instant::now() + began.elapsed();
        let is_open = |verdict: Option<Verdict>| match verdict {
            Some(Verdict::Untested) => awaits_tests && Instant::now() < tests_end,
            verdict => verdict.is_none(),
        };
        let is_pending = |machine: &str| awaited.iter().any(|peer| is_open(verdict(machine, *peer)));
        while states.iter().any(|state| is_pending(&state.machine)) && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        let view = shared.view();
        let mut peers: Vec<_> = view.configuration.nodes().iter().filter(|node| node.id != view.own).collect();
        peers.sort_by_key(|peer| &peer.name);
        let compared = |machine: String| {
            let mut compared = Compared { machine, ..Compared::default() };
            for peer in &peers {
                let names = match verdict(&compared.machine, peer.id) {
                    Some(Verdict::Equal) => &mut compared.equal,
                    Some(Verdict::Differs) => &mut compared.differing,
                    Some(Verdict::OtherBuild) => &mut compared.other_build,
                    Some(Verdict::Incomparable) => &mut compared.cannot_be_compared,
                    Some(Verdict::Untested) => {
                        compared.is_untested = true;
                        &mut compared.not_compared
                    }
                    None if unchecked.contains(&compared.machine) && awaited.contains(&peer.id) => {
                        &mut compared.cannot_be_compared
                    }
                    None => &mut compared.not_compared,
                };
                names.push(peer.name.clone());
            }
            compared
        };
        Some(states.into_iter().map(|state| state.machine).chain(unchecked.clone()).map(compared).collect())
    }
}
