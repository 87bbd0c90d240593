//! Pushes jobs. The workers are in the nodes.

use fastrand::Rng;
use serde_json::Value;
use torture_node::{Entry, Outcome, now, record};

use super::Http;
use super::values::new_value;
use crate::Result;

const QUEUE: &str = "/v1/queues/jobs";

/// The delayed jobs keep the queue filled, so each fault has jobs that it could lose.
pub fn push(http: &Http, rng: &mut Rng) {
    let job = new_value();
    let options =
        if rng.bool() { format!("ordered=true&key={}", rng.u8(..8)) } else { format!("delay_ms={}", rng.u32(..5_000)) };
    let outcome = http.send("POST", &format!("{QUEUE}/jobs?{options}"), &job.to_string()).err();
    record(&Entry::Pushed { node: http.node, job, outcome: outcome.unwrap_or(Outcome::Committed), at: now() });
}

/// Fails while other jobs are left.
pub fn read_dead(http: &Http) -> Result<()> {
    let counts: Value = http.get(QUEUE)?.parse()?;
    if ["delayed", "ready", "running"].iter().any(|state| counts[state] != 0) {
        return Err(format!("jobs are left: {counts}").into());
    }
    for job in serde_json::from_str::<Vec<Value>>(&http.get(&format!("{QUEUE}/dead"))?)? {
        record(&Entry::Dead { job: job["payload"].as_str().ok_or("a dead job has no payload")?.parse()? });
    }
    Ok(())
}
