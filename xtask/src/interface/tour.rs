//! Uses each program once, as a user does. The answers become the lines; this file holds only the questions.
//!
//! New routes, metrics and fields of these answers are found without a change here. Add a question for a new route that
//! answers with JSON, a new command with `--json`, or a new exit code. A question is part of its lines, so keep it.

use std::collections::BTreeSet;
use std::mem::take;
use std::net::TcpListener;

use slimcluster_harness::free_port;

use super::Result;
use super::listing::Offer;
use super::programs::{EXAMPLES, Programs, SIMULATOR, TOOL};
use super::rustdoc::list;
use super::session::{Node, Session};

const AGENT: &str = "slimcluster agent";
const URL: &str = "SLIMCLUSTER_URL";

pub fn offers(programs: &Programs) -> Result<Vec<(String, Offer)>> {
    let mut session = Session::new(programs)?;
    let paths = &paths_in_the_code() | &listed_paths()?;
    agent(&mut session, &paths)?;
    data_directory(&mut session)?;
    backups(&mut session)?;
    two_nodes(&mut session)?;
    examples(&mut session, &paths)?;
    failures(&mut session)?;
    let offers = [("http", &mut session.http), ("metrics", &mut session.metrics), ("outputs", &mut session.outputs)];
    Ok(offers.map(|(name, offer)| (name.to_owned(), take(offer))).into())
}

/// A router does not list its paths. So each program is asked for every path that the code gives to any router.
fn paths_in_the_code() -> BTreeSet<String> {
    let mut paths = BTreeSet::new();
    for (file, code) in crate::rules::repository() {
        if file.contains("/src/") && !file.contains("/tests/") {
            let calls = code.split(".route(").skip(1);
            let literals = calls.filter_map(|call| call.trim_start().strip_prefix("\"/")?.split('"').next());
            paths.extend(literals.map(|path| format!("/{path}")));
        }
    }
    paths
}

/// The code may now serve an earlier path by a wildcard, so the paths of the listing are tried as well.
fn listed_paths() -> Result<BTreeSet<String>> {
    let listing = std::fs::read_to_string(format!("{}/compatibility/interface/http.txt", crate::ROOT))?;
    let routes = listing.lines().filter(|line| !line.starts_with("openapi:") && !line.contains(" answers "));
    Ok(routes.filter_map(|line| Some(format!("/{}", line.split_once(" /")?.1))).collect())
}

/// Starts a cluster of one node, which has no elections that could change an answer.
fn alone(session: &Session<'_>, program: &'static str, name: &str) -> Result<Node> {
    let mut node = session.start(program, name, "--nodes 1")?;
    node.wait("GET /readyz", |answer| answer.status == 200)?;
    Ok(node)
}

fn agent(session: &mut Session<'_>, paths: &BTreeSet<String>) -> Result<()> {
    let mut node = session.start(AGENT, "n1", "--nodes 1 --zone a")?;
    node.wait("GET /readyz", |answer| answer.status == 200)?;
    session.routes(&node, paths)?;
    session.description(&node)?;
    let wish = |owner: &str| format!(r#"{{"owner":"{owner}","ttl_ms":300000}}"#);
    let token = session.request(&node, "POST /v1/locks/a/acquire", &wish("first"))?.json()["token"].take();
    let lease = format!(r#"{{"owner":"first","token":{token}}}"#);
    for (request, body) in [
        ("POST /v1/locks/a/acquire", &*wish("second")),
        ("POST /v1/locks/a/renew", &lease),
        ("PUT /v1/kv/a", "value"),
        ("PUT /v1/kv/a?if_revision=absent", "value"),
        ("DELETE /v1/kv/b", ""),
        ("POST /admin/voters?target=1", ""),
        ("POST /admin/voters?name=n1", ""),
        ("POST /admin/remove?name=nobody", ""),
        ("POST /admin/convert?name=nothing", ""),
        ("POST /admin/snapshot?name=n1", ""),
    ] {
        session.request(&node, request, body)?;
    }
    queues(session, &node)?;
    node.wait("GET /cluster", |answer| answer.json()["snapshot"].is_object())?;
    // A metric shows its label only while it has a value. The datagram also fills `keys_heard`.
    node.send_garbage()?;
    node.wait("GET /metrics", |answer| answer.body.contains("refused_messages_total{"))?;
    // All fields must have their values by now. Viewers of `/cluster/live` share an answer for a while, so `top` may
    // print the one that is requested here.
    for path in ["/v1/kv/a", "/v1/kv/b", "/v1/kv", "/v1/watch", "/v1/locks", "/v1/members", "/v1/leader"] {
        session.request(&node, &format!("GET {path}"), "")?;
    }
    for path in ["/cluster", "/cluster/live", "/cluster/ui", "/livez", "/readyz", "/commands/x", "/admin/backup"] {
        session.request(&node, &format!("GET {path}"), "")?;
    }
    session.metrics(&node)?;

    let url = [(URL, &*node.http)];
    for question in ["status", "members", "voters", "voters 1", "voters --only n1", "locks", "snapshot"] {
        session.command("a working node", &format!("{TOOL} {question} --json"), &url)?;
    }
    session.request(&node, "GET /cluster", "")?;
    for question in ["put c value", "get c", "list", "delete c", "get missing", "put a value --if-revision absent"] {
        session.command("a working node", &format!("{TOOL} kv {question} --json"), &url)?;
    }
    session.first_line("slimcluster top --json", &url)?;
    session.first_line("slimcluster kv watch --json", &url)?;
    let [port, http] = [free_port(), free_port()];
    let (port, http) = (port.to_string(), format!("127.0.0.1:{http}"));
    session
        .first_line("slimcluster doctor --json", &[url[0], ("SLIMCLUSTER_PORT", &port), ("SLIMCLUSTER_HTTP", &http)])?;
    session.command("a working node", "slimcluster backup saved", &url)?;
    session.request(&node, "POST /admin/compact", "")?;
    session.command("a working node", "slimcluster kv compact --json", &url)?;
    session.request(&node, "POST /v1/locks/a/release", &lease)?;
    session.request(&node, "POST /admin/drain?name=n1", "")?;
    session.command("the only voter", "slimcluster drain", &url)
}

/// Ids and tokens begin at 1.
fn queues(session: &mut Session<'_>, node: &Node) -> Result<()> {
    let (claim, url) = (r#"{"owner":"first","ttl_ms":300000,"max":5}"#, [(URL, &*node.http)]);
    (0..5).try_for_each(|_| session.request(node, "POST /v1/queues/tour/jobs?key=a&attempts=1", "text").map(drop))?;
    for (request, body) in [
        ("POST /v1/queues/tour/claim", claim),
        ("GET /v1/queues/tour/jobs/1", ""),
        ("POST /v1/queues/tour/jobs/1/extend", r#"{"token":1}"#),
        ("POST /v1/queues/tour/jobs/1/finish", r#"{"token":1}"#),
        ("POST /v1/queues/tour/finish", r#"{"jobs":[{"id":1,"token":1}]}"#),
        ("POST /v1/queues/tour/jobs/2/snooze", r#"{"token":2}"#),
        ("POST /v1/queues/tour/jobs/3/fail", r#"{"token":3}"#),
        ("POST /v1/queues/tour/jobs/4/fail", r#"{"token":4}"#),
        ("POST /v1/queues/tour/jobs/5/fail", r#"{"token":5}"#),
        ("GET /v1/queues/tour/dead", ""),
        ("GET /v1/queues/tour/jobs", ""),
        ("POST /v1/queues/empty/pause", ""),
        ("POST /v1/queues/tour/jobs/2/cancel", ""),
        ("POST /v1/queues/tour/jobs/3/retry", ""),
        ("DELETE /v1/queues/tour/jobs/4", ""),
        ("POST /v1/queues/tour/pause", ""),
        ("POST /v1/queues/tour/resume", ""),
        ("DELETE /v1/queues/none", ""),
        ("GET /v1/queues/tour", ""),
        ("GET /v1/queues", ""),
    ] {
        session.request(node, request, body)?;
    }
    for words in ["dead tour", "pause tour", "resume tour", "cancel tour 3", "retry tour 5", "delete tour --all"] {
        session.command("a node with a queue", &format!("{TOOL} queues {words} --json"), &url)?;
    }
    for words in ["queues jobs tour", "queues remove empty", "queues"] {
        session.command("a node with a queue", &format!("{TOOL} {words} --json"), &url)?;
    }
    // Jobs have all their times after the first clearing.
    for (request, body) in [
        ("POST /v1/queues/tour/clear", ""),
        ("POST /v1/queues/tour/jobs?key=a", "text"),
        ("POST /v1/queues/tour/jobs?key=a", "text"),
        ("POST /v1/queues/tour/claim", claim),
        ("POST /v1/queues/tour/jobs/6/release", ""),
        ("GET /v1/queues/tour/jobs", ""),
    ] {
        session.request(node, request, body)?;
    }
    for words in ["jobs tour", "release tour 7", "clear tour"] {
        session.command("a node with a queue", &format!("{TOOL} queues {words} --json"), &url)?;
    }
    Ok(())
}

/// Uses the directory and the backup that `agent` has left.
fn data_directory(session: &mut Session<'_>) -> Result<()> {
    for line in ["restore saved restored", "log inspect n1 --json", "log verify n1 --json"] {
        session.command("sound data", &format!("{TOOL} {line}"), &[])?;
    }
    session.command("a quorum has survived", "slimcluster recover n1 --dry-run", &[])?;
    for entry in std::fs::read_dir(session.folder.join("n1"))? {
        let path = entry?.path();
        if path.is_file() && path.to_string_lossy().contains("snapshot") {
            let mut bytes = std::fs::read(&path)?;
            bytes.last_mut().into_iter().for_each(|last| *last ^= 1);
            std::fs::write(path, bytes)?;
        }
    }
    for verb in ["inspect", "verify"] {
        session.command("a damaged snapshot", &format!("{TOOL} log {verb} n1 --json"), &[])?;
        session.command("no directory", &format!("{TOOL} log {verb} missing"), &[])?;
    }
    Ok(())
}

fn backups(session: &mut Session<'_>) -> Result<()> {
    std::fs::create_dir(session.folder.join("place"))?;
    std::fs::write(session.folder.join("backup-key"), "0123456789abcdef".repeat(4))?;
    let mut node = session.start(AGENT, "backed-up", "--nodes 1 --backup place --backup-key-file backup-key")?;
    node.wait("GET /metrics", |answer| answer.body.contains("slimcluster_backup_kept{backup=\"place\"} 1"))?;
    session.metrics(&node)?;
    for words in ["backup --list place --json", "backup --verify place --json", "restore place from-place --force"] {
        session.command(
            "a good backup",
            &format!("{TOOL} {words}"),
            &[("SLIMCLUSTER_BACKUP_KEY_FILE", "backup-key")],
        )?;
    }
    session.command(
        "a wrong key",
        "slimcluster backup --verify place --json",
        &[("SLIMCLUSTER_BACKUP_KEY", &"12".repeat(32))],
    )
}

/// Asks for the changes that need another member.
fn two_nodes(session: &mut Session<'_>) -> Result<()> {
    let mut node = alone(session, AGENT, "n2")?;
    session.request(&node, "POST /admin/transfer?to=n2", "")?;
    session.command("a working node", "slimcluster transfer n2 --json", &[(URL, &node.http)])?;
    for name in ["n3", "n4"] {
        let mut other = session.start(AGENT, name, &format!("--nodes 1 --no-vote --seeds 127.0.0.1:{}", node.port))?;
        node.wait("GET /cluster", |answer| list(&answer.json()["learners"]).any(|learner| learner == name))?;
        other.wait("GET /cluster", |answer| answer.json()["leader"] == "n2")?;
        session.request(&other, "GET /cluster/nodes", "")?;
        session.request(&other, "POST /admin/drain", "")?;
        session.request(&other, "GET /readyz", "")?;
        session.command("a learner", "slimcluster drain --json", &[(URL, &other.http)])?;
    }
    // The end of each round has killed its learner.
    let is_gone = |member: &serde_json::Value| member["name"] == "n2" || member["state"] == "dead";
    node.wait("GET /cluster", |answer| list(&answer.json()["members"]).all(is_gone))?;
    session.request(&node, "POST /admin/remove?name=n3", "")?;
    session.command("a dead member", "slimcluster remove n4 --json", &[(URL, &node.http)])?;
    node.ask("POST /admin/voters?target=3", "")?;
    node.wait("GET /cluster", |answer| list(&answer.json()["problems"]).next().is_some())?;
    session.command("too few voters", "slimcluster status --json", &[(URL, &node.http)])
}

fn examples(session: &mut Session<'_>, paths: &BTreeSet<String>) -> Result<()> {
    for program in EXAMPLES {
        let node = alone(session, program, program)?;
        session.routes(&node, paths)?;
        let requests: &[&str] = match program {
            "cache" => &["PUT /prices/tea/3", "GET /prices/tea"],
            "counter" => &["POST /counter/increment", "POST /counter/decrement", "POST /counter/reset", "GET /counter"],
            "rooms" => &["POST /rooms/lobby/say"],
            "jobs" => &["POST /mails/ada", "POST /invoices"],
            _ => &[
                "PUT /kv/a",
                "GET /kv/a?consistency=linearizable",
                "GET /kv/a?consistency=local",
                "POST /kv/a/cas?expect=",
                "POST /kv/b/cas?absent=true",
                "POST /kv/c/cas?expect=x",
                "DELETE /kv/a",
            ],
        };
        requests.iter().try_for_each(|request| session.request(&node, request, "").map(drop))?;
        // The other programs have no state machine of their own.
        if program == "counter" {
            session.request(&node, "GET /cluster", "")?;
            session.request(&node, "POST /admin/compare", "")?;
            session.command("a node with a state", "slimcluster compare --json", &[(URL, &node.http)])?;
        }
        if program == "jobs" {
            tasks(session, node)?;
        }
    }
    Ok(())
}

fn tasks(session: &mut Session<'_>, mut node: Node) -> Result<()> {
    let runs = |task: &serde_json::Value| task["state"] == "runs";
    node.wait("GET /cluster", |answer| list(&answer.json()["tasks"]).all(runs))?;
    session.request(&node, "POST /admin/run?name=report", "")?;
    session.command("a node with tasks", "slimcluster run report --json", &[(URL, &node.http)])?;
    let has_run = |task: &serde_json::Value| task["schedule"]["last_run"].is_string();
    node.wait("GET /cluster", |answer| list(&answer.json()["tasks"]).any(has_run))?;
    node.ask("POST /admin/snapshot", "")?;
    node.wait("GET /cluster", |answer| answer.json()["snapshot"].is_object())?;
    session.request(&node, "GET /cluster", "")?;
    session.metrics(&node)?;
    session.command("a node with tasks", "slimcluster tasks --json", &[(URL, &node.http)])
}

fn failures(session: &mut Session<'_>) -> Result<()> {
    for program in EXAMPLES.into_iter().chain([TOOL, SIMULATOR]) {
        session.command("help", &format!("{program} --help"), &[])?;
        session.command("no options", program, &[])?;
        session.command("a wrong option", &format!("{program} --unknown"), &[])?;
    }
    for line in ["slimcluster key", "slimcluster token", "slimcluster-sim replay missing.toml"] {
        session.command("no variables", line, &[])?;
    }

    // This server closes each connection after the request has begun.
    let mute = TcpListener::bind("127.0.0.1:0")?;
    let address = mute.local_addr()?.to_string();
    std::thread::spawn(move || mute.incoming().flatten().for_each(|stream| drop(stream.peek(&mut [0]))));
    session.command("no answer", "slimcluster status", &[(URL, &address)])?;
    session.command("no answer", "slimcluster kv put a value", &[(URL, &address)])?;
    let port = free_port().to_string();
    let taken = [(URL, &*address), ("SLIMCLUSTER_HTTP", &address), ("SLIMCLUSTER_PORT", &port)];
    session.command("the HTTP address is in use", "slimcluster doctor", &taken)?;
    for program in ["counter", AGENT] {
        let line = format!("{program} --name n5 --cluster tour --nodes 1 --data n5");
        session.command("the HTTP address is in use", &line, &taken)?;
    }

    let silent = std::net::UdpSocket::bind("127.0.0.1:0")?;
    let node = session.start(AGENT, "n6", &format!("--nodes 3 --seeds {}", silent.local_addr()?))?;
    session.command("the node waits for others", "slimcluster status", &[(URL, &node.http)])
}
