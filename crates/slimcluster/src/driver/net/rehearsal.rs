//! A dry run of a node's start, for `slimcluster doctor`.
//!
//! It checks the settings, binds the ports, and resolves the seeds, but opens no storage and joins no cluster. Unlike a
//! real start, it does not wait for a missing address.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};

use super::address::advertised_within;
use super::address_guess::{local_address_towards, serves};
use super::datagrams::DATAGRAM_BYTES_MAX;
use super::resolve::ANSWER_WAIT_MAX;
use super::warnings;
use crate::base::spawn::boxed;
use crate::discovery::BoxFuture;
use crate::discovery::{Discover, Seeds};
use crate::error::StartError;
use crate::memory::{Level, Limits};
use crate::os::allocator::Heap;
use crate::settings::builder::ClusterBuilder;
use crate::transport::address_wait::is_absent;
use crate::transport::{BindOptions, MulticastSocket};

/// How long the node waits to hear its own datagram in the multicast group.
const LOOPBACK_TIMEOUT: Duration = Duration::from_millis(500);

/// The results of the steps. A step is `None` if the node would not take it.
#[non_exhaustive]
#[doc(alias = "dry run")]
pub struct Rehearsal {
    /// The cluster ids whose data the node would open.
    pub cluster_ids: Vec<String>,
    /// The limit of the memory. It is an error if an empty node would be near it.
    pub memory: Result<String, String>,
    /// The address that the transport has bound.
    pub bound: Result<SocketAddr, StartError>,
    /// The address that the node would give to its peers.
    pub advertised: Option<Result<SocketAddr, StartError>>,
    /// The group with its interfaces, and whether the node would hear itself there.
    pub multicast: Option<(String, io::Result<()>)>,
    pub seeds: Vec<Seed>,
}

/// A seed, and those of its addresses to which the node could send.
type Seed = (String, Result<Vec<SocketAddr>, String>);

/// Checks the settings, binds the ports and releases them. Also returns the warnings that a node would log.
pub async fn rehearse(builder: ClusterBuilder) -> (Result<Rehearsal, StartError>, Vec<String>) {
    warnings::collect(take_steps(builder)).await
}

fn take_steps(builder: ClusterBuilder) -> BoxFuture<'static, Result<Rehearsal, StartError>> {
    Box::pin(async move {
        // This rewords errors, so that they name the variables if the settings came from there.
        let naming = builder.naming();
        let (settings, plug_ins) = builder.finish().map_err(|error| naming.reword(error))?;
        let mut options = BindOptions::new(settings.has_key(), settings.allow_insecure);
        options.address_wait_max = Duration::ZERO;
        let endpoint = plug_ins.transport.bind(options).await;
        let mut advertised = None;
        let mut multicast = None;
        if let Ok(endpoint) = &endpoint {
            let sources: [Arc<dyn Discover>; 1] = [Arc::new(settings.seeds.clone())];
            let address =
                advertised_within(Duration::ZERO, settings.advertise.as_deref(), endpoint.address, &sources).await;
            advertised = Some(address.map_err(|error| naming.reword(error)));
            if let Some(group) = &endpoint.multicast {
                multicast = Some((group.describe(), check_multicast_loopback(&**group).await));
            }
        }
        let bound = endpoint.map(|endpoint| endpoint.address).map_err(|error| naming.reword(error));
        let seeds = seeds(settings.seeds.addresses(), bound.as_ref().ok().copied()).await;
        // If the variable has spaces or quotes around the id, the node also accepts data for the id without them.
        let cluster_ids = std::iter::once(settings.cluster_id).chain(settings.trimmed_cluster_id).collect();
        Ok(Rehearsal { cluster_ids, memory: memory(settings.memory_limit), bound, advertised, multicast, seeds })
    })
}

/// Describes the memory limit. Measures as for an empty node: no freed heap, and no reserve for snapshots.
fn memory(setting: Option<u64>) -> Result<String, String> {
    let Some(usage) = Limits::find(setting).measure(Heap::default(), 0) else {
        return Ok("the node knows no limit".to_owned());
    };
    let limit = format!("the node has a limit of {} MiB, from {}", usage.limit >> 20, usage.origin);
    // The level depends on the previous one, to prevent flapping. A new node begins at `Fine`.
    match usage.level(Level::Fine) {
        Level::Fine => Ok(limit),
        _ => Err(format!("{limit}, and is near it even without data: raise the limit")),
    }
}

/// Checks that a datagram to the multicast group comes back. The datagram is too long on purpose, so that running nodes
/// drop it without a warning.
async fn check_multicast_loopback(group: &dyn MulticastSocket) -> io::Result<()> {
    group.try_send(&[0; DATAGRAM_BYTES_MAX + 1])?;
    let heard = timeout(LOOPBACK_TIMEOUT, poll_fn(|cx| group.poll_receive(cx, &mut [0; 16]))).await;
    heard.map_err(|_| io::Error::other("a datagram to the group does not come back"))?.map(drop)
}

/// Resolves all seeds at the same time.
async fn seeds(names: &[String], bound: Option<SocketAddr>) -> Vec<Seed> {
    let ask = |seed: Seeds| tokio::spawn(boxed(async move { seed.discover().await }));
    let asked: Vec<_> = names.iter().map(|name| ask(Seeds::new([name]))).collect();
    let deadline = Instant::now() + ANSWER_WAIT_MAX;
    let mut seeds = Vec::new();
    for (name, answer) in names.iter().zip(asked) {
        // From the outside in, the three results are those of the timeout, of the task, and of the lookup.
        let found = match timeout_at(deadline, answer).await {
            Ok(Ok(Ok(found))) => reachable(found, bound).map_err(|problem| format!("{name}: {problem}")),
            Ok(Ok(Err(problem))) => Err(format!("{problem}; check the name with `getent hosts`")),
            _ => Err(format!("{name}: the name server does not answer; check it, or give an IP address")),
        };
        seeds.push((name.clone(), found));
    }
    seeds
}

/// Keeps the addresses to which this node could send. Returns the first obstacle if none is left.
fn reachable(mut found: Vec<SocketAddr>, bound: Option<SocketAddr>) -> Result<Vec<SocketAddr>, String> {
    // `serves` compares the IP versions. `is_absent` is true for an address that is not on this host.
    let obstacle = |seed: &SocketAddr| match bound {
        Some(bound) if !serves(bound, seed.ip()) => {
            Some(format!("the node is bound to {bound}, which has another IP version; bind :: for both"))
        }
        Some(bound) if bound.ip().is_loopback() && is_absent(*seed) => {
            Some(format!("the node is bound to {bound}, which reaches no other host; bind an address of the network"))
        }
        _ if local_address_towards(*seed).is_none() => {
            Some(format!("this host has no route to {}; check the address and the network", seed.ip()))
        }
        _ => None,
    };
    let problem = found.iter().find_map(obstacle);
    found.retain(|seed| obstacle(seed).is_none());
    problem.filter(|_| found.is_empty()).map_or(Ok(found), Err)
}
