//! The payloads of two kinds of log entries. A *session entry* opens the deduplication session of a process. A *machine
//! entry* announces which commands of a state machine a node can read.
//!
//! Logs keep these payloads forever, so only additive changes are allowed. The `Record` structs are their Protobuf
//! form.

use bytes::Bytes;
use prost::Message as _;

use super::readable::ReadableCommands;
use crate::base::types::COUNTER_MAX;
use crate::{Generation, NodeId, SessionId};

/// The payload of a `RunKind::Session` entry. A session tracks the commands of one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionEntry {
    /// Opens the session of one process start of one node. Its id is the index of this entry plus the recovery base, an
    /// offset that keeps ids unique after a disaster recovery (see [`crate::log::recovery`]).
    Open {
        /// The owner of the session.
        node: NodeId,
        /// The number of the node's process start.
        generation: Generation,
    },
    Close {
        /// The session to close. This build applies `Close` entries, but never writes them.
        session: SessionId,
    },
}

/// The payload of a `RunKind::Machine` entry: what a node can read of a state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MachineEntry {
    /// If the name has no id yet, the index of the entry becomes its id.
    pub name: String,
    pub node: NodeId,
    /// `None` if the build of the node no longer has this state machine.
    pub readable: Option<ReadableCommands>,
    /// The format version that the log has from here on, if this entry raises it.
    pub format: Option<u32>,
}

/// An unreadable payload. In a committed entry, it halts apply, because skipping the entry would make replicas differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the payload cannot be read: {0}. If a newer release wrote it, upgrade this node; otherwise report this as a bug"
)]
pub struct EntryError(&'static str);

impl SessionEntry {
    pub fn encode(&self) -> Bytes {
        let record = match *self {
            SessionEntry::Open { node, generation } => SessionRecord {
                open: Some(OpenRecord { node: node.to_bytes().to_vec(), generation: generation.0 }),
                close: None,
            },
            SessionEntry::Close { session } => {
                SessionRecord { open: None, close: Some(CloseRecord { session: session.0 }) }
            }
        };
        record.encode_to_vec().into()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, EntryError> {
        let record = SessionRecord::decode(bytes).map_err(|_| EntryError("not a session entry"))?;
        match (record.open, record.close) {
            (Some(open), None) => {
                let node = open.node.try_into().map_err(|_| EntryError("a node id of another length"))?;
                // No correct node exceeds this limit, which keeps the counter from overflowing.
                if open.generation > COUNTER_MAX {
                    return Err(EntryError("a generation out of range"));
                }
                Ok(SessionEntry::Open { node: NodeId::from_bytes(node), generation: Generation(open.generation) })
            }
            (None, Some(close)) => Ok(SessionEntry::Close { session: SessionId(close.session) }),
            _ => Err(EntryError("a session entry must either open or close a session")),
        }
    }
}

impl MachineEntry {
    pub fn encode(&self) -> Bytes {
        MachineRecord {
            name: self.name.clone(),
            node: self.node.to_bytes().to_vec(),
            readable: self.readable.clone().map(ReadableRecord::from),
            format: self.format,
        }
        .encode_to_vec()
        .into()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, EntryError> {
        let record = MachineRecord::decode(bytes).map_err(|_| EntryError("not a machine entry"))?;
        if record.name.is_empty() {
            return Err(EntryError("a machine without a name"));
        }
        let node = record.node.try_into().map_err(|_| EntryError("a node id of another length"))?;
        let node = NodeId::from_bytes(node);
        let readable = record.readable.map(ReadableCommands::from);
        Ok(MachineEntry { name: record.name, node, readable, format: record.format })
    }

    /// The name in an entry of release 0.1.0, which has no other field. Returns `None` for all other bytes.
    pub fn name_of_postcard_machine(bytes: &[u8]) -> Option<String> {
        let MachineRecord { name, node, readable, format } = MachineRecord::decode(bytes).ok()?;
        (!name.is_empty() && node.is_empty() && readable.is_none() && format.is_none()).then_some(name)
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct SessionRecord {
    #[prost(message, optional, tag = "1")]
    open: Option<OpenRecord>,
    #[prost(message, optional, tag = "2")]
    close: Option<CloseRecord>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct OpenRecord {
    #[prost(bytes = "vec", tag = "1")]
    node: Vec<u8>,
    #[prost(uint64, tag = "2")]
    generation: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct CloseRecord {
    #[prost(uint64, tag = "1")]
    session: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct MachineRecord {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(bytes = "vec", tag = "2")]
    node: Vec<u8>,
    #[prost(message, optional, tag = "3")]
    readable: Option<ReadableRecord>,
    #[prost(uint32, optional, tag = "4")]
    format: Option<u32>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(in crate::machine) struct ReadableRecord {
    #[prost(uint32, tag = "1")]
    version: u32,
    #[prost(string, repeated, tag = "2")]
    variants: Vec<String>,
    #[prost(bytes = "vec", tag = "3")]
    codecs: Vec<u8>,
}

impl From<ReadableCommands> for ReadableRecord {
    fn from(ReadableCommands { version, variants, codecs }: ReadableCommands) -> Self {
        ReadableRecord { version, variants, codecs }
    }
}

impl From<ReadableRecord> for ReadableCommands {
    fn from(ReadableRecord { version, mut variants, codecs }: ReadableRecord) -> Self {
        // The check of a command finds its variant by binary search.
        variants.sort_unstable();
        ReadableCommands { version, variants, codecs }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hex(bytes: &[u8]) -> String {
        hex::encode(bytes)
    }

    // Golden vectors. These bytes are in existing logs, so a change here changes the format.
    #[test]
    fn entries_have_their_golden_bytes() {
        let open = SessionEntry::Open { node: NodeId(0xabcd), generation: Generation(300) };
        assert_eq!(hex(&open.encode()), "0a150a100000000000000000000000000000abcd10ac02");
        let close = SessionEntry::Close { session: SessionId(7) };
        assert_eq!(hex(&close.encode()), "12020807");
        let readable = Some(ReadableCommands {
            version: 2,
            variants: vec!["Add".to_owned(), "Reset".to_owned()],
            codecs: Vec::new(),
        });
        let machine = MachineEntry { name: "counter".to_owned(), node: NodeId(0xabcd), readable, format: None };
        let golden = "0a07636f756e74657212100000000000000000000000000000abcd1a0e0802120341646412055265736574";
        assert_eq!(hex(&machine.encode()), golden);
        for entry in [open, close, SessionEntry::Open { node: NodeId(0), generation: Generation(0) }] {
            assert_eq!(SessionEntry::decode(&entry.encode()), Ok(entry));
        }
        let converting = MachineEntry { format: Some(2), ..machine.clone() };
        assert_eq!(hex(&converting.encode()), format!("{golden}2002"));
        assert_eq!(MachineEntry::name_of_postcard_machine(b"\x0a\x07counter").as_deref(), Some("counter"));
        assert_eq!(MachineEntry::name_of_postcard_machine(&machine.encode()), None);
        let gone = MachineEntry { readable: None, ..machine.clone() };
        assert_eq!(MachineEntry::decode(&machine.encode()), Ok(machine));
        assert_eq!(MachineEntry::decode(&gone.encode()), Ok(gone));
    }

    #[test]
    fn other_bytes_are_refused() {
        for bytes in [&b""[..], b"\xff", b"\x0a\x00", b"\x0a\x00\x12\x00"] {
            assert!(SessionEntry::decode(bytes).is_err(), "{bytes:?}");
        }
        assert!(MachineEntry::decode(b"").is_err());
        assert!(MachineEntry::decode(b"\x0a\x01\xff").is_err());
    }
}
