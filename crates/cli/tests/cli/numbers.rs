//! No id, token or revision is used again, although the same data comes back twice.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use slimcluster::{ApplyContext, MemoryNetwork, NodeId, Raft, Serialization, StateMachine, WallTime};
use slimcluster_core::base::types::StoreId;
use slimcluster_core::log::recovery::NUMBERS_END;
use slimcluster_sqlite::{self as sqlite, Database, Transaction};
use slimcluster_wal::{FreshIds, Options, StdDisk, Wal, make_only_voter};

use super::single::{Single, ask};
use super::{AGENT, shop};

type Numbers = Vec<(&'static str, u64)>;

fn assert_rising(before: &Numbers, after: &Numbers) {
    let wrong: Vec<_> = before.iter().zip(after).filter(|(old, new)| new.1 <= old.1 || new.1 >= NUMBERS_END).collect();
    assert!(wrong.is_empty(), "{wrong:?}");
}

/// One number of each kind. `lock` is a new name.
fn numbers_of(http: SocketAddr, etcd: SocketAddr, lock: &str) -> Vec<(&'static str, u64)> {
    let number = |node, request: &str, body: &str, field: &str| -> u64 {
        let answer: Value = serde_json::from_str(&ask(node, request, &[], body).body()).unwrap();
        answer.pointer(field).expect(request).to_string().trim_matches('"').parse().unwrap()
    };
    let owner = r#"{"owner":"o","ttl_ms":600000}"#;
    vec![
        ("job", number(http, "POST /v1/queues/q/jobs", "1", "/id")),
        ("claim", number(http, "POST /v1/queues/q/claim", owner, "/0/token")),
        ("job of a new queue", number(http, &format!("POST /v1/queues/{lock}/jobs"), "1", "/id")),
        ("lock", number(http, &format!("POST /v1/locks/{lock}/acquire"), owner, "/token")),
        ("key", number(http, "PUT /v1/kv/k", "1", "/revision")),
        ("etcd", number(etcd, "POST /v3/kv/put", r#"{"key":"YQ=="}"#, "/header/revision")),
    ]
}

#[test]
fn the_numbers_of_a_new_cluster_in_memory_are_higher_and_those_on_disks_begin_low() {
    let (mut agent, etcd) = (Single::new(), Single::new().http);
    let [first, second, on_disk] = ["true", "true", "false"].map(|in_memory| {
        let data = if in_memory == "true" { "" } else { "data" };
        agent.start(&[("ETCD", &etcd.to_string()), ("EPHEMERAL", in_memory), ("DATA", data)]).unwrap();
        numbers_of(agent.http, etcd, "l")
    });
    assert_rising(&first, &second);
    assert!(on_disk.iter().all(|(_, number)| *number < 100), "{on_disk:?}");
}

#[test]
fn the_numbers_of_an_agent_rise_with_each_restore() {
    let (mut agent, etcd) = (Single::new(), Single::new().http);
    let http = agent.http;
    let numbers = |lock: &str| numbers_of(http, etcd, lock);
    let run = |arguments: &[&str]| assert!(Command::new(AGENT).args(arguments).output().unwrap().status.success());
    let [backup, data] = [agent.folder.path().join("backup"), agent.data()].map(|path| path.display().to_string());
    agent.start(&[("ETCD", &etcd.to_string())]).unwrap();
    numbers("kept");
    // The second backup is that of a restored cluster.
    for name in ["first", "second"] {
        run(&["backup", &backup, "--url", &http.to_string()]);
        let mut lost = numbers(name);
        for _ in 0..2 {
            agent.kill();
            std::fs::remove_dir_all(&data).unwrap();
            run(&["restore", &backup, &data]);
            agent.start(&[("ETCD", &etcd.to_string())]).unwrap();
            let new = numbers(name);
            assert_rising(&lost, &new);
            lost = new;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_numbers_of_a_program_rise_with_each_recovery() {
    let root = tempfile::tempdir().unwrap();
    let [original, first, second] = ["original", "first", "second"].map(|name| root.path().join(name));
    numbers_of_a_program(&original).await;
    for copy in [&first, &second] {
        assert!(Command::new("cp").arg("-a").args([&original, copy]).status().unwrap().success());
    }
    let mut lost = numbers_of_a_program(&original).await;
    for copy in [&first, &second] {
        let disk = Arc::new(StdDisk::open(copy.join("n1")).unwrap());
        let fresh = FreshIds { node: NodeId(1), store: StoreId(2) };
        let (mut wal, _) = Wal::open(disk, Options::default(), "shop", fresh).unwrap();
        let now = WallTime(UNIX_EPOCH.elapsed().unwrap().as_micros() as u64);
        make_only_voter(&mut wal, NodeId(3), "n1", now).unwrap();
        drop(wal);
        let new = numbers_of_a_program(copy).await;
        assert_rising(&lost, &new);
        lost = new;
    }
}

async fn numbers_of_a_program(data: &Path) -> Numbers {
    let builder = shop::node(&MemoryNetwork::new(), data, 1, Serialization::Protobuf);
    let cluster = builder.consensus(Raft::nodes(1)).start().await.unwrap();
    let (sender, mut tokens) = tokio::sync::mpsc::unbounded_channel();
    let task = cluster
        .run_on_leader("task", move |hold| std::future::ready(sender.send(hold.fencing_token()).map_err(Into::into)));
    let _task = task.unwrap();
    let tickets = cluster.replicate::<Tickets>("tickets").await.unwrap();
    let db = Database::builder("db").command::<Numbered>().attach(&cluster).await.unwrap();
    let (ticket, session) = tickets.submit(()).await.unwrap();
    let numbers = vec![
        ("ticket", ticket),
        ("session", session),
        ("leader", tokens.recv().await.unwrap()),
        ("term", cluster.status().term.0),
        ("lock", cluster.lock("lock").acquire().await.unwrap().fencing_token()),
        ("transaction", db.submit(Numbered).await.unwrap()),
    ];
    cluster.shutdown().await;
    numbers
}

#[derive(Default, Serialize, Deserialize)]
struct Tickets(u64);

impl StateMachine for Tickets {
    type Command = ();
    type Reply = (u64, u64);

    fn apply(&mut self, cx: &ApplyContext, (): ()) -> Self::Reply {
        self.0 += 1;
        (cx.recovery_base() + self.0, cx.command().session.0)
    }
}

#[derive(Serialize, Deserialize)]
struct Numbered;

impl sqlite::Command for Numbered {
    const NAME: &'static str = "numbered";
    type Reply = u64;

    fn apply(self, tx: &mut Transaction<'_>) -> Result<u64, sqlite::SqlError> {
        Ok(tx.index().0)
    }
}
