//! The routes for libSQL's clients, request by request. `crates/cli/tests/libsql` has the tests with real clients.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use serde_json::{Value, json};
use slimcluster::testing::TestCluster;
use slimcluster::{Cluster, ClusterBuilder, Raft};
use slimcluster_harness::eventually;
use slimcluster_vfs::{DatabaseFile, Databases, Options};
use tower::ServiceExt as _;

use super::{HANG, connect, fill, one, run};

const KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

struct Node {
    databases: Databases,
    shop: DatabaseFile,
    routes: Router,
}

#[derive(Clone)]
struct Client {
    routes: Router,
    path: String,
    token: String,
}

async fn start(count: usize, hold_max: Duration) -> TestCluster<Node> {
    let setup = move |node: Cluster| async move {
        let databases = Databases::attach(&node).await?;
        let shop = Options::default().hold_max(hold_max).attach(&node, "shop").await?;
        Ok(Node { routes: databases.libsql_router(), databases, shop })
    };
    // A write is unknown if its leader changes, which a busy machine must not cause.
    let patient = move || Raft::nodes(count).election_timeout(Duration::from_secs(2)..Duration::from_secs(3));
    let settings = move |_, node: ClusterBuilder| node.key(KEY).require_token(true).consensus(patient());
    let test = TestCluster::start_with(count, settings, setup).await.unwrap();
    run(&connect(&test[0].shop), "CREATE TABLE t (a UNIQUE)");
    test
}

async fn usual(count: usize) -> TestCluster<Node> {
    start(count, HANG).await
}

fn execute(sql: &str) -> Value {
    json!({ "type": "execute", "stmt": { "sql": sql } })
}

impl Node {
    async fn client(&self, database: &str) -> Client {
        let token = self.databases.token(database).await.unwrap();
        Client { routes: self.routes.clone(), path: format!("/sql/{database}/v2/pipeline"), token }
    }

    fn count(&self) -> i64 {
        super::count(&connect(&self.shop))
    }
}

impl Client {
    async fn post(&self, body: impl Into<Body>) -> (u16, Value) {
        let request = Request::post(&self.path).header("authorization", format!("Bearer {}", self.token));
        let answer = self.routes.clone().oneshot(request.body(body.into()).unwrap()).await.unwrap();
        let status = answer.status().as_u16();
        (status, serde_json::from_slice(&to_bytes(answer.into_body(), usize::MAX).await.unwrap()).unwrap())
    }

    /// Returns the next baton. For each request, it returns the code of its error, or else its first value or `ok`.
    async fn send(&self, baton: &Value, requests: impl IntoIterator<Item = Value>) -> (Value, Vec<String>) {
        let body = json!({ "baton": baton, "requests": Vec::from_iter(requests) });
        let (status, answer) = self.post(body.to_string()).await;
        let Some(results) = answer["results"].as_array() else {
            return (Value::Null, vec![format!("{status} {}", answer["code"].as_str().unwrap())]);
        };
        let summary = |result: &Value| {
            let value = &result["response"]["result"]["rows"][0][0]["value"];
            result["error"]["code"].as_str().or(value.as_str()).unwrap_or("ok").to_owned()
        };
        (answer["baton"].clone(), results.iter().map(summary).collect())
    }

    async fn open(&self, baton: &Value, statements: &[&str]) -> (Value, Vec<String>) {
        self.send(baton, statements.iter().map(|sql| execute(sql))).await
    }

    /// Runs the statements on a new stream, and closes it.
    async fn run(&self, statements: &[&str]) -> Vec<String> {
        let requests = statements.iter().map(|sql| execute(sql)).chain([json!({ "type": "close" })]);
        let (_, mut results) = self.send(&Value::Null, requests).await;
        results.truncate(statements.len());
        results
    }
}

#[tokio::test]
async fn a_transaction_goes_on_at_any_node_and_each_baton_works_once() {
    let test = usual(3).await;
    let clients = [test[0].client("shop").await, test[1].client("shop").await, test[2].client("shop").await];
    let (first, _) = clients[0].open(&Value::Null, &["BEGIN", "INSERT INTO t VALUES (0)"]).await;
    let mut baton = first.clone();
    for (number, client) in (1..).zip(&clients) {
        let results;
        (baton, results) =
            client.open(&baton, &[&format!("INSERT INTO t VALUES ({number})"), "SELECT count(*) FROM t"]).await;
        assert_eq!(results, ["ok".to_owned(), (number + 1).to_string()]);
    }
    test[0].databases.create("other").await.unwrap();
    let reader = Client { token: test[1].databases.read_token("shop").await.unwrap(), ..clients[1].clone() };
    for (client, baton) in [(&clients[1], &first), (&reader, &baton), (&test[2].client("other").await, &baton)] {
        assert_eq!(client.open(baton, &["COMMIT"]).await.1, ["400 STREAM_EXPIRED"]);
    }
    assert_eq!(test[1].count(), 0);
    assert_eq!(clients[1].open(&baton, &["COMMIT"]).await.1, ["ok"]);
    assert_eq!(test[2].count(), 4);
}

#[tokio::test]
async fn large_requests_and_answers_pass_between_nodes() {
    let test = usual(3).await;
    let follower = test[(test.ready().await.unwrap() + 1) % 3].client("shop").await;
    let text: String = (0..400_000).map(|number| number.to_string()).collect();
    let statement =
        json!({ "sql": "INSERT INTO t VALUES (?) RETURNING a", "args": [{ "type": "text", "value": text }] });
    let (_, results) = follower.send(&Value::Null, [json!({ "type": "execute", "stmt": statement })]).await;
    assert!(results == [text], "{:.200}", results[0]);
}

#[tokio::test]
async fn an_idle_stream_is_rolled_back_and_its_baton_runs_nothing() {
    let test = start(1, Duration::from_millis(100)).await;
    let client = test[0].client("shop").await;
    let (reading, _) = client.open(&Value::Null, &["BEGIN", "SELECT count(*) FROM t"]).await;
    let (writing, _) = client.open(&Value::Null, &["BEGIN", "INSERT INTO t VALUES (1)"]).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    for baton in [reading, writing] {
        assert_eq!(client.open(&baton, &["COMMIT", "INSERT INTO t VALUES (2)"]).await.1, ["400 STREAM_EXPIRED"]);
    }
    assert_eq!(client.run(&["INSERT INTO t VALUES (3)", "SELECT sum(a) FROM t"]).await, ["ok", "3"]);
}

#[tokio::test]
async fn the_baton_of_a_dead_node_runs_nothing() {
    let mut test = usual(3).await;
    let leader = test.ready().await.unwrap();
    let client = test[(leader + 1) % 3].client("shop").await;
    let (baton, _) = client.open(&Value::Null, &["BEGIN", "INSERT INTO t VALUES (1)"]).await;
    test.crash(leader).await.unwrap();
    let (_, results) = client.open(&baton, &["COMMIT"]).await;
    assert!(results == ["504 OUTCOME_UNKNOWN"] || results == ["400 STREAM_EXPIRED"], "{results:?}");
    test.restart(leader).await.unwrap();
    test.ready().await.unwrap();
    eventually(HANG, "an expired stream", async || client.open(&baton, &["COMMIT"]).await.1 == ["400 STREAM_EXPIRED"])
        .await;
    assert_eq!(test[leader].count(), 0);
}

#[tokio::test]
async fn a_statement_past_a_limit_changes_nothing_and_leaves_no_half_transaction() {
    let test = usual(1).await;
    let client = test[0].client("shop").await;
    let wide_rows = "INSERT INTO t VALUES (1), (2), (3), (4) RETURNING printf('%.*c', 9000000, 'x')";
    assert_eq!(client.run(&[wide_rows, "SELECT count(*) FROM t"]).await, ["SQLITE_TOOBIG", "0"]);
    let failures = [
        (wide_rows, "SQLITE_TOOBIG"),
        ("INSERT INTO t VALUES (zeroblob(20000000))", "SQLITE_TOOBIG"),
        ("INSERT OR ROLLBACK INTO t VALUES (7)", "SQLITE_CONSTRAINT"),
    ];
    for (sql, code) in failures {
        let statements =
            ["BEGIN", "INSERT INTO t VALUES (7)", sql, "INSERT INTO t VALUES (8)", "COMMIT", "SELECT count(*) FROM t"];
        assert_eq!(client.run(&statements).await, ["ok", "ok", code, "SQLITE_ABORT", "SQLITE_ABORT", "0"]);
    }
    assert_eq!(client.post(vec![b' '; (16 << 20) + 1]).await.0, 413);
}

#[tokio::test]
async fn one_database_cannot_take_all_memory_or_all_streams() {
    let test = usual(1).await;
    test[0].databases.create("other").await.unwrap();
    let (shop, other) = (test[0].client("shop").await, test[0].client("other").await);
    let values: Vec<_> = (0..60).map(|number| format!("zeroblob({}) || a", 15_000_000 + number)).collect();
    let greedy = format!("INSERT INTO t SELECT length(max({})) FROM (SELECT random() AS a)", values.join(", "));
    assert_eq!(shop.run(&[&greedy]).await, ["SQLITE_NOMEM"]);
    assert_eq!(test[0].count(), 0);
    for _ in 0..256 {
        assert_eq!(shop.open(&Value::Null, &["SELECT 1"]).await.1, ["1"]);
    }
    assert_eq!(shop.open(&Value::Null, &["INSERT INTO t VALUES (1)"]).await.1, ["503 SQLITE_BUSY"]);
    assert_eq!(shop.run(&["SELECT count(*) FROM t"]).await, ["0"]);
    assert_eq!(other.open(&Value::Null, &["SELECT 1"]).await.1, ["1"]);
}

#[tokio::test]
async fn an_endless_statement_ends_and_changes_nothing() {
    let test = usual(1).await;
    let client = test[0].client("shop").await;
    let endless =
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) INSERT INTO t SELECT i FROM n WHERE i < 3";
    assert_eq!(client.run(&[endless, "INSERT INTO t VALUES (9)"]).await, ["SQLITE_INTERRUPT"; 2]);
    assert_eq!(client.run(&["SELECT count(*) FROM t"]).await, ["0"]);
}

#[tokio::test]
async fn the_token_of_a_database_reaches_nothing_else() {
    let test = usual(1).await;
    let own = connect(&test[0].shop);
    run(
        &own,
        "CREATE TABLE slimcluster_outbox (job); INSERT INTO slimcluster_outbox VALUES (1); CREATE TABLE orders (a);
               CREATE TRIGGER mail AFTER INSERT ON orders BEGIN INSERT INTO slimcluster_outbox VALUES (2); END",
    );
    let client = test[0].client("shop").await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("copy.db");
    for sql in [
        "INSERT INTO slimcluster_outbox VALUES (3)",
        "UPDATE main.\"SlimCluster_Outbox\" SET job = 3",
        "DELETE FROM slimcluster_outbox",
        "DROP TABLE slimcluster_outbox",
        "INSERT INTO orders VALUES (1)",
        "ALTER TABLE t RENAME TO 'slimcluster_jobs'",
        "CREATE TRIGGER later AFTER INSERT ON t BEGIN INSERT INTO [SLIMCLUSTER_outbox] VALUES (4); END",
        "CREATE TRIGGER endless AFTER INSERT ON t BEGIN SELECT 1; END",
        "CREATE VIEW endless AS WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n FROM r) SELECT max(n) FROM r",
        "PRAGMA writable_schema = ON",
        "PRAGMA hard_heap_limit = 1",
        &format!("ATTACH '{}' AS copy", file.display()),
        &format!("VACUUM INTO '{}'", file.display()),
    ] {
        assert_eq!(client.run(&[sql]).await, ["SQLITE_AUTH"], "{sql}");
    }
    assert_eq!(client.run(&["VACUUM", "SELECT group_concat(job) FROM slimcluster_outbox"]).await, ["ok", "1"]);
    assert!(!file.exists());

    let reader = Client { token: test[0].databases.read_token("shop").await.unwrap(), ..client.clone() };
    let writes = ["PRAGMA query_only = OFF", "INSERT INTO t VALUES (1)", "PRAGMA user_version = 3"];
    assert_eq!(reader.run(&writes).await, ["ok", "SQLITE_READONLY", "SQLITE_READONLY"]);
    let forged = Client { token: reader.token.replace("read", "write"), ..client.clone() };
    assert_eq!(forged.run(&["SELECT 1"]).await, ["401 UNAUTHORIZED"]);
    let elsewhere = Client { path: "/sql/other/v2/pipeline".to_owned(), ..client.clone() };
    assert_eq!(elsewhere.run(&["SELECT 1"]).await, ["403 UNAUTHORIZED"]);

    // The first removal brings the catalog into force, so the two databases have different kinds of ids.
    for _ in 0..2 {
        let old = test[0].client("shop").await;
        test[0].databases.remove("shop").await.unwrap();
        assert_eq!(old.run(&["SELECT 1"]).await, ["404 DATABASE_NOT_FOUND"]);
        test[0].databases.create("shop").await.unwrap();
        assert_eq!(old.run(&["SELECT 1"]).await, ["403 UNAUTHORIZED"]);
        assert_eq!(test[0].client("shop").await.run(&["SELECT 1"]).await, ["1"]);
    }
}

#[tokio::test]
async fn a_token_opens_nothing_after_a_new_start_with_the_same_key_and_id() {
    let mut tokens = BTreeMap::new();
    // The log index of the creation varies a little, so several clusters make a repeated index likely.
    for _ in 0..5 {
        let test = usual(1).await;
        test[0].databases.create("tenant").await.unwrap();
        for database in ["shop", "tenant"] {
            let client = test[0].client(database).await;
            assert_eq!(client.run(&["SELECT 1"]).await, ["1"]);
            let tokens: &mut Vec<String> = tokens.entry(database).or_default();
            for token in tokens.iter().cloned() {
                assert_eq!(Client { token, ..client.clone() }.run(&["SELECT 1"]).await, ["403 UNAUTHORIZED"]);
            }
            tokens.push(client.token);
        }
    }
}

#[tokio::test]
async fn the_token_of_an_attached_database_outlasts_the_first_creation_and_a_restart() {
    let mut test = usual(3).await;
    let token = test[0].client("shop").await.token;
    let client = |node: &Node| Client {
        routes: node.routes.clone(),
        path: "/sql/shop/v2/pipeline".into(),
        token: token.clone(),
    };
    assert_eq!(client(&test[1]).run(&["SELECT 1"]).await, ["1"]);
    test[1].databases.create("tenant").await.unwrap();
    test.restart(2).await.unwrap();
    assert_eq!(client(&test[2]).run(&["SELECT 1"]).await, ["1"]);
}

#[tokio::test]
async fn a_stream_leaves_nothing_for_the_next_one() {
    let test = usual(1).await;
    let client = test[0].client("shop").await;
    let look = [
        "SELECT last_insert_rowid()",
        "PRAGMA foreign_keys",
        "SELECT count(*) FROM temp.sqlite_master",
        "SELECT count(*) FROM t",
    ];
    assert_eq!(client.run(&["INSERT INTO t VALUES (1)"]).await, ["ok"]);
    for leftovers in
        [&[][..], &["PRAGMA foreign_keys = OFF"], &["CREATE TEMP VIEW t AS SELECT 1"], &["BEGIN", "DELETE FROM t"]]
    {
        assert!(client.run(leftovers).await.iter().all(|result| result == "ok"));
        assert_eq!(client.run(&look).await, ["0", "1", "0", "1"], "{leftovers:?}");
    }
}

#[tokio::test]
async fn dropping_a_parent_table_does_not_empty_its_children() {
    let test = usual(1).await;
    let client = test[0].client("shop").await;
    let own = connect(&test[0].shop);
    run(
        &own,
        "CREATE TABLE child (a REFERENCES t (a) ON DELETE CASCADE);
         INSERT INTO t VALUES (1); INSERT INTO child VALUES (1)",
    );
    assert_eq!(client.run(&["DROP TABLE t"]).await, ["SQLITE_CONSTRAINT"]);
    assert_eq!(client.run(&["BEGIN", "DROP TABLE t", "COMMIT"]).await, ["ok", "ok", "SQLITE_CONSTRAINT"]);
    assert_eq!(client.run(&["PRAGMA foreign_keys = OFF", "DROP TABLE t"]).await, ["ok", "ok"]);
    assert_eq!(one::<i64>(&own, "SELECT count(*) FROM child"), 1);
}

#[tokio::test]
async fn a_missing_column_in_quotes_is_no_text() {
    let test = usual(1).await;
    let statements = [r#"SELECT "email" FROM t"#, r#"CREATE INDEX i ON t ("email")"#, r#"DELETE FROM "t" WHERE "a""#];
    assert_eq!(test[0].client("shop").await.run(&statements).await, ["SQLITE_ERROR", "SQLITE_ERROR", "ok"]);
}

/// It has each kind of request, condition and value.
fn rich_pipeline() -> Value {
    let step = |condition: Value, number: i64| {
        let value = json!({ "type": "integer", "value": number.to_string() });
        json!({ "condition": condition, "stmt": { "sql_id": 1, "named_args": [{ "name": "n", "value": value }] } })
    };
    let [ok, failed] = ["ok", "error"].map(|kind| move |step: u32| json!({ "type": kind, "step": step }));
    let values = json!([
        { "type": "null" },
        { "type": "float", "value": 0.1 },
        { "type": "text", "value": "\"\u{0}é" },
        { "type": "blob", "base64": "AP8=" },
    ]);
    json!({ "baton": null, "requests": [
        { "type": "sequence", "sql": "DELETE FROM t; /* ; */ SELECT 1; -- end" },
        { "type": "store_sql", "sql_id": 1, "sql": "INSERT INTO t VALUES (:n)" },
        { "type": "batch", "batch": { "steps": [
            step(Value::Null, 1),
            step(ok(0), 1),
            step(json!({ "type": "and", "conds": [failed(1), { "type": "is_autocommit" }] }), 2),
            step(json!({ "type": "or", "conds": [ok(1), { "type": "not", "cond": ok(2) }] }), 3),
        ] } },
        { "type": "describe", "sql": "SELECT a, 1 AS one FROM t WHERE a IN (?, @b)" },
        { "type": "execute", "stmt": { "sql": "SELECT ? AS a, ? AS b, ? AS c, ? AS d", "args": values } },
        { "type": "close_sql", "sql_id": 1 },
        { "type": "execute", "stmt": { "sql_id": 1 } },
        { "type": "close" },
        { "type": "get_autocommit" },
    ] })
}

#[tokio::test]
async fn each_request_of_the_protocol_gets_its_result() {
    let test = usual(1).await;
    let (status, answer) = test[0].client("shop").await.post(rich_pipeline().to_string()).await;
    assert_eq!((status, &answer["baton"], &answer["base_url"]), (200, &Value::Null, &Value::Null));
    let results = answer["results"].as_array().unwrap();
    let kinds: Vec<_> =
        results.iter().map(|it| it["response"]["type"].as_str().or(it["error"]["code"].as_str()).unwrap()).collect();
    assert_eq!(
        kinds.join(" "),
        "sequence store_sql batch describe execute close_sql PROTOCOL_ERROR close PROTOCOL_ERROR"
    );
    let inserted = |id: &str| json!({ "cols": [], "rows": [], "affected_row_count": 1, "last_insert_rowid": id });
    let duplicate = json!({ "code": "SQLITE_CONSTRAINT", "message": "UNIQUE constraint failed: t.a" });
    let steps = json!({
        "step_results": [inserted("1"), null, inserted("2"), null],
        "step_errors": [null, duplicate, null, null],
    });
    assert_eq!(results[2]["response"]["result"], steps);
    let columns = json!([{ "name": "a", "decltype": null }, { "name": "one", "decltype": null }]);
    let params = json!([{ "name": null }, { "name": "@b" }]);
    let described = json!({ "params": params, "cols": columns, "is_explain": false, "is_readonly": true });
    assert_eq!(results[3]["response"]["result"], described);
    let mut values = rich_pipeline()["requests"][4]["stmt"]["args"].take();
    values[3]["base64"] = "AP8".into();
    assert_eq!(results[4]["response"]["result"]["rows"], json!([values]));
}

#[tokio::test]
async fn a_cached_query_has_the_columns_of_the_present_schema() {
    let test = usual(1).await;
    let client = test[0].client("shop").await;
    let describe = json!({ "type": "describe", "sql": "SELECT * FROM t" });
    for (request, change, columns) in
        [(execute("SELECT * FROM t"), "b", 1), (execute("SELECT * FROM t"), "c", 2), (describe, "d", 3)]
    {
        let (_, answer) = client.post(json!({ "requests": [request, { "type": "close" }] }).to_string()).await;
        assert_eq!(answer["results"][0]["response"]["result"]["cols"].as_array().unwrap().len(), columns);
        run(&connect(&test[0].shop), &format!("ALTER TABLE t ADD {change}"));
    }
}

#[tokio::test]
async fn malformed_requests_get_errors_and_stop_nothing() {
    let test = usual(1).await;
    let client = test[0].client("shop").await;
    let valid = rich_pipeline().to_string();
    let tokens: Vec<&str> = valid.split_inclusive([',', ':', '[', '{', ' ']).collect();
    let strangers =
        ["null,", "-1,", "1e999,", "\"\\ud800\",", "[", "{", "\"\",", "4294967296,", "((((( ", "'", "\\u0000"];
    let mut state = 0x2545_f491_4f6c_dd1d_u64;
    let mut below = |bound: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % bound
    };
    let mut statuses = std::collections::BTreeSet::new();
    for _ in 0..1_500 {
        let mut changed = tokens.clone();
        for _ in 0..=below(2) {
            changed[below(tokens.len())] = match below(3) {
                0 => "",
                1 => strangers[below(strangers.len())],
                _ => tokens[below(tokens.len())],
            };
        }
        // `post` fails unless the answer is JSON.
        statuses.insert(client.post(changed.concat()).await.0);
    }
    assert_eq!(Vec::from_iter(statuses), [200, 400]);
    let nested = format!("{}{{}}{}", r#"{"type":"not","cond":"#.repeat(100_000), "}".repeat(100_000));
    let deep = format!(r#"{{"requests":[{{"type":"batch","batch":{{"steps":[{{"condition":{nested}}}]}}}}]}}"#);
    assert_eq!(client.post(deep).await.0, 400);
    assert_eq!(client.run(&[&format!("SELECT {}1{}", "(SELECT ".repeat(100_000), ")".repeat(100_000))]).await.len(), 1);
    run(&connect(&test[0].shop), &format!("DELETE FROM t; {}", fill(3)));
    assert_eq!(client.run(&["SELECT count(*) FROM t"]).await, ["3"]);
}
