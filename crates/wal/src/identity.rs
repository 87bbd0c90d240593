//! The file `identity`: one frame with the magic `slimself`, whose body is an `IdentityRecord`. The version of the
//! frame is the format version of the whole store.
//!
//! The file holds the node id, store id, cluster id and *generation* (the number of process starts). For bootstrap
//! (rules 22, 24), it holds the node's *phase* (how far it is in forming or joining a cluster), and the sets of nodes
//! with which it agreed to form a cluster before it gave up waiting for them. The fields `log_batch` and
//! `hard_state_number` are the numbers of the last batch and the last `hardstate` write that were fsynced before this
//! file. They reveal if the log or `hardstate` later loses data.
//!
//! The file is replaced atomically (see `frame.rs`) each time the store is opened, to raise the generation, and
//! whenever the phase changes. In a new directory, `identity` is created last. So if it exists, all other required
//! files must exist too.

use prost::Message as _;
use slimcluster_core::base::types::{COUNTER_MAX, StoreId};
use slimcluster_core::log::configuration::Configuration;
use slimcluster_core::log::storage::{Abandoned, Identity, Phase};
use slimcluster_core::{ClusterUuid, Generation, NodeId};

use crate::directory::Directory;
use crate::error::WalError;
use crate::frame;

pub(crate) const NAME: &str = "identity";

const MAGIC: [u8; 8] = *b"slimself";

/// The identity, and the numbers of the last synced writes to the log and to `hardstate`. If one of these writes is
/// missing, the store has lost data.
#[derive(Clone, Debug)]
pub(crate) struct IdentityFile {
    pub identity: Identity,
    /// The last complete, synced batch of the log. A batch is the records of one fsync.
    pub log_batch: u64,
    pub hard_state_number: u64,
    /// The format version of the whole store. Every build reads this file first, so an older one refuses the store.
    pub format: u32,
}

impl IdentityFile {
    /// Reads the file. If that fails, the store is damaged, because a crash leaves the old or the new file intact.
    pub fn read(directory: &Directory) -> Result<Self, WalError> {
        let file = directory.open(NAME)?;
        // Read from the disk itself. After a failed sync, the page cache may hold bytes that the disk lacks.
        file.drop_cache()?;
        let frame = frame::read_with_version(&file, MAGIC, 0)?;
        frame
            .and_then(|(format, body)| decode(format, &body))
            .ok_or_else(|| file.damaged(0, "the identity cannot be read"))
    }

    pub fn replace(&self, directory: &Directory) -> Result<(), WalError> {
        directory.replace(NAME, &frame::encode_in_version(self.format, MAGIC, &encode(self))?)
    }
}

fn encode(file: &IdentityFile) -> Vec<u8> {
    let identity = &file.identity;
    let phase = match &identity.phase {
        Phase::Fresh => PhaseRecord { kind: 1, configuration: None, uuid: None },
        Phase::Promised(set) => PhaseRecord { kind: 2, configuration: Some(set.encode().to_vec()), uuid: None },
        Phase::Formed { uuid, founders } => PhaseRecord {
            kind: 3,
            configuration: Some(founders.encode().to_vec()),
            uuid: Some(uuid.to_bytes().to_vec()),
        },
        Phase::JoinOnly { uuid } => PhaseRecord { kind: 4, configuration: None, uuid: Some(uuid.to_bytes().to_vec()) },
    };
    let abandoned = identity.abandoned.iter().map(|abandoned| AbandonedRecord {
        node: abandoned.node.to_bytes().to_vec(),
        set: abandoned.set.iter().map(|node| node.to_bytes().to_vec()).collect(),
    });
    let record = IdentityRecord {
        node: identity.node.to_bytes().to_vec(),
        store: identity.store.to_bytes().to_vec(),
        cluster_id: identity.cluster_id.clone(),
        generation: identity.generation.0,
        phase: Some(phase),
        abandoned: abandoned.collect(),
        log_batch: file.log_batch,
        hard_state_number: file.hard_state_number,
    };
    record.encode_to_vec()
}

fn decode(format: u32, body: &[u8]) -> Option<IdentityFile> {
    let record = IdentityRecord::decode(body).ok()?;
    // Each start raises the generation by one, and peers reject generations above `COUNTER_MAX`.
    if record.generation >= COUNTER_MAX {
        return None;
    }
    let phase = record.phase?;
    let configuration = || Configuration::decode(phase.configuration.as_deref()?).ok();
    let uuid = || Some(ClusterUuid::from_bytes(phase.uuid.as_deref()?.try_into().ok()?));
    let phase = match phase.kind {
        1 => Phase::Fresh,
        2 => Phase::Promised(configuration()?),
        3 => Phase::Formed { uuid: uuid()?, founders: configuration()? },
        4 => Phase::JoinOnly { uuid: uuid()? },
        _ => return None,
    };
    let node = |bytes: Vec<u8>| Some(NodeId::from_bytes(bytes.try_into().ok()?));
    let mut abandoned = Vec::with_capacity(record.abandoned.len());
    for entry in record.abandoned {
        let set = entry.set.into_iter().map(node).collect::<Option<Vec<_>>>()?;
        abandoned.push(Abandoned { node: node(entry.node)?, set });
    }
    let identity = Identity {
        node: node(record.node)?,
        store: StoreId::from_bytes(record.store.try_into().ok()?),
        cluster_id: record.cluster_id,
        generation: Generation(record.generation),
        phase,
        abandoned,
    };
    Some(IdentityFile { identity, log_batch: record.log_batch, hard_state_number: record.hard_state_number, format })
}

#[derive(Clone, PartialEq, prost::Message)]
struct IdentityRecord {
    #[prost(bytes = "vec", tag = "1")]
    node: Vec<u8>,
    /// The random id of this set of files, which the other files repeat.
    #[prost(bytes = "vec", tag = "2")]
    store: Vec<u8>,
    #[prost(string, tag = "3")]
    cluster_id: String,
    #[prost(uint64, tag = "4")]
    generation: u64,
    #[prost(message, optional, tag = "5")]
    phase: Option<PhaseRecord>,
    #[prost(message, repeated, tag = "6")]
    abandoned: Vec<AbandonedRecord>,
    #[prost(uint64, tag = "7")]
    log_batch: u64,
    #[prost(uint64, tag = "8")]
    hard_state_number: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct PhaseRecord {
    /// 1: the node has met no cluster. 2: it has promised to form one with `configuration`. 3: it is part of the
    /// cluster `uuid`, which began with `configuration`. 4: it may only join the cluster `uuid`.
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(bytes = "vec", optional, tag = "2")]
    configuration: Option<Vec<u8>>,
    #[prost(bytes = "vec", optional, tag = "3")]
    uuid: Option<Vec<u8>>,
}

/// An earlier id of this node, which it gave up because the cluster that it had promised to form with `set` did not
/// form.
#[derive(Clone, PartialEq, prost::Message)]
struct AbandonedRecord {
    #[prost(bytes = "vec", tag = "1")]
    node: Vec<u8>,
    #[prost(bytes = "vec", repeated, tag = "2")]
    set: Vec<Vec<u8>>,
}
