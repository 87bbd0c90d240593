//! Stops a node that advertises the wrong address, because the right one appeared only after its start.
//!
//! That happens with slow DHCP, or with an outdated DNS record. A node advertises one address as long as it runs, so
//! only a restart lets other hosts reach it. The node therefore stops with an error, and its supervisor restarts it. An
//! address *leads out* if its interface is connected to other hosts.

use std::cell::Cell;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::sleep;

use super::address::resolve_advertise;
use super::address_guess::{guess, serves};
use crate::discovery::Discover;
use crate::driver::shared::Shared;
use crate::log;
use crate::transport::interfaces::interfaces;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A peer that can reach this node connects within this time after the two have met.
const DIALLED_WITHIN: Duration = Duration::from_secs(6);
/// These lookups take ten minutes, longer than the usual DNS caches last. After them, the name probably leads here
/// through NAT.
const LOOKUPS_MAX: usize = 300;

/// Runs as a task of the node. It ends when it is clear whether the advertised address is right. `sources` yield the
/// seeds. `was_dialled` becomes true when a peer has connected to this node.
pub(super) async fn watch(
    shared: Arc<Shared>,
    bound: SocketAddr,
    sources: Vec<Arc<dyn Discover>>,
    was_dialled: Rc<Cell<bool>>,
) {
    let advertised = shared.view.load().self_node.address.ip();
    // A node that is bound to one address had that address at its start.
    if !bound.ip().is_unspecified() {
        return;
    }
    // `Some` is a configured address or name, and `None` means that the node has guessed its address.
    let correct = match &shared.settings.advertise {
        Some(_) if leads_out(advertised) => None,
        None if leads_out(advertised) => after_wrong_guess(&shared, bound, &sources, advertised, &was_dialled).await,
        Some(name) => after_stale_name(name, bound, advertised).await,
        None => after_early_guess(&shared, bound, &sources, advertised).await,
    };
    let Some(correct) = correct else { return };
    let reason = format!(
        "this node advertises {advertised}, because its address {correct} was not known at its start: start it again, \
         or set SLIMCLUSTER_ADVERTISE"
    );
    log!(ERROR, node = shared.settings.node_name, "{reason}");
    // Keep the reason of an earlier failure. The program gets it as the error of its `serve` call.
    shared.failed.send_modify(|failed| *failed = failed.take().or(Some(reason.into())));
    shared.request_stop();
}

/// The configured name did not resolve to an outward address of this host. It may still have had the address of a
/// replaced pod. Returns the new address once the name resolves to this host.
async fn after_stale_name(name: &str, bound: SocketAddr, advertised: IpAddr) -> Option<IpAddr> {
    for _ in 0..LOOKUPS_MAX {
        sleep(POLL_INTERVAL).await;
        let Ok(found) = resolve_advertise(name, bound).await else { continue };
        let best = found[0].ip();
        // `serves` checks that the bound socket has the IP version of the new address.
        if found.iter().all(|address| address.ip() != advertised) && serves(bound, best) && leads_out(best) {
            return Some(best);
        }
    }
    None
}

/// The host had no network at the start. Returns its address once it has one. Returns `None` once the node has worked
/// without a network, like a cluster on one laptop.
async fn after_early_guess(
    shared: &Shared,
    bound: SocketAddr,
    sources: &[Arc<dyn Discover>],
    advertised: IpAddr,
) -> Option<IpAddr> {
    let has_consensus = shared.settings.has_consensus();
    loop {
        sleep(POLL_INTERVAL).await;
        // The member list includes this node.
        let is_alone = shared.view.load().members.len() == 1;
        let has_worked = if has_consensus { shared.was_ready.load(Ordering::Relaxed) } else { !is_alone };
        // A node that works alone needs no address for other hosts, so it is not stopped for one.
        let needs_others = !is_alone || has_consensus && !has_worked;
        if needs_others {
            let guess = guess(bound, sources).await;
            if !guess.lacks_network && guess.ip != advertised && leads_out(guess.ip) {
                return Some(guess.ip);
            }
        }
        if has_worked {
            return None;
        }
    }
}

/// On a host with several networks, only the seeds show the right one, and their names may resolve late. The guess may
/// still work, so it counts as wrong only if the node has met other members, and none of them has ever connected.
async fn after_wrong_guess(
    shared: &Shared,
    bound: SocketAddr,
    sources: &[Arc<dyn Discover>],
    advertised: IpAddr,
    was_dialled: &Cell<bool>,
) -> Option<IpAddr> {
    // Without consensus, nodes have no reason to connect.
    while shared.settings.has_consensus() && !was_dialled.get() {
        let has_met_others = shared.view.load().members.len() > 1;
        sleep(if has_met_others { DIALLED_WITHIN } else { POLL_INTERVAL }).await;
        if has_met_others && !was_dialled.get() {
            let guess = guess(bound, sources).await;
            if !guess.is_ambiguous && guess.ip != advertised && leads_out(guess.ip) {
                return Some(guess.ip);
            }
        }
    }
    None
}

fn leads_out(ip: IpAddr) -> bool {
    interfaces().unwrap_or_default().iter().any(|interface| interface.address == ip && interface.leads_out)
}
