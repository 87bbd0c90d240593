//! The file of known peers. With their addresses, a node finds its cluster again without seeds. It also has the last
//! known process start of each peer, which reveals a peer that runs on an old copy of its data directory.
//!
//! The file `peers` is one frame with the magic `slimpeer`, and is replaced atomically (see `frame.rs`). Its body is a
//! `PeersRecord`, which holds the id, name, address, generation and nonce of each peer. A damaged file is treated as an
//! empty list.

use prost::Message as _;
use slimcluster_core::base::types::COUNTER_MAX;
use slimcluster_core::log::storage::KnownPeer;
use slimcluster_core::{Generation, NodeId, Nonce};

use crate::directory::Directory;
use crate::error::WalError;
use crate::frame;

pub(crate) const NAME: &str = "peers";

const MAGIC: [u8; 8] = *b"slimpeer";

/// Returns `None` if the file cannot be read. Only a file of a newer build is an error.
pub(crate) fn read(directory: &Directory) -> Result<Option<Vec<KnownPeer>>, WalError> {
    let body = directory.open(NAME).and_then(|file| {
        // Read from the disk itself, not from the page cache.
        file.drop_cache()?;
        frame::read(&file, MAGIC, 0)
    });
    let record = frame::unless_newer(body)?.and_then(|body| PeersRecord::decode(body.as_slice()).ok());
    Ok(record.map(|record| record.peers.into_iter().filter_map(decode).collect()))
}

pub(crate) fn replace(directory: &Directory, peers: &[KnownPeer]) -> Result<(), WalError> {
    let record = PeersRecord { peers: peers.iter().map(encode).collect() };
    directory.replace(NAME, &frame::encode(MAGIC, &record.encode_to_vec())?)
}

fn encode(peer: &KnownPeer) -> PeerRecord {
    PeerRecord {
        id: peer.id.to_bytes().to_vec(),
        name: peer.name.clone(),
        address: peer.address.to_string(),
        generation: peer.generation.0,
        nonce: peer.nonce.0,
    }
}

fn decode(record: PeerRecord) -> Option<KnownPeer> {
    Some(KnownPeer {
        id: NodeId::from_bytes(record.id.try_into().ok()?),
        name: record.name,
        address: record.address.parse().ok()?,
        generation: Some(Generation(record.generation)).filter(|generation| generation.0 <= COUNTER_MAX)?,
        nonce: Nonce(record.nonce),
    })
}

#[derive(Clone, PartialEq, prost::Message)]
struct PeersRecord {
    #[prost(message, repeated, tag = "1")]
    peers: Vec<PeerRecord>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct PeerRecord {
    #[prost(bytes = "vec", tag = "1")]
    id: Vec<u8>,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, tag = "3")]
    address: String,
    /// The number of the peer's process start.
    #[prost(uint64, tag = "4")]
    generation: u64,
    /// A random number of that process, which tells two starts with the same number apart.
    #[prost(fixed64, tag = "5")]
    nonce: u64,
}
