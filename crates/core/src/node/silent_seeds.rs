//! Keeps empty nodes from founding a cluster while a seed's address is silent, because their cluster may run there
//! (rule 62).
//!
//! An address is *silent* until it completes the handshake, or refuses or closes the connection. Gossip and the links
//! of the bootstrap usually reach all seeds. So a node dials the others only once it has enough peers for a cluster. If
//! a cluster runs there, its greeting stops the bootstrap.

use std::net::SocketAddr;

use super::other_clusters::{SEEDS_ANSWER_BY, is_new};
use crate::base::mutants::mutant;
use crate::bootstrap::{self, Unheard};
use crate::context::Context;
use crate::io::MemberState;
use crate::peers::links::ADDRESSES_MAX;

#[derive(Debug, Default)]
pub(super) struct SilentSeeds {
    /// The addresses of others in the latest answer of discovery. `None` before the first answer.
    listed: Option<Vec<SocketAddr>>,
    /// The links have some seeds only to dial them for this part.
    is_dialling: bool,
}

impl SilentSeeds {
    pub(super) fn on_discovered(&mut self, cx: &mut Context, addresses: &[SocketAddr]) {
        let own = cx.options().address;
        let is_usable = |seed: &SocketAddr| seed.ip().to_canonical().is_ipv4() == own.ip().to_canonical().is_ipv4();
        let others = addresses.iter().copied().filter(|seed| *seed != own && is_usable(seed));
        self.listed = Some(others.take(ADDRESSES_MAX).collect());
        self.consult(cx);
    }

    /// Tells the bootstrap of a new node for which seeds it must wait.
    pub(super) fn consult(&mut self, cx: &mut Context) {
        let Some(options) = cx.options().consensus.as_ref().map(|consensus| &consensus.bootstrap) else { return };
        if !is_new(cx) || options.ignores_silent_seeds || !options.has_discovery || mutant!(SilenceTakenForNoCluster) {
            if std::mem::take(&mut self.is_dialling) {
                cx.links_mut().retain_addresses(|_| false);
            }
            return;
        }
        let majority = options.node_count / 2 + 1;
        let Some(listed) = &self.listed else {
            let unheard = if cx.now() < SEEDS_ANSWER_BY { Unheard::Discovery } else { Unheard::None };
            return cx.feed_bootstrap(bootstrap::Input::Unheard(unheard));
        };
        let gossiping = gossiping_without_cluster(cx);
        let is_silent = |seed: &SocketAddr| !gossiping.contains(seed) && !cx.links().has_answered(*seed);
        let silent: Vec<SocketAddr> = listed.iter().copied().filter(is_silent).collect();
        // A static list is dialled anyway.
        if cx.membership().swim().is_some() && cx.bootstrap().is_some_and(|it| it.has_enough_nodes()) {
            self.is_dialling = true;
            let now = cx.now();
            cx.links_mut().retain_addresses(|address| listed.contains(address));
            cx.links_mut().add_addresses(now, silent.iter().copied());
        }
        // Nodes in memory cannot remember that a lost host had no vote. But too few hosts cannot have a leader.
        let is_minority = cx.is_in_memory() && silent.len() < majority;
        let unheard = if silent.is_empty() || is_minority { Unheard::None } else { Unheard::Seeds(silent) };
        cx.feed_bootstrap(bootstrap::Input::Unheard(unheard));
    }
}

/// The addresses of the living members, unless gossip says that a seed has a cluster. Only a link settles that case.
fn gossiping_without_cluster(cx: &Context) -> Vec<SocketAddr> {
    let swim = cx.membership().swim().filter(|swim| swim.clusters_of_seeds().is_some_and(|found| found.is_empty()));
    let members = swim.into_iter().flat_map(|swim| swim.members());
    members.filter(|member| member.state == MemberState::Alive).map(|member| member.address).collect()
}
