//! Logs and snapshots of users have these bytes, so every later build must read them. Never change the files.

use std::time::Duration;

use slimcluster::WallTime;

use super::simulated::offer;
use crate::state::record::Record;
use crate::state::sorted::Sorted;
use crate::state::{Backlogs, Command, Content, Due, Ended, Ending, JobId, Machine, Push, Reply, WorkerId};
use crate::{JobState, Priority};

/// A state of the simulated shop that has jobs in all stages, both kinds of claims, a rate and an idempotency key.
const STATE: &[u8] = include_bytes!("state-1.msgpack");
const COMMANDS: &[u8] = include_bytes!("commands-1.msgpack");

#[test]
fn the_stored_state_opens_whole() {
    let machine: Machine = rmp_serde::from_slice(STATE).unwrap();
    assert_eq!(rmp_serde::to_vec_named(&machine).unwrap(), STATE);
    let counts = machine.get("mails").unwrap().counts_at_last_change();
    assert!([counts.delayed, counts.ready, counts.running, counts.dead].iter().all(|count| *count > 0), "{counts:?}");
    // A key must find the line that was stored for it.
    let queue = machine.get("mails").unwrap();
    let stored = format!("{:?}", queue.lines);
    assert!(queue.jobs.iter().all(|(_, job)| stored.contains(&format!("{:?}", queue.line_of(job)))));
}

#[test]
fn a_stored_queue_also_stands_alone() {
    let machine: Machine = rmp_serde::from_slice(STATE).unwrap();
    let alone = ("mails", machine.get("mails").unwrap());
    assert!(std::ptr::eq(alone.get("mails").unwrap(), alone.1));
    assert!(matches!(alone.all()[..], [("mails", _)]));
}

#[test]
fn a_value_of_the_wrong_type_names_the_right_one() {
    let errors = [rmp_serde::from_slice::<Content>(&[1]).err(), rmp_serde::from_slice::<Sorted<u8>>(&[1]).err()];
    let [content, list] = errors.map(|error| error.unwrap().to_string());
    assert!(content.ends_with("expected the bytes of a job"), "{content}");
    assert!(list.ends_with("expected a list of pairs"), "{list}");
}

#[test]
fn commands_and_replies_keep_their_bytes() {
    let (id, worker, time, text) = (JobId(1), WorkerId(2), Duration::from_millis(3), || "text".to_owned());
    let push = |due| Push {
        content: Content::new("key", b"payload"),
        due,
        priority: Priority::Low,
        attempts: Some(4),
        ordered: true,
        concurrency: Some(5),
        rate: Some((6, time)),
        unique: Some(text()),
        idempotency: Some((text(), time)),
        bytes_max: Some(7),
    };
    let endings = [
        Ending::Finished,
        Ending::Failed(text(), Some(time)),
        Ending::GaveUp(text()),
        Ending::Snoozed(time),
        Ending::Unreadable(text()),
        Ending::Returned,
    ];
    let commands = vec![
        Command::Push(push(Due::Now)),
        Command::Push(push(Due::After(time))),
        Command::Push(push(Due::At(WallTime(8)))),
        offer(worker, 9, true),
        Command::Begin(id, 10),
        Command::Report(endings.map(|ending| Ended(id, 11, ending)).into()),
        Command::Leave(worker),
        Command::Retire(worker),
        Command::Claim { owner: text(), ttl: time, max: 12 },
        Command::Extend { id, token: 13, ttl: Some(time) },
        Command::End(Ended(id, 14, Ending::Finished)),
        Command::Finish(vec![(id, 14)]),
        Command::Pause,
        Command::Resume,
        Command::Cancel(id),
        Command::Retry(id),
        Command::Delete(id),
        Command::Remove,
    ];
    let replies = [Reply::Done, Reply::Conflict, Reply::Added(id), Reply::Duplicate(id), Reply::Full(15)];
    let more = [Reply::AllFull, Reply::TooManyQueues, Reply::TooLate, Reply::Claimed(vec![(id, 16)])];
    let all = (commands, [&replies[..], &more, &[Reply::NotClaimed(vec![id])]].concat());
    assert_eq!(rmp_serde::to_vec_named(&all).unwrap(), COMMANDS);
    let read: (Vec<Command>, Vec<Reply>) = rmp_serde::from_slice(COMMANDS).unwrap();
    assert_eq!(format!("{read:?}"), format!("{all:?}"));
}

#[test]
fn the_additions_of_format_6_keep_their_names() {
    let id = JobId(1);
    let clear = Command::Clear { state: Some(JobState::Ready), key: Some("k".to_owned()), before: id };
    let all = (Command::Hasten(id), Command::Recall(id, 2), clear, Reply::Cleared { count: 3, next: Some(id) });
    let text = concat!(
        r#"[{"Hasten":1},{"Recall":[1,2]},{"Clear":{"state":"ready","key":"k","before":1}},"#,
        r#"{"Cleared":{"count":3,"next":1}}]"#
    );
    assert_eq!(serde_json::to_string(&all).unwrap(), text);
    let job = concat!(
        r#"{"content":[0,0],"stage":"Dead","order":"Any","priority":"low","attempt":1,"attempts":1,"refusals":0,"#,
        r#""was_lost":false,"pushed":4,"started":5}"#
    );
    assert_eq!(serde_json::to_string(&serde_json::from_str::<Record>(job).unwrap()).unwrap(), job);
}
