//! A client over HTTP competes with the nodes for their locks.

use std::thread::sleep;
use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};
use torture_node::{Entry, LOCKS, is_control, now, record};

use super::Http;
use super::values::new_value;

const TTL: Duration = Duration::from_secs(3);

pub fn take(http: &Http, rng: &mut Rng) {
    let name = LOCKS[rng.usize(..LOCKS.len())];
    let owner = format!("client {}", new_value());
    let call = |verb: &str, body: Value| http.send("POST", &format!("/v1/locks/{name}/{verb}"), &body.to_string());
    let asked = now();
    let answer = call("acquire", json!({"owner": owner, "ttl_ms": TTL.as_millis(), "wait_ms": 2_000}));
    let granted = answer.ok().filter(|answer| answer.status() == 200);
    let Some(token) = granted.and_then(|it| it.body().parse::<Value>().ok()?["token"].as_u64()) else { return };
    let time = if is_control() { 2 * TTL } else { Duration::from_millis(100) };
    for pause in [Duration::ZERO, time] {
        sleep(pause);
        let at = now();
        if at < asked + TTL || is_control() {
            record(&Entry::Held { subject: name.to_owned(), holder: owner.clone(), token, at });
        }
    }
    // After a failure, the lock expires.
    let _ = call("release", json!({"owner": owner, "token": token}));
}
