//! The format of a snapshot's contents, with the code that writes and reads it. Only additive changes are allowed.
//!
//! A snapshot has a head record (the state machines, and which commands each node can read), a record for each session,
//! and then the state of each machine. The `Record` structs at the end of this file are Protobuf.
//!
//! Each record is prefixed with its length. The length of a state is not known before it is written. So a state is
//! written in chunks, each after its length, and a length of 0 ends the state.
//!
//! A *session* remembers the applied commands of one process, so that a retry is not applied twice. The storage keeps a
//! snapshot in *pieces* of a fixed size, which are unrelated to the chunks. A snapshot *counts* once it may replace the
//! log.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;

use super::replicated::{MachineInfo, Replicated};
use super::session::{Session, Sessions, WINDOW_NUMBERS};
use crate::base::mutants::mutant;
use crate::base::sorted::VecMap;
use crate::base::types::COUNTER_MAX;
use crate::log::format::{self, Era, FORMAT_DISK, FORMAT_ENGINE_FREE, FORMAT_FIRST, FORMAT_RAISED, LogFormat};
use crate::log::snapshots::{LINK_BYTES, PieceReader, PieceWriter, Snapshot, SnapshotStore};
use crate::log::storage::Baseline;
use crate::machine::builds::entry::ReadableRecord;
use crate::machine::builds::readable::ReadableCommands;
use crate::machine::catalog::{Catalog, Listed};
use crate::machine::checks::guarded_state::GuardedState;
use crate::machine::checks::loadability::Load;
use crate::machine::disk::RequiredCommands;
use crate::machine::encoding::codec::CodecError;
use crate::machine::encoding::nesting::count_compact_forms;
use crate::machine::typed::typed::catch_panic;
use crate::machine::typed::typed::{Machine, MachineError};
use crate::{Generation, Index, LogId, LogTime, MachineId, NodeId, SessionId, Term};

const CHUNK_BYTES: usize = 64 << 10;

/// The state of one machine, encoded.
pub trait EncodedState {
    /// Reads the state from its beginning.
    fn open(&self) -> Box<dyn Read + '_>;

    /// The number of compact forms in the original. Only the node that has written it knows it.
    fn compact_forms(&self) -> Option<u64> {
        None
    }
}

/// A state that this node has just written, for its check.
pub struct WrittenState<'a> {
    pub state: &'a dyn EncodedState,
    pub compact_forms: u64,
}

impl EncodedState for WrittenState<'_> {
    fn open(&self) -> Box<dyn Read + '_> {
        self.state.open()
    }

    fn compact_forms(&self) -> Option<u64> {
        Some(self.compact_forms)
    }
}

impl EncodedState for Bytes {
    fn open(&self) -> Box<dyn Read + '_> {
        Box::new(&self[..])
    }
}

/// The location of a machine's state within a stored snapshot.
#[derive(Clone)]
pub(in crate::machine) struct StoredState {
    begin: PieceReader,
    bytes: u64,
}

impl EncodedState for StoredState {
    fn open(&self) -> Box<dyn Read + '_> {
        Box::new(io::BufReader::with_capacity(CHUNK_BYTES, StateReader { snapshot: self.begin.clone(), left: 0 }))
    }
}

/// Joins the chunks of one state.
struct StateReader {
    snapshot: PieceReader,
    /// The unread bytes of the current chunk.
    left: usize,
}

impl Read for StateReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.left == 0 {
            let before = self.snapshot.position;
            self.left = read_length(&mut self.snapshot)?;
            if self.left == 0 {
                // The next call must find the end again.
                self.snapshot.position = before;
                return Ok(0);
            }
        }
        let wanted = buffer.len().min(self.left);
        let count = self.snapshot.read(&mut buffer[..wanted])?;
        self.left -= count;
        if count == 0 && wanted > 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(count) }
    }
}

/// Cuts one state into chunks.
pub(in crate::machine) struct StateWriter<'a> {
    snapshot: &'a mut dyn Write,
    chunk: Vec<u8>,
}

impl<'a> StateWriter<'a> {
    pub fn new(snapshot: &'a mut dyn Write) -> Self {
        StateWriter { snapshot, chunk: Vec::with_capacity(CHUNK_BYTES) }
    }

    pub fn finish(mut self) -> io::Result<()> {
        if !self.chunk.is_empty() {
            self.write_chunk()?;
        }
        // The empty chunk ends the state.
        self.write_chunk()
    }

    fn write_chunk(&mut self) -> io::Result<()> {
        write_with_length(self.snapshot, &self.chunk)?;
        self.chunk.clear();
        Ok(())
    }
}

impl Write for StateWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let fitting = bytes.len().min(CHUNK_BYTES - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..fitting]);
        if self.chunk.len() == CHUNK_BYTES {
            self.write_chunk()?;
        }
        Ok(fitting)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write_with_length(out: &mut dyn Write, bytes: &[u8]) -> io::Result<()> {
    let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
    out.write_all(&length.to_le_bytes())?;
    out.write_all(bytes)
}

fn read_length(input: &mut dyn Read) -> io::Result<usize> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    Ok(u32::from_le_bytes(length) as usize)
}

fn read_record<M: Message + Default>(snapshot: &mut PieceReader) -> Result<M, MachineError> {
    let length = read_length(snapshot).map_err(unreadable)?;
    let mut bytes = Vec::new();
    // Reading stops at the end of the snapshot, so a wrong length takes no memory.
    snapshot.take(length as u64).read_to_end(&mut bytes).map_err(unreadable)?;
    if bytes.len() < length {
        return Err(unreadable(io::ErrorKind::UnexpectedEof.into()));
    }
    M::decode(&bytes[..]).map_err(|_| MachineError::Malformed("a record that cannot be read"))
}

/// The error for a snapshot that cannot be written.
pub(in crate::machine) fn unwritable(error: io::Error) -> MachineError {
    MachineError::Codec { what: "snapshot", done: "written", error: CodecError(error.to_string()) }
}

pub(in crate::machine) fn unreadable(error: io::Error) -> MachineError {
    MachineError::Codec { what: "snapshot", done: "read", error: CodecError(error.to_string()) }
}

/// Where the state of a machine comes from.
pub(in crate::machine) enum Source {
    Machine(Arc<dyn Machine>),
    /// The application has not registered the machine yet, so an earlier snapshot has its state.
    Snapshot(StoredState),
}

/// A snapshot that is still to be written.
pub struct NewSnapshot {
    /// The position of the snapshot in the log, and the configuration there.
    pub(in crate::machine) baseline: Baseline,
    pub(in crate::machine) replicated: Replicated,
    pub(in crate::machine) sources: Result<VecMap<MachineId, Source>, MachineError>,
    pub(in crate::machine) store: Arc<dyn SnapshotStore>,
    pub(in crate::machine) is_frozen: bool,
}

/// The result of [`NewSnapshot::write`], for the host.
pub struct Written {
    pub(in crate::machine) baseline: Baseline,
    /// The size of the snapshot.
    pub(in crate::machine) bytes: Result<u64, MachineError>,
    /// The commands that the machines on disk must have synced before this snapshot counts.
    pub(in crate::machine) needs: RequiredCommands,
    store: Arc<dyn SnapshotStore>,
    /// The machines whose states are in the snapshot, and not read back yet.
    /// Each has the number of compact forms in its state.
    unchecked: Vec<(MachineId, Arc<dyn Machine>, u64)>,
}

impl NewSnapshot {
    /// Whether another thread may write this snapshot while the host applies commands. Otherwise the host must do
    /// nothing until it is written.
    pub fn is_frozen(&self) -> bool {
        self.is_frozen
    }

    /// Writes the snapshot, which may take seconds. Its
    /// [check](crate::machine::Loadability::check_snapshot) comes next.
    pub fn write(self) -> Written {
        let NewSnapshot { baseline, replicated, sources, store, .. } = self;
        let machine = |(id, source): (&MachineId, &Source)| match source {
            Source::Machine(machine) if machine.has_background_checks() => Some((*id, Arc::clone(machine))),
            _ => None,
        };
        let machines: Vec<_> = sources.iter().flat_map(VecMap::iter).filter_map(machine).collect();
        let mut compact_forms = VecMap::new();
        let bytes = sources.and_then(|sources| {
            let mut writer = PieceWriter::new(&*store, baseline.last.index);
            let written = write(&mut writer, &replicated, &sources).map(|counts| compact_forms = counts);
            // Prefer the storage's own error. The encoder of a state would report it as a failure of the codec.
            writer.failure.take().map_or(written, |failure| Err(unwritable(io::Error::other(failure))))?;
            writer.finish().map_err(unwritable)
        });
        let with_count = |(id, machine)| (id, machine, compact_forms.get(&id).copied().unwrap_or(0));
        let unchecked = machines.into_iter().map(with_count).collect();
        Written { baseline, bytes, needs: replicated.last_on_disk_by_name(), store, unchecked }
    }
}

impl Written {
    /// Tries to load each state. A failure of the storage voids the snapshot.
    pub(in crate::machine) fn read_back(&mut self, has_room: &mut dyn FnMut(&str, u64) -> bool) -> Vec<(String, Load)> {
        let machines = std::mem::take(&mut self.unchecked);
        let index = self.baseline.last.index;
        let contents = self.bytes.clone().and_then(|_| {
            let snapshot = self.store.open_unfinished(index).map_err(|error| unreadable(io::Error::other(error)))?;
            read(PieceReader::new(snapshot), index)
        });
        // If the snapshot cannot be read, the error replaces its size, and so the snapshot does not count.
        let Ok(Contents { replicated, states, .. }) = contents.map_err(|error| self.bytes = Err(error)) else {
            return Vec::new();
        };
        let mut results = Vec::new();
        for (id, machine, compact_forms) in machines {
            let (Some(state), Some(info)) = (states.get(&id), replicated.machines.get(&id)) else { continue };
            let has_room = RefCell::new(&mut *has_room);
            let may_continue = || has_room.borrow_mut()(&info.name, state.bytes);
            let written = WrittenState { state, compact_forms };
            let guarded = GuardedState::new(&written, CHUNK_BYTES, may_continue);
            let check = may_continue().then(|| catch_panic(|| machine.check_state(&guarded)));
            let result = if let Some(check) = check
                && !guarded.has_stopped()
            {
                // A failure of the storage says nothing about the type of the state.
                if check.is_err()
                    && let Err(error) = io::copy(&mut state.open(), &mut io::sink())
                {
                    self.bytes = Err(unreadable(error));
                    break;
                }
                check.into()
            } else {
                Load::NoRoom { bytes: state.bytes }
            };
            results.push((info.name.clone(), result));
        }
        results
    }
}

/// A snapshot that was read, with the locations of its states.
pub(in crate::machine) struct Contents {
    pub(in crate::machine) replicated: Replicated,
    /// Only machines to which a command was applied have a state.
    pub(in crate::machine) states: VecMap<MachineId, StoredState>,
    /// The size of the snapshot.
    pub(in crate::machine) bytes: u64,
}

/// Writes the replicated state. Equal states give equal bytes. Returns the number of compact forms in each state.
pub(in crate::machine) fn write(
    out: &mut dyn Write,
    replicated: &Replicated,
    sources: &VecMap<MachineId, Source>,
) -> Result<VecMap<MachineId, u64>, MachineError> {
    let mut compact_forms = VecMap::new();
    write_head(out, replicated, |id| sources.contains_key(&id)).map_err(unwritable)?;
    for (id, source) in sources.iter() {
        let mut state = StateWriter::new(out);
        match source {
            Source::Machine(machine) => {
                let (written, count) = count_compact_forms(|| catch_panic(|| machine.write_state(&mut state)));
                written?;
                compact_forms.insert(*id, count);
            }
            Source::Snapshot(stored) => drop(io::copy(&mut stored.open(), &mut state).map_err(unwritable)?),
        }
        state.finish().map_err(unwritable)?;
    }
    Ok(compact_forms)
}

/// Writes everything but the states.
fn write_head(out: &mut dyn Write, replicated: &Replicated, has_state: impl Fn(MachineId) -> bool) -> io::Result<()> {
    let machines = replicated.machines.iter().map(|(id, info)| MachineRecord {
        id: id.0,
        name: info.name.clone(),
        has_state: has_state(*id),
        deadline: info.deadline.map(|deadline| deadline.0),
        deadline_version: info.deadline_version,
        last_on_disk: info.last_on_disk.map(LogIdRecord::from),
        readable_by: info
            .readable_by
            .iter()
            .map(|(node, readable)| BuildRecord {
                node: node.to_bytes().to_vec(),
                readable: Some(ReadableRecord::from(readable.clone())),
            })
            .collect(),
    });
    let nodes =
        replicated.nodes.iter().map(|(node, since)| NodeRecord { node: node.to_bytes().to_vec(), since: since.0 });
    let head = HeadRecord {
        version: replicated.snapshot_version(),
        machines: machines.collect(),
        nodes: nodes.collect(),
        sessions: replicated.sessions.iter().count() as u32,
        tenure: replicated.tenure.as_millis() as u64,
        converted_at: if let LogFormat::Converted { at } = replicated.format { Some(at.0) } else { None },
        base: replicated.era.base,
        catalog: replicated.catalog.id.map(|id| id.0),
        last_removal: replicated.catalog.id.map(|_| replicated.catalog.last_removal.into()),
        listed: replicated
            .catalog
            .iter()
            .map(|(id, listed)| ListedRecord {
                id: id.0,
                name: listed.name.to_string(),
                created: listed.created.into(),
                salt: listed.salt,
                last_command: listed.last_command.map(LogIdRecord::from),
            })
            .collect(),
    };
    write_with_length(out, &head.encode_to_vec())?;
    let mut sessions = replicated.sessions.iter().map(|(id, session)| SessionRecord {
        id: id.0,
        node: session.node.to_bytes().to_vec(),
        generation: session.generation.0,
        acked_below: session.acked_below,
        replies: session
            .replies
            .iter()
            .map(|(number, (index, reply))| ReplyRecord {
                number: *number,
                index: index.0,
                reply: Bytes::copy_from_slice(reply),
            })
            .collect(),
        settled: session
            .settled
            .iter()
            .map(|(number, index)| SettledRecord { number: *number, index: index.map(|index| index.0) })
            .collect(),
    });
    sessions.try_for_each(|session| write_with_length(out, &session.encode_to_vec()))
}

/// The format version of the snapshot that begins with this piece. Returns `None` if the bytes name no version.
pub fn version_of_snapshot(first_piece: &[u8]) -> Option<u32> {
    // A piece begins with a hash of `LINK_BYTES` bytes. The head follows its 4 bytes of length, and begins with field
    // 1, whose Protobuf key is 0x08. It may be longer than the piece.
    let mut head = first_piece.get(LINK_BYTES + 4..)?.strip_prefix(&[0x08])?;
    prost::encoding::decode_varint(&mut head).ok()?.try_into().ok()
}

/// The name and the last command of each machine on disk. A node needs states with these commands to use the snapshot.
pub fn last_commands_on_disk(snapshot: Arc<dyn Snapshot>) -> Result<Vec<(String, LogId)>, MachineError> {
    let head: HeadRecord = read_record(&mut PieceReader::new(snapshot))?;
    let ordinary = head.machines.into_iter().map(|machine| (machine.name, machine.last_on_disk));
    let listed = head.listed.into_iter().map(|listed| (listed.name, listed.last_command));
    Ok(ordinary.chain(listed).filter_map(|(name, last)| Some((name, last?.into()))).collect())
}

/// Reads everything but the states.
pub(in crate::machine) fn read(mut snapshot: PieceReader, applied: Index) -> Result<Contents, MachineError> {
    let head: HeadRecord = read_record(&mut snapshot)?;
    format::check(head.version).map_err(MachineError::Format)?;
    // Only a log that release 0.1.0 began has Postcard commands; see `format.rs`.
    let format = match (head.version, head.converted_at) {
        // Version 2 is the only one in which a missing `converted_at` means Postcard.
        (FORMAT_FIRST, _) | (FORMAT_DISK.., None) => LogFormat::MessagePack,
        (_, None) => LogFormat::Postcard,
        (_, Some(at)) => LogFormat::Converted { at: Index(at) },
    };
    let mut machines = VecMap::new();
    let mut states = VecMap::new();
    let mut with_state = Vec::new();
    for MachineRecord { id, name, has_state, readable_by, deadline, deadline_version, last_on_disk } in head.machines {
        if machines.values().any(|info: &MachineInfo| info.name == name) {
            return Err(MachineError::Malformed("a machine name that stands there twice"));
        }
        let readable_by = readable_by.into_iter().map(|BuildRecord { node, readable }| {
            Ok((decode_node(node)?, ReadableCommands::from(readable.unwrap_or_default())))
        });
        let readable_by = readable_by.collect::<Result<_, _>>()?;
        let deadline = if mutant!(DeadlineForgotten) { None } else { deadline.map(LogTime) };
        let last_on_disk = last_on_disk.map(LogId::from);
        let info = MachineInfo {
            name,
            has_state,
            last_on_disk,
            readable_by,
            deadline,
            deadline_version,
            // `compare_builds` computes these two below, from the announcements.
            version: Default::default(),
            is_on_all_nodes: Default::default(),
            is_catalog_in_force: head.catalog == Some(id),
        };
        if machines.insert(MachineId(id), info).is_some() {
            return Err(MachineError::Malformed("a machine id that stands there twice"));
        }
        if has_state {
            with_state.push(MachineId(id));
        }
    }
    let mut catalog = Catalog::default();
    catalog.id = head.catalog.map(MachineId);
    catalog.last_removal = head.last_removal.map(LogId::from).unwrap_or_default();
    for ListedRecord { id, name, created, last_command, salt } in head.listed {
        let last_command = last_command.map(LogId::from);
        let listed = Listed { name: name.into(), created: created.into(), salt, last_command };
        if !catalog.insert(MachineId(id), listed) || machines.contains_key(&MachineId(id)) {
            return Err(MachineError::Malformed("a database that stands there twice"));
        }
    }
    let mut sessions = Sessions::default();
    for _ in 0..head.sessions {
        let record: SessionRecord = read_record(&mut snapshot)?;
        let id = SessionId(record.id);
        if !sessions.restore(id, decode_session(record)?) {
            return Err(MachineError::Malformed("a session that stands there twice"));
        }
    }
    // Skip over the chunks of each state, and note only where it begins. A machine reads its state when it is restored.
    for id in with_state {
        let begin = snapshot.clone();
        loop {
            let length = read_length(&mut snapshot).map_err(unreadable)?;
            snapshot.position += length as u64;
            if length == 0 {
                break;
            }
        }
        states.insert(id, StoredState { bytes: snapshot.position - begin.position, begin });
    }
    let nodes = head.nodes.into_iter().map(|NodeRecord { node, since }| Ok((decode_node(node)?, LogTime(since))));
    let nodes = nodes.collect::<Result<_, _>>()?;
    let tenure = Duration::from_millis(head.tenure);
    // These facts have no field of their own, because the format version implies them (see `format.rs`).
    let has_engine_free = head.version >= FORMAT_ENGINE_FREE;
    if head.base > COUNTER_MAX {
        return Err(MachineError::Malformed("its recovery base is out of range"));
    }
    // `raised_to` is 0 as long as no log entry has raised the format to version 6 or later.
    let era = Era { raised_to: if head.version >= FORMAT_RAISED { head.version } else { 0 }, base: head.base };
    let mut replicated =
        Replicated { applied, sessions, machines, catalog, nodes, tenure, format, era, has_engine_free };
    replicated.compare_builds();
    Ok(Contents { replicated, states, bytes: snapshot.position })
}

fn decode_node(node: Vec<u8>) -> Result<NodeId, MachineError> {
    node.try_into().map(NodeId::from_bytes).map_err(|_| MachineError::Malformed("a node id of another length"))
}

fn decode_session(record: SessionRecord) -> Result<Session, MachineError> {
    let node = decode_node(record.node)?;
    let mut replies = BTreeMap::new();
    let mut settled = BTreeMap::new();
    let end = record.acked_below.saturating_add(WINDOW_NUMBERS);
    let in_window = |number: u64| (record.acked_below..end).contains(&number);
    for ReplyRecord { number, index, reply } in record.replies {
        if !in_window(number) || replies.insert(number, (Index(index), reply[..].into())).is_some() {
            return Err(MachineError::Malformed("a stored reply has a duplicate or out-of-range command number"));
        }
    }
    for SettledRecord { number, index } in record.settled {
        if !in_window(number) || replies.contains_key(&number) || settled.insert(number, index.map(Index)).is_some() {
            return Err(MachineError::Malformed("a client session has a duplicate or out-of-range command number"));
        }
    }
    let generation = Generation(record.generation);
    Ok(Session::restored(node, generation, record.acked_below, replies, settled))
}

#[derive(Clone, PartialEq, prost::Message)]
struct HeadRecord {
    #[prost(uint32, tag = "1")]
    version: u32,
    #[prost(message, repeated, tag = "2")]
    machines: Vec<MachineRecord>,
    #[prost(message, repeated, tag = "3")]
    nodes: Vec<NodeRecord>,
    /// How many session records follow.
    #[prost(uint32, tag = "4")]
    sessions: u32,
    /// How long an earlier leader may still run its leader tasks, in milliseconds.
    #[prost(uint64, tag = "5")]
    tenure: u64,
    /// The entry from which a log of release 0.1.0 has MessagePack commands. In version 2, the log continues with
    /// Postcard commands if this is missing.
    #[prost(uint64, optional, tag = "6")]
    converted_at: Option<u64>,
    /// The offset that keeps ids rising after a disaster recovery (see [`crate::log::recovery`]). Needs version 6.
    #[prost(uint64, tag = "7")]
    base: u64,
    /// The id of the catalog's machine, if that is in force. This and the next fields need version 10.
    #[prost(uint64, optional, tag = "8")]
    catalog: Option<u64>,
    #[prost(message, repeated, tag = "9")]
    listed: Vec<ListedRecord>,
    #[prost(message, optional, tag = "10")]
    last_removal: Option<LogIdRecord>,
}

/// A machine in the catalog.
#[derive(Clone, PartialEq, prost::Message)]
struct ListedRecord {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(message, required, tag = "3")]
    created: LogIdRecord,
    #[prost(message, optional, tag = "4")]
    last_command: Option<LogIdRecord>,
    #[prost(fixed64, tag = "5")]
    salt: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct NodeRecord {
    #[prost(bytes = "vec", tag = "1")]
    node: Vec<u8>,
    /// The log time at which the node announced the first state machine of its application.
    #[prost(uint64, tag = "2")]
    since: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct MachineRecord {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(bool, tag = "3")]
    has_state: bool,
    #[prost(message, repeated, tag = "4")]
    readable_by: Vec<BuildRecord>,
    #[prost(uint64, optional, tag = "5")]
    deadline: Option<u64>,
    /// The version of the machine that was in force when it returned `deadline`.
    #[prost(uint32, tag = "6")]
    deadline_version: u32,
    /// The last command of an on-disk state machine. Needs version 4.
    #[prost(message, optional, tag = "7")]
    last_on_disk: Option<LogIdRecord>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct LogIdRecord {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    index: u64,
}

impl From<LogId> for LogIdRecord {
    fn from(id: LogId) -> Self {
        LogIdRecord { term: id.term.0, index: id.index.0 }
    }
}

impl From<LogIdRecord> for LogId {
    fn from(LogIdRecord { term, index }: LogIdRecord) -> Self {
        LogId::new(Term(term), Index(index))
    }
}

/// The commands of one machine that one node can read.
#[derive(Clone, PartialEq, prost::Message)]
struct BuildRecord {
    #[prost(bytes = "vec", tag = "1")]
    node: Vec<u8>,
    #[prost(message, optional, tag = "2")]
    readable: Option<ReadableRecord>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct SessionRecord {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(bytes = "vec", tag = "2")]
    node: Vec<u8>,
    #[prost(uint64, tag = "3")]
    generation: u64,
    /// The process no longer waits for commands with lower numbers. The stored ones are the `WINDOW_NUMBERS` numbers
    /// from here on.
    #[prost(uint64, tag = "4")]
    acked_below: u64,
    #[prost(message, repeated, tag = "5")]
    replies: Vec<ReplyRecord>,
    #[prost(message, repeated, tag = "6")]
    settled: Vec<SettledRecord>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ReplyRecord {
    #[prost(uint64, tag = "1")]
    number: u64,
    #[prost(uint64, tag = "2")]
    index: u64,
    #[prost(bytes = "bytes", tag = "3")]
    reply: Bytes,
}

/// A command whose reply is not kept. Without an index, it was refused.
#[derive(Clone, PartialEq, prost::Message)]
struct SettledRecord {
    #[prost(uint64, tag = "1")]
    number: u64,
    #[prost(uint64, optional, tag = "2")]
    index: Option<u64>,
}
