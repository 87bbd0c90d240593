//! The wire format of the bootstrap messages, by which new nodes agree on the first voters of a cluster.
//!
//! Each `Record` struct mirrors a type of the module `bootstrap`, which explains the protocol and the fields. The
//! structs serve both Protobuf and JSON, so tags and field names must not change. Decoding checks ids, names and the
//! lengths of lists.

use serde::{Deserialize, Serialize};

use super::hex;
use super::lists::{Field, Lists};
use crate::bootstrap::{Claim, Hello, Message, Placement, is_zone};
use crate::log::configuration::Configuration;
use crate::log::storage::Abandoned;
use crate::swim::{NAME_BYTES_MAX, is_plain};
use crate::{ClusterUuid, Durability, NodeId};

/// The most ids in one list. No cluster starts with that many nodes.
const IDS_MAX: usize = 1_024;
/// The most abandoned ids in one message. These are earlier ids of a node, which it gave up because their cluster did
/// not form. A node remembers fewer.
const ABANDONED_MAX: usize = 64;

/// The Protobuf tags of the lists in a [`BootstrapRecord`], for the check in `lists.rs`.
pub(super) const LISTS: Lists = Lists(&[
    // The tags 1 to 4 are `hello`, `promises`, `abandoned` and `invitation`.
    Field::leading_to(1, HELLO_LISTS),
    Field::leading_to(2, Lists(&[Field::list(2)])),
    Field::leading_to(3, Lists(&[Field { tag: 1, is_list: true, inside: Lists(&[Field::list(2)]) }])),
    // The nodes of the configuration.
    Field::leading_to(4, Lists(&[Field::list(1)])),
]);
pub(super) const HELLO_LISTS: Lists = Lists(&[Field::list(7)]);

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct BootstrapRecord {
    // Exactly one field is set.
    #[prost(message, optional, tag = "1")]
    #[serde(skip_serializing_if = "Option::is_none")]
    hello: Option<HelloRecord>,
    #[prost(message, optional, tag = "2")]
    #[serde(skip_serializing_if = "Option::is_none")]
    promises: Option<PromisesRecord>,
    #[prost(message, optional, tag = "3")]
    #[serde(skip_serializing_if = "Option::is_none")]
    abandoned: Option<AbandonedListRecord>,
    /// The encoded first configuration of the sender's cluster, which the receiver may join.
    #[prost(bytes = "vec", tag = "4")]
    #[serde(with = "hex", skip_serializing_if = "Vec::is_empty")]
    invitation: Vec<u8>,
}

/// How a node describes itself.
#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct HelloRecord {
    #[prost(string, tag = "1")]
    name: String,
    /// How many nodes the sender expects; 0 if it only joins an existing cluster.
    #[prost(uint32, tag = "2")]
    node_count: u32,
    /// The sender keeps its state only in memory.
    #[prost(bool, tag = "3")]
    ephemeral: bool,
    /// Rises with each change, so that an older hello never replaces a newer one.
    #[prost(uint64, tag = "4")]
    revision: u64,
    /// How far the sender is with the bootstrap: 1 has promised nothing, 2 has promised to form a cluster with certain
    /// nodes, 3 is part of a formed cluster, and 4 may only join an existing one.
    #[prost(uint32, tag = "5")]
    claim: u32,
    /// The cluster that `claim` is about. A fresh node may leave it empty.
    #[prost(bytes = "vec", tag = "6")]
    #[serde(with = "hex")]
    uuid: Vec<u8>,
    /// With claim 3: the nodes that formed the cluster.
    #[prost(message, repeated, tag = "7")]
    members: Vec<IdRecord>,
    /// With claim 4: the sender keeps its state in memory, and no node of that cluster has answered for a long time.
    #[prost(bool, tag = "8")]
    is_alone: bool,
    #[prost(bool, tag = "9")]
    never_votes: bool,
    #[prost(bool, tag = "10")]
    is_leaving: bool,
    /// With claim 3: a majority has formed the cluster, so it can no longer be given up.
    #[prost(bool, tag = "11")]
    is_final: bool,
    /// The sender comes back with its data after a stop. Absent up to release 0.1.5.
    #[prost(bool, optional, tag = "12")]
    #[serde(skip_serializing_if = "Option::is_none")]
    returns: Option<bool>,
    #[prost(string, optional, tag = "13")]
    #[serde(skip_serializing_if = "Option::is_none")]
    zone: Option<String>,
}

/// The nodes that are known to have promised to form the cluster `uuid`.
#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct PromisesRecord {
    #[prost(bytes = "vec", tag = "1")]
    #[serde(with = "hex")]
    uuid: Vec<u8>,
    #[prost(message, repeated, tag = "2")]
    promised: Vec<IdRecord>,
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct AbandonedListRecord {
    #[prost(message, repeated, tag = "1")]
    abandoned: Vec<AbandonedRecord>,
}

// Every list element must have an id, in JSON too. Otherwise a short message could take much memory.
#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
struct AbandonedRecord {
    #[prost(bytes = "vec", tag = "1")]
    #[serde(with = "hex")]
    node: Vec<u8>,
    /// The nodes with which the abandoned id had promised to form a cluster.
    #[prost(message, repeated, tag = "2")]
    set: Vec<IdRecord>,
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
struct IdRecord {
    #[prost(bytes = "vec", tag = "1")]
    #[serde(with = "hex")]
    id: Vec<u8>,
}

impl From<&Message> for BootstrapRecord {
    fn from(message: &Message) -> Self {
        match message {
            Message::Hello(hello) => BootstrapRecord { hello: Some(hello.into()), ..Default::default() },
            Message::Promises { uuid, promised } => BootstrapRecord {
                promises: Some(PromisesRecord { uuid: uuid.to_bytes().to_vec(), promised: to_ids(promised) }),
                ..Default::default()
            },
            Message::Abandoned(abandoned) => BootstrapRecord {
                abandoned: Some(AbandonedListRecord {
                    abandoned: abandoned
                        .iter()
                        .map(|a| AbandonedRecord { node: a.node.to_bytes().to_vec(), set: to_ids(&a.set) })
                        .collect(),
                }),
                ..Default::default()
            },
            Message::Invitation(founders) => {
                BootstrapRecord { invitation: founders.encode().to_vec(), ..Default::default() }
            }
        }
    }
}

impl TryFrom<BootstrapRecord> for Message {
    type Error = ();

    fn try_from(record: BootstrapRecord) -> Result<Self, ()> {
        if !record.invitation.is_empty() {
            return Configuration::decode(&record.invitation).map(Message::Invitation).map_err(|_| ());
        }
        match (record.hello, record.promises, record.abandoned) {
            (Some(hello), None, None) => Ok(Message::Hello(hello.try_into()?)),
            (None, Some(promises), None) => {
                Ok(Message::Promises { uuid: uuid(promises.uuid)?, promised: ids(promises.promised)? })
            }
            (None, None, Some(list)) if list.abandoned.len() <= ABANDONED_MAX => {
                let abandoned =
                    list.abandoned.into_iter().map(|a| Ok(Abandoned { node: id(a.node)?, set: ids(a.set)? }));
                Ok(Message::Abandoned(abandoned.collect::<Result<_, ()>>()?))
            }
            _ => Err(()),
        }
    }
}

impl From<&Hello> for HelloRecord {
    fn from(hello: &Hello) -> Self {
        // The numbers are explained at `HelloRecord::claim`.
        let (claim, uuid, members) = match &hello.claim {
            Claim::Fresh { sees: could_form } => (1, could_form.as_ref(), Vec::new()),
            Claim::Promised { uuid } => (2, Some(uuid), Vec::new()),
            Claim::Formed { uuid, members, .. } => (3, Some(uuid), to_ids(members)),
            Claim::JoinOnly { uuid, .. } => (4, Some(uuid), Vec::new()),
        };
        HelloRecord {
            name: hello.name.clone(),
            node_count: u32::try_from(hello.node_count).unwrap_or(u32::MAX),
            never_votes: !hello.may_vote,
            is_leaving: hello.is_leaving,
            ephemeral: hello.durability == Durability::Ephemeral,
            revision: hello.revision,
            claim,
            uuid: uuid.map(|uuid| uuid.to_bytes().to_vec()).unwrap_or_default(),
            members,
            is_alone: matches!(hello.claim, Claim::JoinOnly { is_alone: true, .. }),
            is_final: matches!(hello.claim, Claim::Formed { is_final: true, .. }),
            returns: hello.placement.as_ref().map(|placement| placement.returns),
            zone: hello.placement.as_ref().and_then(|placement| placement.zone.clone()),
        }
    }
}

impl TryFrom<HelloRecord> for Hello {
    type Error = ();

    fn try_from(record: HelloRecord) -> Result<Self, ()> {
        let is_named = !record.name.is_empty() && is_plain(&record.name, NAME_BYTES_MAX);
        if !is_named || !record.zone.as_deref().is_none_or(is_zone) {
            return Err(());
        }
        let claim = match record.claim {
            1 if record.uuid.is_empty() => Claim::Fresh { sees: None },
            1 => Claim::Fresh { sees: Some(uuid(record.uuid)?) },
            2 => Claim::Promised { uuid: uuid(record.uuid)? },
            3 => Claim::Formed { uuid: uuid(record.uuid)?, members: ids(record.members)?, is_final: record.is_final },
            4 => Claim::JoinOnly { uuid: uuid(record.uuid)?, is_alone: record.is_alone },
            _ => return Err(()),
        };
        Ok(Hello {
            name: record.name,
            node_count: record.node_count as usize,
            may_vote: !record.never_votes,
            is_leaving: record.is_leaving,
            durability: if record.ephemeral { Durability::Ephemeral } else { Durability::Fsync },
            // Releases up to 0.1.5 send no `returns`, and so state no placement at all.
            placement: record.returns.map(|returns| Placement { zone: record.zone, returns }),
            revision: record.revision,
            claim,
        })
    }
}

fn to_ids(ids: &[NodeId]) -> Vec<IdRecord> {
    ids.iter().map(|id| IdRecord { id: id.to_bytes().to_vec() }).collect()
}

fn ids(records: Vec<IdRecord>) -> Result<Vec<NodeId>, ()> {
    if records.len() > IDS_MAX {
        return Err(());
    }
    records.into_iter().map(|record| id(record.id)).collect()
}

fn id(bytes: Vec<u8>) -> Result<NodeId, ()> {
    bytes.try_into().map(NodeId::from_bytes).map_err(|_| ())
}

fn uuid(bytes: Vec<u8>) -> Result<ClusterUuid, ()> {
    bytes.try_into().map(ClusterUuid::from_bytes).map_err(|_| ())
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    fn hello(claim: Claim) -> Message {
        let durability = Durability::Ephemeral;
        Message::Hello(Hello {
            name: "n1".to_owned(),
            node_count: 3,
            may_vote: true,
            is_leaving: false,
            durability,
            placement: None,
            revision: 2,
            claim,
        })
    }

    fn hex(message: &Message) -> String {
        ::hex::encode(BootstrapRecord::from(message).encode_to_vec())
    }

    // Golden vectors: another build may send these bytes.
    #[test]
    fn messages_have_their_golden_bytes() {
        let (uuid, id) = (ClusterUuid(0x11), NodeId(0xab));
        let (u, i) = ("0".repeat(30) + "11", "0".repeat(30) + "ab");
        let cases = [
            (hello(Claim::Fresh { sees: None }), "0a0c0a026e3110031801200228 01".to_owned()),
            (hello(Claim::Fresh { sees: Some(uuid) }), format!("0a1e0a026e3110031801200228 01 3210{u}")),
            (hello(Claim::Promised { uuid }), format!("0a1e0a026e3110031801200228 02 3210{u}")),
            (
                hello(Claim::Formed { uuid, members: vec![id], is_final: true }),
                format!("0a340a026e3110031801200228 03 3210{u} 3a120a10{i} 5801"),
            ),
            (hello(Claim::JoinOnly { uuid, is_alone: true }), format!("0a200a026e3110031801200228 04 3210{u} 4001")),
            (Message::Promises { uuid, promised: vec![id] }, format!("12260a10{u} 12120a10{i}")),
            (Message::Abandoned(vec![Abandoned { node: id, set: vec![id] }]), format!("1a280a26 0a10{i} 12120a10{i}")),
        ];
        for (message, bytes) in cases {
            assert_eq!(hex(&message), bytes.replace(' ', ""), "{message:?}");
            let record = BootstrapRecord::from(&message);
            assert_eq!(Message::try_from(record.clone()), Ok(message.clone()));
            let json = serde_json::to_string(&record).unwrap();
            let read: BootstrapRecord = serde_json::from_str(&json).unwrap();
            assert_eq!(Message::try_from(read), Ok(message), "{json}");
        }
    }

    #[test]
    fn malformed_records_are_refused() {
        assert!(Message::try_from(BootstrapRecord::default()).is_err());
        let nameless = HelloRecord { claim: 1, ..Default::default() };
        assert!(Hello::try_from(nameless.clone()).is_err());
        let unclaimed = HelloRecord { name: "n".to_owned(), ..Default::default() };
        assert!(Hello::try_from(unclaimed.clone()).is_err());
        let short = HelloRecord { claim: 2, uuid: vec![1; 15], ..unclaimed };
        assert!(Hello::try_from(short).is_err());
        let many = PromisesRecord { uuid: vec![0; 16], promised: vec![IdRecord { id: vec![0; 16] }; IDS_MAX + 1] };
        assert!(Message::try_from(BootstrapRecord { promises: Some(many), ..Default::default() }).is_err());
    }
}
