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
