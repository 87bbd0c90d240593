//! The list of members. The log names the voters, and each running node announces its URL.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use slimcluster::MemberState;

use super::node::Node;
use super::upkeep::short_id;
use crate::proto::{Member, MemberListResponse};

/// A member announces its URL for clients in this tag.
pub const URL_TAG: &str = "slimcluster.etcd";

impl Node {
    /// Lists all voters, and the learners that serve `client`. Clients dial each URL, so those on the loopback of other
    /// hosts are left out.
    pub fn members(&self, own_url: &str, client: IpAddr) -> MemberListResponse {
        let status = self.cluster().status();
        let own = self.cluster().self_node();
        let known = self.cluster().members();
        let logged = status.machines.iter().flat_map(|machine| &machine.nodes).map(|node| (&node.name, node.id));
        let mut nodes: BTreeSet<_> = logged.chain([(&own.name, own.id)]).map(|(name, id)| (name, Some(id))).collect();
        // A node that has not applied its log yet knows only the names of the voters.
        for voter in &status.voters {
            if !nodes.iter().any(|(name, _)| *name == voter) {
                nodes.insert((voter, known.iter().find(|member| member.name == *voter).map(|member| member.id)));
            }
        }
        let scheme = own_url.split(':').next().unwrap_or_default();
        let members = nodes.into_iter().filter_map(|(name, id)| {
            let member = known.iter().find(|member| Some(member.id) == id);
            let url = member.and_then(|member| {
                let host = member.address.ip();
                let is_near = client.is_loopback() && (host == own.address.ip() || host.is_loopback());
                // The first calls may come before the node shows its own tag.
                let url = if member.is_self { own_url } else { member.tags.get(URL_TAG)? };
                (is_near || !is_loopback(url)).then(|| url.to_owned())
            });
            let is_running = member.is_some_and(|it| matches!(it.state, MemberState::Alive | MemberState::Suspect));
            (url.is_some() || status.voters.contains(name)).then(|| Member {
                id: id.map_or(0, |id| short_id(id.0)),
                name: name.clone(),
                peer_urls: vec![format!("slimcluster://{}", member.map_or(NOWHERE, |member| member.address))],
                client_urls: url.or((!is_running).then(|| format!("{scheme}://{NOWHERE}"))).into_iter().collect(),
                is_learner: status.learners.contains(name),
            })
        });
        MemberListResponse { header: self.header(0), members: members.collect() }
    }
}

fn is_loopback(url: &str) -> bool {
    let url = url.parse::<http::Uri>().unwrap_or_default();
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}

/// Health checks skip a member without a URL, so a dead voter needs one that fails. This one needs no name server, and
/// never leaves the host of the client. Some clients would replace the port 0 with 80.
const NOWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 1);
