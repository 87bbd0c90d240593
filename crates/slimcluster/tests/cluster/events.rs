//! Waiting for a state, and the events of a state machine.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use slimcluster::prelude::*;
use slimcluster::testing::TestCluster;
use slimcluster::{EventError, Subscriber};

use crate::common::{three, within};

#[derive(Default, Serialize, Deserialize)]
struct Tally {
    count: u64,
    alarm: Option<LogTime>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Count(u64),
    Pad(String),
    Alarm(Duration),
    Panic,
}

#[derive(Debug, PartialEq, Serialize)]
struct Counted(u64);
impl StateEvent for Counted {}

#[derive(Debug, PartialEq, Serialize)]
struct Rang(u64);
impl StateEvent for Rang {}

impl StateMachine for Tally {
    type Command = Command;
    type Reply = ();

    fn apply(&mut self, cx: &ApplyContext, command: Command) {
        match command {
            Command::Count(times) => {
                (1..=times).for_each(|step| cx.emit(Counted(self.count + step)));
                self.count += times;
            }
            Command::Pad(_) => {}
            Command::Alarm(after) => self.alarm = Some(cx.log_time() + after),
            Command::Panic => {
                cx.emit(Counted(0));
                panic!("as ordered");
            }
        }
    }

    fn deadline(&self, cx: &ApplyContext) -> Option<LogTime> {
        cx.emit(Counted(0));
        self.alarm
    }

    fn on_deadline(&mut self, cx: &ApplyContext) {
        self.alarm = None;
        cx.emit(Rang(self.count));
    }
}

async fn next(subscriber: &mut Subscriber<Tally, Counted>) -> Result<u64, EventError> {
    within("an event", subscriber.next()).await.map(|event| event.0)
}

#[tokio::test]
async fn wait_for_looks_only_when_its_machine_has_changed() {
    let nodes = three::<Tally>().await;
    let (looked, mut looks) = tokio::sync::mpsc::unbounded_channel();
    let tally = nodes[1].clone();
    let condition =
        move |tally: &Tally| looked.send(tally.count).ok().and(Some(tally.count).filter(|count| *count > 1));
    let waiting = tokio::spawn(async move { tally.wait_for(condition).await });
    assert_eq!(looks.recv().await, Some(0));
    nodes.node(1).kv().put("another", "machine").await.unwrap();
    nodes[0].submit(Command::Count(1)).await.unwrap();
    assert_eq!(within("a look", looks.recv()).await, Some(1));
    nodes[2].submit(Command::Count(2)).await.unwrap();
    assert_eq!(within("the condition", waiting).await.unwrap(), Ok(3));
    assert_eq!(nodes[0].wait_for(|tally| tally.count == 3).await, Ok(()));
}

#[tokio::test]
async fn a_subscriber_continues_on_another_node_after_a_crash() {
    let mut nodes = three::<Tally>().await;
    nodes[0].submit(Command::Count(5)).await.unwrap();
    let (count, mut first) = nodes[1].read_and_subscribe(|tally| tally.count).await.unwrap();
    assert_eq!(nodes[2].submit_all([Command::Count(1), Command::Count(2)]).await, [Ok(()), Ok(())]);
    assert_eq!((count, next(&mut first).await), (5, Ok(6)));
    nodes[1].read(|_| ()).await.unwrap();
    let position = first.position().to_string();
    nodes.crash(1).await.unwrap();
    assert_eq!([next(&mut first).await, next(&mut first).await], [Ok(7), Ok(8)]);
    assert!(matches!(next(&mut first).await, Err(EventError::Stopped { .. })));

    nodes[0].submit_within(Duration::from_secs(30), Command::Count(1)).await.unwrap();
    nodes.restart(1).await.unwrap();
    for tally in nodes.iter() {
        let mut again = tally.subscribe_after(position.parse().unwrap());
        assert_eq!([next(&mut again).await, next(&mut again).await, next(&mut again).await], [Ok(7), Ok(8), Ok(9)]);
    }
}

#[tokio::test]
async fn subscribers_share_the_event_of_a_deadline() {
    let mut nodes = three::<Tally>().await;
    let (mut one, mut two) = (nodes[0].subscribe::<Rang>().await.unwrap(), nodes[0].subscribe::<Rang>().await.unwrap());
    nodes[1].submit_all([Command::Alarm(Duration::from_secs(600)), Command::Count(1)]).await;
    nodes.advance(Duration::from_secs(601)).await.unwrap();
    let (one, two) = (within("an event", one.next()).await.unwrap(), within("an event", two.next()).await.unwrap());
    assert!(std::ptr::eq::<Rang>(&*one, &*two) && one.position() == two.position());
}

#[tokio::test]
async fn a_subscriber_is_told_if_it_is_too_slow_or_from_another_cluster() {
    let (nodes, others) = tokio::join!(three::<Tally>(), three::<Tally>());
    let mut slow = nodes[0].subscribe().await.unwrap();
    let after = slow.position();
    nodes[0].submit(Command::Count(65_537)).await.unwrap();
    assert_eq!(next(&mut slow).await, Err(EventError::Missed { after }));
    others[0].submit(Command::Count(1)).await.unwrap();
    assert_eq!(next(&mut others[0].subscribe_after(after)).await, Err(EventError::Missed { after }));
}

#[tokio::test]
async fn a_subscriber_is_told_if_its_node_continues_with_a_snapshot() {
    let settings = |_, builder: ClusterBuilder| builder.consensus(Raft::nodes(3).snapshot_after(64 << 10));
    let setup = |cluster: Cluster| async move { Ok(cluster.replicate::<Tally>("tally").await?) };
    let mut nodes = TestCluster::start_with(3, settings, setup).await.unwrap();
    let leader = nodes.ready().await.unwrap();
    let away = (leader + 1) % 3;
    let mut subscriber = nodes[away].subscribe().await.unwrap();
    nodes.cut(away).unwrap();
    nodes[leader].submit(Command::Count(1)).await.unwrap();
    let counted = nodes.node(leader).status().applied_index;
    within("a log without the command", async {
        while nodes.node(leader).status().log.first <= counted {
            nodes[leader].submit(Command::Pad("x".repeat(64 << 10))).await.unwrap();
        }
    })
    .await;
    nodes.heal();
    assert!(matches!(next(&mut subscriber).await, Err(EventError::Missed { .. })));
    let (count, _) = nodes[away].read_and_subscribe::<Counted, _>(|tally| tally.count).await.unwrap();
    assert_eq!(count, 1);
}

#[tokio::test]
async fn a_panic_ends_all_waits_and_its_events_are_dropped() {
    let nodes = three::<Tally>().await;
    let mut subscriber = nodes[1].subscribe().await.unwrap();
    let other = nodes.node(1).replicate::<Tally>("other").await.unwrap();
    let ordered = nodes[0].submit_all([Command::Count(1), Command::Panic]);
    let (waited, _) = within("the end", async { tokio::join!(other.wait_for(|_| false), ordered) }).await;
    assert!(matches!(waited, Err(ReadError::Failed { .. })), "{waited:?}");
    assert_eq!(next(&mut subscriber).await, Ok(1));
    let ended = next(&mut subscriber).await.unwrap_err().to_string();
    assert!(ended.contains("as ordered"), "{ended}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscriber_is_woken_within_a_long_run() {
    static HAS_HEARD: AtomicBool = AtomicBool::new(false);
    #[derive(Default, Serialize, Deserialize)]
    struct Gate;
    impl StateMachine for Gate {
        /// Whether to emit an event, and whether to wait for the subscriber.
        type Command = (bool, bool);
        type Reply = ();
        fn apply(&mut self, cx: &ApplyContext, (emits, waits): (bool, bool)) {
            emits.then(|| cx.emit(Counted(1)));
            while waits && !HAS_HEARD.load(Ordering::SeqCst) {
                std::thread::sleep(Duration::from_millis(1));
            }
        }
    }
    let nodes = TestCluster::start(1, |node| async move { Ok(node.replicate::<Gate>("gate").await?) }).await.unwrap();
    let mut subscriber = nodes[0].subscribe::<Counted>().await.unwrap();
    tokio::spawn(async move { HAS_HEARD.store(subscriber.next().await.is_ok(), Ordering::SeqCst) });
    // Cheap commands make the slices long.
    nodes[0].submit_all(vec![(false, false); 20_000]).await;
    let results = nodes[0].submit_all((0..140).map(|number| (true, number == 139))).await;
    assert!(results.iter().all(Result::is_ok), "{:?}", results.last());
}
