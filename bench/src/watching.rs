//! SlimCluster: how soon a commit reaches those who watch a state machine. Three durable nodes in this process.

use std::collections::BTreeSet;
use std::error::Error;
use std::time::Instant;

use serde::{Deserialize, Serialize};
use slimcluster::prelude::*;
use slimcluster::testing::TestCluster;
use tokio::task::JoinSet;

use crate::table::median;

const REPEATS: usize = 3_000;
const SUBSCRIBERS: usize = 10_000;
const STARTS: usize = 9;

#[derive(Default, Serialize, Deserialize)]
struct Notes(u64);

#[derive(Serialize)]
struct Noted(String);

impl StateEvent for Noted {}

impl StateMachine for Notes {
    type Command = String;
    type Reply = u64;

    fn apply(&mut self, cx: &ApplyContext, text: String) -> u64 {
        cx.emit(Noted(text));
        self.0 += 1;
        self.0
    }
}

pub async fn run() -> Result<(), Box<dyn Error>> {
    let start = || TestCluster::start(3, |cluster| async move { Ok(cluster.replicate::<Notes>("notes").await?) });
    let mut starts = Vec::new();
    for _ in 0..STARTS {
        let began = Instant::now();
        let _nodes = start().await?;
        starts.push(began.elapsed().as_secs_f64() * 1e3);
    }
    let nodes = start().await?;
    let notes = &nodes[nodes.ready().await?];
    let (mut submits, mut waits, mut events) = (Vec::new(), Vec::new(), Vec::new());
    // The three cases take turns, so that the disk treats them alike. Each watcher is a task of its own.
    for _ in 0..REPEATS {
        // The other two cases begin with a read, too.
        notes.read(|_| ()).await?;
        let began = Instant::now();
        let count = notes.submit(text()).await?;
        submits.push(began.elapsed().as_secs_f64() * 1e6);

        let (watched, (looked, mut has_looked)) = (notes.clone(), tokio::sync::watch::channel(()));
        let condition = move |notes: &Notes| notes.0 > count || looked.send(()).is_err();
        let waiting = tokio::spawn(async move { watched.wait_for(condition).await.map(|()| Instant::now()) });
        has_looked.changed().await?;
        let began = Instant::now();
        notes.submit(text()).await?;
        waits.push((waiting.await?? - began).as_secs_f64() * 1e6);

        let mut subscriber = notes.subscribe::<Noted>().await?;
        let waiting = tokio::spawn(async move { subscriber.next().await.map(|_| Instant::now()) });
        let began = Instant::now();
        notes.submit(text()).await?;
        events.push((waiting.await?? - began).as_secs_f64() * 1e6);
    }
    let [submit, wait, event, start] = [submits, waits, events, starts].map(median);

    let position = notes.subscribe::<Noted>().await?.position();
    let subscribers = (0..SUBSCRIBERS).map(|_| notes.subscribe_after::<Noted>(position));
    let subscribers: JoinSet<_> = subscribers.map(|mut subscriber| async move { subscriber.next().await }).collect();
    let began = Instant::now();
    notes.submit("x".repeat(1 << 20)).await?;
    let got = subscribers.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?;
    let all_ms = began.elapsed().as_secs_f64() * 1e3;
    let copies = got.iter().map(|event| event.0.as_ptr()).collect::<BTreeSet<_>>().len();
    let line = serde_json::json!({
        "case": "watching", "submit_us": submit, "wait_for_to_submit": wait / submit, "event_to_submit": event / submit,
        "subscribers": SUBSCRIBERS, "copies_of_the_event": copies, "all_subscribers_ms": all_ms, "test_cluster_ms": start,
    });
    println!("{line}");
    Ok(())
}

fn text() -> String {
    "x".repeat(256)
}
