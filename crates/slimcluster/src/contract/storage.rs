//! The conformance tests for a [`Storage`](crate::Storage). Each function tests one *promise*, a property that this
//! library relies on, and says why it matters. The numbered rules are in `RULES.md`.
//!
//! A *run* is a sequence of log entries. A *batch* is the list of writes in one call. A *baseline* describes the last
//! entry that a snapshot covers. A [`Trial`] has the storage under test, and compares it with a model of its expected
//! contents.
//!
//! A *generation* counts the starts of a node on one storage. The *identity* has the node's id and its *phase*: how far
//! it has come in forming or joining a cluster. `trial.append`, `replace`, `vote` and `enter` (a phase) add to the next
//! batch, and `trial.write` stores it. `trial.fetch` reads entries, checks them, and returns the index after them;
//! `ALL` means no limit in bytes.

use std::sync::atomic::{AtomicU64, Ordering};

use slimcluster_core::base::random::Random;
use slimcluster_core::base::types::{COUNTER_MAX, StoreId};
use slimcluster_core::log::configuration::{Configuration, ConfiguredNode, Standing};
use slimcluster_core::log::snapshots::PIECE_BYTES;
use slimcluster_core::log::storage::{Abandoned, Baseline, KnownPeer, Phase, StorageError, Stored};
use slimcluster_core::{ClusterUuid, Generation, GroupId, Index, LogId, LogTime, NodeId, Nonce, Run, Term};

use super::trial::{ALL, GROUP};
use crate::Durability;

pub use super::trial::Trial;

/// A fault of the medium under a storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// This many writes, syncs, creations, renames and removals succeed, and then all fail. Reads always succeed.
    FailAfter(u64),
    /// All syncs fail.
    FailSyncs,
    /// There is no free space. Space that was reserved before can still be used.
    NoSpace,
}

/// A node believes its storage. A new storage must not contain a vote that the node never gave (rule 22).
pub fn a_new_storage_is_empty(mut trial: Trial) {
    assert_eq!(trial.writer().full(), None);
    // `restart` checks everything else.
    assert!(trial.restart().peers.is_empty());
}

/// A leader reads runs back and sends them to its followers, which check their hashes (rule 36).
pub fn acknowledged_runs_are_read_back(mut trial: Trial) {
    for round in 0..20 {
        trial.append_and_write(&[b"", &[round; 70], b"three"]);
        trial.check_log();
    }
}

/// A batch may hold two votes, or two runs for the same index. The later one counts.
pub fn a_batch_is_executed_in_order(mut trial: Trial) {
    // `vote` takes a term, and the id of the node that got the vote. `replace` takes the first index to replace.
    trial.vote(1, Some(5));
    trial.append(&[b"1", b"2", b"3"]);
    trial.vote(2, None);
    trial.replace(2, &[b"other 2"]);
    trial.append(&[b"other 3", b"other 4"]);
    trial.append(&[b"5", b"6"]);
    trial.replace(5, &[b"other 5"]);
    // Put the last two runs into the same write.
    let replacement = trial.batch.pop().expect("a write with one run");
    trial.batch.last_mut().expect("a write with one run").runs.extend(replacement.runs);
    trial.write();
    trial.check_log();
    trial.restart();
}

/// Entries that a new leader has replaced must never be read again (rule 5).
pub fn a_run_replaces_everything_from_its_first_index_on(mut trial: Trial) {
    // Replace the end of the log from different positions. The replacement is shorter, equally long or longer.
    for (place, commands) in [(2, 1), (4, 3), (5, 9), (1, 1), (9, 1), (9, 4), (3, 7)] {
        let end = trial.expected.log.last().index.0;
        for _ in 0..3 {
            trial.append_and_write(&[b"a", b"bb", b"ccc"]);
        }
        trial.check_log();
        trial.replace(end + place, &vec![&b"other"[..]; commands]);
        trial.write();
        trial.check_log();
        trial.append_and_write(&[b"behind"]);
        trial.check_log();
    }
}

/// The core asks for the entries that one follower lacks, and relies on the first index of the answer.
pub fn a_fetch_keeps_to_its_range(mut trial: Trial) {
    append_ten_entries(&mut trial);
    for first in 1..=10 {
        for last in first..=12 {
            // The log ends at entry 10, so a longer range is cut there.
            assert_eq!(trial.fetch(first, last, ALL), last.min(10) + 1, "the index after {first} to {last}");
        }
    }
}

/// The limit saves memory. The first entry may exceed it, because an empty answer would stop consensus on the node.
pub fn a_fetch_keeps_to_its_bytes_but_returns_an_entry(mut trial: Trial) {
    append_ten_entries(&mut trial);
    let whole: usize = trial.expected.runs.iter().map(Run::encoded_len).sum();
    // Try limits from 0 to a little more than the whole log.
    for bytes_max in (0..whole + 10).step_by(7) {
        for first in 1..=10 {
            // `fetch` checks the limit.
            trial.fetch(first, 10, bytes_max);
        }
    }
    assert_eq!(trial.fetch(1, 10, whole), 11, "the whole log fits exactly");
}

/// A new leader may remove entries before the storage reads them. That is not a failure of the storage.
pub fn a_fetch_of_missing_entries_is_empty(mut trial: Trial) {
    append_ten_entries(&mut trial);
    let reader = trial.reader();
    // Each range begins before or after the log, or ends before it begins.
    let ranges = [(0, 10), (0, 0), (11, 11), (11, 99), (5, 4), (9, 2), (u64::MAX, u64::MAX), (u64::MAX, 0)];
    for (first, last) in ranges {
        let fetched = reader.fetch(GROUP, Index(first), Index(last), ALL).expect("a fetch of missing entries succeeds");
        assert!(fetched.runs.is_empty(), "{first} to {last} returned {:?}", fetched.runs);
    }
    let fetched = reader.fetch(GroupId(GROUP.0 + 1), Index(1), Index(10), ALL);
    assert!(fetched.expect("a fetch of another group succeeds").runs.is_empty());
}

/// One message may hold 4 MiB. A batch holds everything that arrived during the previous sync (rule 35).
pub fn large_runs_are_kept_whole(mut trial: Trial) {
    let large: Vec<u8> = (0..3 << 20).map(|at: u32| (at ^ (at >> 8)) as u8).collect();
    trial.append_and_write(&[b"before"]);
    trial.append_and_write(&[&large]);
    trial.append_and_write(&vec![&b"small"[..]; 20_000]);
    for _ in 0..8 {
        trial.append(&[&large[..1 << 20], b"with it"]);
    }
    trial.write();
    let mut next = 1;
    let end = trial.expected.log.last().index.0;
    while next <= end {
        next = trial.fetch(next, end, 4 << 20);
    }
}

/// Entry 1 of a formed cluster is in the identity, not in the log (rule 23).
pub fn the_log_of_a_formed_cluster_starts_at_index_2(mut trial: Trial) {
    // The founders are the first voters. A node first promises to form a cluster with them, and then forms it.
    let founders = configuration(&trial);
    trial.enter(Phase::Promised(founders.clone()));
    trial.write();
    trial.enter(Phase::Formed { uuid: ClusterUuid(0xc0ffee), founders });
    trial.vote(1, Some(7));
    trial.append(&[b"entry 2", b"entry 3"]);
    trial.write();
    assert_eq!(trial.expected.runs[0].first(), Index(2));
    trial.check_log();
    assert_eq!(trial.fetch(1, 3, ALL), 1, "entry 1 is not in the log");
}

/// `prepare` and `idle` run between writes. If `needs_idle` stayed true, the log thread would never sleep (rules 3, 6).
pub fn prepare_and_idle_change_nothing(mut trial: Trial) {
    for round in 0..30 {
        trial.append_and_write(&[&[round; 3000]]);
        let writer = trial.writer();
        writer.prepare().expect("`prepare` succeeds");
        if writer.needs_idle() {
            writer.idle().expect("`idle` succeeds");
        }
        assert!(!writer.needs_idle(), "one call of `idle` must be enough");
        assert_eq!(writer.full(), None);
    }
    trial.check_log();
    trial.restart();
}

/// Reads never wait for a sync, and never see half of a run (rule 5).
pub fn readers_see_acknowledged_runs_at_once(mut trial: Trial) {
    let reader = trial.reader();
    let acknowledged = AtomicU64::new(0);
    std::thread::scope(|scope| {
        let writing = scope.spawn(|| {
            for round in 0..100 {
                trial.append_and_write(&[&[round; 50][..]; 5]);
                acknowledged.fetch_add(5, Ordering::Release);
            }
        });
        // Read the whole log again and again, and once more after the writer has finished.
        let mut is_last = false;
        while !is_last {
            is_last = writing.is_finished();
            let mut next = 1;
            let end = acknowledged.load(Ordering::Acquire);
            while next <= end {
                let fetched =
                    reader.fetch(GROUP, Index(next), Index(end), 2000).expect("a fetch during writes succeeds");
                assert!(!fetched.runs.is_empty(), "entry {next} is missing, and all up to {end} are acknowledged");
                for entry in fetched.runs.iter().flat_map(Run::entries) {
                    // Each round writes five entries, which are filled with the number of that round.
                    assert_eq!((entry.index, entry.payload), (Index(next), &[((next - 1) / 5) as u8; 50][..]));
                    next += 1;
                }
            }
        }
    });
}

/// A state can be larger than the memory that a node has left. So it is written and read in pieces. A state machine may
/// be attached late, when the storage has already deleted the snapshot with its state (rule 40).
pub fn a_snapshot_is_read_back(mut trial: Trial) {
    trial.append_and_write(&[b"1", b"2", b"3", b"4"]);
    let first = vec![5; PIECE_BYTES];
    keep_snapshot(&mut trial, 1, &[&first, b"the rest"]);
    let opened = trial.snapshots().open(Index(1)).expect("a snapshot that was kept can be opened");
    // A storage needs to keep only two snapshots, so it may delete the one that is still open here.
    for index in 2..=4 {
        keep_snapshot(&mut trial, index, &[b""]);
    }
    assert!(opened.read(0).expect("piece 0") == first, "the first piece has changed");
    assert_eq!(opened.read(1).expect("piece 1"), &b"the rest"[..]);
    assert!(opened.read(2).is_err(), "there is no third piece");
    assert_eq!(opened.pieces(), Ok(2));
}

/// Operators see in the status how much space a node takes, and whether it deletes its old entries.
pub fn the_storage_says_what_it_holds(mut trial: Trial) {
    trial.append_and_write(&[&[7; 1000], &[8; 1000]]);
    let Stored { log, snapshot } = trial.writer().stored();
    assert_eq!((log.first, log.last, snapshot), (Index(1), Index(2), None));
    assert!(log.bytes > 2000, "{} bytes for two entries of 1000 bytes", log.bytes);
    keep_snapshot(&mut trial, 1, &[&[9; 5000]]);
    let kept = trial.writer().stored().snapshot.expect("a snapshot was kept");
    assert_eq!(kept.index, Index(1));
    assert!(kept.bytes >= 5000, "{} bytes for a snapshot of 5000 bytes", kept.bytes);
}

/// A state may take seconds to write. When the node stops meanwhile, its thread must end soon.
pub fn a_closed_storage_takes_no_snapshot(trial: Trial) {
    let snapshots = trial.snapshots();
    drop(trial);
    assert!(snapshots.write(Index(1), 0, b"a state").is_err(), "the storage is closed");
}

/// The log grows for years. Snapshots cover its oldest entries, but a follower may still need the others (rule 5).
pub fn freeing_the_log_keeps_the_later_entries(mut trial: Trial) {
    let large = vec![7; 1 << 20];
    for _ in 0..8 {
        trial.append_and_write(&[&large]);
    }
    let older = keep_snapshot(&mut trial, 5, &[b"older"]);
    keep_snapshot(&mut trial, 7, &[b"newer"]);
    // Each call frees a part, and returns whether more is left.
    while trial.writer().free_log(&older).expect("the log can be freed") {}
    let fetched = trial.reader().fetch(GROUP, Index(6), Index(8), ALL).expect("the later entries are there");
    assert_eq!(fetched.runs.iter().map(Run::count).sum::<u64>(), 3, "entries 6 to 8 are still needed");
    trial.append_and_write(&[b"the log goes on"]);
    if trial.storage.durability() != Durability::Ephemeral {
        trial.close();
        let recovered = trial.open();
        assert!(recovered.log.base().index <= older.last.index, "it begins after {}", recovered.log.base());
        assert_eq!(recovered.log.last(), trial.expected.log.last());
    }
}

/// A node that was away for long lacks entries that the others have deleted. It continues with a snapshot (rule 5).
pub fn a_log_begins_anew_after_a_snapshot_of_another_node(mut trial: Trial) {
    let is_durable = trial.storage.durability() != Durability::Ephemeral;
    for round in 1..=3 {
        append_ten_entries(&mut trial);
        let index = Index(100 * round);
        let last = LogId::new(Term(round), index);
        // The snapshot is far beyond the end of this log. Its hash (`chain`) and its time are arbitrary.
        let baseline = Baseline { last, chain: round, log_time: LogTime(round), configuration: configuration(&trial) };
        trial.snapshots().write(index, 0, b"the state").expect("a piece can be written");
        trial.writer().keep_snapshot(&baseline).expect("a complete snapshot can be kept");
        trial.begin_after(&baseline);
        if is_durable && round == 2 {
            // The process ends before it writes the new beginning.
            trial.batch.clear();
        } else {
            trial.append_and_write(&[b"the log goes on"]);
            trial.check_log();
        }
        if is_durable {
            assert_eq!(trial.restart().snapshots, [baseline]);
        }
    }
}

/// A log with a hole cannot be recovered. The storage is the last part that can notice it (rules 2, 12).
pub fn a_run_that_leaves_a_hole_stops_the_storage(mut trial: Trial) {
    append_ten_entries(&mut trial);
    // Entry 11 is missing. The run goes into the batch without entering the model.
    let run = trial.expected.run(12, Term(1), &[b"after a hole"]);
    trial.next_write().runs.push(run);
    trial.write_must_fail();
    must_have_stopped(&mut trial);
    trial.restart();
}

/// Random changes find cases that the other tests miss.
pub fn random_changes_agree_with_a_plain_list(mut trial: Trial) {
    let mut random = super::random();
    for _ in 0..500 {
        // Mostly write a batch. Less often, read a random range, run the background work, or restart.
        match random.below(12) {
            0..=6 => {
                for _ in 0..=random.below(4) {
                    add_random_write(&mut trial, &mut random);
                }
                trial.write();
                trial.check_log();
            }
            7 | 8 => {
                let end = trial.expected.log.last().index.0;
                let first = 1 + random.below(end + 1);
                trial.fetch(first, first + random.below(end + 1), random.below(5000) as usize);
            }
            9 => trial.writer().prepare().expect("`prepare` succeeds"),
            10 if trial.writer().needs_idle() => trial.writer().idle().expect("`idle` succeeds"),
            _ if random.chance(1, 5) => drop(trial.restart()),
            _ => {}
        }
    }
}

/// Adds a run to the batch, usually at the end of the log. Sometimes adds a vote, too, or only a vote.
fn add_random_write(trial: &mut Trial, random: &mut Random) {
    if random.chance(1, 4) {
        let term = trial.expected.hard_state.term.0 + random.below(3);
        trial.vote(term, random.chance(1, 2).then_some(9));
        if random.chance(1, 3) {
            return;
        }
    }
    let mut command = || -> Vec<u8> {
        let bytes = if random.chance(1, 20) { random.below(40_000) } else { random.below(200) };
        (0..bytes).map(|_| random.next() as u8).collect()
    };
    let commands = [command(), command(), command(), command(), command()];
    let commands = commands.each_ref().map(Vec::as_slice);
    let commands = &commands[random.below(5) as usize..];
    let end = trial.expected.log.last().index.0;
    if end > 0 && random.chance(1, 5) {
        // Replace mostly entries near the end, as elections do.
        let back_max = if random.chance(1, 4) { end } else { end.min(6) };
        trial.replace(end - random.below(back_max), commands);
    } else {
        trial.append(commands);
    }
}

/// A node that forgot its votes and its log must not return under the same id (rules 7, 20).
pub fn every_open_of_an_ephemeral_storage_is_a_new_node(mut trial: Trial) {
    append_ten_entries(&mut trial);
    trial.vote(9, Some(1));
    trial.write();
    trial.options.node = NodeId(0xb0b);
    // `restart` expects an empty storage with the new id.
    trial.restart();
}

/// The generation counts the starts of a node. Two starts with the same number look like clones (rules 21, 31).
pub fn every_open_raises_the_generation(mut trial: Trial) {
    for _ in 0..5 {
        // `restart` checks the generation.
        trial.restart();
        trial.restart();
        trial.append_and_write(&[b"a"]);
    }
}

/// A voter that returns with another node id or store id may no longer vote (rule 22).
pub fn the_identity_of_the_first_open_stays(mut trial: Trial) {
    trial.append_and_write(&[b"a"]);
    trial.options.node = NodeId(0xb0b);
    trial.options.store = StoreId(0xb0b);
    trial.restart();
}

/// An operator who names the directory of another cluster must not lose that data (architecture invariant 10).
pub fn another_cluster_id_is_refused(mut trial: Trial) {
    trial.append_and_write(&[b"a"]);
    trial.close();
    let own = std::mem::replace(&mut trial.options.cluster_id, "another".to_owned());
    let error = trial.storage.open(&trial.options).err().expect("another cluster id is refused");
    assert!(!error.to_string().is_empty(), "the error must say what is wrong");
    trial.options.cluster_id = own;
    trial.restart();
}

/// Two processes with one identity would vote twice (rule 21).
pub fn a_storage_has_one_holder_at_a_time(mut trial: Trial) {
    trial.append_and_write(&[b"a"]);
    assert!(trial.storage.open(&trial.options).is_err(), "the storage was opened twice");
    trial.append_and_write(&[b"b"]);
    trial.check_log();
    // An open reader must not lock the storage.
    let _reader = trial.reader();
    trial.restart();
}

/// A node that forgot its vote could vote twice in one term (rule 4).
pub fn term_and_vote_survive(mut trial: Trial) {
    // The values include the highest node id, and terms near `COUNTER_MAX`, the highest that a message may have.
    for (term, vote) in [(1, Some(7)), (2, None), (3, Some(u128::MAX)), (3, Some(u128::MAX)), (COUNTER_MAX - 2, None)] {
        trial.vote(term, vote);
        trial.write();
        trial.restart();
    }
    // The last vote of a batch counts.
    trial.vote(COUNTER_MAX - 1, Some(1));
    trial.append(&[b"a"]);
    trial.vote(COUNTER_MAX, Some(2));
    trial.write();
    trial.restart();
    trial.restart();
}

/// A quorum relies on the entries that a follower has acknowledged (rule 1).
pub fn acknowledged_runs_survive(mut trial: Trial) {
    trial.append_and_write(&[b"a"]);
    trial.restart();
    trial.append(&[b"b", b""]);
    trial.append(&[&[7; 5000]]);
    trial.write();
    trial.restart();
    // Replaced entries must not come back.
    trial.replace(2, &[b"other"]);
    trial.write();
    trial.restart();
    trial.append_and_write(&[b"behind it"]);
    trial.restart();
}

/// A node forms its cluster in phases. After a restart, it continues with the same phase, and keeps its promise to the
/// other nodes (rules 22, 24).
pub fn each_phase_of_the_identity_survives(mut trial: Trial) {
    let founders = configuration(&trial);
    trial.enter(Phase::Promised(founders.clone()));
    trial.write();
    trial.restart();
    // The node gives up its promise, and takes a new id.
    trial.expected.identity.abandoned.push(Abandoned { node: trial.options.node, set: vec![NodeId(7)] });
    trial.expected.identity.node = NodeId(0xa11ce002 << 96);
    trial.enter(Phase::Fresh);
    trial.write();
    trial.restart();
    trial.enter(Phase::Formed { uuid: ClusterUuid(5), founders });
    trial.vote(1, Some(7));
    trial.append(&[b"entry 2"]);
    trial.write();
    trial.restart();
}

/// A node may join only the cluster that it met first. It receives the whole log from the leader (rule 25).
pub fn a_joining_node_stays_with_its_cluster(mut trial: Trial) {
    trial.enter(Phase::JoinOnly { uuid: ClusterUuid(u128::MAX) });
    trial.write();
    trial.restart();
    trial.append_and_write(&[b"entry 1"]);
    trial.restart();
}

/// A node starts with the newest runs (the tail) in memory. The next run contains the hash of the log before it.
pub fn the_tail_ends_the_log(mut trial: Trial) {
    // `restart` checks the tail: first of a log that is longer than the tail, then of a short log.
    let large = vec![9; 1 << 20];
    for _ in 0..40 {
        trial.append_and_write(&[&large]);
    }
    trial.restart();
    trial.replace(3, &[b"most of the log is gone"]);
    trial.write();
    trial.restart();
}

/// The state machines of a node that starts continue from its newest snapshot (rule 40).
pub fn the_newest_snapshot_survives(mut trial: Trial) {
    let mut kept = None;
    for index in 1..=5 {
        trial.append_and_write(&[b"entry"]);
        assert_eq!(trial.restart().snapshots.pop(), kept);
        let baseline = keep_snapshot(&mut trial, index, &[b"last piece"]);
        // A snapshot that was begun and not kept does not count.
        trial.snapshots().write(Index(index + 1), 0, b"first piece").expect("a piece can be written");
        kept = Some(baseline);
    }
    assert_eq!(trial.restart().snapshots.pop(), kept);
    trial.snapshots().open(Index(5)).and_then(|snapshot| snapshot.read(0)).expect("it can be read");
}

/// If all nodes restart at the same time, they find each other by their last addresses (architecture invariant 9).
pub fn the_peers_are_remembered(mut trial: Trial) {
    let peers = [(1, "127.0.0.1:5"), (u128::MAX, "[::1]:60001")].map(|(id, address)| KnownPeer {
        id: NodeId(id),
        name: "n".to_owned(),
        address: address.parse().expect("an address"),
        generation: Generation(4),
        nonce: Nonce(u64::MAX),
    });
    for list in [&peers[..], &peers[1..], &[]] {
        trial.writer().remember_peers(list).expect("the peers are kept");
        trial.append_and_write(&[b"meanwhile"]);
        assert_eq!(trial.restart().peers, list);
    }
}

/// Each recovery changes the log a little, and the changes add up (rule 1).
pub fn many_restarts_lose_nothing(mut trial: Trial) {
    for round in 1..=40 {
        trial.vote(round, Some(round.into()));
        trial.write();
        trial.append_and_write(&[&[round as u8; 900], b"x"]);
        if round % 7 == 0 {
            trial.replace(trial.expected.log.last().index.0 - 2, &[b"cut"]);
            trial.write();
        }
        trial.restart();
    }
}

/// A killed process runs no code at its end. So a storage must not keep writes in memory until it is closed (rule 1).
pub fn acknowledged_writes_survive_a_killed_process(new_trial: impl Fn() -> Trial) {
    let mut trial = new_trial();
    for round in 1..=5 {
        trial.vote(round, Some(3));
        trial.append(&[b"a", &[round as u8; 300]]);
        trial.write();
        // Every write fails from now on, so closing the storage saves nothing more, as if the process were killed.
        trial.set_fault(Some(Fault::FailAfter(0)));
        trial.close();
        trial.set_fault(None);
        trial.restart();
    }
}

/// Without its sync, a write is only in the page cache (rule 2).
pub fn a_write_that_cannot_be_synced_fails(new_trial: impl Fn() -> Trial) {
    let changes: [fn(&mut Trial); 3] = [
        |trial| trial.append(&[b"a"]),
        |trial| trial.vote(9, None),
        |trial| trial.enter(Phase::JoinOnly { uuid: ClusterUuid(1) }),
    ];
    for change in changes {
        let mut trial = new_trial();
        trial.append_and_write(&[b"before"]);
        change(&mut trial);
        trial.set_fault(Some(Fault::FailSyncs));
        trial.write_must_fail();
        trial.set_fault(None);
        // A later sync proves nothing about the failed write.
        must_have_stopped(&mut trial);
    }
}

/// After a failed sync, the cache may serve bytes that the medium never received. A second sync would succeed without
/// them (rule 2).
pub fn a_failed_write_stops_the_storage(new_trial: impl Fn() -> Trial) {
    for_each_failure(new_trial, |mut trial| {
        must_have_stopped(&mut trial);
        trial.close();
        // The failed batch may be in the log or not. Everything before it must be there.
        trial.open();
        let fetched = trial.reader().fetch(GROUP, Index(1), Index(1), ALL).expect("the log can be read");
        assert_eq!(fetched.runs, trial.expected.runs);
    });
}

/// If the log ended in a later term than the stored term, the node could vote again in that later term (rule 4).
pub fn term_and_vote_are_written_before_runs(new_trial: impl Fn() -> Trial) {
    for_each_failure(new_trial, |mut trial| {
        trial.close();
        let recovered = trial.open();
        let last = recovered.log.last();
        let term = recovered.hard_state.term;
        assert!(last.index == Index(1) || term >= last.term, "the log ends at {last:?}, but the term is {term}");
    });
}

/// Lets a batch with a vote and a run fail at its first operation, then at its second, and so on until it succeeds.
/// Calls `check` after each failure, when the medium works again.
fn for_each_failure(new_trial: impl Fn() -> Trial, check: impl Fn(Trial)) {
    // A small batch needs fewer than 64 operations, even if it replaces two files.
    for effects in 0..64 {
        let mut trial = new_trial();
        trial.append_and_write(&[b"before"]);
        trial.vote(2, Some(1));
        trial.replace(2, &[b"of a new term"]);
        trial.set_fault(Some(Fault::FailAfter(effects)));
        let result = trial.try_write();
        trial.set_fault(None);
        match result {
            Ok(()) => return assert!(effects > 0, "a write succeeded on a medium that does nothing"),
            Err(StorageError::Failed(_)) => check(trial),
            Err(other) => panic!("`Failed` was expected, not {other:?}: there is enough space"),
        }
    }
    panic!("a small batch must succeed at last");
}

/// A disk can get free space again. Until then, the node refuses commands, but still votes and serves reads (rule 6).
pub fn a_full_medium_is_not_a_failure(new_trial: impl Fn() -> Trial) {
    let mut trial = new_trial();
    trial.append_and_write(&[b"while there is space"]);
    trial.set_fault(Some(Fault::NoSpace));
    let command = vec![5; 256 << 10];
    // A storage may have reserved some space in advance, but not 250 MiB.
    let refused = (0..1000).find_map(|_| {
        trial.append(&[&command]);
        trial.try_write().err()
    });
    assert!(matches!(refused, Some(StorageError::Full(_))), "`Full` was expected, not {refused:?}");
    assert!(trial.writer().full().is_some_and(|why| !why.is_empty()), "`full` must say why there is no room");
    trial.check_log();
    trial.append(&[&command]);
    let refused = trial.try_write();
    assert!(matches!(refused, Err(StorageError::Full(_))), "`Full` was expected again, not {refused:?}");
    trial.check_log();
    // A vote must still fit, although the medium is full.
    trial.vote(50, Some(1));
    trial.write();

    trial.set_fault(None);
    // A storage prepares little in each call, so that no commit waits long.
    for _ in 0..1000 {
        if trial.writer().full().is_some() {
            trial.writer().prepare().expect("`prepare` succeeds when there is space again");
        }
    }
    assert_eq!(trial.writer().full(), None);
    trial.append_and_write(&[&command]);
    trial.restart();
}

/// Checks that the storage refuses all further writes, as it must after a failure.
fn must_have_stopped(trial: &mut Trial) {
    trial.append(&[b"too late"]);
    trial.write_must_fail();
    trial.vote(999, None);
    trial.write_must_fail();
}

fn append_ten_entries(trial: &mut Trial) {
    // Four runs of 1, 2, 3 and 4 entries.
    let commands: [&[u8]; 4] = [&[1; 100], b"", &[3; 30], b"four"];
    for count in 1..=4 {
        trial.append_and_write(&commands[..count]);
    }
}

/// Writes and keeps a snapshot of the state after the entry at `index`.
fn keep_snapshot(trial: &mut Trial, index: u64, pieces: &[&[u8]]) -> Baseline {
    for (number, piece) in (0..).zip(pieces) {
        trial.snapshots().write(Index(index), number, piece).expect("a piece can be written");
    }
    let term = trial.expected.log.term_at(Index(index)).expect("the entry exists");
    let last = LogId::new(term, Index(index));
    let configuration = configuration(trial);
    // The hash of the log up to and including that entry.
    let chain = trial.expected.runs.iter().find_map(|run| run.chain_at(last.index)).expect("the entry exists");
    let baseline = Baseline { last, chain, log_time: LogTime(index), configuration };
    trial.writer().keep_snapshot(&baseline).expect("a complete snapshot can be kept");
    baseline
}

fn configuration(trial: &Trial) -> Configuration {
    let durability = trial.storage.durability();
    let voter = |id, name: &str| ConfiguredNode { id, name: name.to_owned(), durability, standing: Standing::Voter };
    let voters = vec![voter(trial.options.node, "a"), voter(NodeId(7), "b")];
    Configuration::new(voters).expect("a valid configuration")
}
