//! SQL over HTTP: the routes for libSQL's clients, beside PostgreSQL behind a minimal service.
//!
//! That service has a fixed, prepared statement for each route, pipelines a batch, and answers with plain JSON. Our
//! requests are those of `@libsql/client`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::routing::post;
use futures_util::future::try_join_all;
use slimcluster_vfs::Databases;
use tokio::net::UnixListener;
use tokio_postgres::{Client, NoTls, Statement};

use crate::cluster::{Result, System};
use crate::drivers::Pool;
use crate::goals::Goals;
use crate::load::{self, BODY_BYTES, INSERT, ITEMS, SELECT};
use crate::node::Order;
use crate::service::Handled;
use crate::slices::{SLICE, Slices, THROUGHPUT};
use crate::{Plan, requests, rows};

const RANGE: &str = "SELECT id, body FROM items WHERE id >= $1 ORDER BY id LIMIT 10000";
const RANGE_ROWS: i32 = 10_000;
const BATCH_ROWS: usize = 100;
const CONNECTIONS: usize = 64;
const ONE_NODE: &str = "leader";
const ALL_NODES: &str = "all three nodes";

#[derive(Clone, Copy)]
enum Work {
    Point,
    Insert,
    Batch,
    Range,
}

pub async fn run(plan: &Plan, goals: &mut Goals) -> Result<()> {
    let mut clusters = rows::start_all(plan, &[System::Leader, System::Postgresql], &load::create_items()).await?;
    // Each has its name, the place of its cluster, its sockets and its token.
    let mut contestants: Vec<(&str, usize, Vec<PathBuf>, String)> = Vec::new();
    for (place, (system, cluster)) in clusters.iter_mut().enumerate() {
        let copies = if *system == System::Leader { 3 } else { 1 };
        let sockets: Vec<_> = (0..copies).map(|copy| cluster.folder.join(format!("sql-{copy}.sock"))).collect();
        for (copy, socket) in cluster.copies.iter_mut().zip(&sockets) {
            copy.order::<()>(&Order::ServeSql(socket.clone()))?;
        }
        // The cluster issues a token only after all nodes have attached `Databases`.
        let token =
            if *system == System::Leader { cluster.copies[0].order(&Order::IssueToken)? } else { String::new() };
        contestants.push((system.name(), place, sockets[..1].to_vec(), token.clone()));
        contestants.extend((copies > 1).then_some((ALL_NODES, place, sockets, token)));
    }
    let loads = [
        ("point queries", Work::Point),
        ("inserts", Work::Insert),
        ("batches of 100", Work::Batch),
        ("10,000 rows", Work::Range),
    ];
    for (kind, work) in loads {
        for &clients in &plan.connections {
            let names = contestants.iter().map(|(name, ..)| (*name).to_owned()).collect();
            let slices = Slices::measure(names, plan.slices, |turn| {
                let (_, place, sockets, token) = &contestants[turn];
                let (system, cluster) = &mut clusters[*place];
                let (is_ours, token) = (*system == System::Leader, token.clone());
                let next = move || if is_ours { work.for_hrana(&token) } else { work.for_service() };
                rows::slice(cluster, |_| requests::run_with(sockets, clients, SLICE, next))
            })?;
            let load = format!("{kind}, {clients} clients");
            slices.print(&load, ONE_NODE);
            for own in [ONE_NODE, ALL_NODES] {
                let figure = slices.ratio(THROUGHPUT, own, System::Postgresql.name());
                goals.at_least(2.0, &format!("{load}, {own} / PostgreSQL"), figure);
            }
        }
    }
    Ok(())
}

impl Work {
    fn for_hrana(self, token: &str) -> String {
        let integer = |number: i64| format!(r#"{{"type":"integer","value":"{number}"}}"#);
        let event = || {
            let (created, token, body) = new_event();
            format!(r#"{},{},{{"type":"text","value":"{body}"}}"#, integer(created), integer(token))
        };
        let execute =
            |sql, args| format!(r#"{{"type":"execute","stmt":{{"sql":"{sql}","args":[{args}],"want_rows":true}}}}"#);
        let requests = match self {
            Work::Point => execute(SELECT, integer(self.key().into())),
            Work::Range => execute(RANGE, integer(self.key().into())),
            Work::Insert => execute(INSERT, event()),
            Work::Batch => {
                let ok = |step| format!(r#"{{"type":"ok","step":{step}}}"#);
                let insert = |step| {
                    format!(
                        r#"{{"condition":{},"stmt":{{"sql_id":0,"args":[{}],"want_rows":true}}}},"#,
                        ok(step),
                        event()
                    )
                };
                let commit = format!(r#"{{"condition":{},"stmt":{{"sql":"COMMIT"}}}}"#, ok(BATCH_ROWS));
                let rollback = format!(
                    r#"{{"condition":{{"type":"not","cond":{}}},"stmt":{{"sql":"ROLLBACK"}}}}"#,
                    ok(BATCH_ROWS + 1)
                );
                let inserts: String = (0..BATCH_ROWS).map(insert).collect();
                let steps = format!(r#"{{"stmt":{{"sql":"BEGIN IMMEDIATE"}}}},{inserts}{commit},{rollback}"#);
                let store = format!(r#"{{"type":"store_sql","sql_id":0,"sql":"{INSERT}"}}"#);
                format!(r#"{store},{{"type":"batch","batch":{{"steps":[{steps}]}}}}"#)
            }
        };
        post_text("/sql/bench/v2/pipeline", token, &format!(r#"{{"requests":[{requests},{{"type":"close"}}]}}"#))
    }

    fn for_service(self) -> String {
        let events = |count| serde_json::json!((0..count).map(|_| new_event()).collect::<Vec<_>>()).to_string();
        match self {
            Work::Point => post_text("/point", "", &self.key().to_string()),
            Work::Range => post_text("/range", "", &self.key().to_string()),
            Work::Insert => post_text("/insert", "", &events(1)),
            Work::Batch => post_text("/insert", "", &events(BATCH_ROWS)),
        }
    }

    fn key(self) -> i32 {
        fastrand::i32(1..=if matches!(self, Work::Range) { ITEMS - RANGE_ROWS } else { ITEMS })
    }
}

fn new_event() -> (i64, i64, String) {
    let (created, token, _) = load::new_event();
    (created, token, (0..BODY_BYTES).map(|_| fastrand::alphanumeric()).collect())
}

fn post_text(path: &str, token: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "POST {path} HTTP/1.1\r\nhost: bench\r\nauthorization: Bearer {token}\r\ncontent-length: {length}\r\n\r\n{body}"
    )
}

/// Without a node, it serves the PostgreSQL at `url`.
pub async fn serve(node: Option<&slimcluster::Cluster>, url: &str, socket: &Path) -> Result<()> {
    let routes = match node {
        Some(node) => Databases::attach(node).await?.libsql_router(),
        None => minimal_service(url).await?,
    };
    tokio::spawn(axum::serve(UnixListener::bind(socket)?, routes).into_future());
    Ok(())
}

pub async fn issue_token(node: &slimcluster::Cluster) -> Result<String> {
    Ok(Databases::attach(node).await?.token("bench").await?)
}

struct Prepared {
    client: Client,
    point: Statement,
    range: Statement,
    insert: Statement,
}

type Shared = State<Arc<Pool<Prepared>>>;

async fn minimal_service(url: &str) -> Result<Router> {
    let mut idle = Vec::new();
    for _ in 0..CONNECTIONS {
        let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
        tokio::spawn(connection);
        let (point, range, insert) =
            tokio::try_join!(client.prepare(SELECT), client.prepare(RANGE), client.prepare(INSERT))?;
        idle.push(Prepared { client, point, range, insert });
    }
    let routes = Router::new().route("/point", post(point)).route("/range", post(range)).route("/insert", post(insert));
    Ok(routes.with_state(Pool::new(idle)))
}

async fn with_connection<T>(State(pool): Shared, work: impl AsyncFnOnce(&Prepared) -> Handled<T>) -> Handled<T> {
    pool.lend(|db| async move {
        let result = work(&db).await;
        (db, result)
    })
    .await
}

async fn point(pool: Shared, body: Bytes) -> Handled<Vec<u8>> {
    let key: i32 = serde_json::from_slice(&body)?;
    let row = with_connection(pool, async move |db| Ok(db.client.query_one(&db.point, &[&key]).await?)).await?;
    Ok(serde_json::to_vec(&[row.try_get::<_, &str>(0)?])?)
}

async fn range(pool: Shared, body: Bytes) -> Handled<Vec<u8>> {
    let key: i32 = serde_json::from_slice(&body)?;
    let rows = with_connection(pool, async move |db| Ok(db.client.query(&db.range, &[&key]).await?)).await?;
    Ok(serde_json::to_vec(&rows.iter().map(|row| (row.get(0), row.get(1))).collect::<Vec<(i32, &str)>>())?)
}

async fn insert(pool: Shared, body: Bytes) -> Handled {
    let events: Vec<(i64, i64, String)> = serde_json::from_slice(&body)?;
    with_connection(pool, async move |db| {
        let one = |(created, token, body): (i64, i64, String)| async move {
            db.client.execute(&db.insert, &[&created, &token, &body.as_bytes()]).await
        };
        let is_batch = events.len() > 1;
        if is_batch {
            db.client.batch_execute("BEGIN").await?;
        }
        try_join_all(events.into_iter().map(one)).await?;
        if is_batch {
            db.client.batch_execute("COMMIT").await?;
        }
        Ok(())
    })
    .await
}
