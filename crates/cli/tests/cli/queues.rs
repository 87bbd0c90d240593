//! The routes and commands of queues.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use slimcluster_harness::until;

use super::commands::User;
use super::contract::{Answer, Caller};
use super::{PATIENCE, start};

pub const QUEUE: &str = "/v1/queues/{queue}";

/// Calls the routes of one queue.
struct Client<'a> {
    caller: &'a mut Caller,
    queue: &'a str,
}

impl Client<'_> {
    /// `request` is a method and the rest of the path.
    fn call(&mut self, request: &str, parameters: &[(&str, &str)], body: impl AsRef<[u8]>) -> Answer {
        let (method, rest) = request.split_once(' ').unwrap_or((request, ""));
        self.caller.call(&format!("{method} {QUEUE}{rest}"), &[&[("queue", self.queue)], parameters].concat(), body)
    }

    fn push(&mut self, parameters: &[(&str, &str)], payload: impl AsRef<[u8]>) -> Value {
        self.call("POST /jobs", parameters, payload).json()
    }

    fn claim(&mut self, ttl_ms: u64, wait_ms: u64, max: u64) -> Vec<Value> {
        self.claim_with(&json!({ "owner": "w1", "ttl_ms": ttl_ms, "wait_ms": wait_ms, "max": max }))
    }

    fn claim_with(&mut self, body: &Value) -> Vec<Value> {
        serde_json::from_value(self.call("POST /claim", &[], body.to_string()).json()).unwrap()
    }

    /// Sends the token of `job` with the other fields.
    fn end(&mut self, verb: &str, job: &Value, mut body: Value) -> u16 {
        body["token"] = job["token"].clone();
        self.call(&format!("POST /jobs/{{id}}/{verb}"), &[("id", &job["id"].to_string())], body.to_string()).status
    }

    fn counts(&mut self) -> [u64; 5] {
        let counts = self.call("GET", &[], "").json();
        ["delayed", "ready", "running", "dead", "finished"].map(|name| counts[name].as_u64().unwrap())
    }
}

/// Uses every parameter and status of the queues, except for those of access and of a lost majority.
pub fn routes(caller: &mut Caller, other: SocketAddr) {
    let mut mails = Client { caller, queue: "mails%2Fout" };
    assert_eq!((mails.counts(), mails.claim(1_000, 0, 1)), ([0; 5], Vec::new()));
    let waiting = std::thread::spawn(move || {
        Client { caller: &mut Caller::new(other), queue: "mails%2Fout" }.claim(60_000, 15_000, 9)
    });
    let options = [("key", "anna"), ("ordered", "true"), ("idempotency_key", "a"), ("idempotency_ms", "600000")];
    assert_eq!(mails.push(&options, "héllo"), json!({ "id": 1, "added": true }));
    assert_eq!(mails.push(&options, "again"), json!({ "id": 1, "added": false }));
    let first = waiting.join().unwrap().remove(0);
    assert_eq!(first, json!({ "id": 1, "key": "anna", "attempt": 1, "token": 1, "payload": "héllo" }));

    mails.push(&[&options[..2], &[("attempts", "2"), ("priority", "high")]].concat(), [0xff, 0]);
    mails.push(&[("delay_ms", "600000"), ("concurrency", "1"), ("unique_name", "u")], "");
    mails.push(&[("at_ms", "1700000000000"), ("key", "bob"), ("rate", "1"), ("rate_per_ms", "600000")], "");
    assert_eq!(mails.push(&[("unique_name", "u")], ""), json!({ "id": 3, "added": false }));
    assert_eq!(mails.counts(), [1, 2, 1, 0, 0]);
    let cancelled = mails.claim(60_000, 0, 9).remove(0);
    for (id, status) in [("4", 200), ("3", 200), ("3", 409)] {
        assert_eq!(mails.call("POST /jobs/{id}/cancel", &[("id", id)], "").status, status);
    }
    assert_eq!(mails.call("GET /jobs", &[("after", "2"), ("limit", "1")], "").json()[0]["cancelled"], true);
    assert_eq!(["extend", "fail"].map(|verb| mails.end(verb, &cancelled, json!({}))), [409, 200]);
    assert_eq!(mails.end("extend", &first, json!({ "ttl_ms": 90_000.0 })), 200);
    assert_eq!(mails.call("GET /jobs/{id}", &[("id", "1")], "").json()["owner"], "w1");
    assert_eq!(
        ["finish", "finish", "fail", "snooze"].map(|verb| mails.end(verb, &first, json!({}))),
        [200, 409, 409, 409]
    );
    assert_eq!(mails.call("GET /jobs/{id}", &[("id", "1")], "").status, 404);

    for (attempt, verb, body) in [
        (1, "snooze", json!({ "delay_ms": 1 })),
        (1, "fail", json!({ "retry_after_ms": 0 })),
        (2, "fail", json!({ "error": "no answer" })),
    ] {
        let job = mails.claim(60_000, 15_000, 9).remove(0);
        assert_eq!((&job["attempt"], &job["payload"]), (&json!(attempt), &json!({ "base64": "/wA=" })));
        assert_eq!(mails.end(verb, &job, body), 200);
    }
    let dead = mails.call("GET /dead", &[("after", "1"), ("limit", "5")], "").json();
    assert_eq!((&dead[0]["error"], mails.counts()), (&json!("no answer"), [0, 0, 0, 1, 1]));
    assert_eq!(mails.call("DELETE", &[], "").status, 409);
    assert_eq!(mails.call("POST /pause", &[], "").json(), json!({ "paused": true }));
    assert_eq!([(); 2].map(|()| mails.call("POST /jobs/{id}/retry", &[("id", "2")], "").status), [200, 409]);
    assert!(mails.claim(60_000, 20, 1).is_empty());
    assert_eq!(mails.call("POST /resume", &[], "").json(), json!({ "paused": false }));
    let job = mails.claim(60_000, 0, 1).remove(0);
    assert_eq!(mails.end("fail", &job, json!({ "give_up": true })), 200);
    assert_eq!([(); 2].map(|()| mails.call("DELETE /jobs/{id}", &[("id", "2")], "").status), [200, 409]);
    assert_eq!(mails.caller.call("GET /v1/queues", &[], "").json()[0]["name"], "mails/out");
    assert_eq!(mails.call("DELETE", &[], "").status, 200);

    let pushed = [(); 3].map(|()| mails.push(&[], "")["id"].take());
    let claims = mails.claim(60_000, 0, 2).into_iter().map(|job| json!({ "id": job["id"], "token": job["token"] }));
    let jobs: Value = claims.chain([json!({ "id": pushed[2], "token": 1 })]).collect();
    let answer = mails.call("POST /finish", &[], json!({ "jobs": jobs }).to_string()).json();
    assert_eq!((answer, mails.counts()), (json!({ "conflicts": [pushed[2]] }), [0, 1, 0, 0, 2]));
    mails.call("POST /jobs/{id}/cancel", &[("id", &pushed[2].to_string())], "");
    releasing_and_clearing(&mut mails);
    mails.call("DELETE", &[], "");
    refusals(mails);
}

fn releasing_and_clearing(mails: &mut Client<'_>) {
    let ids = ["a", "a", "b"].map(|key| mails.push(&[("key", key)], "")["id"].to_string());
    let job = mails.claim(600_000, 0, 1).remove(0);
    let filter = [("state", "ready"), ("key", "a")];
    assert_eq!(mails.call("GET /jobs", &filter, "").json()[0]["id"].to_string(), ids[1]);
    assert_eq!(mails.call("GET /dead", &filter[1..], "").json(), json!([]));
    assert_eq!([(); 2].map(|()| mails.call("POST /jobs/{id}/release", &[("id", &ids[0])], "").status), [200, 409]);
    assert_eq!(mails.end("finish", &job, json!({})), 409);
    assert_eq!(mails.call("POST /jobs/{id}/release", &[("id", "-1")], "").status, 400);
    for wrong in [("state", "running"), ("state", "waiting"), ("state", ""), ("key", "")] {
        assert_eq!(mails.call("POST /clear", &[wrong], "").status, 400, "{wrong:?}");
    }
    assert_eq!(mails.call("POST /clear", &[], r#"{"key":"a"}"#).status, 400);
    assert_eq!(mails.call("POST /clear", &filter, "").json(), json!({ "cleared": 2 }));
    assert_eq!(mails.call("POST /clear", &[], "").json(), json!({ "cleared": 1 }));
}

fn refusals(mut mails: Client<'_>) {
    for (parameter, sentence) in [
        (("key", ""), "the key of 0 bytes is refused"),
        (("priority", "urgent"), "expected one of `high`, `normal`, `low`"),
        (("attempts", "0"), "the number of attempts 0 is refused: give 1 to 10000"),
        (("delay_ms", "18446744073709551615"), "give at most 366 days"),
        (("at_ms", "18446744073709551615"), "give one within 366 days"),
        (("at_ms", "1800000000"), "give milliseconds since 1970, not seconds"),
        (("rate_per_ms", "5"), "rate_per_ms has no effect alone: give rate, too"),
    ] {
        let answer = mails.call("POST /jobs", &[parameter], "");
        assert!(answer.status == 400 && answer.json().to_string().contains(sentence), "{}", answer.json());
    }
    assert_eq!(mails.call("POST /jobs", &[], vec![0; (1 << 20) + 1]).status, 413);
    assert_eq!(mails.caller.call("GET /v1/queues", &[], "").json(), json!([]));

    let with_body = ["claim", "finish", "jobs/{id}/finish", "jobs/{id}/extend", "jobs/{id}/fail", "jobs/{id}/snooze"];
    for request in with_body.map(|path| format!("POST /{path}")) {
        let id = &[("id", "1")][..usize::from(request.contains("{id}"))];
        assert_eq!(mails.call(&request, id, r#"{"owner":"w1","ttl_ms":1}"#).status, 400, "{request}");
        assert_eq!(mails.call(&request, id, vec![b' '; (2 << 20) + 1]).status, 413, "{request}");
    }
    for request in ["GET /jobs/{id}", "DELETE /jobs/{id}", "POST /jobs/{id}/cancel", "POST /jobs/{id}/retry"] {
        assert_eq!(mails.call(request, &[("id", "-1")], "").status, 400, "{request}");
    }
    let (caller, long) = (mails.caller, "q".repeat(129));
    for request in ["GET", "DELETE", "POST /pause", "POST /resume", "GET /dead", "GET /jobs"] {
        assert_eq!(Client { caller, queue: &long }.call(request, &[], "").status, 400, "{request}");
    }

    // The queue `z` is for the requests without a majority.
    for queue in std::iter::once("z".to_owned()).chain((1..1_024).map(|number| number.to_string())) {
        assert_eq!(Client { caller, queue: &queue }.push(&[], "")["added"], true);
    }
    for request in ["POST /jobs", "POST /pause"] {
        assert_eq!(Client { caller, queue: "one-more" }.call(request, &[], "").status, 429);
    }
}

#[test]
fn an_expired_claim_goes_to_the_next_client_and_a_poisonous_job_dies_alone() {
    let nodes = start();
    let mut caller = Caller::new(nodes.iter().next().unwrap().http());
    let mut mails = Client { caller: &mut caller, queue: "mails" };
    for payload in ["poison", "innocent"] {
        mails.push(&[("attempts", "1")], payload);
    }
    let began = Instant::now();
    let both = mails.claim(1_000, 0, 9);
    let [poison] = &mails.claim(1_000, 15_000, 9)[..] else { panic!("one job on trial") };
    assert!(both.len() == 2 && began.elapsed() >= Duration::from_secs(1) && poison["payload"] == "poison");
    assert!(poison["token"].as_u64() > both[1]["token"].as_u64());
    assert_eq!(mails.end("finish", &both[0], json!({})), 409);
    let innocent = mails.claim(60_000, 15_000, 9).remove(0);
    assert_eq!(mails.end("finish", &innocent, json!({})), 200);
    until(PATIENCE.saturating_sub(began.elapsed()), "a dead job", || mails.counts() == [0, 0, 0, 1, 1]);

    let user = User::new(&nodes);
    let words = |line: &str| words_of(&user.prints(0, line));
    assert!(words("queues").ends_with("FINISHED SIZE mails runs 0 0 - 0 0 1 1 0.0 MiB"), "{}", words("queues"));
    let dead = "ID KEY STATE ATTEMPTS PUSHED READY STARTED EXPIRES OWNER ERROR \
        1 - dead 1 N ago - N ago - - the claim has ended, because w1 did not extend it";
    assert_eq!(words("queues dead mails"), dead);
    assert_eq!(words("queues jobs mails"), dead);
    assert!(user.fails(2, "queues pause mail").starts_with("there is no queue \"mail\""));
    assert_eq!(words("queues pause mails"), "the queue is paused");
    assert_eq!(words("queues retry mails --all"), "retried 1 job");
    assert!(user.fails(1, "queues delete mails 1").contains("job 1 is not among the dead jobs"));
    let listed: Value = serde_json::from_str(&user.prints(0, "queues --json")).unwrap();
    assert_eq!((&listed[0]["paused"], &listed[0]["ready"]), (&json!(true), &json!(1)));
    assert_eq!(words("queues cancel mails 1"), "the job is cancelled");
    assert_eq!((words("queues resume mails"), mails.counts()), ("the queue runs".to_owned(), [0, 0, 0, 0, 1]));
    assert_eq!((words("queues remove mails"), words("queues --json")), ("the queue is removed".into(), "[]".into()));
}

#[test]
fn without_trials_an_expired_claim_costs_only_its_attempt() {
    let nodes = start();
    let mut caller = Caller::new(nodes.iter().next().unwrap().http());
    let mut mails = Client { caller: &mut caller, queue: "mails" };
    mails.push(&[], "slow");
    let (began, mut attempts) = (Instant::now(), Vec::new());
    while attempts.len() < 4 {
        attempts.extend(mails.claim(1_000, 500, 1).iter().map(|job| job["attempt"].clone()));
        assert!(began.elapsed() < 3 * PATIENCE, "{attempts:?}");
    }
    assert_eq!(attempts, [1, 2, 3, 4]);
}

#[test]
fn a_job_takes_clients_down_three_times_and_its_neighbour_survives() {
    let nodes = start();
    let mut caller = Caller::new(nodes.iter().next().unwrap().http());
    let mut mails = Client { caller: &mut caller, queue: "mails" };
    for payload in ["poison", "innocent"] {
        mails.push(&[], payload);
    }
    let (began, mut crashes) = (Instant::now(), 0);
    while mails.counts() != [0, 0, 0, 1, 1] {
        // The client has a second thread, which dies with the first one.
        let body = json!({ "owner": "w1", "ttl_ms": 2_000, "wait_ms": 500, "max": 9, "trials": true });
        let jobs = [mails.claim_with(&body), mails.claim_with(&body)].concat();
        if jobs.iter().any(|job| job["payload"] == "poison") {
            crashes += 1;
        } else if let Some(job) = jobs.first() {
            assert_eq!(mails.end("finish", job, json!({})), 200);
        }
        assert!(crashes <= 3 && began.elapsed() < 3 * PATIENCE, "{crashes} crashes");
    }
    assert_eq!((crashes, &mails.call("GET /dead", &[], "").json()[0]["payload"]), (3, &json!("poison")));
}

#[test]
fn an_operator_pages_releases_retries_and_clears() {
    let nodes = start();
    let (mut caller, user) = (Caller::new(nodes.iter().next().unwrap().http()), User::new(&nodes));
    let words = |line: &str| words_of(&user.prints(0, line));
    let mut mails = Client { caller: &mut caller, queue: "mails" };
    for (key, delay) in [("a", "0"), ("b%26", "9000000"), ("b%26", "9000000")] {
        mails.push(&[("key", key), ("delay_ms", delay)], "");
    }
    mails.claim(9_000_000, 0, 1);
    for (line, end) in [
        ("jobs mails --state running", "ERROR 1 a running 1 N ago - N ago in 2h w1 -"),
        ("jobs mails --key b& --limit 1", "ERROR 2 b& delayed 0 N ago in 2h - - - - more jobs follow: add --after 2"),
        ("jobs mails --limit 1 --after 2", "ERROR 3 b& delayed 0 N ago in 2h - - - -"),
        ("release mails 1", "the job is released"),
        ("retry mails 2", "retried 1 job"),
        ("clear mails --state ready --key b&", "cleared 1 job"),
        ("clear mails --json", r#"{"cleared":2}"#),
    ] {
        let printed = words(&format!("queues {line}"));
        assert!(printed.ends_with(end), "{line}: {printed}");
    }
    assert!(user.fails(1, "queues release mails 1").contains("job 1 does not run"));
    let advice = |line: &str| String::from_utf8(user.run(0, line).stderr).unwrap();
    let of_key = advice("queues clear mails --key o'hara");
    assert!(of_key.ends_with("slimcluster_outbox WHERE queue = 'mails' AND options ->> '$[0].key' = 'o''hara';\n"));
    assert_eq!(advice("queues clear mails --state dead"), "");
}

/// Joins the words by single spaces. Each age becomes `N`, because it depends on the speed of the machine.
fn words_of(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    let word = |at: usize| if words.get(at + 1) == Some(&"ago") { "N" } else { words[at] };
    (0..words.len()).map(word).collect::<Vec<_>>().join(" ")
}
