//! Tests of what can happen in the middle of a run, whose commands a machine gets in one call.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

const MACHINE: u64 = 2;
const OWN: u64 = 3;
const FIRST: u64 = 4;

/// A log with one run from [`FIRST`] on. A block is its first number and its commands.
fn log_of(blocks: &[(u64, &[Bytes])]) -> Log {
    let mut log = Log::new();
    assert_eq!((log.name("ledger"), log.open(OWNER, 1)), (MACHINE, OWN));
    add_run(&mut log, MACHINE, blocks.iter().map(|&(number, commands)| (number, 1, commands)));
    log
}

fn add_run<'a>(log: &mut Log, machine: u64, blocks: impl Iterator<Item = (u64, u64, &'a [Bytes])> + Clone) {
    let commands = blocks.clone().flat_map(|(.., commands)| commands).map(|command| &command[..]);
    let blocks = blocks.map(|(first_number, acked_below, commands)| Block {
        session: SessionId(OWN),
        first_number,
        count: commands.len() as u32,
        acked_below,
    });
    let run = Run::commands(log.header(RunKind::Command, machine, 1), blocks.collect(), commands).unwrap();
    log.next += run.count();
    log.runs.push(run);
}

fn note() -> Bytes {
    encoded(&Entry::Note(0))
}

fn newer() -> Bytes {
    MessagePack.encode(&"Newer".to_owned()).unwrap()
}

/// The number and the index of each command with a reply.
fn replied(applied: &Applied) -> Vec<(u64, u64)> {
    let replied = applied.outcomes.iter().filter(|(.., outcome)| matches!(outcome, CommandOutcome::Applied(_)));
    replied.map(|(id, index, _)| (id.number, index.0)).collect()
}

#[test]
fn a_failure_halts_at_its_entry_and_the_commands_before_it_count() {
    for (bad, is_whole) in [(encoded(&Entry::Panic), false), (Bytes::from_static(b"\xc1"), true)] {
        let ledger = Typed::new();
        let mut host = host(&log_of(&[(1, &[note(), note(), bad, note()])]).runs, &ledger);
        let applied = host.step(ALL).unwrap();
        assert_eq!((applied.through, replied(&applied)), (Index(5), vec![(1, 4), (2, 5)]));
        assert!(matches!(applied.waiting, Some(Waiting::Halted(reason)) if reason.starts_with("entry 6 ")));
        let status = |number| host.command_status(CommandId { session: SessionId(OWN), number });
        assert_eq!((status(2), status(3)), (CommandStatus::Applied(Index(5)), CommandStatus::Open));
        assert_eq!(ledger.read(|_| ()).is_ok(), is_whole);
    }
}

#[test]
fn a_block_may_overlap_the_commands_before_it() {
    let ledger = Typed::new();
    let log = log_of(&[(2, &[note(), note()]), (1, &[note(), note(), note(), note()])]);
    let applied = host(&log.runs, &ledger).step(ALL).unwrap();
    assert_eq!(replied(&applied), [(2, 4), (3, 5), (1, 6), (2, 4), (3, 5), (4, 9)]);
    assert_eq!(applied_ids(&ledger), [2, 3, 1, 4].map(|number| (OWN, number)));
}

#[test]
fn an_unreadable_command_is_refused_between_readable_ones_and_stays_refused() {
    let log = log_of(&[(1, &[note(), newer(), note(), newer()]), (4, &[note(), note()])]);
    let applied = host(&log.runs, &Typed::new()).step(ALL).unwrap();
    assert_eq!(replied(&applied), [(1, 4), (3, 6), (5, 9)]);
    assert_eq!(outcome(&applied, OWN, 4), [&CommandOutcome::Unreadable(vec![OWNER]), &CommandOutcome::Evicted]);
}

#[test]
fn a_run_waits_for_its_machine_at_the_first_command_that_needs_it() {
    let mut host = founded(Arc::default());
    host.apply(log_of(&[(1, &[newer(), note(), note()])]).runs);
    let applied = host.step(ALL).unwrap();
    assert_eq!((applied.through, applied.waiting), (Index(4), Some(Waiting::Unregistered("ledger".to_owned()))));
    host.register("ledger", Box::new(Typed::<Ledger>::new())).unwrap();
    assert_eq!(replied(&host.step(ALL).unwrap()), [(2, 5), (3, 6)]);
}

#[test]
fn a_slice_ends_within_a_run() {
    let mut host = host(&log_of(&[(1, &vec![note(); 9])]).runs, &Typed::new());
    assert_eq!(host.step(Budget { entries_max: 4, ..ALL }).unwrap().through, Index(5));
    assert_eq!(host.step(Budget { bytes_max: 3 * note().len(), ..ALL }).unwrap().through, Index(8));
    assert_eq!(host.step(Budget { entries_max: 0, bytes_max: 0 }).unwrap().through, Index(9));
}

/// A command adds chores, which are due immediately. Each deadline does one of them.
#[derive(Default, Serialize, Deserialize)]
struct Chores {
    open: u64,
    done_at: Vec<u64>,
}

impl StateMachine for Chores {
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, _: &ApplyContext, more: u64) {
        self.open += more;
    }

    fn deadline(&self, cx: &ApplyContext) -> Option<LogTime> {
        (self.open > 0).then(|| cx.log_time())
    }

    fn on_deadline(&mut self, cx: &ApplyContext) {
        self.open -= 1;
        self.done_at.push(cx.index().0);
    }
}

fn chores(more: u64) -> Bytes {
    MessagePack.encode(&more).unwrap()
}

fn log_with_chores() -> (Log, u64) {
    let mut log = Log::new();
    assert_eq!((log.name("ledger"), log.open(OWNER, 1)), (MACHINE, OWN));
    let machine = log.announce("chores", OWNER, Some(ReadableCommands::of::<u64>(1)));
    (log, machine)
}

#[test]
fn deadlines_pass_between_the_commands_of_any_machine() {
    let (mut log, machine) = log_with_chores();
    add_run(&mut log, machine, [(1, 1, &[0, 2, 0, 0, 0, 3].map(chores)[..])].into_iter());
    add_run(&mut log, MACHINE, [(7, 1, &vec![note(); 5][..])].into_iter());
    let (mut host, chores) = (host(&log.runs, &Typed::new()), Typed::<Chores>::new());
    host.register("chores", Box::new(chores.clone())).unwrap();
    assert_eq!(host.step(ALL).unwrap().through, Index(15));
    assert_eq!(chores.read(|chores| chores.done_at.clone()).unwrap(), [7, 8, 11, 12, 13]);
}

/// Counts the calls of a machine.
struct Counted(Typed<Ledger>, Arc<AtomicUsize>);

impl Machine for Counted {
    fn inline(&self) -> bool {
        false
    }

    fn readable(&self) -> ReadableCommands {
        self.0.readable()
    }

    fn apply(&self, _: &ApplyContext, _: Command<'_>) -> Result<crate::log::storage::Reply, MachineError> {
        unreachable!("the host applies whole runs")
    }

    fn apply_run(&self, commands: &mut ToApply<'_>) -> Result<(), MachineError> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.apply_run(commands)
    }

    fn write_state(&self, out: &mut dyn std::io::Write) -> Result<(), MachineError> {
        self.0.write_state(out)
    }

    fn restore(&self, state: Option<&dyn EncodedState>) -> Result<(), MachineError> {
        self.0.restore(state)
    }
}

#[test]
fn a_run_takes_one_call_despite_copies_and_refusals() {
    let (mut host, calls) = (founded(Arc::default()), Arc::default());
    host.register("ledger", Box::new(Counted(Typed::new(), Arc::clone(&calls)))).unwrap();
    host.apply(log_of(&[(1, &[note(), newer(), note()]), (3, &[note(), note()])]).runs);
    assert_eq!(host.step(ALL).unwrap().through, Index(FIRST + 4));
    assert_eq!(calls.load(Ordering::Relaxed), 1);
}

proptest! {
    #[test]
    fn a_log_gives_the_same_state_and_outcomes_however_it_is_cut(seed in any::<u64>()) {
        let mut rng = Random::new(seed);
        let (mut log, of_chores) = log_with_chores();
        for run in 0..8 {
            let is_chores = rng.chance(1, 3);
            let mut blocks = Vec::new();
            for _ in 0..=rng.below(3) {
                let (number, acked_below, count) = (4 * run + rng.below(9), 3 * run + rng.below(4), 1 + rng.below(6));
                let command = |_| match rng.below(6) {
                    value if is_chores => chores(value.saturating_sub(3)),
                    0 => newer(),
                    value => encoded(&Entry::Note(value)),
                };
                blocks.push((number, acked_below, (0..count).map(command).collect::<Vec<_>>()));
            }
            let blocks = blocks.iter().map(|(number, acked_below, commands)| (*number, *acked_below, &commands[..]));
            add_run(&mut log, if is_chores { of_chores } else { MACHINE }, blocks);
        }
        let replica = |runs: &[Run], budget| {
            let mut host = host(runs, &Typed::new());
            host.register("chores", Box::new(Typed::<Chores>::new())).unwrap();
            // The step after the one that opens the session repeats its outcomes, because the host was restored.
            assert_eq!(host.step(Budget { entries_max: 2, ..ALL }).unwrap().through, Index(OWN));
            let outcomes: Vec<_> = std::iter::from_fn(|| host.step(budget)).flat_map(|step| step.outcomes).collect();
            (serialised(&host).unwrap(), outcomes)
        };
        let alone = log.runs.iter().flat_map(|run| run.entries().filter_map(|one| run.slice(one.index, one.index)));
        let expected = replica(&alone.collect::<Vec<_>>(), ALL);
        for entries_max in [2, 5, usize::MAX] {
            prop_assert_eq!(&replica(&log.runs, Budget { entries_max, ..ALL }), &expected);
        }
    }
}
