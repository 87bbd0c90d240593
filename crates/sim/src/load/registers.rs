//! The workload of the project's own tests: clients append to registers and read them.
//!
//! Each append adds a unique number, and its reply is the position in the register. Every replica keeps the order in
//! which it applied the appends, so replicas are compared entry by entry. A read returns the length of the register.

use std::collections::BTreeMap;

use slimcluster_core::Index;
use slimcluster_core::base::random::Random;
use slimcluster_core::io::Refused;
use slimcluster_core::log::storage::Reply;
use slimcluster_core::machine::{
    CODEC_MESSAGE_PACK, Codec as _, Machine, MachineError, MessagePack, StateMachine as _, Typed, decode_reply,
};
use slimcluster_core::wire::FRAME_BYTES_MAX;

use super::register_machine::{Append, Appended, Change, MACHINE, OldBuild, Registers};
use super::workload::{Build, OperationId, Request, Wanted, Workload};
use crate::checkers::registers::{RegisterHistory, Sample};
use crate::checkers::{Verdict, Violation};
use crate::cluster::network::Endpoint;

/// The search for a linearizable order checks only this register.
const SAMPLED: u64 = 0;
const MILLION: u64 = 1_000_000;
/// A long command exceeds a frame by up to this many bytes, so it takes up to four frames.
const LONG_BYTES: u64 = 192 * 1024;

/// An operation. It must see at least `floor` entries in its register.
#[derive(Clone, Copy, Debug)]
struct Operation {
    kind: Kind,
    floor: u64,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Append(Appended),
    Read { key: u64 },
}

/// Three of four operations are appends, the others are reads.
pub struct RegisterLoad {
    keys: u64,
    padding: u64,
    long_command: u64,
    history: RegisterHistory,
    sample: Sample,
    /// Indexed by operation number.
    operations: Vec<Operation>,
    /// The replicas, each with the number of its appends that `history` has checked.
    replicas: BTreeMap<Endpoint, (Typed<Registers>, usize)>,
}

impl RegisterLoad {
    /// Of a million commands, `long_command` are longer than a frame.
    pub fn new(keys: u64, padding: u64, long_command: u64) -> Self {
        let history = RegisterHistory::default();
        let sample = Sample::default();
        let operations = Vec::new();
        let replicas = BTreeMap::new();
        RegisterLoad { keys, padding, long_command, history, sample, operations, replicas }
    }

    fn operation(&self, id: OperationId) -> Result<Operation, Violation> {
        let known = usize::try_from(id.0).ok().and_then(|id| self.operations.get(id));
        known.copied().ok_or_else(|| Violation::of("no phantom", format!("{id:?} ended, nobody began it")))
    }
}

impl Workload for RegisterLoad {
    fn machine_name(&self) -> &str {
        MACHINE
    }

    fn start(&mut self, endpoint: Endpoint, build: Build) -> Box<dyn Machine> {
        let replica = Typed::new();
        self.replicas.insert(endpoint, (replica.clone(), 0));
        match build {
            Build::Old => Box::new(OldBuild(replica)),
            Build::New => Box::new(replica),
        }
    }

    fn end(&mut self, endpoint: Endpoint) {
        self.replicas.remove(&endpoint);
    }

    fn begin(&mut self, at: u64, client: usize, wanted: Wanted, rng: &mut Random) -> (OperationId, Request) {
        let key = rng.below(self.keys);
        let floor = self.history.floor(key);
        let (kind, request) = if !wanted.draws_read(rng) {
            let appended = Appended { key, id: self.history.begin_append() };
            let is_long = wanted == Wanted::Anything && self.long_command > 0 && rng.chance(self.long_command, MILLION);
            let (least, more) = if is_long { (FRAME_BYTES_MAX, LONG_BYTES) } else { (0, self.padding) };
            let is_novel = wanted == Wanted::Anything && rng.chance(1, 16);
            let note = (is_novel && rng.chance(1, 2)).then_some(7);
            let append = Append { appended, padding: vec![0x5a; least + rng.below(more + 1) as usize], note };
            let change = if is_novel && note.is_none() { Change::Add(append) } else { Change::Append(append) };
            // MessagePack cannot fail on this type. If it did, the empty command would halt every replica.
            let bytes = MessagePack.encode(&change).unwrap_or_default();
            let version = Registers::since(&change);
            (Kind::Append(appended), Request::Command { codec: CODEC_MESSAGE_PACK, version, bytes })
        } else {
            (Kind::Read { key }, Request::Read)
        };
        let number = self.operations.len() as u64;
        self.operations.push(Operation { kind, floor });
        if key == SAMPLED {
            let append = if let Kind::Append(Appended { id, .. }) = kind { Some(id) } else { None };
            self.sample.begin(at, client, number, append);
        }
        (OperationId(number), request)
    }

    fn on_committed(&mut self, at: u64, operation: OperationId, _index: Index, reply: &Reply) -> Verdict {
        let Operation { kind: Kind::Append(Appended { key, id }), floor } = self.operation(operation)? else {
            return Err(Violation::of("one outcome", "a read got the outcome of a command"));
        };
        let position = decode_reply::<u64>(reply)
            .map_err(|error| Violation::of("true replies", format!("append {id}: {error}")))?;
        self.sample.answered(at, operation.0, position);
        self.history.on_appended(key, id, floor, position)
    }

    fn on_refused(&mut self, id: OperationId, _: Refused) -> Verdict {
        match self.operation(id)?.kind {
            Kind::Append(appended) => {
                self.sample.refused(id.0);
                self.history.on_refused(appended.id)
            }
            Kind::Read { .. } => Err(Violation::of("one outcome", "a read got the outcome of a command")),
        }
    }

    fn on_read(&mut self, at: u64, id: OperationId, endpoint: Endpoint) -> Verdict {
        let Operation { kind: Kind::Read { key }, floor } = self.operation(id)? else {
            return Err(Violation::of("one outcome", "an append got a read index"));
        };
        let Some((replica, _)) = self.replicas.get(&endpoint) else { return Ok(()) };
        let length = replica.read(|replica| replica.length(key)).map_err(halted)?;
        self.sample.answered(at, id.0, length);
        self.history.on_read(key, floor, length)
    }

    fn on_read_refused(&mut self, id: OperationId) {
        self.sample.refused(id.0);
    }

    fn on_applied(&mut self, endpoint: Endpoint) -> Verdict {
        let Some((replica, checked)) = self.replicas.get_mut(&endpoint) else { return Ok(()) };
        let history = &mut self.history;
        let seen = *checked;
        *checked = replica
            .read(|replica| {
                history.on_applied(seen, replica.order.get(seen..).unwrap_or_default())?;
                Ok(replica.order.len())
            })
            .map_err(halted)??;
        Ok(())
    }

    fn audit(&mut self, endpoint: Endpoint) -> Verdict {
        match self.replicas.get(&endpoint) {
            Some((_, checked)) => self.history.audit(*checked),
            None => Ok(()),
        }
    }

    fn finish(&mut self) -> Verdict {
        self.sample.judge(self.history.order(SAMPLED))
    }

    fn applied(&self) -> u64 {
        self.history.applied() as u64
    }
}

fn halted(error: MachineError) -> Violation {
    Violation::of("apply goes on", error.to_string())
}
