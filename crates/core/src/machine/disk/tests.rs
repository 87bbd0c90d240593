//! Tests of the cases that the simulator does not reach: other builds, backups, differences, events and panics.

mod rig;
mod transfers;

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::rig::*;
use super::*;
use crate::log::format::{self, FORMAT_DISK, FORMAT_ENGINE_FREE, FORMAT_FENCED, FORMAT_FIRST};
use crate::log::snapshots::SnapshotStore as _;
use crate::machine::format_raised_by;
use crate::machine::*;
use crate::{Index, Instant, NodeId};

const OTHER: NodeId = NodeId(2);
const SECOND: Duration = Duration::from_secs(1);
const BOTH: &[&str] = &["\u{1}pages", "sql"];
const PAGES: &[u8] = b"\x81\xa6\x01pages\x07";
const SQL: &[u8] = b"\x81\xa3sql\x07";

#[derive(Default, Serialize, Deserialize)]
struct InMemory;

impl StateMachine for InMemory {
    type Command = u8;
    type Reply = ();

    fn apply(&mut self, _: &ApplyContext, _: u8) {}
}

fn outcome(rig: &mut Rig, codec: u8) -> CommandOutcome {
    let mut applied = rig.submit(codec, 7);
    assert_eq!(applied.waiting, None);
    applied.outcomes.pop().unwrap().2
}

fn halt(applied: Applied) -> String {
    match applied.waiting {
        Some(Waiting::Halted(reason)) => reason,
        other => panic!("{other:?}"),
    }
}

#[test]
fn commands_are_refused_while_the_nodes_have_two_engines() {
    let mut rig = Rig::new();
    rig.announce(OWNER, on_disk("3.40"));
    rig.announce(OTHER, on_disk("3.50"));
    assert_eq!(outcome(&mut rig, CODEC_DISK), CommandOutcome::Unreadable(vec![OWNER]));
    rig.announce(OWNER, on_disk("3.50"));
    assert!(matches!(outcome(&mut rig, CODEC_DISK), CommandOutcome::Applied(reply) if is_deferred(&reply)));
}

#[test]
fn an_engine_free_command_passes_two_engines_only_if_all_nodes_list_it() {
    for (other, bytes, unable) in [
        (with_variants("3.50", BOTH), PAGES, None),
        (with_variants("3.50", BOTH), SQL, Some(OWNER)),
        (with_variants("3.50", &["sql"]), PAGES, Some(OTHER)),
        // Beside a build that lists no variant, the answer must be that of release 0.1.2.
        (on_disk("3.50"), PAGES, Some(OWNER)),
        (on_disk("3.40"), PAGES, None),
    ] {
        let mut rig = Rig::new();
        rig.announce(OWNER, with_variants("3.40", BOTH));
        rig.announce(OTHER, other.clone());
        let applied = CommandOutcome::Applied([CODEC_DISK][..].into());
        let expected = unable.map_or(applied, |node| CommandOutcome::Unreadable(vec![node]));
        assert_eq!(rig.submit_bytes(CODEC_DISK, bytes).outcomes[0].2, expected, "{other:?}");
    }
}

#[test]
fn an_engine_free_command_raises_the_log_to_version_5_also_within_a_fence() {
    for (bytes, version) in [(PAGES, FORMAT_ENGINE_FREE), (SQL, FORMAT_DISK), (b"\xa5\x01text", FORMAT_DISK)] {
        let fenced = [&fenced_prefix(CODEC_DISK, b"lock").unwrap(), bytes].concat();
        assert_eq!(format_raised_by(&command(Index(4), CODEC_DISK, bytes)), Some(version));
        assert_eq!(format_raised_by(&command(Index(4), CODEC_FENCED, &fenced)), Some(version));
    }
    assert_eq!(format_raised_by(&command(Index(4), CODEC_MESSAGE_PACK, PAGES)), None);
}

#[test]
fn a_snapshot_has_version_5_from_the_first_admitted_engine_free_command_on() {
    let mut rig = Rig::new();
    rig.announce(OWNER, with_variants("3.40", BOTH));
    let mut version_after = |other, bytes| {
        rig.announce(OTHER, with_variants("3.40", other));
        assert_eq!(rig.submit_bytes(CODEC_DISK, bytes).format, format::LogFormat::MessagePack);
        let baseline = rig.snapshot();
        let snapshot = rig.snapshots.open(baseline.last.index).unwrap();
        rig.host.restore(baseline).unwrap();
        version_of_snapshot(&snapshot.read(0).unwrap()).unwrap()
    };
    assert_eq!(version_after(BOTH, SQL), FORMAT_DISK);
    assert_eq!(version_after(&["sql"], PAGES), FORMAT_DISK);
    assert_eq!(version_after(BOTH, PAGES), FORMAT_ENGINE_FREE);
    assert_eq!(version_after(BOTH, SQL), FORMAT_ENGINE_FREE);
}

#[test]
fn the_node_learns_when_the_trouble_of_a_replica_begins_and_ends() {
    for (error, later) in [(DiskError::Full(String::new()), Some(false)), (DiskError::Damaged(String::new()), None)] {
        let mut rig = Rig::new();
        rig.work();
        rig.files().error = Some(error);
        assert!(!rig.submit(CODEC_DISK, 7).has_disk_trouble);
        for expected in [Some(true), later, None] {
            let wakes_host = rig.replica.step(rig.now).is_some_and(|step| step.concerns_host);
            assert_eq!(wakes_host, expected.is_some());
            assert_eq!(rig.host.step(ALL).map(|applied| applied.has_disk_trouble), expected);
            rig.now += 5 * SECOND;
        }
    }
}

#[test]
fn a_failure_from_before_the_registration_counts() {
    let backlog = Arc::new(Backlog::new(1, Box::new(|| ())));
    backlog.lock().set_failure("broken".to_owned());
    let backlogs = Backlogs::default();
    backlogs.add("sql", backlog).unwrap();
    assert_eq!(backlogs.failure().as_deref(), Some("machine \"sql\": broken"));
}

#[test]
fn any_engine_fits_into_an_announcement() {
    let (long, longer) = (on_disk(&"x".repeat(255)), on_disk(&"x".repeat(256)));
    assert!(long.is_allowed() && longer.is_allowed() && long != longer);
    let many = ReadableCommands { variants: (0..1_000).map(|n| n.to_string()).collect(), ..in_memory() };
    assert!(Deferred::new(Rig::new().backlog, many, "3.40").readable().is_allowed());
}

#[test]
fn commands_are_refused_while_one_node_keeps_the_machine_in_memory() {
    let mut rig = Rig::new();
    rig.announce(OTHER, in_memory());
    assert_eq!(outcome(&mut rig, CODEC_DISK), CommandOutcome::Unreadable(vec![OTHER]));
    assert_eq!(outcome(&mut rig, CODEC_MESSAGE_PACK), CommandOutcome::Unreadable(vec![OWNER]));
}

#[test]
fn a_machine_on_disk_refuses_the_log_and_the_snapshot_of_one_in_memory() {
    let mut rig = Rig::new();
    rig.announce(OWNER, in_memory());
    assert!(halt(rig.submit(CODEC_MESSAGE_PACK, 7)).contains("this build keeps it on disk"));

    let mut old = Rig::unregistered(Arc::default());
    old.host.register(NAME, Box::new(Typed::<InMemory>::new())).unwrap();
    old.announce(OWNER, in_memory());
    old.submit(CODEC_MESSAGE_PACK, 7);
    let (baseline, mut new) = (old.snapshot(), Rig::unregistered(old.snapshots));
    new.host.restore(baseline).unwrap();
    assert!(matches!(new.register(), Err(MachineError::OtherKind { is_on_disk: true })));
}

#[test]
fn a_machine_in_memory_refuses_the_snapshot_of_one_on_disk() {
    let mut old = Rig::new();
    old.add(&[1]);
    let baseline = old.snapshot();
    for registers_first in [false, true] {
        let mut host = Rig::unregistered(Arc::clone(&old.snapshots)).host;
        let register = |host: &mut Host| host.register(NAME, Box::new(Typed::<InMemory>::new()));
        let result = match registers_first {
            true => register(&mut host).and_then(|()| host.restore(baseline.clone())),
            false => host.restore(baseline.clone()).and_then(|()| register(&mut host)),
        };
        assert!(matches!(result, Err(MachineError::OtherKind { is_on_disk: false })), "{result:?}");
    }
}

#[test]
fn a_snapshot_has_version_4_from_the_first_command_on() {
    let mut rig = Rig::new();
    let snapshot = |rig: &mut Rig| {
        let index = rig.snapshot().last.index;
        let snapshot = rig.snapshots.open(index).unwrap();
        (version_of_snapshot(&snapshot.read(0).unwrap()), last_commands_on_disk(snapshot).unwrap())
    };
    rig.host.step(ALL);
    assert_eq!(snapshot(&mut rig), (Some(FORMAT_FIRST), Vec::new()));
    rig.add(&[1, 2]);
    assert_eq!(snapshot(&mut rig), (Some(FORMAT_DISK), vec![(NAME.to_owned(), id(5))]));
}

#[test]
fn a_command_raises_the_log_to_version_4_also_within_a_fence() {
    let fenced = |codec| command(Index(4), CODEC_FENCED, &fenced_prefix(codec, b"lock").unwrap());
    assert_eq!(format_raised_by(&command(Index(4), CODEC_DISK, &[1])), Some(FORMAT_DISK));
    assert_eq!(format_raised_by(&fenced(CODEC_DISK)), Some(FORMAT_DISK));
    assert_eq!(format_raised_by(&fenced(CODEC_MESSAGE_PACK)), Some(FORMAT_FENCED));
}

#[test]
fn a_machine_that_is_registered_after_the_restore_needs_the_commands_of_the_snapshot() {
    let mut old = Rig::new();
    old.add(&[1, 2]);
    let baseline = old.snapshot();
    for has_files in [true, false] {
        let mut rig = Rig::unregistered(Arc::clone(&old.snapshots));
        rig.host.restore(baseline.clone()).unwrap();
        assert_eq!(rig.host.step(ALL).unwrap().unannounced, Some(Vec::new()), "the machine may still come");
        rig.files().bookmark = if has_files { old.files().bookmark } else { Bookmark::default() };
        rig.register().unwrap();
        rig.work();
        assert_eq!(rig.backlog.last(), id(5));
        assert_eq!((rig.replica.readable().is_some(), rig.backlog.wanted()), (has_files, (!has_files).then(|| id(5))));
    }
}

#[test]
fn a_backup_gets_the_image_of_its_snapshot_although_later_commands_wait() {
    let mut rig = Rig::new();
    rig.add(&[1, 2]);
    let wish = rig.backlog.cut_at_next_snapshot();
    rig.host.demand_snapshot(None);
    rig.host.begin_snapshot().unwrap();
    rig.add(&[3]);
    rig.work();
    assert_eq!(rig.files().list, [1, 2, 3]);
    assert_eq!((rig.backlog.can_cut_at(id(5)), rig.backlog.can_cut_at(id(6))), (false, true));
    rig.now += 60 * SECOND;
    rig.work();
    let (image, mut bytes) = (rig.backlog.image_at(id(5)).unwrap(), [0; 2]);
    drop(wish);
    rig.backlog.read(&image, 0, &mut bytes).unwrap();
    assert_eq!((image.bytes(), bytes), (2, [1, 2]));

    rig.now += 10 * SECOND;
    rig.work();
    assert!(rig.backlog.image_at(id(5)).is_some(), "the backup still holds it");
    drop(image);
    rig.work();
    assert!(rig.backlog.image_at(id(5)).is_none());
    rig.add(&[4]);
    rig.work();
    assert!(rig.backlog.image_at(id(5)).is_none() && rig.files().list.len() == 4, "a past cut holds nothing back");
}

#[test]
fn a_backup_that_takes_a_later_snapshot_does_not_wait_for_its_own_earlier_image() {
    let mut rig = Rig::new();
    rig.add(&[1, 2]);
    let _wish = rig.backlog.cut_at_next_snapshot();
    rig.host.demand_snapshot(None);
    rig.host.begin_snapshot().unwrap();
    rig.add(&[3]);
    rig.work();
    for _ in 0..3 {
        drop(rig.backlog.image_at(id(6)));
        rig.now += 2 * SECOND;
        rig.work();
    }
    assert_eq!(rig.backlog.image_at(id(6)).map(|image| image.bytes()), Some(3));
}

#[test]
fn a_peer_gets_an_image_that_took_long_to_make() {
    let mut rig = Rig::new();
    rig.add(&[1]);
    rig.work();
    let is_served = |rig: &Rig| rig.backlog.serve(|| rig.now, &PieceRequest::default()) != PieceResponse::default();
    assert!(!is_served(&rig));
    rig.replica.step(rig.now).unwrap();
    rig.now += 60 * SECOND;
    rig.work();
    assert!(is_served(&rig));
}

#[test]
fn both_nodes_find_a_difference_although_one_is_behind() {
    for bias in [0, 1] {
        let (mut ahead, mut behind) = (Rig::new(), Rig::new());
        behind.files().bias = bias;
        let (mut of_ahead, mut of_behind, now) = (Comparison::default(), Comparison::default(), Instant::ZERO);
        ahead.add(&[1]);
        for _ in 0..2 {
            for rig in [&mut ahead, &mut behind] {
                rig.add(&[1]);
                rig.work();
            }
            of_ahead.on_bookmark(now, &ahead.backlog, OTHER, behind.replica.readable().unwrap());
            of_behind.on_bookmark(now, &behind.backlog, OTHER, ahead.replica.readable().unwrap());
        }
        for mut comparison in [of_ahead, of_behind] {
            assert_eq!((comparison.peers(now, bias == 0), comparison.peers(now, bias > 0)), (vec![OTHER], vec![]));
            assert_eq!(comparison.peers(now + 10 * SECOND, bias == 0), [], "a silent peer is forgotten");
        }
    }
}

#[test]
fn a_peer_counts_as_equal_only_when_it_has_reached_the_difference() {
    let bookmarks = |rig: &mut Rig, biases: [_; 3]| {
        biases.map(|bias| {
            rig.files().bias = bias;
            rig.add(&[1]);
            rig.work();
            rig.replica.readable().unwrap()
        })
    };
    let (mut rig, mut comparison, slow) = (Rig::new(), Comparison::default(), NodeId(3));
    let (own, other) = (bookmarks(&mut rig, [0, 0, 0]), bookmarks(&mut Rig::new(), [0, 1, 0]));
    let mut equals_after = |from, bookmark| {
        comparison.on_bookmark(Instant::ZERO, &rig.backlog, from, bookmark);
        comparison.peers(Instant::ZERO, true)
    };
    assert_eq!(equals_after(slow, own[0]), [slow]);
    assert_eq!(equals_after(OTHER, other[1]), [], "the slow peer may still go either way");
    assert_eq!(equals_after(slow, own[1]), [slow]);
    assert_eq!(equals_after(OTHER, other[2]), [slow], "it need not keep up with further commands");
    assert_eq!(equals_after(OTHER, own[2]), [OTHER, slow], "a repair ends the difference");
}

#[test]
fn a_rewind_changes_no_reply_no_event_and_no_digest() {
    let [plain, rewound] = [false, true].map(|rewinds| {
        let mut rig = Rig::new();
        rig.files().rewinds = rewinds;
        rig.add(&[1, 2]);
        let (answers, list) = (rig.work(), rig.files().list.clone());
        (answers, list, rig.events(), rig.replica.readable())
    });
    assert_eq!((plain.0.len(), &plain), (2, &rewound));
}

#[test]
fn replies_and_events_come_only_after_the_batch_is_stored() {
    let mut rig = Rig::new();
    rig.files().error = Some(DiskError::Full("no space".to_owned()));
    rig.add(&[1, 2]);
    assert_eq!((rig.work(), rig.events()), (vec![], vec![]));
    assert!(matches!(rig.replica.trouble(), Some(Trouble::Full(_))) && rig.replica.readable().is_some());
    rig.now = rig.replica.poll_timeout();
    assert_eq!((rig.work().len(), rig.events(), rig.replica.trouble()), (2, vec![1, 2], None));
}

#[test]
fn a_panic_is_no_reply_and_halts_the_host() {
    let mut rig = Rig::new();
    rig.files().panics = true;
    rig.add(&[1]);
    assert_eq!(rig.work(), []);
    assert!(matches!(rig.replica.trouble(), Some(Trouble::Failed(_))));
    assert_eq!((rig.replica.readable(), rig.backlog.wanted()), (None, None));
    assert!(halt(rig.host.step(ALL).unwrap()).contains("told to"));
}

#[test]
fn commands_are_applied_although_each_upkeep_takes_longer_than_its_pause() {
    let mut rig = Rig::new();
    rig.add(&[1]);
    for step in 0..3 {
        rig.replica.step(Instant::ZERO + 2 * step * SECOND);
    }
    assert_eq!(rig.files().list, [1]);
}

#[test]
fn a_restore_during_a_step_leaves_no_gap_in_the_state() {
    let mut rig = Rig::new();
    // The replica drops an unused image after it has looked at the backlog, and before it takes commands.
    let backlog = Arc::downgrade(&rig.backlog);
    rig.files().on_drop = Some(Box::new(move || backlog.upgrade().unwrap().lock().last_in_snapshot = id(3)));
    rig.backlog.serve(|| rig.now, &PieceRequest::default());
    rig.work();
    rig.now += Duration::from_millis(2_500);
    rig.work();
    rig.add(&[1]);
    rig.now += Duration::from_millis(500);
    assert_eq!(rig.work(), []);
    rig.work();
    assert_eq!((rig.files().list.len(), rig.backlog.wanted()), (0, Some(id(3))));
}

#[test]
fn an_image_that_is_not_needed_leaves_a_report_of_damage_in_force() {
    let mut rig = Rig::new();
    rig.add(&[1]);
    rig.work();
    rig.backlog.lock().received_image = Some(id(4));
    rig.backlog.report_damage("a wrong checksum".to_owned());
    rig.work();
    assert_eq!((rig.replica.readable(), rig.backlog.wanted()), (None, Some(id(4))));
}

/// A node that counted as fit every other second would take the leadership, and pass it on.
#[test]
fn the_trouble_lasts_while_the_upkeep_lacks_room() {
    let mut rig = Rig::new();
    rig.work();
    rig.files().upkeep_error = Some(DiskError::Full(String::new()));
    let troubles = [(); 4].map(|()| {
        rig.now += SECOND;
        rig.work();
        rig.backlog.lock().has_trouble
    });
    assert_eq!(troubles, [true; 4]);
}
