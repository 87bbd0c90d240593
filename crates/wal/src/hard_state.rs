//! The file `hardstate`, with Raft's hard state: the current term and the vote, which must survive a crash.
//!
//! The file has two slots of 4096 bytes. Each slot is one frame with the magic `slimvote`, whose body is a
//! `SlotRecord`. A slot holds the store id, the *write number* (a counter of the writes to this file), `log_batch`, and
//! the term and vote of each group. `log_batch` is the last batch that was fsynced before the slot was written.
//!
//! The current slot is the newest valid one. Write number *n* goes to slot *n mod 2*, so a torn write never harms the
//! current slot. If a batch changes the term or vote, the slot is fsynced before any record of that batch is written.
//!
//! A restore without `--force` writes the UUID of the original cluster as the vote of its new term. The node then first
//! asks for that cluster (rule 46). Its first election replaces the vote.

use prost::Message as _;
use slimcluster_core::base::types::{COUNTER_MAX, StoreId};
use slimcluster_core::{GroupId, HardState, NodeId, Term};

use crate::directory::{Directory, StoreFile};
use crate::error::WalError;
use crate::frame;
use crate::mutants::mutant;

pub(crate) const NAME: &str = "hardstate";

const MAGIC: [u8; 8] = *b"slimvote";
/// One page per slot, so that a torn page cannot damage both.
const SLOT_BYTES: u64 = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Slot {
    /// The id of the data directory, which reveals a file that was copied from another one.
    store: StoreId,
    /// Counts the writes. The valid slot with the higher number is current.
    number: u64,
    /// The last batch (the records of one fsync) of the log that was synced before this write.
    log_batch: u64,
    state: HardState,
}

pub(crate) struct HardStateFile {
    file: StoreFile,
    slot: Slot,
}

impl HardStateFile {
    /// Creates and syncs the file of a new store. The caller must sync the directory to make the name durable.
    pub fn create(directory: &Directory, store: StoreId) -> Result<Self, WalError> {
        let file = directory.create(NAME)?;
        // Write the full length now, so that later syncs do not change the length.
        file.write_zeros(0, 2 * SLOT_BYTES)?;
        let slot = Slot { store, number: 0, log_batch: 0, state: HardState::default() };
        let mut created = HardStateFile { file, slot };
        // This is write number 1. No batch of the log exists yet, hence the 0.
        created.write(HardState::default(), 0)?;
        Ok(created)
    }

    /// Reads the newest valid slot. If no slot is valid, reports damage, because the node may have lost a vote.
    pub fn open(directory: &Directory, store: StoreId) -> Result<Self, WalError> {
        let file = directory.open(NAME)?;
        // Read from the disk itself. After a failed sync, the page cache may hold bytes that the disk lacks.
        file.drop_cache()?;
        let first = read_slot(&file, 0)?;
        let second = read_slot(&file, 1)?;
        let slot = match (first, second) {
            (Some(a), Some(b)) if a.number == b.number => {
                return Err(file.damaged(0, "its two copies of the term and vote have the same sequence number"));
            }
            (Some(a), Some(b)) => {
                if a.number > b.number {
                    a
                } else {
                    b
                }
            }
            (Some(slot), None) | (None, Some(slot)) => slot,
            (None, None) => return Err(file.damaged(0, "neither slot of term and vote can be read")),
        };
        if slot.store != store {
            return Err(file.damaged(0, "it belongs to another data directory"));
        }
        Ok(HardStateFile { file, slot })
    }

    /// Whether the file holds nothing but the initial state.
    pub fn is_untouched(directory: &Directory) -> Result<bool, WalError> {
        let file = directory.open(NAME)?;
        file.drop_cache()?;
        let slots = [read_slot(&file, 0)?, read_slot(&file, 1)?];
        // Write number 1 is that of `create`.
        Ok(slots.iter().flatten().all(|slot| slot.number <= 1 && slot.state == HardState::default()))
    }

    /// Writes and syncs `state`. Refuses a term that [`HardStateFile::open`] would reject. `log_batch` is the last
    /// synced batch of the log. If recovery finds a log that ends earlier, it reports damage.
    pub fn write(&mut self, state: HardState, log_batch: u64) -> Result<(), WalError> {
        if state.term.0 > COUNTER_MAX {
            return Err(WalError::Invariant(format!("term {}, the highest is {COUNTER_MAX}", state.term)));
        }
        let slot = Slot { number: self.slot.number + 1, log_batch, state, ..self.slot };
        let bytes = frame::encode(MAGIC, &encode(&slot))?;
        self.file.write_all(&bytes, place(&self.file, slot.number) * SLOT_BYTES)?;
        self.file.sync()?;
        self.slot = slot;
        Ok(())
    }

    /// Fails unless the next open would find the current state.
    pub fn verify(&self, directory: &Directory) -> Result<(), WalError> {
        if HardStateFile::open(directory, self.slot.store)?.slot != self.slot {
            return Err(self.file.damaged(0, "the newest term and vote no longer verify"));
        }
        Ok(())
    }

    /// Writes the current state into a new file. The new file stays open across its rename: otherwise a lack of
    /// descriptors could leave the next vote in the deleted one.
    pub fn replace(&mut self, directory: &Directory) -> Result<(), WalError> {
        let file = directory.create_anew(&format!("{NAME}.new"))?;
        file.write_zeros(0, 2 * SLOT_BYTES)?;
        file.write_all(&frame::encode(MAGIC, &encode(&self.slot))?, place(&file, self.slot.number) * SLOT_BYTES)?;
        file.sync()?;
        self.file = directory.rename_open(file, NAME)?;
        directory.sync()
    }

    pub fn file(&self) -> &StoreFile {
        &self.file
    }

    pub fn state(&self) -> HardState {
        self.slot.state
    }

    /// The number of the write that produced the current state.
    pub fn number(&self) -> u64 {
        self.slot.number
    }

    pub fn log_batch(&self) -> u64 {
        self.slot.log_batch
    }
}

fn read_slot(file: &StoreFile, slot: u64) -> Result<Option<Slot>, WalError> {
    let body = frame::read(file, MAGIC, slot * SLOT_BYTES)?;
    // Slot 0 holds the writes with even numbers, slot 1 those with odd numbers. Ignore a misplaced write.
    Ok(body.and_then(|body| decode(&body)).filter(|found| place(file, found.number) == slot))
}

/// Consecutive writes alternate between the slots, so a write never touches the current state.
fn place(file: &StoreFile, number: u64) -> u64 {
    if mutant!(file.planted, SingleHardStateSlot) { 0 } else { number % 2 }
}

fn encode(slot: &Slot) -> Vec<u8> {
    let group = GroupRecord {
        group: GroupId::DEFAULT.0,
        term: slot.state.term.0,
        vote: slot.state.vote.map(|node| node.to_bytes().to_vec()),
    };
    let record = SlotRecord {
        store: slot.store.to_bytes().to_vec(),
        number: slot.number,
        log_batch: slot.log_batch,
        groups: vec![group],
    };
    record.encode_to_vec()
}

fn decode(body: &[u8]) -> Option<Slot> {
    let record = SlotRecord::decode(body).ok()?;
    let group = record.groups.into_iter().find(|group| group.group == GroupId::DEFAULT.0)?;
    // Refuse numbers above `COUNTER_MAX`. No writer produces them, and the next increment could overflow.
    if group.term > COUNTER_MAX || record.number > COUNTER_MAX {
        return None;
    }
    let vote = match group.vote {
        Some(bytes) => Some(NodeId::from_bytes(bytes.try_into().ok()?)),
        None => None,
    };
    Some(Slot {
        store: StoreId::from_bytes(record.store.try_into().ok()?),
        number: record.number,
        log_batch: record.log_batch,
        state: HardState { term: Term(group.term), vote },
    })
}

#[derive(Clone, PartialEq, prost::Message)]
struct SlotRecord {
    #[prost(bytes = "vec", tag = "1")]
    store: Vec<u8>,
    #[prost(uint64, tag = "2")]
    number: u64,
    #[prost(uint64, tag = "3")]
    log_batch: u64,
    /// The format allows several Raft groups, but only the default one exists.
    #[prost(message, repeated, tag = "4")]
    groups: Vec<GroupRecord>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct GroupRecord {
    #[prost(uint64, tag = "1")]
    group: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(bytes = "vec", optional, tag = "3")]
    vote: Option<Vec<u8>>,
}
