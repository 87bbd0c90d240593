//! The public settings of membership: the timing of the failure detector SWIM, or a fixed list of members instead.

use std::time::Duration;

use slimcluster_core::swim;

use crate::discovery::check_address_text;
use crate::error::StartError;

/// How a node knows the other members.
#[derive(Clone, Debug)]
pub enum Membership {
    /// SWIM: members find each other, and detect which ones have died.
    Swim(Swim),
    /// A list that never changes.
    Static(StaticMembers),
}

impl From<Swim> for Membership {
    fn from(swim: Swim) -> Self {
        Membership::Swim(swim)
    }
}

impl From<StaticMembers> for Membership {
    fn from(members: StaticMembers) -> Self {
        Membership::Static(members)
    }
}

/// Membership with SWIM: members probe each other, and share what they find out.
///
/// # Address changes
///
/// A member is identified by an id that is stored in its data directory, so its address may change at every start.
///
/// * **A new node reuses a crashed node's address.** The new node joins immediately. The crashed node is still declared
///   dead in the usual time, because each probe carries the id of the member that it is meant for.
/// * **A node restarts at a new address with its data directory.** The other nodes use the new address as soon as the
///   node reaches one of them. The node keeps its vote in Raft.
/// * **A node restarts at a new address without its data directory.** The node joins immediately with a new id. If the
///   previous process crashed, two members have the same name until the old member is declared dead, and the duplicate
///   name is logged.
///
/// # NAT
///
/// * **NAT rewrites a node's source port.** The node is still considered alive, and may warn once that other nodes see
///   it at a different address. Configure the node to advertise its external address, and forward that port for both
///   UDP and TCP.
/// * **After a container restart, a stale NAT entry still sends UDP to the old container.** Probes to the node's
///   advertised port are lost, and the new container's packets arrive from a different source port. If they come from
///   the node's advertised host, the other nodes probe that source port too, and so reach the new container. A node
///   that has not yet heard from the restarted node may briefly suspect it.
///
/// # Long network partitions
///
/// Nodes forget a dead member after 24 hours. Even if a network partition lasts longer, the two sides find each other
/// within seconds after it ends, through a seed or a Raft connection. Nodes that are configured without Raft need
/// multicast discovery or a running seed on the other side. If such a cluster spans data centers, give every node a
/// seed in each of them.
#[derive(Clone, Debug)]
pub struct Swim {
    pub(crate) options: swim::Options,
}

impl Swim {
    /// Timing for a local network, the default.
    pub fn lan() -> Self {
        Swim { options: swim::Options::lan() }
    }

    /// Timing for a network between sites.
    ///
    /// With round-trip times of up to 500 ms, the default settings do not declare a live member dead. At such
    /// latencies, each lost probe does cause a brief suspicion. This preset avoids those suspicions.
    pub fn wan() -> Self {
        Swim { options: swim::Options::wan() }
    }

    /// Timing for nodes on one host, for demonstrations and tests.
    pub fn local() -> Self {
        Swim { options: swim::Options::local() }
    }

    /// How often this node probes a member. Default: 1 s.
    #[must_use]
    pub fn probe_interval(mut self, interval: Duration) -> Self {
        self.options.probe_interval = interval;
        self
    }

    /// How long a member may take to answer before other members probe it, too. Default: 500 ms.
    #[must_use]
    pub fn probe_timeout(mut self, timeout: Duration) -> Self {
        self.options.probe_timeout = timeout;
        self
    }

    /// How many other members probe a member that does not answer. Default: 3.
    #[must_use]
    pub fn indirect_probes(mut self, count: usize) -> Self {
        self.options.indirect_probes = count;
        self
    }

    /// A suspected member is declared dead after `factor * probe_interval`. Default factor: 5.
    #[must_use]
    pub fn suspicion_mult(mut self, factor: u32) -> Self {
        self.options.suspicion_mult = factor;
        self
    }

    /// Each node sends an update `factor * ceil(log10(members + 1))` times. Default factor: 6.
    #[must_use]
    pub fn retransmit_mult(mut self, factor: u32) -> Self {
        self.options.retransmit_mult = factor;
        self
    }

    /// How many updates a datagram carries at most. Default: as many as fit.
    #[must_use]
    pub fn piggyback_updates_max(mut self, count: usize) -> Self {
        self.options.piggyback_updates_max = Some(count);
        self
    }
}

impl Default for Swim {
    fn default() -> Self {
        Swim::lan()
    }
}

/// A fixed list of addresses. The node resolves the host names again regularly.
///
/// With such a list, a node must reconnect to announce a change to its tags. The other nodes briefly suspect the node
/// while it reconnects, so change tags rarely in such a cluster.
#[derive(Clone, Debug)]
pub struct StaticMembers {
    pub(crate) addresses: Vec<String>,
}

impl StaticMembers {
    /// The addresses of all members, each `HOST:PORT`. This node's own address may be among them.
    pub fn new<A: Into<String>>(addresses: impl IntoIterator<Item = A>) -> Self {
        StaticMembers { addresses: addresses.into_iter().map(Into::into).collect() }
    }
}

impl Membership {
    pub(crate) fn validate(&self) -> Result<(), StartError> {
        match self {
            Membership::Swim(swim) => {
                swim.options.clone().validated().map(drop).map_err(|error| StartError::Timing(error.to_string()))
            }
            Membership::Static(members) => {
                if members.addresses.len() > STATIC_MEMBERS_MAX {
                    return Err(StartError::option(
                        "StaticMembers",
                        members.addresses.len(),
                        format!("at most {STATIC_MEMBERS_MAX} addresses; use Swim for larger clusters"),
                    ));
                }
                members.addresses.iter().try_for_each(|address| check_address_text("StaticMembers", address))
            }
        }
    }
}

// Every node keeps connections to all others on the list, so a long list is expensive.
const STATIC_MEMBERS_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absurd_options_are_refused_with_a_sentence() {
        let problem = |membership: Membership| membership.validate().unwrap_err().to_string();
        assert!(Membership::from(Swim::lan()).validate().is_ok());
        assert!(problem(Swim::lan().probe_interval(Duration::ZERO).into()).contains("probe_interval must be between"));
        assert!(problem(Swim::lan().piggyback_updates_max(0).into()).contains("piggyback_updates_max"));
        assert!(problem(StaticMembers::new(["nowhere"]).into()).contains("HOST:PORT"));
        assert!(Membership::from(StaticMembers::new(["n1:60001", "[::1]:60001"])).validate().is_ok());
    }
}
