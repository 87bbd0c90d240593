//! Chooses the request timeout of each node by the faults of the test.
//!
//! A busy machine can delay a sound request beyond the usual 5 s, and the test would fail by chance. One long timeout
//! would fix that, but each test that expects an error without a majority would then wait for it. The test cluster
//! knows its own faults, so it gives the long timeout only to nodes that can reach a majority.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;

use super::cluster::PATIENCE;
use super::network::Network;
use crate::Cluster;
use crate::settings::request_timeout::{REQUEST_TIMEOUT_DEFAULT, RequestTimeout};

pub(super) struct Timeouts {
    node_count: usize,
    network: Network,
    /// Whether the latest node on each port has stopped. A node counts as running before its first start has ended.
    stopped: Mutex<BTreeMap<u16, watch::Receiver<bool>>>,
}

impl Timeouts {
    pub fn new(node_count: usize, network: Network) -> Arc<Self> {
        Arc::new(Timeouts { node_count, network, stopped: Mutex::default() })
    }

    pub fn of_port(self: &Arc<Self>, port: u16) -> RequestTimeout {
        let timeouts = Arc::clone(self);
        RequestTimeout::Varying(Arc::new(move || timeouts.choose(port)))
    }

    pub fn on_start(&self, port: u16, node: &Cluster) {
        self.stopped.lock().unwrap_or_else(PoisonError::into_inner).insert(port, node.shared().stopped.subscribe());
    }

    fn choose(&self, port: u16) -> Duration {
        let mut absent = self.network.cut().clone();
        let stopped = self.stopped.lock().unwrap_or_else(PoisonError::into_inner);
        absent.extend(stopped.iter().filter(|(_, has_stopped)| *has_stopped.borrow()).map(|(port, _)| port));
        let reaches_majority = !absent.contains(&port) && 2 * absent.len() < self.node_count;
        if reaches_majority { PATIENCE } else { REQUEST_TIMEOUT_DEFAULT }
    }
}
