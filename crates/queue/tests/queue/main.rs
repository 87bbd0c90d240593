//! Queues on running nodes.

mod crashes;
mod deployments;
mod keys;
mod log_lines;
mod operations;
mod own_state;
mod pitfalls;
mod poison;
mod pushes;
mod schedules;
mod workers;

use std::time::Duration;

use slimcluster::Raft;
use slimcluster::testing::TestCluster;
use slimcluster_harness::eventually;
use slimcluster_queue::{Counts, Job, JobError, Queue, Queues, Work, Worker};
use tokio::sync::{mpsc, oneshot};

/// Generous: only a hang exceeds it.
const PATIENCE: Duration = Duration::from_secs(30);
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

/// Each node has the queue `jobs`, and no worker.
async fn start(count: usize) -> TestCluster<Queue<u32>> {
    let setup = |cluster| async move { Ok(Queues::attach(&cluster).await?.queue("jobs")?) };
    TestCluster::start(count, setup).await.unwrap()
}

/// One node. On a busy machine, a flood delays the renewal of a worker's lock, which lasts 15 election timeouts.
async fn start_for_flood() -> TestCluster<Queue<u32>> {
    let raft = || Raft::nodes(1).election_timeout(3 * SECOND..4 * SECOND);
    let setup = |cluster| async move { Ok(Queues::attach(&cluster).await?.queue("jobs")?) };
    TestCluster::start_with(1, move |_, node| node.consensus(raft()), setup).await.unwrap()
}

async fn start_queues(count: usize) -> TestCluster<Queues> {
    TestCluster::start(count, |cluster| async move { Ok(Queues::attach(&cluster).await?) }).await.unwrap()
}

async fn soon<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, work).await.expect("an end in time")
}

async fn until<J>(queue: &Queue<J>, holds: impl Fn(&Counts) -> bool) -> Counts {
    let look = async || match queue.counts().await {
        Ok(counts) if holds(&counts) => Ok(counts),
        counts => Err(format!("{counts:?}")),
    };
    eventually(PATIENCE, "other counts", look).await
}

/// Handlers that do what the test says.
struct Desk {
    sender: mpsc::UnboundedSender<Started>,
    started: mpsc::UnboundedReceiver<Started>,
}

/// A running handler. It panics if this value is dropped.
struct Started {
    job: Job<u32>,
    node: String,
    answer: oneshot::Sender<Result<(), JobError>>,
}

impl Desk {
    fn new() -> Self {
        let (sender, started) = mpsc::unbounded_channel();
        Desk { sender, started }
    }

    fn work(&self, queue: &Queue<u32>, work: impl Into<Work>) -> Worker {
        let (sender, node) = (self.sender.clone(), queue.cluster().node_name().to_owned());
        let handler = move |job| {
            let (answer, answered) = oneshot::channel();
            let _ = sender.send(Started { job, node: node.clone(), answer });
            async move { answered.await.expect("an answer of the test") }
        };
        queue.work(work, handler).unwrap()
    }

    async fn next(&mut self) -> Started {
        soon(self.started.recv()).await.unwrap()
    }

    /// Finishes this many jobs, one after the other, and returns their payloads.
    async fn finish(&mut self, count: usize) -> Vec<u32> {
        let mut payloads = Vec::new();
        for _ in 0..count {
            payloads.push(self.next().await.end(Ok(())));
        }
        payloads
    }
}

impl Started {
    fn end(self, answer: Result<(), JobError>) -> u32 {
        assert!(self.answer.send(answer).is_ok(), "the handler has been dropped");
        self.job.payload
    }

    fn is(&self) -> (u32, u32) {
        (self.job.payload, self.job.attempt)
    }
}
