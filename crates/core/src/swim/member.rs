//! The data types that describe a member, and the rule by which conflicting news about it is merged.
//!
//! * A [`Key`] is an *opinion*: some node's belief that the member is alive, suspect, dead or has left.
//! * A [`Record`] is the data that the member publishes about itself, such as its name and address.
//! * An [`Update`] carries both in gossip, and a [`Member`] is the application's view.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::Tags;
use crate::base::mutants::mutant;
use crate::{ClusterUuid, Generation, Instant, NodeId};

/// The data that a node advertises to all members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Meta {
    /// Host and port of the application's HTTP interface, as others should dial it.
    pub http: Option<String>,
    /// Whether the node takes part in consensus, and so may be asked to form a cluster.
    pub consensus: bool,
    pub tags: Tags,
}

/// The state of a member, as the failure detector sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberState {
    /// The member answers probes.
    Alive,
    /// The member does not answer, but still has time to refute the suspicion.
    Suspect,
    /// The member has not refuted the suspicion in time.
    Dead,
    /// The member has left the cluster.
    Left,
}

/// A member, as the application sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: NodeId,
    pub name: String,
    pub address: SocketAddr,
    pub generation: Generation,
    pub meta: Meta,
    pub state: MemberState,
    /// The member has announced that it is restarting.
    pub restarting: bool,
    /// When the member joined or came back from the dead, by this node's clock.
    pub joined_at: Instant,
    /// When the member was last known to be alive, by this node's clock.
    pub last_seen: Instant,
}

/// Only the member itself raises this number, to prove that it is alive. It begins at 0 whenever the process starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation(pub u64);

/// An opinion about a member. Of two opinions, the greater one wins; the fields are compared from top to bottom. So
/// Left is final until the process starts again, and a higher incarnation refutes Suspect and Dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// The process start that the opinion is about.
    pub generation: Generation,
    pub left: bool,
    pub incarnation: Incarnation,
    /// The state of the member. It is `Left` if and only if `left` is true.
    pub rank: MemberState,
}

impl Key {
    pub const fn alive(generation: Generation, incarnation: Incarnation) -> Self {
        Key { generation, left: false, incarnation, rank: MemberState::Alive }
    }

    /// The same generation and incarnation with another rank.
    #[must_use]
    pub fn seen_as(self, rank: MemberState) -> Self {
        Key { left: rank == MemberState::Left, rank, ..self }
    }
}

/// The data that a member publishes about itself. It has its own version, so that new data does not end a suspicion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub generation: Generation,
    /// The member raises this number at every change within a generation.
    pub version: u64,
    /// At most [`NAME_BYTES_MAX`] bytes.
    pub name: String,
    pub address: SocketAddr,
    pub meta: Meta,
    /// If the member has announced a restart, the time until it is back.
    pub restarting: Option<Duration>,
    /// The cluster that the member belongs to, if it has formed or joined one. Release 0.1.1 does not state it, and
    /// drops it from the records of others.
    pub cluster: Option<ClusterUuid>,
}

impl Record {
    /// Of two records of one member, the one with the greater order wins.
    pub fn order(&self) -> (Generation, u64) {
        (self.generation, self.version)
    }

    /// Like [`Record::order`], but a complete record also wins against a copy that has lost its cluster.
    fn precedence(&self) -> ((Generation, u64), bool) {
        (self.order(), self.cluster.is_some())
    }
}

/// The latest opinion about a member, and the member's latest record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MemberKnowledge {
    pub(super) key: Key,
    /// `None` while only opinions without a record have arrived.
    pub(super) record: Option<Record>,
}

/// Which parts a merge has changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Changed {
    pub(super) key: bool,
    pub(super) record: bool,
}

impl MemberKnowledge {
    /// Whether `update` only repeats what is known.
    pub(super) fn equals(&self, update: &Update) -> bool {
        let held = self.record.as_ref().map(Record::precedence);
        self.key == update.key && update.record.as_ref().is_none_or(|record| Some(record.precedence()) == held)
    }

    /// Keeps the greater key and the newer record. A greater key is a change even if the state stays the same, because
    /// it overrules older updates.
    pub(super) fn merge(&mut self, key: Key, record: Option<&Record>) -> Changed {
        let mut changed = Changed::default();
        if key > self.key || (mutant!(OlderOpinionTaken) && key != self.key) {
            self.key = key;
            changed.key = true;
        }
        let newer = |new: &&Record| self.record.as_ref().is_none_or(|held| new.precedence() > held.precedence());
        if let Some(record) = record.filter(newer) {
            self.record = Some(record.clone());
            changed.record = true;
        }
        changed
    }
}

/// An opinion about a member, as it is gossiped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Update {
    pub id: NodeId,
    pub key: Key,
    /// `None` if the receiver probably has the record, as in most gossip about Suspect and Dead members.
    pub record: Option<Record>,
    /// For Dead and Left members, the time since this state became known. All nodes forget the member at the same age.
    pub age: Duration,
}

/// The longest name in bytes. Kubernetes pod names have at most 63 in practice. With this limit and those of [`Meta`],
/// one update fits into a datagram in every encoding.
pub const NAME_BYTES_MAX: usize = 128;
/// The longest advertised HTTP address, in bytes.
pub const HTTP_BYTES_MAX: usize = 200;
/// The longest time that a member may announce for its restart.
pub const RESTARTING_MAX: Duration = Duration::from_secs(600);

/// Whether a member can have this address. Port 0 and unspecified, multicast and broadcast addresses are refused.
pub fn is_usable(address: SocketAddr) -> bool {
    let ip = address.ip().to_canonical();
    let broadcast = matches!(ip, IpAddr::V4(v4) if v4.is_broadcast());
    address.port() != 0 && !ip.is_unspecified() && !ip.is_multicast() && !broadcast
}

/// Whether `text` may be a name or an HTTP address. Characters that a codec escapes or that garble logs are refused.
pub fn is_plain(text: &str, bytes_max: usize) -> bool {
    let is_allowed = |c: char| !c.is_control() && c != '"' && c != '\\';
    // Most texts are ASCII, whose bytes need no decoding.
    text.len() <= bytes_max
        && if text.is_ascii() { text.bytes().map(char::from).all(is_allowed) } else { text.chars().all(is_allowed) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn state() -> impl Strategy<Value = MemberState> {
        prop::sample::select(&[MemberState::Alive, MemberState::Suspect, MemberState::Dead, MemberState::Left][..])
    }

    /// The numbers are small, so that equal keys and records are frequent. Two records with the same numbers are equal.
    fn known() -> impl Strategy<Value = MemberKnowledge> {
        let record = prop::option::of((0..3_u64, 0..3_u64));
        (0..3_u64, 0..3_u64, state(), record).prop_map(|(generation, incarnation, rank, record)| MemberKnowledge {
            key: Key::alive(Generation(generation), Incarnation(incarnation)).seen_as(rank),
            record: record.map(|(generation, version)| Record {
                generation: Generation(generation),
                version,
                cluster: None,
                name: format!("{generation}.{version}"),
                address: SocketAddr::from(([10, 0, 0, 1], 1)),
                meta: Meta::default(),
                restarting: None,
            }),
        })
    }

    fn merged(a: &MemberKnowledge, b: &MemberKnowledge) -> MemberKnowledge {
        let mut result = a.clone();
        let changed = result.merge(b.key, b.record.as_ref());
        assert_eq!((changed.key, changed.record), (result.key != a.key, result.record != a.record));
        result
    }

    proptest! {
        #[test]
        fn merging_is_commutative_associative_and_idempotent(a in known(), b in known(), c in known()) {
            prop_assert_eq!(merged(&a, &b), merged(&b, &a));
            prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
            prop_assert_eq!(merged(&a, &a), a.clone());
            prop_assert_eq!(merged(&merged(&a, &b), &b), merged(&a, &b));
        }
    }

    #[test]
    fn the_order_is_generation_then_left_then_incarnation_then_rank() {
        let key =
            |generation, incarnation, rank| Key::alive(Generation(generation), Incarnation(incarnation)).seen_as(rank);
        use MemberState::{Alive, Dead, Left, Suspect};
        let ascending = [
            key(1, 0, Alive),
            key(1, 0, Suspect),
            key(1, 0, Dead),
            key(1, 1, Alive),
            key(1, 9, Dead),
            key(1, 0, Left),
            key(1, 3, Left),
            key(2, 0, Alive),
        ];
        assert!(ascending.is_sorted());
    }

    #[test]
    fn usable_addresses() {
        let usable = |text: &str| is_usable(text.parse().unwrap());
        assert!(usable("127.0.0.1:1") && usable("10.0.0.1:65535") && usable("[::1]:1") && usable("[fe80::1]:1"));
        assert!(!usable("[::ffff:224.0.0.1]:1") && !usable("0.0.0.0:1") && !usable("10.0.0.1:0"));
    }
}
