//! Ends a node whose proper address has come after its start. A node advertises one address as long as it runs, so only
//! a new start lets other hosts reach it.

use std::cell::Cell;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::sleep;

use super::address::resolve_advertise;
use super::guess::{guess, serves};
use crate::discovery::Discover;
use crate::driver::shared::Shared;
use crate::log;
use crate::transport::interfaces::interfaces;

const LOOK_EVERY: Duration = Duration::from_secs(2);
const DIALLED_WITHIN: Duration = Duration::from_secs(6);
/// Ten minutes outlast the usual caches of names. After them, the name probably leads here through NAT.
const LOOKUPS_MAX: usize = 300;

pub(super) async fn watch(
    shared: Arc<Shared>,
    bound: SocketAddr,
    sources: Vec<Arc<dyn Discover>>,
    was_dialled: Rc<Cell<bool>>,
) {
    let advertised = shared.view.load().self_node.address.ip();
    if !bound.ip().is_unspecified() {
        return;
    }
    let proper = match &shared.settings.advertise {
        Some(_) if leads_out(advertised) => None,
        None if leads_out(advertised) => after_wrong_guess(&shared, bound, &sources, advertised, &was_dialled).await,
        Some(name) => after_stale_name(name, bound, advertised).await,
        None => after_early_guess(&shared, bound, &sources, advertised).await,
    };
    let Some(proper) = proper else { return };
    let reason = format!(
        "this node advertises {advertised}, because its address {proper} was not known at its start: start it again, \
         or set SLIMCLUSTER_ADVERTISE"
    );
    log!(ERROR, node = shared.settings.node_name, "{reason}");
    shared.failed.send_modify(|failed| *failed = failed.take().or(Some(reason.into())));
    shared.request_stop();
}

/// The name may have had the address of an earlier host, as after the replacement of a pod.
async fn after_stale_name(name: &str, bound: SocketAddr, advertised: IpAddr) -> Option<IpAddr> {
    for _ in 0..LOOKUPS_MAX {
        sleep(LOOK_EVERY).await;
        let Ok(found) = resolve_advertise(name, bound).await else { continue };
        let best = found[0].ip();
        if found.iter().all(|address| address.ip() != advertised) && serves(bound, best) && leads_out(best) {
            return Some(best);
        }
    }
    None
}

/// Returns `None` once the node has worked without a network, like a cluster on one laptop.
async fn after_early_guess(
    shared: &Shared,
    bound: SocketAddr,
    sources: &[Arc<dyn Discover>],
    advertised: IpAddr,
) -> Option<IpAddr> {
    let has_consensus = shared.settings.has_consensus();
    loop {
        sleep(LOOK_EVERY).await;
        let is_alone = shared.view.load().members.len() == 1;
        let has_worked = if has_consensus { shared.was_ready.load(Ordering::Relaxed) } else { !is_alone };
        let needs_others = !is_alone || has_consensus && !has_worked;
        if needs_others {
            let guess = guess(bound, sources).await;
            if !guess.is_early && guess.ip != advertised && leads_out(guess.ip) {
                return Some(guess.ip);
            }
        }
        if has_worked {
            return None;
        }
    }
}

/// On a host with several networks, only the seeds tell the right one, and their name may come late. The guess may
/// still work, so it counts as wrong only if the node has met others, and none of them has ever connected.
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
        sleep(if has_met_others { DIALLED_WITHIN } else { LOOK_EVERY }).await;
        if has_met_others && !was_dialled.get() {
            let guess = guess(bound, sources).await;
            if !guess.is_doubtful && guess.ip != advertised && leads_out(guess.ip) {
                return Some(guess.ip);
            }
        }
    }
    None
}

fn leads_out(ip: IpAddr) -> bool {
    interfaces().unwrap_or_default().iter().any(|interface| interface.address == ip && interface.leads_out)
}
