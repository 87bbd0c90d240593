//! The handler of etcd's `MemberList`, from which clients learn the URLs of the other nodes.
//!
//! It combines two sources. The log says which nodes exist, and which of them are voters. The failure detector (SWIM)
//! says which of them run, and carries each node's client URL in a tag.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use slimcluster::MemberState;

use super::background::short_id;
use super::node::Node;
use crate::proto::{Member, MemberListResponse};

/// A member announces its URL for clients in this tag.
pub const URL_TAG: &str = "slimcluster.etcd";

impl Node {
    /// Lists all voters, and the learners with a URL that `client` can use. Clients dial each URL, so a loopback URL is
    /// shown only to a client on the same host.
    pub fn members(&self, own_url: &str, client: IpAddr) -> MemberListResponse {
        let status = self.cluster().status();
        let own = self.cluster().self_node();
        let known = self.cluster().members();
        // The nodes that the log knows, as the status lists them under each state machine.
        let logged = status.machines.iter().flat_map(|machine| &machine.nodes).map(|node| (&node.name, node.id));
        // Each node with its name and, if it is known, its id. `short_id` folds that into the 64 bits of etcd's ids.
        let mut nodes: BTreeSet<_> = logged.chain([(&own.name, own.id)]).map(|(name, id)| (name, Some(id))).collect();
        // A node that has not applied its log yet knows only the names of the voters.
        for voter in &status.voters {
            if !nodes.iter().any(|(name, _)| *name == voter) {
                nodes.insert((voter, known.iter().find(|member| member.name == *voter).map(|member| member.id)));
            }
        }
        // The placeholder URL of a dead voter gets the same scheme as the URL of this node.
        let scheme = own_url.split(':').next().unwrap_or_default();
        let members = nodes.into_iter().filter_map(|(name, id)| {
            let member = known.iter().find(|member| Some(member.id) == id);
            let url = member.and_then(|member| {
                let host = member.address.ip();
                // A client that connects from loopback runs on this node's host. The member does, too, if it has our IP
                // address or a loopback one.
                let is_on_client_host = client.is_loopback() && (host == own.address.ip() || host.is_loopback());
                // The first calls may come before the node's own tag is visible.
                let url = if member.is_self { own_url } else { member.tags.get(URL_TAG)? };
                (is_on_client_host || !is_loopback(url)).then(|| url.to_owned())
            });
            let is_running = member.is_some_and(|it| matches!(it.state, MemberState::Alive | MemberState::Suspect));
            let is_listed = url.is_some() || status.voters.contains(name);
            // `peer_urls` is only for display: it has the member's address for Raft and gossip. A running voter without
            // a URL that this client can use is listed without one.
            is_listed.then(|| Member {
                id: id.map_or(0, |id| short_id(id.0)),
                name: name.clone(),
                peer_urls: vec![format!("slimcluster://{}", member.map_or(UNREACHABLE, |member| member.address))],
                client_urls: url.or((!is_running).then(|| format!("{scheme}://{UNREACHABLE}"))).into_iter().collect(),
                is_learner: status.learners.contains(name),
            })
        });
        // The list does not come from the store, so its header has no revision.
        MemberListResponse { header: self.header(0), members: members.collect() }
    }
}

fn is_loopback(url: &str) -> bool {
    let url = url.parse::<http::Uri>().unwrap_or_default();
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}

/// The placeholder address of a dead voter. Health checks skip a member without a URL, so a dead voter needs a URL that
/// fails. `0.0.0.0:1` needs no DNS, and never leaves the client's host. The port is not 0, because some clients would
/// replace that with 80.
const UNREACHABLE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 1);
