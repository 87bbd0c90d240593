//! Tests of the checks on states: samples, the read-back of snapshots, and the human-readable encoding.

use std::net::IpAddr;

use super::*;
use crate::Instant;
use crate::log::format::{FORMAT_COMPACTED, FORMAT_HUMAN_READABLE};
use crate::machine::builds::readable::MARK_RAISED;
use crate::machine::checks::sample::SMALL_BYTES_MAX;

/// Keeps texts. Once it has an address, it needs the human-readable encoding.
#[derive(Default, Serialize, Deserialize)]
struct Hosts<const IS_HUMAN_READABLE: bool>(Vec<Item>);

#[derive(Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Item {
    Text { text: String },
    Address { address: IpAddr },
}

impl<const IS_HUMAN_READABLE: bool> StateMachine for Hosts<IS_HUMAN_READABLE> {
    type Command = String;
    type Reply = ();
    const HUMAN_READABLE: bool = IS_HUMAN_READABLE;

    fn apply(&mut self, _: &ApplyContext, text: String) {
        self.0.push(text.parse().map_or(Item::Text { text }, |address| Item::Address { address }));
    }
}

/// A log with the machine 2 and the session 3, and then these commands at these milliseconds.
fn log_of<S: StateMachine>(commands: impl IntoIterator<Item = (u64, String)>) -> Log {
    let mut log = Log::new();
    let machine = log.announce("hosts", OWNER, Some(Typed::<S>::new().readable()));
    let session = log.open(OWNER, 1);
    for (number, (millis, text)) in (1..).zip(commands) {
        let header = RunHeader { log_time: LogTime(millis * 1_000), ..log.header(RunKind::Command, machine, 1) };
        log.command(header, session, number, &MessagePack.encode(&text).unwrap());
    }
    log
}

fn host_of<S: StateMachine>() -> Host {
    let mut host = founded(Arc::default());
    host.register("hosts", Box::new(Typed::<S>::new())).unwrap();
    host
}

fn at_millis(millis: u64) -> Instant {
    Instant::ZERO + Duration::from_millis(millis)
}

/// Applies `runs` at the time `now`, like the driver. Each sample takes `cost`.
fn sampled(host: &mut Host, now: Instant, runs: &[Run], cost: Duration) -> Vec<Sampled> {
    host.apply(runs.to_vec());
    let mut samples = Vec::new();
    loop {
        let sample = host.begin_sample(now).map(NewSample::finish);
        samples.extend(sample.inspect(|sampled| host.end_sample(sampled, cost)));
        let is_done = host.step(ALL).is_none() && !host.has_stopped_for_sample();
        host.note_time(now);
        if is_done {
            return samples;
        }
    }
}

fn sampling_host() -> Host {
    let mut host = host_of::<Hosts<false>>();
    host.take_samples(1);
    host
}

#[test]
fn nodes_meet_at_the_same_places_whatever_their_samples_cost() {
    let log = log_of::<Hosts<false>>((1..=200).map(|number| (300 * number, number.to_string())));
    let [quick, slow] = [1, 70].map(|cost| {
        let mut host = sampling_host();
        let in_time = |run: &Run| {
            let now = Instant::from_micros(run.header().log_time.0);
            sampled(&mut host, now, std::slice::from_ref(run), Duration::from_millis(cost))
        };
        log.runs.iter().flat_map(in_time).map(|sampled| sampled.sample).collect::<Vec<_>>()
    });
    // The minute has 30 periods of 2 s. A cost of 70 ms needs periods of 8 s.
    assert_eq!((quick.len(), slow.len()), (30, 1 + 7));
    assert!(slow.iter().all(|sample| sample.states.len() == 1 && quick.contains(sample)));
}

#[test]
fn a_replay_takes_few_samples_and_an_idle_host_none() {
    let log = log_of::<Hosts<false>>((1..=200).map(|number| (300 * number, number.to_string())));
    let mut host = sampling_host();
    assert_eq!(sampled(&mut host, at_millis(0), &log.runs, Duration::ZERO).len(), 1);
    assert_eq!((host.applied(), host.sample_timeout()), (Index(log.next - 1), Some(at_millis(2_500))));
    assert!(sampled(&mut host, at_millis(2_499), &[], Duration::ZERO).is_empty());
    let last = sampled(&mut host, at_millis(2_500), &[], Duration::ZERO);
    assert_eq!((last[0].sample.first, host.sample_timeout()), (host.applied(), None));
}

#[test]
fn a_large_state_is_sampled_only_on_request() {
    let log = log_of::<Hosts<false>>((0..5).map(|_| (1, "x".repeat(SMALL_BYTES_MAX / 4))));
    let mut host = sampling_host();
    sampled(&mut host, at_millis(0), &log.runs, Duration::ZERO);
    assert_eq!(sampled(&mut host, at_millis(3_000), &[], Duration::ZERO)[0].sample.states, []);
    assert_eq!(host.request_sample(at_millis(4_000), None), LogTime(5_001_000));
    let requested = sampled(&mut host, at_millis(5_500), &[], Duration::ZERO);
    assert!(requested[0].is_requested && requested[0].sample.states.len() == 1);
}

#[test]
fn a_snapshot_counts_unless_its_read_back_fails() {
    for (text, has_room, counts) in [("text", true, true), ("::1", true, false), ("::1", false, true)] {
        let mut host = host_of::<Hosts<false>>();
        host.apply(log_of::<Hosts<false>>([(1, text.to_owned())]).runs);
        host.step(ALL);
        let mut written = begin_snapshot(&mut host).write();
        let results = Loadability::default().check_snapshot(&mut written, &mut |_, _| has_room);
        assert_eq!(matches!(results[..], [Finding { decision: Decision::KeepUnchecked { .. }, .. }]), !has_room);
        assert_eq!(host.end_snapshot(written).unwrap().is_ok(), counts, "{results:?}");
    }
}

#[test]
fn the_human_readable_encoding_waits_for_the_last_node_of_an_earlier_release() {
    let mut log = log_of::<Hosts<true>>([(0, "::1".to_owned())]);
    let mut host = host_of::<Hosts<true>>();
    host.take_samples(1);
    log.configure(&[OWNER, NodeId(2)]);
    log.announce("hosts", NodeId(2), Some(Typed::<Hosts<false>>::new().readable()));
    let built_in = |codecs: &[u8]| {
        Some(ReadableCommands { version: 1, variants: vec!["KeepSecret".to_owned()], codecs: codecs.to_vec() })
    };
    log.announce(BUILT_IN, OWNER, built_in(&[MARK_RAISED, CODEC_HUMAN_READABLE]));
    log.announce(BUILT_IN, NodeId(2), built_in(&[MARK_RAISED]));
    // The entry that the host asks for, and whether its state can be loaded.
    let follow = |host: &mut Host, log: &Log| {
        host.apply(log.runs.clone());
        let raising = host.step(ALL).unwrap().unannounced.unwrap().into_iter().find(|entry| entry.format.is_some());
        let mut written = begin_snapshot(host).write();
        Loadability::default().check_snapshot(&mut written, &mut |_, _| true);
        (raising, host.end_snapshot(written).unwrap().is_ok())
    };
    assert_eq!(follow(&mut host, &log), (None, false));

    log.announce(BUILT_IN, NodeId(2), built_in(&[MARK_RAISED, CODEC_HUMAN_READABLE]));
    let (Some(raising), false) = follow(&mut host, &log) else { panic!("the log is not raised, or too early") };
    assert_eq!(raising.format, Some(FORMAT_HUMAN_READABLE));
    let raised_at = log.single(RunKind::Machine, raising.encode());
    assert_eq!(follow(&mut host, &log), (None, true));
    assert_eq!(host.changed_at(), Index(raised_at), "digests of the two encodings must not be compared");
}

#[test]
fn the_format_of_a_compaction_waits_for_the_last_node_of_an_earlier_release() {
    let (mut log, mut host) = (log_of::<Hosts<false>>([]), host_of::<Hosts<false>>());
    let present = Typed::<crate::coordination::Coordination>::new().readable();
    let present = ReadableCommands { codecs: vec![MARK_RAISED, CODEC_HUMAN_READABLE], ..present };
    let mut earlier = present.clone();
    earlier.variants.retain(|variant| variant != "Compact");
    log.configure(&[OWNER, NodeId(2)]);
    log.announce("hosts", NodeId(2), Some(Typed::<Hosts<false>>::new().readable()));
    log.announce(BUILT_IN, OWNER, Some(present.clone()));
    for (build, older) in [(earlier, vec![NodeId(2)]), (present, Vec::new())] {
        log.announce(BUILT_IN, NodeId(2), Some(build));
        host.apply(log.runs.clone());
        let builds = host.step(ALL).unwrap().builds.unwrap();
        assert_eq!(builds.without_format(FORMAT_HUMAN_READABLE), []);
        assert_eq!(builds.without_format(FORMAT_COMPACTED), older);
        assert_eq!(builds.raising_entry(OWNER, FORMAT_COMPACTED).is_some(), older.is_empty());
    }
}

#[test]
fn a_read_back_that_runs_out_of_room_is_skipped() {
    let mut host = host_of::<Hosts<false>>();
    host.apply(log_of::<Hosts<false>>([(1, "x".repeat(900_000))]).runs);
    host.step(ALL);
    let mut written = begin_snapshot(&mut host).write();
    let mut answers = [true, true, true, false].into_iter();
    let results = Loadability::default().check_snapshot(&mut written, &mut |_, _| answers.next().unwrap());
    assert!(matches!(results[..], [Finding { decision: Decision::KeepUnchecked { .. }, .. }]), "{results:?}");
    assert!(host.end_snapshot(written).unwrap().is_ok());
}

#[test]
fn samples_share_one_budget_and_encode_only_changed_or_doubted_machines() {
    let mut host = sampling_host();
    let mut log = Log::new();
    let session = log.open(OWNER, 1);
    let mut machine = 0;
    for number in 1..=10 {
        host.register(number.to_string(), Box::new(Typed::<Hosts<false>>::new())).unwrap();
        machine = log.announce(&number.to_string(), OWNER, Some(Typed::<Hosts<false>>::new().readable()));
        let text = MessagePack.encode(&"x".repeat(1_000_000)).unwrap();
        log.command(log.header(RunKind::Command, machine, 1), session, number, &text);
    }
    let mut seconds = 0..;
    // For each sample of the next ten seconds: the encoded states, and all digests.
    let mut counts = |host: &mut Host, log: &Log| {
        let in_second = |second: u64| sampled(host, at_millis(second * 1_000), &log.runs, Duration::ZERO);
        let samples = seconds.by_ref().take(10).flat_map(in_second);
        samples.map(|sampled| (sampled.checks.len(), sampled.sample.states.len())).collect::<Vec<_>>()
    };
    assert_eq!(counts(&mut host, &log), [(4, 4), (4, 8), (2, 10)]);
    log.command(log.header(RunKind::Command, machine, 1), session, 11, &MessagePack.encode(&String::new()).unwrap());
    assert_eq!(counts(&mut host, &log), [(1, 10)]);
    for encoded in [1, 0] {
        host.set_doubts([("3".to_owned(), checks::reproduction::Doubt::Both)].into_iter().collect());
        assert_eq!(counts(&mut host, &log), [(encoded, 10)]);
    }
}
