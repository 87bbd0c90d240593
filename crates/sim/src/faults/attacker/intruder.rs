//! The attacker as an endpoint: its addresses, the traffic that it has recorded, and its links.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use bytes::Bytes;
use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::io::{Lane, LinkId};

use super::forge::Tape;
use crate::checkers::swim::Amplification;
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::{MILLISECOND, SECOND};
use crate::cluster::network::{Arrival, Endpoint, Network};
use crate::run::plan::{Concern, Plan, stream};

/// The attacker listens at this address.
pub(super) const ADDRESS: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::new(10, 66, 0, 1), 7_000));
/// An address without a listener, which the attacker uses as a forged sender. It never answers, so it proves nothing to
/// the nodes.
pub const NOBODY: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::new(10, 66, 0, 2), 7_000));

/// After this time, a healthy node must have closed a link that proves nothing. The node waits 3 s by its own clock,
/// which may be slow by a fifth. Closing takes some more time.
const CLOSED_WITHIN: u64 = 3 * SECOND * 5 / 4 + 500 * MILLISECOND;

/// The role of the attacker on a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Guise {
    /// The attacker sends nothing.
    Silent,
    /// The attacker sends something that is no greeting, or a greeting that the node refuses.
    Forger,
    /// A node has dialled the attacker, whose address was in the greeting of a guest.
    Dialled,
    /// The attacker greets under an invented id, as a node outside our cluster.
    Guest,
    /// The attacker sends a copy of a node's greeting, and nothing more.
    Impostor,
}

impl Guise {
    /// Whether the node at the other end must close the link.
    fn proves_nothing(self) -> bool {
        matches!(self, Guise::Silent | Guise::Forger | Guise::Dialled)
    }
}

#[derive(Debug)]
struct Link {
    guise: Guise,
    /// The place (simulated machine) of the node at the other end.
    victim: usize,
    /// Frames to send as soon as the link is up.
    says: Vec<Bytes>,
    up_since: Option<u64>,
}

#[derive(Debug)]
pub struct Attacker {
    pub(super) endpoint: Endpoint,
    pub(super) tape: Tape,
    /// The weapons that the attacker has used so far.
    pub(super) weapons: BTreeSet<Weapon>,
    links: BTreeMap<LinkId, Link>,
    dialled: u64,
    pub(crate) amplification: Amplification,
}

impl Attacker {
    /// Returns `None` if the plan has no hostile fault. `place` is the attacker's place in the network.
    pub fn of(plan: &Plan, place: usize) -> Option<Box<Self>> {
        let attacks = plan.strikes.iter().any(|fault| fault.class.is_hostile());
        attacks.then(|| {
            Box::new(Attacker {
                endpoint: Endpoint { place, start: 1 },
                tape: Tape::new(stream(plan.seed, Concern::Attacker, 0)),
                weapons: BTreeSet::new(),
                links: BTreeMap::new(),
                dialled: 0,
                amplification: Amplification::default(),
            })
        })
    }

    pub(super) fn listen(&self, network: &mut Network) {
        network.listen(ADDRESS, self.endpoint);
    }

    /// Dials a node, and sends `says` once the link is up.
    pub(super) fn dial(
        &mut self,
        (now, network): (u64, &mut Network),
        (victim, to): (usize, SocketAddr),
        guise: Guise,
        says: Vec<Bytes>,
    ) -> LinkId {
        let link = LinkId(2 * self.dialled + 1);
        self.dialled += 1;
        self.links.insert(link, Link { guise, victim, says, up_since: None });
        network.connect(now, self.endpoint, link, to);
        link
    }

    /// Closes a link, unless the node at the other end must do it.
    pub(super) fn hang_up(&mut self, now: u64, network: &mut Network, link: LinkId) {
        if self.links.get(&link).is_some_and(|link| !link.guise.proves_nothing()) {
            self.links.remove(&link);
            network.close(now, self.endpoint, link);
        }
    }

    pub(crate) fn withdraw(&mut self, now: u64, network: &mut Network) {
        for link in self.links.keys().copied().collect::<Vec<_>>() {
            self.hang_up(now, network, link);
        }
    }

    /// Handles an arrival. If a dialled link is up now, the attacker sends the frames that wait for it.
    pub(crate) fn on_arrival(&mut self, now: u64, network: &mut Network, arrival: &Arrival) -> Verdict {
        match arrival {
            Arrival::Datagram(..) => {}
            Arrival::Connected(id) => {
                let Some(link) = self.links.get_mut(id) else { return Ok(()) };
                link.up_since = Some(now);
                for frame in std::mem::take(&mut link.says) {
                    network.send_frame(now, self.endpoint, *id, Lane::Control, frame);
                }
            }
            Arrival::Accepted(id, _) => {
                let victim = network.other_end(self.endpoint, *id).map_or(usize::MAX, |other| other.place);
                let link = Link { guise: Guise::Dialled, victim, says: Vec::new(), up_since: Some(now) };
                self.links.insert(*id, link);
            }
            Arrival::Frame(id, bytes) => {
                if let Some(Link { guise: Guise::Silent, victim, .. }) = self.links.get(id) {
                    let detail = format!("n{} says {} bytes on a link that is silent", victim + 1, bytes.len());
                    return Err(Violation::of("a silent link is told nothing", detail));
                }
            }
            Arrival::Disconnected(id, reason) => {
                if let Some(Link { guise, up_since: Some(_), .. }) = self.links.remove(id)
                    && guise.proves_nothing()
                    && *reason == "closed by peer"
                {
                    sometimes(Situation::HostileLinkClosed);
                }
            }
        }
        Ok(())
    }

    /// Returns the place of each node that still holds a link that proves nothing, and the time when the link came up.
    fn held(&self, network: &Network) -> impl Iterator<Item = (usize, u64)> {
        let is_held = |id| network.is_held_by_other(self.endpoint, id);
        let held = self.links.iter().filter(move |(id, link)| link.guise.proves_nothing() && is_held(**id));
        held.filter_map(|(_, link)| Some((link.victim, link.up_since?)))
    }

    pub(crate) fn missing(&self, network: &Network) -> Option<String> {
        let (victim, since) = self.held(network).next()?;
        Some(format!("n{} holds a link that has proven nothing since {since} us", victim + 1))
    }

    /// Each place that has been healthy since `began` must soon close every link that came up later and proves nothing.
    pub(crate) fn check_held(&self, network: &Network, now: u64, began: u64, is_healthy: &[bool]) -> Verdict {
        let is_late = |(victim, since): &(usize, u64)| {
            is_healthy.get(*victim) == Some(&true) && *since >= began && now > since + CLOSED_WITHIN
        };
        match self.held(network).find(is_late) {
            None => Ok(()),
            Some((victim, since)) => {
                let detail = format!("n{} holds one since {since} us", victim + 1);
                Err(Violation::of("a link that proves nothing is closed", detail))
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Weapon {
    /// Bytes that no node accepts as a datagram.
    Garbage = 1,
    /// Copies of recorded datagrams, from the address of the original sender or from another one.
    Replay,
    /// Links that are silent, send invalid frames, or begin with a copied or invented greeting.
    Link,
    /// Many pings and sync requests that seem to come from `NOBODY`.
    Flood,
    /// Messages in the name of members. They would destroy a cluster without a key.
    Lie,
}
