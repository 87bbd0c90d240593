//! Tests of the replicated state, and of one holder beside it.

use std::time::Duration;

use bytes::Bytes;

use super::command::{Command, Condition, Fence, KeyWrite, Lifetime, LockRequest, Reply};
use super::observer::Observer;
use super::state::Coordination;
use super::{Change, Holder, KeyEvent, LockEvent, Owner, Position};
use crate::machine::{self, ApplyContext, CODEC_MESSAGE_PACK, Codec as _, Machine as _, MessagePack, Typed};
use crate::{CommandId, Generation, GroupId, Index, Instant, LogTime, NodeId, RunHeader, RunKind, SessionId, Term};

const SECOND: Duration = Duration::from_secs(1);
/// The presence of a process with the default `election_timeout_max` of 400 ms.
const LASTS: Duration = Duration::from_secs(6);

fn owner(node: u128, generation: u64) -> Owner {
    Owner { node: NodeId(node), generation: Generation(generation) }
}

/// The state machine, with a log that has one entry for each call.
struct Log {
    machine: Typed<Coordination>,
    last: u64,
    time: LogTime,
    passes_deadlines: bool,
}

impl Default for Log {
    fn default() -> Self {
        Log { machine: Typed::new(), last: 0, time: LogTime(0), passes_deadlines: true }
    }
}

impl Log {
    /// Passes due deadlines first, as the host does.
    fn apply(&mut self, command: Command) -> Reply {
        self.last += 1;
        let header = RunHeader { log_time: self.time, ..RunHeader::unplaced(GroupId(1), RunKind::Command, Term(1)) };
        let id = CommandId { session: SessionId(1), number: self.last };
        let cx = ApplyContext::new(&header, Index(self.last), id, 1);
        let deadline = self.machine.deadline(&cx).unwrap().filter(|_| self.passes_deadlines);
        if deadline.is_some_and(|deadline| deadline <= self.time) {
            self.machine.on_deadline(&cx).unwrap();
        }
        let bytes = MessagePack.encode(&command).unwrap();
        let bytes = self.machine.apply(&cx, machine::Command { codec: CODEC_MESSAGE_PACK, bytes: &bytes }).unwrap();
        machine::decode_reply(&bytes).unwrap()
    }

    fn acquire(&mut self, owner: Owner, waiter: u64, lock: &str, permits: u32, waits: bool) -> Reply {
        let request = LockRequest { lock: lock.to_owned(), permits, waits, is_share: false };
        self.apply(Command::Acquire { owner, lasts: LASTS, waiter, request })
    }

    fn wait(&mut self, time: Duration) {
        self.time = self.time + time;
        self.apply(Command::Release { owner: owner(99, 1), waiter: 0 });
    }

    fn holders(&self, lock: &str) -> Vec<(u128, u64)> {
        let holders = self.machine.read(|state| state.holders(lock)).unwrap();
        holders.iter().map(|held| (held.owner.node.0, held.token.0)).collect()
    }
}

#[test]
fn a_lock_goes_from_one_place_to_the_next_with_rising_tokens() {
    let (mut log, [a, b, c]) = (Log::default(), [1, 2, 3].map(|node| owner(node, 1)));
    assert_eq!(log.acquire(a, 1, "x", 1, true), Reply::Done);
    assert_eq!(log.acquire(b, 1, "x", 1, true), Reply::Done);
    assert_eq!(log.acquire(c, 1, "x", 1, false), Reply::Busy);
    assert_eq!(log.acquire(c, 2, "x", 1, true), Reply::Done);
    assert_eq!(log.holders("x"), [(1, 1)]);
    assert_eq!(log.acquire(a, 1, "x", 1, true), Reply::Done, "a repeated command changes nothing");
    // A waiter that gives up its turn is skipped.
    log.apply(Command::Release { owner: b, waiter: 1 });
    log.apply(Command::Release { owner: a, waiter: 1 });
    assert_eq!(log.holders("x"), [(3, 7)]);
    log.apply(Command::Release { owner: c, waiter: 2 });
    assert_eq!(log.holders("x"), []);
    assert_eq!(log.acquire(c, 3, "x", 1, false), Reply::Done);
}

#[test]
fn a_semaphore_has_as_many_holders_as_permits() {
    let mut log = Log::default();
    for node in 1..=4 {
        log.acquire(owner(node, 1), 1, "x", 3, true);
    }
    assert_eq!(log.holders("x"), [(1, 1), (2, 2), (3, 3)]);
    // A new build has lowered the number, so its waiter waits until only one holder is left.
    log.acquire(owner(5, 1), 1, "x", 2, true);
    for (node, holders) in [(1, 3), (2, 2), (3, 2)] {
        log.apply(Command::Release { owner: owner(node, 1), waiter: 1 });
        assert_eq!(log.holders("x").len(), holders);
    }
}

#[test]
fn a_process_that_is_silent_or_has_restarted_loses_its_places() {
    let (mut log, [a, b, c]) = (Log::default(), [1, 2, 3].map(|node| owner(node, 1)));
    log.acquire(a, 1, "x", 1, true);
    log.acquire(b, 1, "x", 1, true);
    log.acquire(c, 1, "x", 1, true);
    log.wait(5 * SECOND);
    log.apply(Command::Renew { owner: a, lasts: LASTS });
    log.apply(Command::Renew { owner: c, lasts: LASTS });
    log.wait(SECOND);
    assert_eq!(log.holders("x"), [(1, 1)]);
    // The next process of the first node says so. The second waiter has expired.
    log.apply(Command::EndOlder { owner: owner(1, 2) });
    log.wait(Duration::ZERO);
    assert_eq!(log.holders("x"), [(3, 9)]);
    log.wait(LASTS);
    assert_eq!(log.holders("x"), []);
    let empty = Typed::<Coordination>::new().snapshot().unwrap();
    assert_eq!(log.machine.snapshot().unwrap(), empty, "nothing is left");
}

#[test]
fn many_places_leave_step_by_step() {
    let (mut log, [a, b]) = (Log::default(), [1, 2].map(|node| owner(node, 1)));
    for waiter in 0..1_000 {
        log.acquire(a, waiter, &format!("x{waiter}"), 1, true);
    }
    log.wait(LASTS - SECOND);
    log.acquire(b, 1, "x999", 1, true);
    log.wait(SECOND);
    assert_eq!(log.holders("x999"), []);
    assert_eq!(log.acquire(b, 2, "x998", 1, false), Reply::Busy);
    let mut steps = 0;
    while log.holders("x999").is_empty() {
        log.wait(Duration::ZERO);
        steps += 1;
    }
    assert!((10..20).contains(&steps), "{steps}");
}

fn write(key: &str, value: Option<&'static str>) -> KeyWrite {
    let value = value.map(|value| Bytes::from_static(value.as_bytes()));
    KeyWrite { key: key.to_owned(), value, condition: None, lifetime: Lifetime::Unlimited }
}

fn put(key: &str, lifetime: Lifetime) -> KeyWrite {
    KeyWrite { lifetime, ..write(key, Some("v")) }
}

impl Log {
    fn write(&mut self, writes: Vec<KeyWrite>) -> Reply {
        self.apply(Command::Write { writes, fence: None })
    }

    fn keys(&self) -> Vec<String> {
        self.machine.read(|state| state.keys().list("").map(|(key, _)| key.clone()).collect()).unwrap()
    }

    /// The keys of the changes after this position, and whether each one still exists.
    fn changes(&self, after: Position) -> Option<Vec<(String, bool)>> {
        let change = |(_, change): (&Position, &Change)| (change.key.clone(), matches!(change.event, KeyEvent::Put(_)));
        let through = Index(self.last);
        self.machine.read(|state| Some(state.keys().changes(after, through)?.map(change).collect())).unwrap()
    }
}

#[test]
fn a_transaction_changes_all_keys_or_none() {
    let mut log = Log::default();
    assert_eq!(log.write(vec![write("a", Some("1")), write("b", Some("2"))]), Reply::Written(Index(1)));
    let only_if = |condition, write| KeyWrite { condition: Some(condition), ..write };
    let absent = only_if(Condition::Absent, write("b", Some("3")));
    assert_eq!(log.write(vec![write("a", None), absent]), Reply::Conflict("b".to_owned(), Some(Index(1))));
    let missing = only_if(Condition::Revision(Index(1)), write("c", None));
    assert_eq!(log.write(vec![write("a", None), missing]), Reply::Conflict("c".to_owned(), None));
    assert_eq!(log.keys(), ["a", "b"]);
    let unchanged = only_if(Condition::Revision(Index(1)), write("b", None));
    assert_eq!(log.write(vec![write("c", Some("4")), unchanged]), Reply::Written(Index(4)));
    assert_eq!(log.keys(), ["a", "c"]);
    let changes = [("a", true), ("b", true), ("c", true), ("b", false)].map(|(key, is_put)| (key.to_owned(), is_put));
    assert_eq!(log.changes(Position::default()).unwrap(), changes);
    assert_eq!(log.changes(Position { revision: Index(1), number: 1 }).unwrap(), changes[2..]);
}

#[test]
fn keys_end_with_their_time_or_their_process() {
    let (mut log, a) = (Log::default(), owner(1, 1));
    let with_process = Lifetime::Process { owner: a, lasts: LASTS };
    log.write(vec![put("short", Lifetime::Time(SECOND)), put("long", Lifetime::Time(60 * SECOND))]);
    log.write(vec![put("a", with_process), put("b", with_process), put("c", with_process)]);
    // Another write replaces the lifetime, too.
    log.write(vec![write("b", Some("for ever"))]);
    log.wait(SECOND);
    assert_eq!(log.keys(), ["a", "b", "c", "long"]);
    log.apply(Command::EndOlder { owner: owner(1, 2) });
    // The process has come back in the meantime, and has written one of its keys again.
    log.write(vec![put("c", Lifetime::Process { owner: owner(1, 2), lasts: LASTS })]);
    log.wait(Duration::ZERO);
    assert_eq!(log.keys(), ["b", "c", "long"]);
    log.wait(60 * SECOND);
    log.write(vec![write("b", None)]);
    assert_eq!(log.keys(), Vec::<String>::new());
}

#[test]
fn a_write_counts_only_while_its_writer_holds_the_lock() {
    let (mut log, a) = (Log::default(), owner(1, 1));
    let b = owner(2, 1);
    log.acquire(a, 1, "x", 1, true);
    log.acquire(b, 1, "x", 1, true);
    let fenced =
        |log: &mut Log, fence| log.apply(Command::Write { writes: vec![write("k", Some("v"))], fence: Some(fence) });
    assert_eq!(fenced(&mut log, Fence::Lock { owner: a, waiter: 1, token: Index(1) }), Reply::Written(Index(3)));
    assert_eq!(fenced(&mut log, Fence::Lock { owner: b, waiter: 1, token: Index(2) }), Reply::Lost);
    log.apply(Command::Release { owner: a, waiter: 1 });
    assert_eq!(fenced(&mut log, Fence::Lock { owner: a, waiter: 1, token: Index(1) }), Reply::Lost);
    assert_eq!(fenced(&mut log, Fence::Lock { owner: b, waiter: 1, token: Index(5) }), Reply::Written(Index(7)));
    assert_eq!(fenced(&mut log, Fence::Leader(Term(1))), Reply::Written(Index(8)));
    assert_eq!(fenced(&mut log, Fence::Leader(Term(2))), Reply::Lost);
}

#[test]
fn old_changes_are_forgotten() {
    let mut log = Log::default();
    for _ in 0..600 {
        log.write((0..128).map(|key| write(&key.to_string(), Some("v"))).collect());
    }
    assert_eq!(log.changes(Position::default()), None);
    let changes = log.changes(Position { revision: Index(100), number: 0 }).unwrap().len();
    assert!((60_000..65_536).contains(&changes), "{changes}");
}

/// One process: its holder, and what it can see of the log.
struct Process {
    holder: Holder,
    observer: Observer,
}

impl Process {
    fn new(owner: Owner, log: &Log) -> Self {
        let holder = Holder::new(owner, Duration::from_millis(400));
        Process { holder, observer: Observer::new(log.machine.clone(), owner) }
    }

    /// Applies the commands of the holder, which learns the outcomes at `now`.
    fn commit(&mut self, now: Instant, log: &mut Log) -> Vec<LockEvent> {
        while let Some((number, command)) = self.holder.poll_command() {
            let reply = log.apply(command);
            self.observe(now);
            self.holder.on_committed(now, number, Index(log.last), reply);
        }
        self.look(now)
    }

    fn observe(&mut self, now: Instant) {
        if let Some(own_locks) = self.observer.poll_own_locks() {
            self.holder.on_own_locks(now, own_locks);
        }
    }

    fn look(&mut self, now: Instant) -> Vec<LockEvent> {
        self.observe(now);
        std::iter::from_fn(|| self.holder.poll_event()).collect()
    }
}

#[test]
#[cfg(feature = "mutants")]
fn the_mutants_give_and_hold_what_has_ended() {
    use crate::base::mutants::Mutant::{ExpiredWaiterServed, HeldUntilTheEnd, RenewalCountedFromCommit};
    for (mutant, until) in [(None, 3_950), (Some(RenewalCountedFromCommit), 4_950), (Some(HeldUntilTheEnd), 6_000)] {
        let _planted = crate::base::mutants::plant(mutant);
        let mut log = Log::default();
        let mut process = Process::new(owner(1, 1), &log);
        process.holder.acquire(at(0), 1, lock("x"));
        let granted = LockEvent::Granted { waiter: 1, token: Index(1), until: at(until) };
        assert_eq!(process.commit(at(1_000), &mut log), [granted]);
    }
    for (mutant, holders) in [(None, vec![]), (Some(ExpiredWaiterServed), vec![(2, 3)])] {
        let _planted = crate::base::mutants::plant(mutant);
        // No deadline passes while a node lacks the state machine.
        let mut log = Log { passes_deadlines: false, ..Log::default() };
        log.acquire(owner(1, 1), 1, "x", 1, true);
        log.acquire(owner(2, 1), 1, "x", 1, true);
        log.time = log.time + LASTS;
        log.apply(Command::Release { owner: owner(1, 1), waiter: 1 });
        assert_eq!(log.holders("x"), holders, "{mutant:?}");
    }
}

#[test]
fn a_slow_cluster_gets_a_longer_presence_and_the_next_one_is_short_again() {
    let mut log = Log::default();
    let mut process = Process::new(owner(1, 1), &log);
    process.holder.allow_for(4 * SECOND);
    process.holder.acquire(at(0), 1, lock("x"));
    process.holder.allow_for(Duration::ZERO);
    assert_eq!(
        process.commit(at(4_000), &mut log),
        [LockEvent::Granted { waiter: 1, token: Index(1), until: at(8_950) }]
    );
    log.wait(13 * SECOND);
    assert_eq!(log.holders("x"), [(1, 1)]);

    let mut log = Log::default();
    let mut process = Process::new(owner(1, 1), &log);
    process.holder.allow_for(4 * SECOND);
    process.holder.acquire(at(0), 1, lock("x"));
    process.commit(at(0), &mut log);
    process.holder.release(at(0), 1);
    process.commit(at(0), &mut log);
    process.holder.allow_for(Duration::ZERO);
    process.holder.acquire(at(0), 2, lock("x"));
    assert_eq!(process.commit(at(0), &mut log), [LockEvent::Granted { waiter: 2, token: Index(3), until: at(3_950) }]);
}

#[test]
fn the_first_lock_in_a_slow_cluster_lasts_until_its_renewal() {
    let is_lost = |commit: &u64| {
        let mut log = Log::default();
        let mut process = Process::new(owner(1, 1), &log);
        process.holder.allow_for(Duration::from_millis(*commit));
        process.holder.acquire(at(0), 1, lock("x"));
        let mut under_way = std::collections::VecDeque::new();
        (0..20_000).step_by(50).any(|now| {
            log.time = LogTime(now * 1_000);
            process.holder.handle_timeout(at(now));
            under_way.extend(std::iter::from_fn(|| process.holder.poll_command()).map(|sent| (now + commit, sent)));
            while under_way.front().is_some_and(|(due, _)| *due <= now) {
                let (_, (number, command)) = under_way.pop_front().unwrap();
                let reply = log.apply(command);
                process.observe(at(now));
                process.holder.on_committed(at(now), number, Index(log.last), reply);
            }
            process.look(at(now)).contains(&LockEvent::Lost { waiter: 1 })
        })
    };
    let lost: Vec<u64> = [100, 1_400, 1_600, 2_000, 3_000, 4_000, 5_000].into_iter().filter(is_lost).collect();
    assert!(lost.is_empty(), "the lock is lost with commits of {lost:?} ms");
}

fn at(millis: u64) -> Instant {
    Instant::from_micros(millis * 1_000)
}

fn lock(name: &str) -> LockRequest {
    LockRequest { lock: name.to_owned(), permits: 1, waits: true, is_share: false }
}

#[test]
fn a_lock_is_held_for_two_thirds_of_the_presence_after_the_last_confirmed_sending() {
    let mut log = Log::default();
    let mut process = Process::new(owner(1, 1), &log);
    process.holder.acquire(at(0), 1, lock("x"));
    let granted = |until| LockEvent::Granted { waiter: 1, token: Index(1), until };
    assert_eq!(process.commit(at(1_000), &mut log), [granted(at(3_950))]);
    process.holder.handle_timeout(at(1_500));
    assert_eq!(process.commit(at(3_000), &mut log), [LockEvent::Held { until: at(5_450) }]);
    // This renewal is confirmed too late. The application may have seen the end.
    process.holder.handle_timeout(at(3_000));
    assert_eq!(process.commit(at(5_450), &mut log), [LockEvent::Lost { waiter: 1 }]);
    assert_eq!(log.holders("x"), [(1, 1)]);
    // The process wants another lock, so it finds the one that it has lost, and gives it back.
    process.holder.acquire(at(5_500), 2, lock("y"));
    process.commit(at(5_500), &mut log);
    process.holder.handle_timeout(at(7_000));
    process.commit(at(7_000), &mut log);
    assert_eq!((log.holders("x"), log.holders("y").len()), (vec![], 1));
}

#[test]
fn a_place_whose_presence_has_ended_gets_a_new_one() {
    let mut log = Log::default();
    let mut processes = [1, 2].map(|node| Process::new(owner(node, 1), &log));
    for process in &mut processes {
        process.holder.acquire(at(0), 1, lock("x"));
        process.commit(at(0), &mut log);
    }
    let [first, second] = &mut processes;
    log.wait(LASTS);
    // Both were cut off. The second one comes back, and waits again, although its first waiter has ended.
    assert_eq!(log.holders("x"), []);
    assert_eq!(second.look(at(6_000)), []);
    assert!(matches!(second.commit(at(6_000), &mut log)[..], [LockEvent::Granted { waiter: 1, .. }]));
    assert_eq!(first.look(at(6_000)), [LockEvent::Lost { waiter: 1 }]);
    first.holder.release(at(6_000), 1);
    assert_eq!(first.look(at(6_000)), [LockEvent::Released { waiter: 1 }]);
}

#[test]
fn a_stopping_process_gives_back_its_locks_within_three_seconds() {
    let mut log = Log::default();
    let mut process = Process::new(owner(1, 1), &log);
    for waiter in [1, 2] {
        process.holder.acquire(at(0), waiter, lock(if waiter == 1 { "x" } else { "y" }));
    }
    process.commit(at(0), &mut log);
    assert!(process.holder.stop(at(0)).is_empty());
    assert_eq!(process.look(at(0)), [LockEvent::Ending]);
    process.holder.release(at(0), 1);
    assert_eq!(process.commit(at(0), &mut log), [LockEvent::Released { waiter: 1 }]);
    assert!(!process.holder.has_ended(at(2_999)) && process.holder.has_ended(at(3_000)));
    assert_eq!(process.commit(at(3_000), &mut log), [LockEvent::Lost { waiter: 2 }]);
    log.wait(Duration::ZERO);
    assert_eq!(log.holders("y"), []);
}

#[test]
fn a_restarted_process_ends_the_presence_of_the_one_before() {
    let mut log = Log::default();
    log.acquire(owner(1, 1), 1, "x", 1, true);
    let mut process = Process::new(owner(1, 2), &log);
    process.look(at(0));
    process.commit(at(0), &mut log);
    log.wait(Duration::ZERO);
    assert_eq!((log.holders("x"), process.holder.poll_timeout()), (vec![], None));
}

/// Holds another lock for half of each second. After two minutes, the second process must have the lock `x`.
fn use_another_lock_shortly(process: &mut Process, log: &mut Log, from: u64) {
    for second in from..=120 {
        log.time = LogTime(second * 1_000_000);
        let waiter = second + 1;
        process.holder.acquire(at(second * 1_000), waiter, lock("y"));
        process.commit(at(second * 1_000), log);
        for quarter in 0..4 {
            let now = at(second * 1_000 + quarter * 250);
            if quarter == 2 {
                process.holder.release(now, waiter);
            }
            process.holder.handle_timeout(now);
            process.commit(now, log);
        }
        log.apply(Command::Renew { owner: owner(2, 1), lasts: LASTS });
    }
    assert_eq!(log.holders("x").iter().map(|(node, _)| *node).collect::<Vec<_>>(), [2], "after two minutes");
}

/// A release was refused (the leader was overloaded, or there was none), so the log still has the waiter.
#[test]
fn a_lock_whose_release_was_refused_is_free_although_the_process_uses_other_locks_shortly() {
    let mut log = Log::default();
    let mut process = Process::new(owner(1, 1), &log);
    process.holder.acquire(at(0), 1, lock("x"));
    process.commit(at(0), &mut log);
    process.holder.release(at(100), 1);
    let (release, _) = process.holder.poll_command().unwrap();
    assert_eq!(process.holder.on_refused(at(100), release, false), None);
    log.acquire(owner(2, 1), 1, "x", 1, true);
    use_another_lock_shortly(&mut process, &mut log, 1);
}

/// The process was cut off, so the outcome of its first command is unknown. It sends a second one. Then the first one
/// is applied, and the leader refuses the second one.
#[test]
fn a_refused_repetition_does_not_give_away_a_lock_that_is_held() {
    let mut log = Log::default();
    let mut process = Process::new(owner(1, 1), &log);
    process.holder.acquire(at(0), 1, lock("y"));
    process.commit(at(0), &mut log);
    process.holder.acquire(at(100), 2, lock("x"));
    let (first, acquire) = process.holder.poll_command().unwrap();
    process.holder.handle_timeout(at(4_500));
    let (renewal, renew) = process.holder.poll_command().unwrap();
    assert!(matches!(renew, Command::Renew { .. }), "{renew:?}");
    while process.holder.poll_command().is_some() {}
    process.holder.on_unknown(at(5_100), first);
    let (second, _) = process.holder.poll_command().unwrap();
    log.time = LogTime(5_200_000);
    log.apply(acquire);
    process.observe(at(5_200));
    let reply = log.apply(renew);
    process.holder.on_committed(at(5_200), renewal, Index(log.last), reply);
    let news = process.look(at(5_200));
    assert!(news.iter().any(|news| matches!(news, LockEvent::Granted { waiter: 2, .. })), "{news:?}");
    // Both clocks run equally fast. The application may use the lock until 8.45 s.
    process.holder.on_refused(at(5_200), second, false);
    let mut news = process.look(at(5_200));
    log.acquire(owner(2, 1), 1, "x", 1, true);
    // The process still wants another lock, so it compares everything with the log.
    process.holder.acquire(at(5_300), 3, lock("z"));
    news.extend(process.commit(at(5_300), &mut log));
    process.holder.handle_timeout(at(6_900));
    log.time = LogTime(6_900_000);
    news.extend(process.commit(at(6_900), &mut log));
    let is_lost = news.contains(&LockEvent::Lost { waiter: 2 });
    assert!(is_lost || log.holders("x")[0].0 == 1, "two holders: {:?}, {news:?}", log.holders("x"));
}

#[test]
fn one_entry_gives_a_lock_to_few_places() {
    let mut log = Log::default();
    log.acquire(owner(1, 1), 1, "x", 1, true);
    log.acquire(owner(1, 1), 2, "x", 1, true);
    for waiter in 0..1_000 {
        log.acquire(owner(2, 1), waiter, "x", 1_000, true);
    }
    log.apply(Command::Release { owner: owner(1, 1), waiter: 1 });
    for step in 1..=16 {
        assert_eq!(log.holders("x").len(), (64 * step).min(1_000), "the deadline is always due");
        log.wait(Duration::ZERO);
    }
}

/// The process was cut off for 5 s. It has lost its lock, and has not dropped the guard yet. No command was refused.
#[test]
fn a_lost_lock_is_free_although_the_process_uses_other_locks_shortly() {
    let mut log = Log::default();
    let mut process = Process::new(owner(1, 1), &log);
    process.holder.acquire(at(0), 1, lock("x"));
    process.commit(at(0), &mut log);
    log.acquire(owner(2, 1), 1, "x", 1, true);
    for now in [1_500, 3_000, 3_950] {
        process.holder.handle_timeout(at(now));
        while process.holder.poll_command().is_some() {}
    }
    assert!(process.look(at(3_950)).contains(&LockEvent::Lost { waiter: 1 }));
    use_another_lock_shortly(&mut process, &mut log, 5);
}

/// The leader was overloaded at two moments, for 100 ms each.
#[test]
fn two_refused_renewals_do_not_cost_the_locks() {
    let mut log = Log::default();
    let mut process = Process::new(owner(1, 1), &log);
    process.holder.acquire(at(0), 1, lock("x"));
    process.commit(at(0), &mut log);
    for now in (50..10_000).step_by(50) {
        process.holder.handle_timeout(at(now));
        log.time = LogTime(now * 1_000);
        if (1_500..1_600).contains(&now) || (3_000..3_100).contains(&now) {
            while let Some((number, _)) = process.holder.poll_command() {
                process.holder.on_refused(at(now), number, false);
            }
        }
        let news = process.commit(at(now), &mut log);
        assert!(!news.contains(&LockEvent::Lost { waiter: 1 }), "lost after {now} ms");
    }
}

/// Once a second, the process tries a lock that another one holds.
#[test]
fn a_key_of_a_living_process_survives_attempts_to_get_a_busy_lock() {
    let mut log = Log::default();
    let mut process = Process::new(owner(1, 1), &log);
    log.write(vec![put("services/1", Lifetime::Process { owner: owner(1, 1), lasts: LASTS })]);
    process.look(at(0));
    let busy = LockRequest { waits: false, ..lock("x") };
    for now in (0..20_000).step_by(50) {
        log.time = LogTime(now * 1_000);
        if now % 1_000 == 0 {
            // The other process lives, too.
            log.acquire(owner(2, 1), 1, "x", 1, true);
            process.holder.acquire(at(now), now + 1, busy.clone());
        }
        // The node calls this only when it is due.
        if process.holder.poll_timeout().is_some_and(|due| due <= at(now)) {
            process.holder.handle_timeout(at(now));
        }
        process.commit(at(now), &mut log);
        assert_eq!(log.keys(), ["services/1"], "after {now} ms");
    }
}

/// One entry gives two permits, with the same token.
#[test]
fn a_write_through_a_released_permit_does_not_count() {
    let (mut log, [a, b, c]) = (Log::default(), [1, 2, 3].map(|node| owner(node, 1)));
    for (owner, waiter) in [(a, 1), (a, 2), (b, 1), (c, 1)] {
        log.acquire(owner, waiter, "x", 2, true);
    }
    log.apply(Command::EndOlder { owner: owner(1, 2) });
    log.wait(Duration::ZERO);
    let token = Index(log.holders("x")[0].1);
    assert_eq!(log.holders("x"), [(2, token.0), (3, token.0)]);
    log.apply(Command::Release { owner: b, waiter: 1 });
    let fence = Some(Fence::Lock { owner: b, waiter: 1, token });
    assert_eq!(log.apply(Command::Write { writes: vec![write("k", Some("v"))], fence }), Reply::Lost);
}

/// A repetition of the first command is applied after the waiter has lost its lock to another process.
#[test]
fn a_repetition_that_comes_too_late_ends_the_hold() {
    let mut log = Log::default();
    let mut process = Process::new(owner(1, 1), &log);
    process.holder.acquire(at(0), 1, LockRequest { waits: false, ..lock("x") });
    let (first, acquire) = process.holder.poll_command().unwrap();
    process.holder.on_unknown(at(0), first);
    let (second, _) = process.holder.poll_command().unwrap();
    // Another command renews the presence, so the process learns that it has the lock.
    process.holder.acquire(at(0), 2, lock("y"));
    log.apply(acquire);
    assert!(process.commit(at(0), &mut log).iter().any(|news| matches!(news, LockEvent::Granted { waiter: 1, .. })));
    log.apply(Command::EndOlder { owner: owner(1, 2) });
    process.observe(at(100));
    process.holder.on_committed(at(100), second, Index(log.last), Reply::Busy);
    assert!(process.look(at(100)).contains(&LockEvent::Lost { waiter: 1 }));
}

/// The second and third process come later. The first one has all six tasks by then, and many ordinary locks.
#[test]
fn tasks_are_shared_evenly_without_needless_moves() {
    let mut log = Log::default();
    let mut processes = [1, 2, 3].map(|node| Process::new(owner(node, 1), &log));
    (1_000..1_300).for_each(|waiter| processes[0].holder.acquire(at(0), waiter, lock(&format!("x{waiter}"))));
    let task = |number: u64| LockRequest { is_share: true, ..lock(&format!("task {}", number % 6)) };
    let (mut moves, mut loads) = (0, [0; 3]);
    for now in (0..40_000).step_by(50) {
        log.time = LogTime(now * 1_000);
        for (index, process) in processes.iter_mut().enumerate() {
            if now == 1_000 * index as u64 {
                (0..6).for_each(|number| process.holder.acquire(at(now), number, task(number)));
            }
            if process.holder.poll_timeout().is_some_and(|due| due <= at(now)) {
                process.holder.handle_timeout(at(now));
            }
            for news in process.commit(at(now), &mut log) {
                match news {
                    LockEvent::Granted { waiter, .. } if waiter < 1_000 => loads[index] += 1,
                    LockEvent::GiveBack { waiter } => {
                        (moves, loads[index]) = (moves + 1, loads[index] - 1);
                        process.holder.release(at(now), waiter);
                        // The process still wants the task if the others fail.
                        process.holder.acquire(at(now), waiter + 6, task(waiter));
                    }
                    _ => {}
                }
            }
        }
        assert!(now > 10_000 || moves == 0, "a task moved after {now} ms");
    }
    assert_eq!((loads, moves), ([2, 2, 2], 4));
}

impl Log {
    fn acquire_for_client(&mut self, owner: &str, seconds: u32, wait: u32) -> Reply {
        let (lock, owner) = ("x".to_owned(), owner.to_owned());
        self.apply(Command::AcquireForClient { lock, owner, lasts: seconds * SECOND, wait: wait * SECOND })
    }

    fn extend(&mut self, owner: &str, token: u64) -> Reply {
        self.apply(Command::Extend { lock: "x".to_owned(), owner: owner.to_owned(), token: Index(token) })
    }

    fn give_up(&mut self, owner: &str, since: u64) {
        self.apply(Command::GiveUp { lock: "x".to_owned(), owner: owner.to_owned(), since: Index(since) });
    }

    /// The token that the client has.
    fn token_of(&self, owner: &str) -> Option<u64> {
        self.machine.read(|state| state.token_of("x", owner)).unwrap().map(|token| token.0)
    }
}

fn client_granted(token: u64, since: u64, is_new: bool) -> Reply {
    Reply::ClientLock { token: Some(Index(token)), since: Index(since), is_new }
}

#[test]
fn a_client_holds_a_lock_until_its_time_is_over() {
    let mut log = Log::default();
    assert_eq!(log.acquire_for_client("a", 60, 0), client_granted(1, 1, true));
    assert_eq!(log.acquire_for_client("b", 60, 0), Reply::Busy);
    log.wait(59 * SECOND);
    assert_eq!(log.acquire_for_client("a", 60, 0), client_granted(1, 4, false), "the same token, renewed");
    log.wait(59 * SECOND);
    assert_eq!(log.extend("a", 1), client_granted(1, 6, false));
    assert_eq!(log.extend("b", 1), Reply::Lost);
    assert!(matches!(log.acquire_for_client("b", 60, 61), Reply::ClientLock { token: None, .. }));
    log.wait(60 * SECOND);
    // The first client lock has ended. The second client must say that it still wants the lock.
    assert_eq!((log.extend("a", 1), log.token_of("b")), (Reply::Lost, Some(9)));
    let until = |log: &Log| log.machine.read(|state| state.holders("x")).unwrap().remove(0).until;
    assert_eq!(until(&log), log.time + 10 * SECOND);
    assert_eq!(log.extend("b", 9), client_granted(9, 11, true));
    assert_eq!(until(&log), log.time + 60 * SECOND);
    let fenced = |token| Command::Write {
        writes: vec![write("k", Some("v"))],
        fence: Some(Fence::Named { lock: "x".to_owned(), token: Index(token) }),
    };
    assert_eq!(log.apply(fenced(9)), Reply::Written(Index(12)));
    assert_eq!(log.apply(fenced(1)), Reply::Lost);
    assert_eq!(
        log.apply(Command::Return { lock: "x".to_owned(), owner: "b".to_owned(), token: Index(9) }),
        Reply::Done
    );
    assert_eq!(log.holders("x"), []);
}

/// The client sends its request again, to another node, and the connection of one of them breaks.
#[test]
fn a_client_that_asks_again_keeps_its_turn_and_its_lock() {
    let mut log = Log::default();
    log.acquire(owner(1, 1), 1, "x", 1, true);
    for (wait, since) in [(10, 2), (20, 3), (0, 4)] {
        let waits = Reply::ClientLock { token: None, since: Index(since), is_new: false };
        assert_eq!(log.acquire_for_client("a", 60, wait), waits);
    }
    // Only the end of the longest wait counts.
    log.give_up("a", 2);
    log.give_up("a", 4);
    log.apply(Command::Release { owner: owner(1, 1), waiter: 1 });
    assert_eq!(log.extend("a", 7), client_granted(7, 8, true));
    // The client has heard that it has the lock.
    log.give_up("a", 3);
    assert_eq!(log.token_of("a"), Some(7));
    log.give_up("a", 8);
    assert_eq!(log.holders("x"), []);
    let empty = Typed::<Coordination>::new().snapshot().unwrap();
    assert_eq!(log.machine.snapshot().unwrap().len(), empty.len(), "nothing is left");
}

#[test]
fn a_client_that_has_gone_blocks_a_lock_for_ten_seconds_at_most() {
    let mut log = Log::default();
    log.acquire(owner(1, 1), 1, "x", 1, true);
    log.acquire_for_client("a", 600, 2);
    log.wait(SECOND);
    log.apply(Command::Release { owner: owner(1, 1), waiter: 1 });
    assert!(log.token_of("a").is_some());
    log.wait(10 * SECOND);
    assert_eq!(log.holders("x"), []);
}

/// The node of three clients dies while they wait. Another node repeats the commands of its two clients.
#[test]
fn the_waiters_of_a_dead_node_cost_one_delay_together() {
    let mut log = Log::default();
    let waits = |owner: &str| Command::AcquireForClient {
        lock: "x".to_owned(),
        owner: owner.to_owned(),
        lasts: 30 * SECOND,
        wait: super::WAIT_AT_ONCE,
    };
    let eviction = |log: &Log, owner| log.machine.read(|state| state.eviction_by("x", owner)).unwrap();
    log.acquire(owner(1, 1), 1, "x", 1, true);
    for dead in ["a", "b", "c"] {
        log.apply(waits(dead));
    }
    log.apply(Command::Release { owner: owner(1, 1), waiter: 1 });
    while !matches!(log.apply(waits("alive")), Reply::ClientLock { token: Some(_), .. }) {
        log.apply(waits("later"));
        log.wait(super::WAIT_RENEWED_EVERY);
        assert_eq!(eviction(&log, "later"), None);
        while let Some(command) = eviction(&log, "alive") {
            log.apply(command);
        }
    }
    assert_eq!((log.time, eviction(&log, "later")), (LogTime(0) + 12 * SECOND, None));
}

#[test]
fn revisions_continue_above_their_new_base() {
    let mut log = Log::default();
    log.write(vec![write("old", Some("1")), put("short", Lifetime::Time(SECOND))]);
    assert!(!log.machine.snapshot().unwrap().windows(4).any(|bytes| bytes == b"base"), "0.1.1 refuses the field");
    for base in [1_000, 1_000, 7] {
        log.apply(Command::Rebase { base });
    }
    assert_eq!(log.changes(Position::end_of(Index(4))), None);
    let unchanged = KeyWrite { condition: Some(Condition::Revision(Index(1))), ..write("old", None) };
    assert_eq!(log.write(vec![unchanged]), Reply::Written(Index(1_005)));
    log.wait(SECOND);
    assert_eq!(log.changes(Position::end_of(Index(1_005))).unwrap(), [("short".to_owned(), false)]);
}

#[test]
fn a_limit_continues_the_budget_of_the_last_release() {
    let (mut log, hour) = (Log::default(), 3_600 * SECOND);
    let limit = |permits, per| super::Limit { permits, per, burst: None };
    let take = |log: &mut Log, rate: String, super::Limit { permits, per, .. }| {
        let Reply::Permits(permits) = log.apply(Command::Take { rate, permits, per, wanted: 5 }) else { panic!() };
        permits
    };
    let continues = |log: &Log, limit: super::Limit| log.machine.read(|state| limit.continues_plain_budget("x", state));
    let (slow, fast) = (limit(5, hour), limit(100, SECOND));
    assert!(!continues(&log, slow).unwrap());
    assert_eq!(take(&mut log, "x".to_owned(), slow).count, 5);
    assert!(continues(&log, slow).unwrap() && slow.explains(take(&mut log, "x".to_owned(), slow)));
    assert!(!fast.explains(take(&mut log, "x".to_owned(), fast)));
    assert_eq!(take(&mut log, fast.budget("x"), fast).count, 5);
    assert!(!continues(&log, fast).unwrap());
}
