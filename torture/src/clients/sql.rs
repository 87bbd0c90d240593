//! Random transactions that append to lists and read them.

use fastrand::Rng;
use serde_json::json;
use torture_node::{Answer, Begin, Entry, Outcome, Request, Step, Transaction, Way, now, record};

use super::Http;
use super::values::{all_keys, new_value, random_key};
use crate::Result;

pub fn transact(http: &Http, way: Way, may_write: bool, rng: &mut Rng) {
    let begin = match (may_write, way) {
        (true, _) => [Begin::Single, Begin::Plain, Begin::Immediate][rng.usize(..3)],
        // Several steps would be a typed command, which waits like a write.
        (false, Way::Database) => Begin::Single,
        (false, _) => [Begin::Single, Begin::Plain][rng.usize(..2)],
    };
    let count = if begin == Begin::Single { 1 } else { rng.usize(2..=5) };
    let step = |_| {
        let key = random_key(rng);
        if may_write && rng.bool() { Step::Append(key, new_value()) } else { Step::Read(key, Vec::new()) }
    };
    send(http, Request { way, begin, steps: (0..count).map(step).collect() });
}

/// Also lets SQLite check the copy.
pub fn read_all(http: &Http) -> Result<()> {
    for way in [Way::DriverOnDatabase, Way::DriverOnFile] {
        let steps = all_keys().map(|key| Step::Read(key, Vec::new())).collect();
        let outcome = send(http, Request { way, begin: Begin::Plain, steps });
        let integrity = http.send("POST", "/integrity", &json!(way).to_string()).map(|answer| answer.into_body());
        let is_sound = integrity.as_deref() == Ok(r#"{"Ok":"ok"}"#);
        // A later repair must not hide it.
        if !is_sound && integrity.as_ref().is_ok_and(|answer| answer.starts_with(r#"{"Ok":"#)) {
            record(&Entry::Unexpected(format!("the integrity of {way:?} on n{}: {integrity:?}", http.node)));
        }
        if outcome != Outcome::Committed || !is_sound {
            return Err(format!("{way:?} on n{}: {outcome:?}, and the integrity {integrity:?}", http.node).into());
        }
    }
    Ok(())
}

fn send(http: &Http, request: Request) -> Outcome {
    let path = if request.way == Way::Database { "/database" } else { "/driver" };
    let start = now();
    let answer = http.send("POST", path, &json!(request).to_string());
    let time = start..now();
    let (steps, outcome) = match answer.and_then(|it| serde_json::from_str::<Answer>(it.body()).expect("an answer")) {
        Ok(steps) => (steps, Outcome::Committed),
        Err(outcome) => (request.steps, outcome),
    };
    let transaction = Transaction { node: http.node, begin: request.begin, steps, outcome: outcome.clone(), time };
    record(&Entry::Transaction(request.way, transaction));
    outcome
}
