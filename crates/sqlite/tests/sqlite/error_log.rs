//! SQLite's error log belongs to the program. It has one for all connections: those of a `Database`, of a driver, of
//! the shell and of the metrics.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::sync::Mutex;

use rusqlite::ffi;
use slimcluster_harness::{Client, eventually, ran_in_own_process};

use super::*;

static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());

#[expect(unsafe_code, reason = "the log is set through SQLite's C interface")]
fn record_the_error_log() {
    unsafe extern "C" fn record(_: *mut c_void, code: c_int, text: *const c_char) {
        // SAFETY: SQLite passes a C string.
        LINES.lock().unwrap().push(format!("{code}: {:?}", unsafe { CStr::from_ptr(text) }));
    }
    let record: unsafe extern "C" fn(_, _, _) = record;
    // SAFETY: The function has the signature of a log, and no other thread uses SQLite yet.
    let code = unsafe { ffi::sqlite3_config(ffi::SQLITE_CONFIG_LOG, record, std::ptr::null_mut::<c_void>()) };
    assert_eq!(code, ffi::SQLITE_OK);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_log_has_only_the_errors_of_the_program() {
    if ran_in_own_process() {
        return;
    }
    record_the_error_log();
    let nodes = TestCluster::start(1, async |node: Cluster| Ok(slimcluster_vfs::attach(&node, "shop").await?));
    let nodes = nodes.await.unwrap();
    let (node, shop) = (nodes.node(0), &nodes[0]);
    // The self-tests are over.
    LINES.lock().unwrap().clear();

    let folder = tempfile::tempdir().unwrap();
    open(&folder.path().join("old")).execute_batch("CREATE TABLE t (a); PRAGMA user_version = 3").unwrap();
    shop.import(folder.path().join("old")).await.unwrap();
    let driver = rusqlite::Connection::open(shop.uri()).unwrap();
    driver.execute_batch("INSERT INTO t VALUES (1); BEGIN; SELECT * FROM t; DELETE FROM t; COMMIT; VACUUM").unwrap();
    shop.export(folder.path().join("new")).await.unwrap();

    let bank = builder().attach(node).await.unwrap();
    bank.execute("INSERT INTO accounts VALUES (1, 'ada', 5)", ()).await.unwrap();
    assert_eq!(bank.query_one::<i64>("SELECT cents FROM accounts", ()).await.unwrap(), 5);

    let address = node.serve_ops("127.0.0.1:0", node.admin_router()).await.unwrap();
    let script = "{\"shell\": {\"keep\": 1}}\n{\"sql\": \"SELECT 40 + 2\"}\n";
    let answer = Client::new(address, HANG).send("POST", "/admin/slimcluster/database/read?name=shop", script);
    assert!(answer.is_ok_and(|answer| answer.body.contains("[42]")));

    let shows = |name, number| {
        node.metrics().to_string().contains(&format!("database_last_migration{{database=\"{name}\"}} {number}\n"))
    };
    eventually(HANG, "the last migrations", async || shows("shop", 3) && shows("bank", 1)).await;

    driver.execute_batch("SELECT * FROM missing").unwrap_err();
    let lines = LINES.lock().unwrap().clone();
    assert!(matches!(&lines[..], [only] if only.contains("no such table: missing")), "{lines:#?}");

    // The early commit needs a statement that fails, and SQLite logs that.
    LINES.lock().unwrap().clear();
    driver.query_row("INSERT INTO t VALUES (2) RETURNING a", (), |_| Ok(())).unwrap();
    let lines = LINES.lock().unwrap().clone();
    assert!(
        matches!(&lines[..], [only] if only.starts_with("27: ") && only.contains("slimcluster_flush")),
        "{lines:#?}"
    );
}
