//! Migrations from the folders of sqlx, diesel and refinery.

use std::fs;

use slimcluster::Cluster;
use slimcluster::testing::TestCluster;
use slimcluster_sqlite::{Database, DatabaseBuilder};
use tempfile::TempDir;

const CREATE: &str = "-- The first.\nCREATE TABLE t (v);\nINSERT INTO t VALUES ('tea\nthé');\n";
const INSERT: &str = "INSERT INTO t VALUES ('second')";
const DROP: &str = "DROP TABLE t";

fn folder(files: &[(&str, impl AsRef<[u8]>)]) -> TempDir {
    let folder = TempDir::new().unwrap();
    for (path, content) in files {
        let path = folder.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    folder
}

async fn one_node() -> TestCluster<Cluster> {
    TestCluster::start(1, |node: Cluster| async { Ok(node) }).await.unwrap()
}

async fn values(builder: DatabaseBuilder, node: &Cluster) -> Vec<String> {
    let db = builder.attach(node).await.unwrap();
    db.migrated().await.unwrap();
    db.query("SELECT v FROM t ORDER BY rowid", ()).await.unwrap()
}

async fn assert_both_run(layouts: &[&[(&str, &str)]]) {
    let cluster = one_node().await;
    for (at, files) in layouts.iter().enumerate() {
        let read = Database::builder(format!("read-{at}")).migrations_in(folder(files));
        let embedded = Database::builder(format!("embedded-{at}")).migration_files(files.iter().copied());
        for builder in [read, embedded] {
            assert_eq!(values(builder, &cluster[0]).await, ["tea\nthé", "second"], "{files:?}");
        }
    }
}

#[tokio::test]
async fn each_layout_runs_in_the_order_of_its_numbers() {
    assert_both_run(&[
        &[("10_b.SQL", INSERT), ("9_v1.2.sql", CREATE), ("README.md", DROP), ("._9_a.sql", DROP), ("9_a.sql~", DROP)],
        &[("0001_a.up.sql", CREATE), ("0001_a.down.sql", DROP), ("./2_down.sql", INSERT), ("..data/2_b.sql", DROP)],
        &[("000_a/up.sql", CREATE), ("000_a/down.sql", DROP), ("0-01_b/up.sql", INSERT), (".keep", "")],
        &[("V2__a.sql", CREATE), ("later/U10__b.sql", INSERT), ("mod.rs", ""), ("V11__c.sql", "-- Nothing yet.")],
    ])
    .await;
}

#[tokio::test]
async fn timestamps_are_numbers() {
    assert_both_run(&[
        &[("20240131120000_a.sql", CREATE), ("9223372036854775807_b.sql", INSERT)],
        &[
            ("2024-01-31-120000_a/up.sql", CREATE),
            ("2024-01-31-120000_a/metadata.toml", "run_in_transaction = false"),
            ("2025-10-01-080000-0000_b/up.sql", INSERT),
        ],
    ])
    .await;
}

#[tokio::test]
async fn encodings_and_line_ends_change_no_literal() {
    let cluster = one_node().await;
    let windows = format!("\u{feff}{}", CREATE.replace('\n', "\r\n"));
    let contents: [Vec<u8>; _] = [
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        windows.into(),
        CREATE.replace('\n', "\r").into(),
    ];
    for (at, content) in contents.into_iter().enumerate() {
        let builder = Database::builder(format!("db-{at}")).migrations_in(folder(&[("1_a.sql", content)]));
        assert_eq!(values(builder, &cluster[0]).await, ["tea\nthé"]);
    }
}

#[tokio::test]
async fn a_checkout_from_windows_is_no_edit() {
    let folder = folder(&[("1_a.sql", CREATE)]);
    let path = folder.path().to_owned();
    let attach = move |node: Cluster| {
        let builder = Database::builder("shop").migrations_in(&path);
        async move { Ok(builder.attach(&node).await?) }
    };
    let mut cluster = TestCluster::start(1, attach).await.unwrap();
    cluster[0].migrated().await.unwrap();
    fs::write(folder.path().join("1_a.sql"), format!("\u{feff}{}", CREATE.replace('\n', "\r\n"))).unwrap();
    cluster.restart(0).await.unwrap();
    cluster[0].migrated().await.unwrap();
}

#[tokio::test]
async fn a_mistake_names_the_file_and_the_remedy() {
    let cluster = one_node().await;
    let assert_refused = async |builder: DatabaseBuilder, words: [&str; 2]| {
        let error = builder.attach(&cluster[0]).await.expect_err(words[0]).to_string();
        assert!(words.iter().all(|word| error.contains(word)), "{words:?}: {error}");
    };
    let mistakes: [(&str, &[u8], &str); _] = [
        ("schema.sql", b"", "name it like"),
        ("V2_b.sql", b"", "name it like"),
        ("V2.1__b.sql", b"", "name it like"),
        ("-2_b.sql", b"", "name it like"),
        ("2_b/upp.sql", b"", "name it like"),
        ("old/2_b.sql", b"", "move it out"),
        ("V2__b.rs", b"", "replace it by a .sql file"),
        ("2_b/mod.rs", b"", "replace it by a .sql file"),
        ("01_b.sql", b"", "\"1_a.sql\" have the number 1"),
        ("9223372036854775808_b.sql", b"", "a smaller one"),
        ("2_b/down.sql", b"", "no up migration"),
        ("2_b.sql", b"SELECT 'th\xe9'", "save it as UTF-8"),
        ("2_b.sql", b"S\0E\0", "save it as UTF-8"),
        ("2_b.sql", b"-- migrate:down\nDROP TABLE t", "remove the down part"),
        ("2025-11-01-080000_b/up.sql", b"", "add zeros"),
    ];
    let shop = || Database::builder("shop");
    for (path, content, remedy) in mistakes {
        let folder = folder(&[(path, content), ("1_a.sql", b""), ("2025-10-01-080000-0000_c/up.sql", b"")]);
        let shown = format!("{:?}", path.replace('/', std::path::MAIN_SEPARATOR_STR));
        assert_refused(shop().migrations_in(folder), [&shown, remedy]).await;
    }
    assert_refused(shop().migration(1, CREATE).migration_files([("1_a.sql", "")]), ["number 1", "its own"]).await;

    let empty = folder(&[("README.md", "")]);
    assert_refused(shop().migrations_in(&empty), [&format!("{:?}", empty.path()), "no migration"]).await;
    assert_refused(shop().migrations_in(empty.path().join("missing")), ["missing", "ship the folder"]).await;
}

#[cfg(unix)] // Windows lets only some users create a symbolic link.
#[tokio::test]
async fn a_circle_of_links_is_refused() {
    let empty = folder(&[("README.md", "")]);
    std::os::unix::fs::symlink(".", empty.path().join("circle")).unwrap();
    let cluster = one_node().await;
    let error = Database::builder("shop").migrations_in(&empty).attach(cluster.node(0)).await.unwrap_err().to_string();
    assert!(error.contains("circle") && error.contains("link"), "{error}");
}
