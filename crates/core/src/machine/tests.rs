//! Tests of the host: it applies every entry once, in slices of any size, with equal bytes on every replica.

use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;
use serde::{Deserialize, Serialize};

use super::*;
use crate::base::random::Random;
use crate::log::configuration::{Configuration, ConfiguredNode, Standing};
use crate::log::snapshots::{MemorySnapshots, PieceWriter, Received, SnapshotStore as _};
use crate::log::storage::Baseline;
use crate::{
    Block, CommandId, Durability, Generation, GroupId, Index, LogId, LogTime, MachineId, NodeId, Run, RunHeader,
    RunKind, SessionId, Term, WallTime,
};

mod conversion;
mod orders;
mod runs;
mod states;

const OWNER: NodeId = NodeId(1);
const ALL: Budget = Budget { entries_max: usize::MAX, bytes_max: usize::MAX };

/// Remembers every applied command, and the random numbers that it drew. Some commands set a deadline.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Ledger {
    applied: Vec<(CommandIdOf, u64)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    deadline: Option<LogTime>,
    /// The indices at which a deadline has passed, with a random number.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    passed: Vec<(u64, u64)>,
}

type CommandIdOf = (u64, u64);

#[derive(Serialize, Deserialize)]
enum Entry {
    Note(u64),
    Panic,
}

impl StateMachine for Ledger {
    type Command = Entry;
    type Reply = (u64, u64);
    const VERSION: u32 = 2;

    fn frozen(&self) -> Option<Self> {
        Some(self.clone())
    }

    fn apply(&mut self, cx: &ApplyContext, command: Entry) -> (u64, u64) {
        let Entry::Note(value) = command else { panic!("told to") };
        let drawn = cx.rng().next() ^ cx.rng().next();
        self.deadline = (value % 3 > 0).then(|| cx.log_time() + Duration::from_micros(15 * (value % 3)));
        self.applied.push(((cx.command().session.0, cx.command().number), value ^ drawn));
        (cx.index().0, drawn)
    }

    /// Version 1 had no deadlines.
    fn deadline(&self, cx: &ApplyContext) -> Option<LogTime> {
        self.deadline.filter(|_| cx.version() > 1)
    }

    fn on_deadline(&mut self, cx: &ApplyContext) {
        assert!(self.deadline.take() <= Some(cx.log_time()));
        self.passed.push((cx.index().0, cx.rng().next()));
    }
}

struct Log {
    runs: Vec<Run>,
    next: u64,
}

impl Log {
    fn new() -> Self {
        Log { runs: Vec::new(), next: 2 }
    }

    fn header(&self, kind: RunKind, machine: u64, version: u32) -> RunHeader {
        RunHeader {
            group: GroupId::DEFAULT,
            kind,
            codec: if kind == RunKind::Command { CODEC_MESSAGE_PACK } else { 0 },
            command_version: version,
            term: Term(1),
            first: Index(self.next),
            machine: MachineId(machine),
            log_time: LogTime(self.next * 10),
            wall_time: WallTime(self.next * 1_000),
            chain: 0,
        }
    }

    fn single(&mut self, kind: RunKind, payload: Bytes) -> u64 {
        self.runs.push(Run::single(self.header(kind, 0, 0), payload));
        self.next += 1;
        self.next - 1
    }

    /// Adds empty entries.
    fn pass(&mut self, entries: u64) {
        for _ in 0..entries {
            self.single(RunKind::Noop, Bytes::new());
        }
    }

    fn name(&mut self, name: &str) -> u64 {
        self.announce(name, OWNER, Some(ReadableCommands::of::<Entry>(Ledger::VERSION)))
    }

    fn announce(&mut self, name: &str, node: NodeId, readable: Option<ReadableCommands>) -> u64 {
        self.single(RunKind::Machine, MachineEntry { name: name.to_owned(), node, readable, format: None }.encode())
    }

    fn open(&mut self, node: NodeId, generation: u64) -> u64 {
        self.single(RunKind::Session, SessionEntry::Open { node, generation: Generation(generation) }.encode())
    }

    fn configure(&mut self, nodes: &[NodeId]) -> u64 {
        let node = |&id| ConfiguredNode {
            id,
            name: format!("{id}"),
            durability: Durability::Fsync,
            standing: Standing::Voter,
        };
        let configuration = Configuration::new(nodes.iter().map(node).collect()).unwrap();
        self.single(RunKind::Configuration, configuration.encode())
    }

    /// Adds a run of commands (session, number, acked_below). Each value is computed from session and number.
    fn commands(&mut self, machine: u64, commands: &[(u64, u64, u64)]) {
        let block = |&(session, first_number, acked_below): &(u64, u64, u64)| Block {
            session: SessionId(session),
            first_number,
            count: 1,
            acked_below,
        };
        let bytes: Vec<Bytes> = commands.iter().map(|c| encoded(&Entry::Note(c.0 * 1_000 + c.1))).collect();
        let header = self.header(RunKind::Command, machine, 1);
        let run = Run::commands(header, commands.iter().map(block).collect(), bytes.iter().map(|b| &b[..])).unwrap();
        self.next += run.count();
        self.runs.push(run);
    }

    fn command(&mut self, header: RunHeader, session: u64, number: u64, command: &[u8]) {
        let block = Block { session: SessionId(session), first_number: number, count: 1, acked_below: 1 };
        self.runs.push(Run::commands(header, vec![block], [command]).unwrap());
        self.next += 1;
    }
}

fn encoded(entry: &Entry) -> Bytes {
    MessagePack.encode(entry).unwrap()
}

/// A host that has seen entry 1, the founding of the cluster.
fn founded(snapshots: Arc<MemorySnapshots>) -> Host {
    let mut host = Host::new(OWNER, Generation(1), snapshots, u64::MAX);
    host.restore(at(Index(1))).unwrap();
    host
}

fn at(index: Index) -> Baseline {
    Baseline { last: LogId::new(Term(1), index), ..Baseline::default() }
}

fn serialised(host: &Host) -> Result<Bytes, MachineError> {
    let mut state = Vec::new();
    host.write_snapshot(&mut state)?;
    Ok(state.into())
}

/// Puts a state that a host has written into the snapshots, and restores another host from it.
fn restore(host: &mut Host, snapshots: &MemorySnapshots, index: Index, state: &[u8]) -> Result<(), MachineError> {
    let mut writer = PieceWriter::new(snapshots, index);
    writer.write_all(state).unwrap();
    writer.finish().unwrap();
    host.restore(at(index))
}

fn host(runs: &[Run], ledger: &Typed<Ledger>) -> Host {
    let mut host = founded(Arc::default());
    host.register("ledger", Box::new(ledger.clone())).unwrap();
    host.apply(runs.to_vec());
    host
}

fn applied_ids(ledger: &Typed<Ledger>) -> Vec<CommandIdOf> {
    ledger.read(|ledger| ledger.applied.iter().map(|(id, _)| *id).collect()).unwrap()
}

fn outcome(applied: &Applied, session: u64, number: u64) -> Vec<&CommandOutcome> {
    let id = CommandId { session: SessionId(session), number };
    applied.outcomes.iter().filter(|(of, _, _)| *of == id).map(|(_, _, outcome)| outcome).collect()
}

#[test]
fn a_command_applies_once_and_its_copies_get_the_first_reply() {
    let mut log = Log::new();
    let machine = log.name("ledger");
    let (own, other) = (log.open(OWNER, 1), log.open(NodeId(2), 7));
    log.commands(machine, &[(own, 2, 1), (other, 1, 1), (own, 1, 1), (own, 2, 1)]);
    log.commands(machine, &[(own, 2, 1), (own, 3, 3), (own, 1, 1), (99, 1, 1)]);

    let ledger = Typed::new();
    let mut host = host(&log.runs, &ledger);
    let applied = host.step(ALL).unwrap();
    assert_eq!(applied.through, Index(log.next - 1));
    assert_eq!((applied.session, applied.waiting.clone()), (Some(SessionId(own)), None));
    assert_eq!(applied.machines, [("ledger".to_owned(), MachineId(machine))]);
    assert_eq!(applied_ids(&ledger), [(own, 2), (other, 1), (own, 1), (own, 3)]);

    let copies = outcome(&applied, own, 2);
    assert!(matches!(copies[..], [CommandOutcome::Applied(_), ..]) && copies.iter().all(|copy| *copy == copies[0]));
    let CommandOutcome::Applied(reply) = copies[0] else { unreachable!() };
    assert_eq!(decode_reply::<(u64, u64)>(reply).unwrap().0, 5, "the index of the first copy");
    assert_eq!(outcome(&applied, own, 1)[1], &CommandOutcome::Evicted, "the owner no longer awaits it");
    assert!(outcome(&applied, other, 1).is_empty(), "another node's outcomes are not this node's business");
    assert_eq!(host.step(ALL), None);
}

#[test]
fn the_outcomes_in_a_snapshot_keep_their_order_if_a_command_was_refused() {
    let mut sessions = host::session::Sessions::default();
    let id = sessions.open(SessionId(2), OWNER, Generation(1)).unwrap();
    let session = sessions.get_mut(id).unwrap();
    session.refuse(1, 1);
    session.record(2, 1, Index(4), crate::log::storage::Reply::from(&[1]));
    let numbers: Vec<u64> = sessions.outcomes(id, Index(4)).unwrap().iter().map(|(id, ..)| id.number).collect();
    assert_eq!(numbers, [1, 2]);
}

#[test]
fn a_closed_or_unknown_session_applies_nothing() {
    let mut log = Log::new();
    let machine = log.name("ledger");
    let old = log.open(OWNER, 1);
    log.single(RunKind::Session, SessionEntry::Close { session: SessionId(old) }.encode());
    log.commands(machine, &[(old, 1, 1), (77, 1, 1)]);
    let ledger = Typed::new();
    let applied = host(&log.runs, &ledger).step(ALL).unwrap();
    assert_eq!(outcome(&applied, old, 1), [&CommandOutcome::UnknownSession]);
    assert!(applied_ids(&ledger).is_empty());
}

#[test]
fn apply_waits_for_a_machine_and_says_so_once() {
    let mut log = Log::new();
    let machine = log.name("ledger");
    let own = log.open(OWNER, 1);
    log.commands(machine, &[(own, 1, 1)]);
    log.single(RunKind::Noop, Bytes::new());

    let mut host = founded(Arc::default());
    host.apply(log.runs);
    let applied = host.step(ALL).unwrap();
    assert_eq!((applied.through, applied.waiting), (Index(own), Some(Waiting::Unregistered("ledger".to_owned()))));
    assert_eq!(host.step(ALL), None);
    host.register("other", Box::new(Typed::<Ledger>::new())).unwrap();
    assert_eq!(host.step(ALL).unwrap().through, Index(own), "it still waits");
    assert_eq!(host.step(ALL), None);

    let ledger = Typed::new();
    host.register("ledger", Box::new(ledger.clone())).unwrap();
    assert!(host.register("ledger", Box::new(Typed::<Ledger>::new())).is_err());
    let applied = host.step(ALL).unwrap();
    assert_eq!((applied.through, applied.waiting), (Index(own + 2), None));
    assert_eq!(applied_ids(&ledger), [(own, 1)]);
}

/// The log time of an entry is ten times its index. The command at 5 sets a deadline for 80.
fn log_with_a_deadline() -> (Log, u64) {
    let mut log = Log::new();
    let (machine, other) = (log.name("ledger"), log.name("other"));
    let own = log.open(OWNER, 1);
    assert_eq!((own * 1_000 + 1) % 3, 2);
    log.commands(machine, &[(own, 1, 1)]);
    (log, other)
}

fn passed(ledger: &Typed<Ledger>) -> Vec<u64> {
    ledger.read(|ledger| ledger.passed.iter().map(|(index, _)| *index).collect()).unwrap()
}

#[test]
fn a_deadline_passes_once_although_the_next_command_waits() {
    let (mut log, other) = log_with_a_deadline();
    log.pass(2);
    log.commands(other, &[(4, 2, 1)]);
    let ledger = Typed::new();
    let mut host = host(&log.runs[..4], &ledger);
    assert_eq!(host.step(ALL).unwrap().deadline, Some(LogTime(80)));
    host.apply(log.runs);
    for _ in 0..2 {
        host.step(ALL);
        assert_eq!((host.applied(), passed(&ledger)), (Index(7), vec![8]));
    }
    host.demand_snapshot(None);
    assert!(!host.is_snapshot_due(), "the state is already ahead of the last entry");
    host.register("other", Box::new(Typed::<Ledger>::new())).unwrap();
    host.step(ALL);
    assert_eq!((host.applied(), passed(&ledger)), (Index(8), vec![8]));
    assert!(host.is_snapshot_due());
}

#[test]
fn a_snapshot_keeps_the_deadline() {
    let (mut log, _) = log_with_a_deadline();
    let store = Arc::new(MemorySnapshots::default());
    let mut before = host(&log.runs, &Typed::new());
    before.step(ALL);
    let (mut after, ledger) = (founded(Arc::clone(&store)), Typed::new());
    restore(&mut after, &store, Index(5), &serialised(&before).unwrap()).unwrap();
    assert_eq!(after.step(ALL).unwrap().deadline, before.deadline());
    log.pass(3);
    after.apply(log.runs);
    let applied = after.step(ALL).unwrap();
    assert_eq!((applied.through, applied.waiting), (Index(7), Some(Waiting::Unregistered("ledger".to_owned()))));
    after.register("ledger", Box::new(ledger.clone())).unwrap();
    after.step(ALL);
    assert_eq!(passed(&ledger), [8]);
}

/// One node has a state of the old build. The other one has applied everything with the new build.
#[test]
fn a_new_build_with_deadlines_agrees_with_the_old_one() {
    let mut log = Log::new();
    let machine = log.announce("ledger", OWNER, Some(ReadableCommands::of::<Entry>(1)));
    let own = log.open(OWNER, 1);
    log.commands(machine, &[(own, 2, 1)]);
    let ledgers = [(), ()].map(|()| Typed::new());
    let mut hosts = ledgers.each_ref().map(|ledger| host(&log.runs, ledger));
    let deadlines = hosts.each_mut().map(|host| host.step(ALL).unwrap().deadline);
    assert_eq!(deadlines, [None; 2]);
    let store = Arc::new(MemorySnapshots::default());
    let state = serialised(&hosts[0]).unwrap();
    hosts[0] = founded(Arc::clone(&store));
    hosts[0].register("ledger", Box::new(ledgers[0].clone())).unwrap();
    restore(&mut hosts[0], &store, Index(4), &state).unwrap();

    log.name("ledger");
    for host in &mut hosts {
        host.apply(log.runs.clone());
        assert_eq!(host.step(ALL).unwrap().deadline, Some(LogTime(0)), "the leader appends an entry");
    }
    log.pass(3);
    for host in &mut hosts {
        host.apply(log.runs.clone());
        host.step(ALL);
    }
    assert_eq!(ledgers.each_ref().map(passed), [vec![7], vec![7]]);
}

#[test]
fn no_deadline_passes_while_a_node_lacks_the_machine() {
    let (mut log, _) = log_with_a_deadline();
    log.announce("another", NodeId(2), Some(ReadableCommands::default()));
    log.pass(9);
    let ledger = Typed::new();
    let mut host = host(&log.runs, &ledger);
    assert_eq!(host.step(ALL).unwrap().deadline, None);
    assert!(passed(&ledger).is_empty());
    log.announce("ledger", NodeId(2), readable(2, &[]));
    log.single(RunKind::Noop, Bytes::new());
    host.apply(log.runs);
    host.step(ALL);
    assert_eq!(passed(&ledger), [17]);
}

#[test]
fn a_panic_halts_apply_and_is_never_skipped() {
    let mut log = Log::new();
    let machine = log.name("ledger");
    let own = log.open(OWNER, 1);
    log.commands(machine, &[(own, 1, 1)]);
    let before = log.runs.clone();
    log.command(log.header(RunKind::Command, machine, 1), own, 2, &encoded(&Entry::Panic));
    log.commands(machine, &[(own, 3, 1)]);

    let ledger = Typed::new();
    let snapshots = Arc::new(MemorySnapshots::default());
    let mut halted = founded(Arc::clone(&snapshots));
    halted.register("ledger", Box::new(ledger.clone())).unwrap();
    halted.apply(log.runs.clone());
    let applied = halted.step(ALL).unwrap();
    let reason = "entry 5 cannot be applied: machine \"ledger\": it panicked: told to".to_owned();
    assert_eq!((applied.through, applied.waiting), (Index(4), Some(Waiting::Halted(reason))));
    assert_eq!(halted.step(ALL), None);
    assert!(serialised(&halted).is_err(), "a state that may be half changed does not travel");
    assert!(ledger.read(|_| ()).is_err(), "nor is it shown");

    let mut sound = host(&before, &Typed::new());
    sound.step(ALL);
    let state = serialised(&sound).unwrap();
    restore(&mut halted, &snapshots, Index(4), &state).unwrap();
    assert_eq!(applied_ids(&ledger), [(own, 1)]);
    assert_eq!(serialised(&halted).unwrap(), state);
    assert!(matches!(halted.step(ALL).unwrap().waiting, Some(Waiting::Halted(_))), "the entry is still there");
}

#[test]
fn a_snapshot_from_another_node_is_received_piece_by_piece() {
    let sent = Arc::new(MemorySnapshots::default());
    for (index, byte) in [(8, 1), (9, 2)] {
        let mut writer = PieceWriter::new(&*sent, Index(index));
        // The host reads the head of a complete snapshot. This one has the length 0.
        writer.write_all(&[vec![0; 4], vec![byte; 700_000]].concat()).unwrap();
        writer.finish().unwrap();
        sent.keep(Index(index));
    }
    let piece = |of: u64, number| Some((number, sent.open(Index(of)).unwrap().read(number).unwrap()));
    let store = Arc::new(MemorySnapshots::default());
    let mut host = founded(Arc::clone(&store));
    let pieces = |received: Result<Received, String>| received.map(|received| (received.pieces, received.is_complete));

    assert_eq!(pieces(host.receive(Index(9), None)), Ok((0, false)));
    assert_eq!(pieces(host.receive(Index(9), piece(9, 0))), Ok((1, false)));
    assert_eq!(pieces(host.receive(Index(9), piece(9, 0))), Ok((1, false)), "a copy changes nothing");
    // After a restart, the pieces in the storage count.
    host = founded(Arc::clone(&store));
    assert_eq!(pieces(host.receive(Index(9), None)), Ok((1, false)));
    assert_eq!(pieces(host.receive(Index(9), piece(8, 1))), Ok((0, false)), "a piece of another snapshot");
    for number in 0..3 {
        assert_eq!(pieces(host.receive(Index(9), piece(9, number))), Ok((number + 1, number == 2)));
    }
    assert!(host.receive(Index(1), None).is_err(), "this state is here already");
}

/// A host that has applied two commands.
fn host_with_a_state(store: &Arc<MemorySnapshots>) -> (Host, Log, Typed<Ledger>) {
    let mut log = Log::new();
    let machine = log.name("ledger");
    let own = log.open(OWNER, 1);
    log.commands(machine, &[(own, 1, 1), (own, 2, 1)]);
    let (mut host, ledger) = (founded(Arc::clone(store)), Typed::new());
    host.register("ledger", Box::new(ledger.clone())).unwrap();
    host.apply(log.runs.clone());
    host.step(ALL);
    (host, log, ledger)
}

fn begin_snapshot(host: &mut Host) -> NewSnapshot {
    host.demand_snapshot(None);
    host.begin_snapshot().unwrap()
}

#[test]
fn commands_are_applied_while_another_thread_writes_a_frozen_snapshot() {
    let store = Arc::new(MemorySnapshots::default());
    let (mut host, mut log, ledger) = host_with_a_state(&store);
    let state = serialised(&host).unwrap();
    let snapshot = begin_snapshot(&mut host);
    assert!(snapshot.is_frozen());

    log.commands(2, &[(3, 3, 1)]);
    log.configure(&[OWNER]);
    host.apply(log.runs);
    host.step(ALL);
    assert_eq!(applied_ids(&ledger), [(3, 1), (3, 2), (3, 3)]);
    host.demand_snapshot(None);
    assert!(host.begin_snapshot().is_none(), "one snapshot at a time");
    let baseline = host.end_snapshot(snapshot.write()).unwrap().unwrap();
    assert_eq!(baseline.last.index, Index(5));
    assert!(baseline.configuration.is_empty(), "the later configuration belongs to the next snapshot");
    assert!(!host.is_snapshot_due(), "the snapshot has met the demand");

    let mut restarted = founded(store);
    restarted.restore(baseline).unwrap();
    assert_eq!(serialised(&restarted).unwrap(), state);
}

/// The host of a machine that offers no copy must not apply commands until the snapshot is written.
#[test]
fn a_snapshot_is_frozen_only_if_every_machine_offers_a_copy() {
    let (mut host, mut log, _) = host_with_a_state(&Arc::default());
    let versions = log.announce("versions", OWNER, readable(2, &[]));
    log.command(log.header(RunKind::Command, versions, 1), 3, 3, &MessagePack.encode(&()).unwrap());
    host.register("versions", Box::new(Typed::<Versions>::new())).unwrap();
    host.apply(log.runs);
    host.step(ALL);
    assert!(!begin_snapshot(&mut host).is_frozen());
}

#[test]
fn a_snapshot_is_given_up_silently_for_a_newer_one_of_another_node() {
    let store = Arc::new(MemorySnapshots::default());
    let (mut host, ..) = host_with_a_state(&store);
    let snapshot = begin_snapshot(&mut host);
    store.close();
    let reason = host.end_snapshot(snapshot.write()).unwrap().unwrap_err();
    assert!(reason.contains("the snapshot at 5 is given up"), "{reason}");

    let snapshot = begin_snapshot(&mut host);
    host.receive(Index(9), None).unwrap();
    assert!(host.end_snapshot(snapshot.write()).is_none());
}

#[test]
fn an_idle_host_replaces_a_damaged_snapshot() {
    let (mut host, ..) = host_with_a_state(&Arc::default());
    let snapshot = begin_snapshot(&mut host);
    let baseline = host.end_snapshot(snapshot.write()).unwrap().unwrap();
    host.demand_snapshot(None);
    assert!(!host.is_snapshot_due(), "a copy of a sound snapshot frees no space");
    host.demand_snapshot(Some(baseline.last.index));
    let snapshot = host.begin_snapshot().unwrap();
    assert_eq!(host.end_snapshot(snapshot.write()), Some(Ok(baseline)));
}

#[derive(Default, Serialize, Deserialize)]
struct Stubborn;

impl StateMachine for Stubborn {
    type Command = ();
    type Reply = ();

    fn frozen(&self) -> Option<Self> {
        panic!("no copy")
    }

    fn apply(&mut self, _: &ApplyContext, (): ()) {}
}

#[test]
fn a_panic_in_frozen_costs_only_the_snapshot() {
    let (mut host, mut log, _) = host_with_a_state(&Arc::default());
    let machine = log.announce("stubborn", OWNER, readable(1, &[]));
    log.command(log.header(RunKind::Command, machine, 1), 3, 3, &MessagePack.encode(&()).unwrap());
    host.register("stubborn", Box::new(Typed::<Stubborn>::new())).unwrap();
    host.apply(log.runs.clone());
    host.step(ALL);
    let snapshot = begin_snapshot(&mut host);
    let reason = host.end_snapshot(snapshot.write()).unwrap().unwrap_err();
    assert!(reason.contains("no copy"), "{reason}");
    log.commands(2, &[(3, 4, 1)]);
    host.apply(log.runs);
    assert_eq!(host.step(ALL).unwrap().waiting, None);
}

/// The node was away while its commands were applied elsewhere. Their callers still wait.
#[test]
fn a_snapshot_of_another_node_brings_the_outcomes_of_own_commands() {
    let mut log = Log::new();
    let machine = log.name("ledger");
    let own = log.open(OWNER, 1);
    let other = log.open(NodeId(2), 1);
    let before = log.runs.clone();
    log.commands(machine, &[(own, 1, 1), (other, 1, 1), (own, 2, 1)]);

    let mut ahead = host(&log.runs, &Typed::new());
    let expected = ahead.step(ALL).unwrap().outcomes;
    assert_eq!(expected.len(), 2);
    let snapshots = Arc::new(MemorySnapshots::default());
    for known in [&before[..], &before[..1]] {
        let mut behind = founded(Arc::clone(&snapshots));
        behind.apply(known.to_vec());
        behind.step(ALL);
        restore(&mut behind, &snapshots, ahead.applied(), &serialised(&ahead).unwrap()).unwrap();
        let applied = behind.step(ALL).unwrap();
        assert_eq!((applied.session, applied.outcomes), (Some(SessionId(own)), expected.clone()));
        assert_eq!(behind.step(ALL), None);
    }
}

#[test]
fn what_this_build_cannot_read_halts_apply_with_the_reason() {
    let halt = |build: &dyn Fn(&mut Log, u64, u64)| {
        let mut log = Log::new();
        let machine = log.name("ledger");
        let own = log.open(OWNER, 1);
        build(&mut log, machine, own);
        log.single(RunKind::Noop, Bytes::new());
        let applied = host(&log.runs, &Typed::new()).step(ALL).unwrap();
        assert_eq!(applied.through, Index(own));
        match applied.waiting {
            Some(Waiting::Halted(reason)) => reason,
            other => panic!("{other:?}"),
        }
    };
    let command = |change: fn(&mut RunHeader), bytes: Bytes| {
        halt(&move |log: &mut Log, machine, own| {
            let mut header = log.header(RunKind::Command, machine, 1);
            change(&mut header);
            log.command(header, own, 1, &bytes);
        })
    };
    assert!(command(|_| (), Bytes::from_static(b"\x09")).contains("cannot be read"));
    let single = |kind, payload| {
        halt(&move |log: &mut Log, _, _| {
            log.single(kind, Bytes::from_static(payload));
        })
    };
    assert!(single(RunKind::Session, b"\xff").contains("not a session entry"));
    assert!(single(RunKind::Machine, b"").contains("without a name"));
}

fn readable(version: u32, variants: &[&str]) -> Option<ReadableCommands> {
    Some(ReadableCommands {
        version,
        variants: variants.iter().map(|name| (*name).to_owned()).collect(),
        codecs: Vec::new(),
    })
}

#[test]
fn a_command_that_one_node_cannot_read_is_applied_nowhere() {
    let mut log = Log::new();
    let machine = log.name("ledger");
    let own = log.open(OWNER, 1);
    log.announce("ledger", NodeId(2), readable(2, &["Panic"]));
    log.commands(machine, &[(own, 1, 1)]);
    log.announce("ledger", NodeId(2), readable(1, &["Note", "Panic"]));
    log.commands(machine, &[(own, 1, 1), (own, 2, 1)]);
    log.command(log.header(RunKind::Command, machine, 2), own, 3, &encoded(&Entry::Note(1)));
    log.command(log.header(RunKind::Command, 77, 1), own, 4, &encoded(&Entry::Note(1)));
    log.command(RunHeader { codec: 200, ..log.header(RunKind::Command, machine, 1) }, own, 6, &[]);
    // Node 2 goes back to a build without this machine.
    log.announce("ledger", NodeId(2), None);
    let mut late = log.header(RunKind::Command, machine, 1);
    late.log_time = late.log_time + Duration::from_secs(11);
    log.command(late, own, 5, &encoded(&Entry::Note(1)));

    let ledger = Typed::new();
    let mut host = host(&log.runs, &ledger);
    let applied = host.step(ALL).unwrap();
    let unreadable = |nodes: &[u128]| CommandOutcome::Unreadable(nodes.iter().copied().map(NodeId).collect());
    assert_eq!(outcome(&applied, own, 1), [&unreadable(&[2]), &CommandOutcome::Evicted], "nor is its copy");
    assert_eq!(outcome(&applied, own, 3), [&unreadable(&[2])], "this version is not in force");
    assert_eq!(outcome(&applied, own, 4), [&unreadable(&[])], "no node has this machine");
    assert_eq!(outcome(&applied, own, 5), [&unreadable(&[2])]);
    assert_eq!(outcome(&applied, own, 6), [&unreadable(&[1, 2])], "no node has this codec");
    assert_eq!((applied_ids(&ledger), applied.waiting), (vec![(own, 2)], None));
    let command_status = |session, number| host.command_status(CommandId { session: SessionId(session), number });
    assert_eq!(
        [command_status(own, 1), command_status(own, 2)],
        [CommandStatus::Refused, CommandStatus::Applied(Index(8))]
    );
    assert_eq!(
        [command_status(own, 9), command_status(own, 0), command_status(77, 1)],
        [CommandStatus::Open, CommandStatus::Forgotten, CommandStatus::Forgotten]
    );
}

#[test]
fn a_removed_node_is_forgotten_whatever_it_still_says() {
    let (other, old) = (NodeId(2), readable(1, &["Note"]));
    let mut log = Log::new();
    let own = log.open(OWNER, 1);
    let machine = log.name("ledger");
    log.announce("ledger", other, old.clone());
    log.configure(&[OWNER]);
    log.announce("ledger", other, old);
    let late = log.open(other, 1);
    let header = log.header(RunKind::Command, machine, 2);
    log.command(header, own, 1, &encoded(&Entry::Note(1)));
    log.commands(machine, &[(late, 1, 1)]);
    log.configure(&[other]);
    let ledger = Typed::new();
    let mut host = host(&log.runs, &ledger);
    let applied = host.step(ALL).unwrap();
    assert_eq!(applied_ids(&ledger), [(own, 1)], "the command needs version 2, and the late session is unknown");
    assert_eq!((applied.session, applied.closed), (Some(SessionId(own)), Some(SessionId(own))));
}

#[test]
fn without_any_build_no_version_is_in_force() {
    let mut log = Log::new();
    log.configure(&[OWNER, NodeId(2)]);
    let machine = log.announce("ledger", NodeId(2), readable(2, &["Note"]));
    let own = log.open(OWNER, 1);
    log.configure(&[OWNER]);
    log.commands(machine, &[(own, 1, 1)]);
    let ledger = Typed::new();
    let applied = host(&log.runs, &ledger).step(ALL).unwrap();
    assert_eq!(outcome(&applied, own, 1), [&CommandOutcome::Unreadable(Vec::new())]);
}

/// A node may be slow to register its second machine.
#[test]
fn a_node_has_time_to_announce_its_machines() {
    let mut log = Log::new();
    let machine = log.name("ledger");
    let own = log.open(OWNER, 1);
    log.announce("other", NodeId(2), readable(1, &[]));
    log.commands(machine, &[(own, 1, 1)]);
    let ledger = Typed::new();
    host(&log.runs, &ledger).step(ALL);
    assert_eq!(applied_ids(&ledger), [(own, 1)]);
}

#[test]
fn a_node_whose_application_has_not_begun_stops_no_command() {
    for (name, is_applied) in [("other", false), (BUILT_IN, true)] {
        let mut log = Log::new();
        let machine = log.name("ledger");
        let own = log.open(OWNER, 1);
        log.announce(name, NodeId(2), readable(1, &[]));
        let header = RunHeader { log_time: LogTime(60_000_000), ..log.header(RunKind::Command, machine, 1) };
        log.command(header, own, 1, &encoded(&Entry::Note(1)));
        let ledger = Typed::new();
        host(&log.runs, &ledger).step(ALL);
        assert_eq!(!applied_ids(&ledger).is_empty(), is_applied, "{name}");
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Versions;

impl StateMachine for Versions {
    type Command = ();
    type Reply = u32;
    const VERSION: u32 = 2;

    fn apply(&mut self, cx: &ApplyContext, (): ()) -> u32 {
        cx.version()
    }
}

#[test]
fn the_version_in_force_is_that_of_the_oldest_build() {
    let mut log = Log::new();
    let machine = log.announce("versions", OWNER, readable(2, &[]));
    let own = log.open(OWNER, 1);
    let unit = MessagePack.encode(&()).unwrap();
    for (number, (node, version)) in (1..).zip([(2, 1), (2, 2), (1, 3), (2, 3)]) {
        log.announce("versions", NodeId(node), readable(version, &[]));
        log.command(log.header(RunKind::Command, machine, 1), own, number, &unit);
    }
    let mut host = founded(Arc::default());
    host.register("versions", Box::new(Typed::<Versions>::new())).unwrap();
    host.apply(log.runs);
    let applied = host.step(ALL).unwrap();
    let versions = applied.outcomes.iter().map(|(_, _, outcome)| match outcome {
        CommandOutcome::Applied(reply) => decode_reply::<u32>(reply).unwrap(),
        other => panic!("{other:?}"),
    });
    assert_eq!(versions.collect::<Vec<_>>(), [1, 2, 2]);
    // Both nodes had version 3, and this one went back to version 2.
    assert!(matches!(applied.waiting, Some(Waiting::Halted(reason)) if reason.contains("version 3 is in force")));
}

#[test]
fn the_host_says_what_the_log_lacks_about_its_build() {
    let mut log = Log::new();
    log.announce("gone", OWNER, readable(1, &[]));
    log.announce("ledger", OWNER, readable(1, &["Note"]));
    let mut host = host(&log.runs, &Typed::new());
    let applied = host.step(ALL).unwrap();
    let entry = |name: &str, readable| MachineEntry { name: name.to_owned(), node: OWNER, readable, format: None };
    let wanted = vec![entry("ledger", readable(2, &["Note", "Panic"])), entry("gone", None)];
    assert_eq!((applied.machines, applied.unannounced), (vec![], Some(wanted.clone())));
    for entry in wanted {
        log.single(RunKind::Machine, entry.encode());
    }
    host.apply(log.runs);
    let applied = host.step(ALL).unwrap();
    assert_eq!((applied.machines, applied.unannounced), (vec![("ledger".to_owned(), MachineId(3))], Some(vec![])));
    assert_eq!(host.step(ALL), None);
}

#[test]
fn a_gap_in_the_log_halts_and_an_overlap_is_skipped() {
    let mut log = Log::new();
    let machine = log.name("ledger");
    let own = log.open(OWNER, 1);
    log.commands(machine, &[(own, 1, 1), (own, 2, 1), (own, 3, 1)]);
    let ledger = Typed::new();
    let mut host = host(&log.runs[..2], &ledger);
    host.step(ALL);
    let run = &log.runs[2];
    host.apply(vec![run.slice(Index(4), Index(4)).unwrap()]);
    host.apply(vec![run.clone()]);
    host.step(ALL);
    assert_eq!(applied_ids(&ledger), [(own, 1), (own, 2), (own, 3)]);
    host.apply(vec![Run::single(RunHeader { first: Index(9), ..*log.runs[0].header() }, Bytes::new())]);
    assert!(matches!(host.step(ALL).unwrap().waiting, Some(Waiting::Halted(reason)) if reason.contains("missing")));
}

#[test]
fn the_serialised_state_has_its_golden_bytes() {
    let mut log = Log::new();
    let machine = log.name("ledger");
    log.name("unused");
    let own = log.open(OWNER, 1);
    log.commands(machine, &[(own, 2, 1)]);
    let mut host = host(&log.runs, &Typed::new());
    host.step(ALL);
    let state = serialised(&host).unwrap();
    let hex: String = hex::encode(&state);
    // The head (version, two machines, the node that has announced them, the number of sessions), the session with its
    // one reply, and the state of one machine. The reply also pins the random numbers of a command, because replicas of
    // different builds must draw the same numbers.
    assert_eq!(hex, GOLDEN);
    let snapshots = Arc::new(MemorySnapshots::default());
    for end in 0..state.len() {
        assert!(restore(&mut founded(Arc::clone(&snapshots)), &snapshots, Index(5), &state[..end]).is_err(), "{end}");
    }
}

const GOLDEN: &str = concat!(
    "8000000008011233080212066c6564676572180122230a1000000000000000000000000000000001120f080212044e6f7465",
    "120550616e69633002122f08031206756e7573656422230a1000000000000000000000000000000001120f080212044e6f74",
    "65120550616e69631a140a1000000000000000000000000000000001101420012c0000000804121000000000000000000000",
    "000000000001180120012a12080210051a0c019205cf4c74f5be3ced343d1700000081a76170706c6965649192920402cf4c",
    "74f5be3ced3b9f00000000",
);

#[cfg(feature = "mutants")]
#[test]
fn the_mutants_apply_copies() {
    use crate::base::mutants::Mutant::{NumbersForgottenEarly, SessionDedupSkipped};
    let mut log = Log::new();
    let machine = log.name("ledger");
    let own = log.open(OWNER, 1);
    log.commands(machine, &[(own, 1, 1), (own, 2, 1), (own, 1, 1)]);
    for (mutant, applied) in [(None, 2), (Some(SessionDedupSkipped), 3), (Some(NumbersForgottenEarly), 3)] {
        let ledger = Typed::new();
        let _planted = crate::base::mutants::plant(mutant);
        host(&log.runs, &ledger).step(ALL);
        assert_eq!(applied_ids(&ledger).len(), applied, "{mutant:?}");
    }
}

/// A log of three nodes whose commands come in copies, out of order and across restarts.
fn random_log(rng: &mut Random, entries: usize) -> (Log, u64) {
    let mut log = Log::new();
    let machine = log.name("ledger");
    let mut sessions: Vec<(u64, u64, u64)> = Vec::new(); // id, highest number, acked below
    let mut generations = [1u64; 3];
    for _ in 0..entries {
        match rng.below(12) {
            0 => {
                let node = rng.below(3) as usize;
                generations[node] += rng.below(2);
                let late = generations[node].saturating_sub(rng.below(2));
                sessions.push((log.open(NodeId(1 + node as u128), late), 0, 1));
            }
            1 if rng.chance(1, 4) => {
                let session = SessionId(2 + rng.below(log.next));
                log.single(RunKind::Session, SessionEntry::Close { session }.encode());
            }
            2 => drop(log.name("ledger")),
            _ => {
                let mut commands = Vec::new();
                for _ in 0..1 + rng.below(6) {
                    let at = rng.below(sessions.len().max(1) as u64) as usize;
                    let Some((id, highest, acked)) = sessions.get_mut(at) else { break };
                    let number = *acked + rng.below(6);
                    *highest = number.max(*highest);
                    *acked += u64::from(rng.chance(1, 3) && *acked < *highest);
                    // A late copy contains an older `acked_below`.
                    commands.push((*id, number, acked.saturating_sub(rng.below(3)).max(1).min(number)));
                }
                if !commands.is_empty() {
                    log.commands(machine, &commands);
                }
            }
        }
    }
    (log, machine)
}

/// Applies `runs` in random pieces and slices, and sometimes restarts from the serialised state.
fn random_replica(rng: &mut Random, runs: &[Run]) -> (Bytes, Vec<CommandIdOf>, Vec<Applied>) {
    let mut ledger = Typed::new();
    let snapshots = Arc::new(MemorySnapshots::default());
    let mut host = founded(Arc::clone(&snapshots));
    let mut is_registered = false;
    let mut all = Vec::new();
    let mut cut: Vec<Run> = Vec::new();
    for run in runs {
        let middle = Index(run.first().0 + rng.below(run.count()));
        cut.extend(run.slice(run.first(), middle));
        cut.extend(run.slice(middle.next(), run.last()));
    }
    let mut waiting_to_come = cut.clone().into_iter().peekable();
    let last = runs.last().map_or(Index(0), Run::last);
    while host.applied() < last {
        let taken: Vec<Run> = waiting_to_come.by_ref().take(rng.below(4) as usize).collect();
        host.apply(taken);
        if !is_registered && rng.chance(1, 3) {
            host.register("ledger", Box::new(ledger.clone())).unwrap();
            is_registered = true;
        }
        let budget = Budget { entries_max: rng.below(4) as usize, bytes_max: rng.below(20) as usize };
        all.extend(host.step(budget));
        if rng.chance(1, 10) && host.applied() > Index(1) {
            let state = serialised(&host).unwrap();
            let applied = host.applied();
            host = founded(Arc::clone(&snapshots));
            ledger = Typed::new();
            is_registered = rng.chance(1, 2);
            if is_registered {
                host.register("ledger", Box::new(ledger.clone())).unwrap();
            }
            restore(&mut host, &snapshots, applied, &state).unwrap();
            assert_eq!(serialised(&host).unwrap(), state);
            let rest: Vec<Run> = cut.iter().filter(|run| run.last() > applied).cloned().collect();
            waiting_to_come = rest.into_iter().peekable();
        }
    }
    if !is_registered {
        host.register("ledger", Box::new(ledger.clone())).unwrap();
    }
    (serialised(&host).unwrap(), applied_ids(&ledger), all)
}

proptest! {
    #[test]
    fn replicas_are_equal_and_every_number_applies_at_most_once(seed in any::<u64>()) {
        let mut rng = Random::new(seed);
        let (log, _) = random_log(&mut rng, 40);
        let (state, ids, all) = random_replica(&mut rng, &log.runs);
        let mut once = ids.clone();
        once.sort_unstable();
        once.dedup();
        prop_assert_eq!(once.len(), ids.len(), "a number was applied twice");
        for _ in 0..3 {
            let (other, other_ids, _) = random_replica(&mut rng, &log.runs);
            prop_assert_eq!(&other, &state);
            prop_assert_eq!(&other_ids, &ids);
        }
        // All copies of a command get the same reply.
        let mut replies = std::collections::BTreeMap::new();
        for (id, index, outcome) in all.iter().flat_map(|applied| &applied.outcomes) {
            if let CommandOutcome::Applied(reply) = outcome {
                let first = replies.entry(*id).or_insert((*index, reply.clone()));
                prop_assert_eq!(&*first, &(*index, reply.clone()));
            }
        }
    }
}
