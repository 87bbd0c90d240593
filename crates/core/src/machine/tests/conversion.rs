//! Logs that release 0.1.0 began.

use super::*;
use crate::log::format::LogFormat;

/// Keeps each number with the version under which it was applied. Postcard and MessagePack both write a small number as
/// one byte, but with another meaning: 2 is 1 in Postcard.
#[derive(Default, Serialize, Deserialize)]
struct Numbers(Vec<(i64, u32)>);

impl StateMachine for Numbers {
    type Command = i64;
    type Reply = ();
    const VERSION: u32 = 2;

    fn apply(&mut self, cx: &ApplyContext, number: i64) {
        self.0.push((number, cx.version()));
    }
}

impl Log {
    /// A machine entry as 0.1.0 wrote it.
    fn name_without_node(&mut self, name: &str) -> u64 {
        self.single(RunKind::Machine, [&[0x0a, name.len() as u8], name.as_bytes()].concat().into())
    }

    fn announce_numbers(&mut self, format: Option<u32>) -> u64 {
        let readable = Some(ReadableCommands::of::<i64>(Numbers::VERSION));
        self.single(
            RunKind::Machine,
            MachineEntry { name: "numbers".to_owned(), node: OWNER, readable, format }.encode(),
        )
    }

    fn number(&mut self, machine: u64, session: u64, byte: u8) {
        self.command(self.header(RunKind::Command, machine, 1), session, self.next, &[byte]);
    }
}

fn start(store: &Arc<MemorySnapshots>) -> (Host, Typed<Numbers>) {
    let (mut host, numbers) = (founded(Arc::clone(store)), Typed::new());
    host.register("numbers", Box::new(numbers.clone())).unwrap();
    (host, numbers)
}

/// Applies the whole log, and writes the snapshots that become due. Returns their indices.
fn work_off(host: &mut Host, runs: &[Run]) -> Vec<Index> {
    host.apply(runs.to_vec());
    let mut snapshots = Vec::new();
    while let Some(applied) = host.step(ALL) {
        assert_eq!(applied.waiting, None);
        if let Some(snapshot) = host.begin_snapshot() {
            snapshots.push(host.end_snapshot(snapshot.write()).unwrap().unwrap().last.index);
        }
    }
    snapshots
}

/// Release 0.1.1 was tried on the data in between, and announced its build before the operator went back.
fn log_of_three_builds() -> (Log, Index) {
    let mut log = Log::new();
    let machine = log.name_without_node("numbers");
    let session = log.open(OWNER, 1);
    log.number(machine, session, 2);
    log.announce_numbers(None);
    log.name_without_node("numbers");
    log.number(machine, session, 4);
    log.announce_numbers(None);
    log.number(machine, session, 6);
    let converted = log.announce_numbers(Some(2));
    log.number(machine, session, 6);
    log.announce_numbers(Some(2));
    log.number(machine, session, 8);
    (log, Index(converted))
}

#[test]
fn commands_are_postcard_up_to_the_conversion_which_is_followed_by_a_snapshot() {
    let (log, converted) = log_of_three_builds();
    let (mut host, numbers) = start(&Arc::default());
    assert_eq!(work_off(&mut host, &log.runs), [converted]);
    assert_eq!(numbers.read(|numbers| numbers.0.clone()).unwrap(), [(1, 1), (2, 1), (3, 1), (6, 2), (8, 2)]);
}

#[test]
fn a_restart_from_a_snapshot_at_any_entry_ends_with_the_same_state() {
    let (log, converted) = log_of_three_builds();
    let (mut whole, _) = start(&Arc::default());
    work_off(&mut whole, &log.runs);
    for (count, run) in (1..).zip(&log.runs) {
        let (mut before, _) = start(&Arc::default());
        work_off(&mut before, &log.runs[..count]);
        let store = Arc::default();
        let (mut after, _) = start(&store);
        restore(&mut after, &store, run.last(), &serialised(&before).unwrap()).unwrap();
        assert_eq!(version_of_snapshot(&store.open(run.last()).unwrap().read(0).unwrap()), Some(2));
        let format = if run.last() < converted { LogFormat::Postcard } else { LogFormat::Converted { at: converted } };
        assert_eq!(after.step(ALL).unwrap().format, format);
        work_off(&mut after, &log.runs[count..]);
        assert_eq!(serialised(&after), serialised(&whole), "after entry {}", run.last());
    }
}

#[test]
fn a_node_gets_no_machine_id_before_it_has_converted_the_log() {
    let mut log = Log::new();
    log.announce_numbers(None);
    log.name_without_node("numbers");
    log.announce_numbers(None);
    let (mut host, _) = start(&Arc::default());
    host.apply(log.runs);
    let applied = host.step(ALL).unwrap();
    assert_eq!(applied.machines, []);
    assert!(matches!(applied.unannounced.as_deref(), Some([MachineEntry { format: Some(2), .. }])));
}

#[test]
fn json_of_the_first_release_may_have_unknown_fields() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Add {
        by: u8,
    }
    assert_eq!(encoding::codec::decode_release_0_1_0(CODEC_JSON, br#"{"by":1,"note":""}"#), Ok(Add { by: 1 }));
}

#[test]
fn an_entry_or_a_snapshot_of_a_later_format_halts_with_both_versions() {
    let mut log = Log::new();
    log.announce_numbers(None);
    let store = Arc::default();
    let (mut host, _) = start(&store);
    work_off(&mut host, &log.runs);
    let mut state = serialised(&host).unwrap().to_vec();
    assert_eq!(state[4..6], [0x08, 1], "a cluster that 0.1.0 did not begin keeps version 1");
    state[5] = 11;

    log.announce_numbers(Some(11));
    host.apply(log.runs);
    let Some(Waiting::Halted(reason)) = host.step(ALL).unwrap().waiting else { panic!("the entry is applied") };
    for reason in [reason, restore(&mut host, &store, Index(2), &state).unwrap_err().to_string()] {
        assert!(reason.contains("format version 11, and this build reads versions up to 10: start"), "{reason}");
    }
}

#[test]
fn json_of_the_first_release_may_have_any_key_that_json_can_write() {
    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(from = "f64", into = "f64")]
    struct Price(i64);
    impl From<f64> for Price {
        fn from(price: f64) -> Self {
            Price((price * 100.0) as i64)
        }
    }
    impl From<Price> for f64 {
        fn from(price: Price) -> Self {
            price.0 as f64 / 100.0
        }
    }
    let orders = std::collections::BTreeMap::from([(Price(150), 7u8)]);
    let written = serde_json::to_vec(&orders).unwrap();
    assert_eq!(serde_json::from_slice(&written).ok().as_ref(), Some(&orders), "as 0.1.0 read it");
    assert_eq!(encoding::codec::decode_release_0_1_0(CODEC_JSON, &written), Ok(orders));
}

#[test]
fn a_snapshot_that_began_before_the_conversion_does_not_replace_the_one_after_it() {
    let mut log = Log::new();
    log.name_without_node("numbers");
    let (mut host, _) = start(&Arc::default());
    work_off(&mut host, &log.runs);
    host.demand_snapshot(None);
    let earlier = host.begin_snapshot().unwrap();
    assert!(earlier.is_frozen(), "apply continues while it is written");

    let converted = log.announce_numbers(Some(2));
    assert_eq!(work_off(&mut host, &log.runs), []);
    host.end_snapshot(earlier.write()).unwrap().unwrap();
    let later = host.begin_snapshot().expect("a restart would read the Postcard commands again");
    assert_eq!(host.end_snapshot(later.write()).unwrap().unwrap().last.index, Index(converted));
    log.pass(1);
    assert_eq!(work_off(&mut host, &log.runs), []);
}
