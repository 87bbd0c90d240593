//! `slimcluster convert`: makes the cluster convert a database of release 0.1.2 to the current storage engine. The
//! request is idempotent, so this command repeats it until the node confirms the end.

use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::node::{Failure, Node, encode};
use crate::text::printable;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The command gives up after this long without an available cluster, so that a script does not hang. An election or a
/// restart takes less time.
const UNAVAILABLE_MAX: Duration = Duration::from_secs(60);

/// Shows the progress on the standard error. Returns the confirmation of the node.
pub fn until_done(node: &Node, database: &str) -> Result<Value, Failure> {
    let path = format!("/admin/convert?name={}", encode(database));
    let mut shown = String::new();
    let mut available_at = Instant::now();
    // Once a request may have started the conversion, a later failure has an unknown outcome (exit code 3).
    let mut may_have_started = false;
    loop {
        let unfinished =
            move |Failure { reason, is_unknown }| Failure { reason, is_unknown: is_unknown || may_have_started };
        let answer = node.send("POST", &path, b"").map_err(unfinished)?;
        match answer.status {
            // The conversion is still running, and the body describes its progress.
            202 => available_at = Instant::now(),
            // The cluster has no leader now, or the outcome is unknown. Repeating the request is safe in both cases.
            503 | 504 if available_at.elapsed() < UNAVAILABLE_MAX => {}
            503 | 504 => return Err(unfinished(node.refused(&answer, &path))),
            404 => {
                let remedy = "upgrade it, and let its program merge cluster.admin_router() into its router";
                return Err(format!("{} does not serve /admin/convert: {remedy}", node.url()).into());
            }
            // A 200 with the field `converted` ends the command. Any other response becomes an error.
            _ => return node.confirmed(&answer, &path, "converted"),
        }
        may_have_started = true;
        if shown != answer.text() {
            shown = answer.text();
            eprintln!("{}", printable(&shown));
        }
        sleep(POLL_INTERVAL);
    }
}
