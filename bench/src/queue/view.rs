//! The case `view`. Almost all jobs are in one state, and the newest 30 in the other, where a search finds them last.

use std::time::{Duration, Instant};

use http::Method;
use slimcluster::testing::TestCluster;
use slimcluster_queue::{NewJob, Queues};

use super::Plan;
use super::inside::PAYLOAD_BYTES;
use crate::clients::Http;
use crate::cluster::Result;
use crate::table::{Table, median};

const SIZES: [u32; 2] = [1_000, 1_000_000];
const REQUESTS: usize = 500;

pub async fn run(plan: &Plan) -> Result<()> {
    for most_are_delayed in [false, true] {
        let nodes = TestCluster::start(1, |cluster| async move { Ok(Queues::attach(&cluster).await?) }).await?;
        for size in SIZES {
            let queue = nodes[0].queue::<String>(&size.to_string())?.with_bytes_max(1 << 30);
            let job = |number: u32| match NewJob::new("x".repeat(PAYLOAD_BYTES)).key(number.to_string()) {
                job if (number + 30 < size) == most_are_delayed => job.delay(Duration::from_secs(86_400)),
                job => job,
            };
            for first in (0..size).step_by(1_000) {
                queue.push_all((first..first + 1_000).map(job)).await.into_iter().try_for_each(|it| it.map(drop))?;
            }
        }
        let address = nodes.node(0).serve_ops("127.0.0.1:0", nodes.node(0).admin_router()).await?;
        let mut client = Http::connect(address).await?;
        let mut table = Table::new(["jobs", "listed"]);
        for state in ["ready", "delayed", "running", "dead"].repeat(plan.rounds) {
            let mut micros = [Vec::new(), Vec::new()];
            // The sizes take turns, so that a slow second hits both.
            for turn in 0..2 * REQUESTS {
                let path = format!("/admin/slimcluster/queue/jobs?name={}", SIZES[turn % 2]);
                let began = Instant::now();
                client
                    .call(Method::POST, &path, format!(r#"{{"state": "{state}"}}"#).into())
                    .await
                    .map_err(|error| error.to_string())?;
                micros[turn % 2].push(began.elapsed().as_secs_f64() * 1e6);
            }
            let [small, large] = micros.map(median);
            table.add(SIZES[1] as usize, state, vec![("us", large), ("us_with_1000", small), ("ratio", large / small)]);
        }
        println!("\nMost jobs are {}.", if most_are_delayed { "delayed" } else { "ready" });
        table.print_medians();
    }
    Ok(())
}
