//! The node takes locks, shards and jobs, and records when it has them.

use std::time::Duration;

use slimcluster::{Cluster, Hold};
use slimcluster_queue::{Job, JobError, Queues};
use tokio::time::sleep;
use torture_node::{Entry, LOCKS, SHARDS, is_control, now, record};

const STEP: Duration = Duration::from_millis(100);

pub fn start(cluster: &Cluster, queues: &Queues) -> slimcluster::Result<()> {
    for name in LOCKS {
        tokio::spawn(take_turns(cluster.clone(), name));
    }
    let owner = cluster.clone();
    cluster.shards("shards", SHARDS)?.run(move |shard| {
        let cluster = owner.clone();
        async move {
            let subject = format!("shard-{}", shard.number());
            loop {
                write_later(&cluster, &shard, &subject, STEP);
                for _ in 0..5 {
                    witness(&shard, &subject);
                    shard.sleep(STEP).await?;
                }
            }
        }
    })?;
    queues.queue("jobs")?.work(4, run_job)?;
    Ok(())
}

async fn take_turns(cluster: Cluster, name: &str) {
    loop {
        if let Ok(guard) = cluster.lock(name).acquire().await {
            witness(&guard, name);
            write_later(&cluster, &guard, name, Duration::ZERO);
            // This write comes after that of the next holder, so the log must refuse it.
            write_later(&cluster, &guard, name, 4 * STEP);
            sleep(2 * STEP).await;
            witness(&guard, name);
        }
        sleep(STEP).await;
    }
}

async fn run_job(job: Job<u32>) -> Result<(), JobError> {
    let subject = format!("job-{}", job.payload);
    witness(&job.hold, &subject);
    sleep(STEP / 4).await;
    let at = witness(&job.hold, &subject).ok_or("the hold is lost")?;
    if !(is_control() && job.attempt > 1) {
        record(&Entry::Ran { job: job.payload, id: job.id.into(), key: job.key.unwrap_or_default(), at });
    }
    Ok(())
}

/// Reads the clock before it asks the hold, so that a pause in between blames no correct holder.
fn witness(hold: &Hold, subject: &str) -> Option<Duration> {
    let at = now();
    hold.is_held().then(|| {
        let holder = format!("process {}", std::process::id());
        record(&Entry::Held { subject: subject.to_owned(), holder, token: hold.fencing_token(), at });
        at
    })
}

fn write_later(cluster: &Cluster, hold: &Hold, subject: &str, delay: Duration) {
    let kv = if is_control() { cluster.kv() } else { hold.kv() };
    let node = cluster.node_name()[1..].parse().expect("a name is a letter and a number");
    let token = hold.fencing_token();
    let subject = subject.to_owned();
    tokio::spawn(async move {
        sleep(delay).await;
        if let Ok(revision) = kv.put(&subject, "").await {
            record(&Entry::Fenced { node, subject, token, revision });
        }
    });
}
