//! `slimcluster sql` and the numbers of databases. `shop` is a `Database`, and `plain` belongs to a driver.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use rusqlite::Connection;
use slimcluster::testing::TestCluster;
use slimcluster_harness::{Process, eventually};
use slimcluster_sqlite::Database;
use slimcluster_vfs::{DatabaseFile, Options};
use tempfile::TempDir;

use super::backups::KEY;
use super::{AGENT, PATIENCE, assert_says, output_of};

const SCHEMA: &str = "CREATE TABLE items (id INTEGER PRIMARY KEY, name TEXT NOT NULL, price REAL, root AS (sqrt(id)))";

pub struct Shell {
    pub nodes: TestCluster<(Database, DatabaseFile)>,
    address: SocketAddr,
    token: String,
    pub folder: TempDir,
}

impl Shell {
    pub async fn start() -> Shell {
        Shell::with_hold_max(Duration::from_secs(10)).await
    }

    pub async fn with_hold_max(time: Duration) -> Shell {
        let setup = move |cluster| async move {
            let shop = Database::builder("shop").migration(7, SCHEMA).attach(&cluster).await?;
            Ok((shop, Options::default().hold_max(time).attach(&cluster, "plain").await?))
        };
        let nodes = TestCluster::start_with(1, |_, node| node.key(KEY), setup).await.unwrap();
        nodes[0].0.migrated().await.unwrap();
        let address = nodes.node(0).serve_ops("127.0.0.1:0", nodes.node(0).admin_router()).await.unwrap();
        let token = KEY.parse::<slimcluster_seal::Key>().unwrap().token(slimcluster_seal::Scope::Admin);
        Shell { nodes, address, token, folder: tempfile::tempdir().unwrap() }
    }

    pub fn command(&self, options: &str, last: &str) -> Command {
        let mut command = Command::new(AGENT);
        command.arg("sql").args(options.split(' ')).arg(last).current_dir(&self.folder);
        command.env("SLIMCLUSTER_URL", self.address.to_string()).env("SLIMCLUSTER_TOKEN", &self.token);
        command
    }

    pub fn run(&self, options: &str, last: &str) -> Result<String, String> {
        output_of(&mut self.command(options, last))
    }

    pub fn save(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.folder.path().join(name), content).unwrap();
    }

    pub fn import(&self, name: &str, content: impl AsRef<[u8]>) -> Result<String, String> {
        self.save(name, content);
        self.run("shop --write --import", name)
    }

    fn items(&self) -> String {
        self.run("shop --format=csv", "SELECT id, name, price FROM items").unwrap()
    }

    fn metric(&self, name: &str, database: &str) -> u64 {
        let prefix = format!("slimcluster_database_{name}{{database=\"{database}\"}} ");
        self.nodes.node(0).metrics().to_string().lines().find_map(|it| it.strip_prefix(&prefix)?.parse().ok()).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_shell_needs_the_token_only_reads_and_stays_in_its_database() {
    let shell = Shell::start().await;
    assert_says(shell.run("shop --token=wrong", "SELECT 1").unwrap_err(), "refuses this token");
    assert_says(shell.run("shops", "SELECT 1").unwrap_err(), "one of plain, shop");
    shell.save("a", "SELECT 1");
    for sql in ["WITH a AS (SELECT 1) INSERT INTO items (name) SELECT * FROM a", "PRAGMA user_version = 1", ".import a"]
    {
        assert_says(shell.run("shop", sql).unwrap_err(), "start it with --write");
    }
    let file = shell.folder.path().join("other").display().to_string();
    for sql in [&format!("ATTACH '{file}' AS a"), &format!("VACUUM INTO '' || '{file}'"), "PRAGMA hard_heap_limit = 1"]
    {
        assert_says(shell.run("shop --write", sql).unwrap_err(), "this is refused");
    }
    let insert = "INSERT INTO items VALUES (4, 'tea', NULL);";
    assert_says(shell.run("shop --write", &format!("BEGIN; {insert}")).unwrap_err(), "has no COMMIT");
    let twice = shell.run("shop --write", &format!("BEGIN; {insert}\n{insert} COMMIT"));
    assert_says(twice.unwrap_err(), "line 2: UNIQUE constraint failed");
    shell.run("shop --write", &format!("BEGIN; {insert} ROLLBACK; {insert} VACUUM")).unwrap();
    assert_eq!(shell.nodes[0].0.query_one::<f64>("SELECT root FROM items", ()).await.unwrap(), 2.0);
    assert_eq!(shell.run("shop", ".tables\n.schema item%").unwrap(), format!("items\n{SCHEMA};\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_format_keeps_the_values_and_text_stays_text() {
    let shell = Shell::start().await;
    let select =
        "SELECT -9007199254740993 a, 0.1 + 0.2 a, '=1+\"2\"' '@b', '日' || char(27) c, NULL d, '' e, x'00ff' f";
    let [table, csv, json] =
        ["table", "csv", "json"].map(|it| shell.run(&format!("shop --format={it}"), select).unwrap());
    assert_says(
        table,
        "---  ----  -  -------\n-9007199254740993  0.30000000000000004  =1+\"2\"  日\u{fffd}  NULL     x'00ff'\n",
    );
    assert_eq!(csv, "a,a,'@b,c,d,e,f\n-9007199254740993,0.30000000000000004,\"'=1+\"\"2\"\"\",日\x1b,,\"\",x'00ff'\n");
    let fields = r#""a":-9007199254740993,"a:2":0.30000000000000004,"@b":"=1+\"2\"","c":"日\u001b","d":null,"e":"""#;
    assert_eq!(json, format!("[{{{fields},\"f\":{{\"hex\":\"00ff\"}}}}]\n"));
    assert_eq!(shell.run("shop --format=json", "SELECT * FROM items").unwrap(), "[]\n");
    let many = "WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 20000) SELECT * FROM n";
    assert_eq!(shell.run("shop", many).unwrap().lines().count(), 20_002);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_of_a_spreadsheet_or_a_person_gives_the_rows_of_a_clean_one() {
    let shell = Shell::start().await;
    for content in [
        "name;price\na, b;1.234,5\nc;(7,25)\nd;#N/A\n",
        "name, price\n\"a, b\", \"1,234.5\"\nc, −7.25\nd,\n",
        "price, name\n1234.5,\"a, b\"\n-7.25, c\nNA, d\n",
    ] {
        shell.import("items.csv", content).unwrap();
        assert_eq!(shell.items(), "id,name,price\n1,\"a, b\",1234.5\n2,c,-7.25\n3,d,\n", "{content}");
        shell.run("shop --write", "DELETE FROM items").unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn spaces_and_backslashes_stay_unless_the_whole_file_gives_them_a_meaning() {
    let shell = Shell::start().await;
    for (second, content, expected) in [
        ("b", "a,b\n1, x\n", " x"),
        (" b", "a, b\n1, x\n", " x"),
        ("b", "a, b\n1, 5\"\n2, 3\n3, 4\"\n", " 5\"| 3| 4\""),
        ("b", "a, b\n1, \"x\" y\n", " \"x\" y"),
        ("b", "a\tb\n\\N\tC:\\temp\\data\n", "C:\\temp\\data"),
        ("b", "a\tb\n\\N\t\"x \"\"y\"\"\"\n", "x \"y\""),
        ("b", "a,b\n\\N,\n1,\"C:\\new,\\N,\"\n", "C:\\new,\\N,"),
        ("b", "a,b\n1,x\n\0,end\n3,y\n", "x|end|y"),
        ("b, c", "sep=;\na;b, c\n1;x, y\n", "x, y"),
    ] {
        shell
            .run("shop --write", &format!("DROP TABLE IF EXISTS t; CREATE TABLE t (a TEXT, \"{second}\" TEXT)"))
            .unwrap();
        shell.import("t.csv", content).unwrap();
        let rows = shell.run("shop --format=json", &format!("SELECT group_concat(\"{second}\", '|') AS b FROM t"));
        assert_eq!(rows.unwrap().trim(), serde_json::json!([{ "b": expected }]).to_string(), "{content}");
    }
    for (content, note) in
        [("a\n\"\"\n\n\"\n\n\"\n", "empty lines left out: 1."), ("a\tb\n1\tx\\ny\n", "stored as they are")]
    {
        shell.run("shop --write", "DROP TABLE t").unwrap();
        shell.save("t.csv", content);
        let output = shell.command("shop --write --import", "t.csv").output().unwrap();
        assert!(output.status.success());
        assert_says(String::from_utf8(output.stderr).unwrap(), note);
    }
    let damaged = shell.command("shop --format=csv", "SELECT CAST(x'e9' AS TEXT)").output().unwrap();
    assert_says(String::from_utf8(damaged.stderr).unwrap(), "is not UTF-8");
    shell.import("items.csv", "id,name\n9007199254740993.00,a\n").unwrap();
    assert_eq!(shell.items(), "id,name,price\n9007199254740993,a,\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_is_whole_or_changes_nothing() {
    let shell = Shell::start().await;
    for (name, content, expected) in [
        ("items.csv", &b"id,name\r\n1,a\r\n1,b\r\n"[..], "line 3: UNIQUE"),
        ("items.csv", b"id,name\n1,a\n2\n", "line 3 has 1 cells"),
        ("items.csv", b"id,name\n1,\"a\n2,b\n", "line 2 opens a quote"),
        ("items.csv", b"id,name\n1,caf\xe9\n", "line 2 is not UTF-8"),
        ("items.csv", b"name,Name\na,b\n", "column 2 needs a name"),
        ("items.csv", b"name;price\na;1,234\n", "line 2 has \"1,234\" in the numeric column"),
        ("items.csv", b"name\n\"Weird\" Al\n", "line 2 has text after a closing quote"),
        ("a.sql", b"PRAGMA writable_schema=ON; UPDATE sqlite_master SET sql = 'CREATE TABLE ('", "Nothing has changed"),
        ("a.sql", b".read a.sql", "read each other"),
        ("items.csv", b"name;price\na;1.234\n", "may be a thousands separator"),
        ("items.csv", b"id,name\n99999999999999999999,a\n", "would lose digits"),
        ("items.csv", b",name\n0,a\n7,b\n", "line 3 has \"7\" in a column without a name"),
        ("new.csv", b"Name, first;Town\nLee, Ann;York\n", "sep=;"),
        ("items.csv", b"name,\na,\nb,c\n", "line 3 has 2 cells"),
        ("new.csv", b"Prices\nname,price\na,1\n", "names 1. The first line is probably a title above the header"),
        ("new.csv", b"Prices,\n,\nname,price\na,1\n", "names 1. The first line is probably a title"),
        ("items.csv", b"Prices\nname;cost\na;1\n", "no column named \"Prices\". The first line is probably a title"),
        ("items.csv", b"Prices\n\nname,price\na,x\n", "line 4 has \"x\" in the numeric column"),
        ("new.csv", b"name\nNULL\n", "line 2 has \"NULL\" in the column \"name\", which is ambiguous"),
        ("items.csv", b"name,price\n\\N,1\n", "line 2: NOT NULL constraint failed"),
        ("items.csv", b"name,price\n\"C:\\\\new\",\\N\n", "may be escapes of MySQL"),
        ("items.tsv", b"name\tprice\na\\\nb\t\\N\n", "may be escapes of MySQL"),
        ("new.csv", "c,".repeat(50_000).as_bytes(), "the header names 50000 columns"),
        ("a.sql", b"INSERT INTO items (name) VALUES ('a');\r-- hides\rnonsense", "CR alone"),
        ("a.sql", b"BEGIN; INSERT INTO items (name) VALUES ('a');", "has no COMMIT"),
        ("a.sql", b"BEGIN; INSERT INTO items (name) VALUES ('a'); COMMIT;\nnonsense", "line 2: near"),
    ] {
        assert_says(shell.import(name, content).unwrap_err(), expected);
        assert_eq!(shell.items(), "id,name,price\n");
    }
    shell.import("items.csv", "\u{feff}Name;price\r\n\"'); --\n\";1.5\r\n; 0\r\n;\r\n \r\n-x;\r\n''=y;-2").unwrap();
    let exported = shell.items();
    assert_eq!(exported, "id,name,price\n1,\"'); --\n\",1.5\n2,\"\",0.0\n3,'-x,\n4,''=y,-2.0\n");
    let dump =
        "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\nCREATE TABLE a (b REFERENCES c); INSERT INTO a VALUES (1);
                CREATE TABLE c (id PRIMARY KEY); INSERT INTO c VALUES (1); DELETE FROM items; COMMIT;";
    shell.import("dump", dump).unwrap();
    assert_eq!(shell.import("items.csv", &exported).unwrap(), "rows imported: 4\n");
    assert_eq!(shell.items(), exported);

    shell.run("shop --write", "CREATE TABLE files (name TEXT, content BLOB)").unwrap();
    shell.import("files.csv", "name,content\n\"\",x'00ff'\n,x'no'\n").unwrap();
    let files = shell.run("shop --format=json", "SELECT * FROM files").unwrap().replace('\n', "");
    assert_eq!(files, r#"[{"name":"","content":{"hex":"00ff"}},{"name":null,"content":"x'no'"}]"#);

    let source = Connection::open(shell.folder.path().join("old.db")).unwrap();
    source.execute_batch("PRAGMA journal_mode = WAL; CREATE TABLE t AS SELECT zeroblob(3000000) a").unwrap();
    assert_says(shell.run("plain --write --import", "old.db").unwrap_err(), "its -wal file");
    drop(source);
    shell.run("plain --write --import", "old.db").unwrap();
    assert_says(shell.run("plain", "SELECT length(a) FROM t").unwrap(), "3000000");
    assert!(["plain", "shop"].iter().all(|name| shell.run(&format!("{name} --write --import"), "old.db").is_err()));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_exports_of_other_programs_give_the_rows_of_a_clean_file() {
    let shell = Shell::start().await;
    shell.run("shop --write", "CREATE TABLE people (id INTEGER, name TEXT, left DATE, photo BLOB)").unwrap();
    let expected = concat!(
        r#"[{"id":1,"name":"\"A\"\tb\\","left":null,"photo":{"hex":"00ff"}},"#,
        r#"{"id":null,"name":null,"left":"2024-01-31","photo":null}]"#
    );
    for (program, name, content) in [
        (
            "PostgreSQL",
            "people.tsv",
            "id\tname\tleft\tphoto\n1\t\"A\"\\tb\\\\\t\\N\t\\\\x00ff\n\\N\t\\N\t2024-01-31\t\\N\n",
        ),
        (
            "PostgreSQL as CSV",
            "people.csv",
            "id,name,left,photo\n1,\"\"\"A\"\"\tb\\\",\\N,\\x00ff\n\\N,\\N,2024-01-31,\n",
        ),
        (
            "phpMyAdmin",
            "people.csv",
            "\"id\",\"name\",\"left\",\"photo\"\n\"1\",\"\"\"A\"\"\tb\\\",NULL,x'00ff'\n\
             NULL,NULL,\"2024-01-31\",NULL\n",
        ),
        (
            "a report",
            "people.csv",
            "People, by id;;;\r\n;;;\r\nID;Name;Left;Photo\r\n1;\"\"\"A\"\"\tb\\\";;x'00ff'\r\n;;2024-01-31;\r\n",
        ),
    ] {
        shell.import(name, content).expect(program);
        let rows = shell.run("shop --write --format=json", "SELECT * FROM people; DELETE FROM people").unwrap();
        assert_says(rows.replace('\n', ""), expected);
    }
    let recovered = "BEGIN;\nPRAGMA writable_schema = on;\nPRAGMA foreign_keys = off;\nPRAGMA page_size = '4096';\n\
                     CREATE TABLE bill (item REFERENCES item); CREATE TABLE item (id INTEGER PRIMARY KEY);\n\
                     INSERT OR IGNORE INTO 'bill' VALUES (7); INSERT OR IGNORE INTO 'item' VALUES (7);\n\
                     PRAGMA writable_schema = off;\nCOMMIT;";
    assert_eq!(shell.import("recovered.sql", recovered).unwrap(), "rows imported: 2\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_show_migrations_and_a_long_write_that_ends_with_its_shell() {
    let shell = Shell::start().await;
    shell.run("plain --write", "CREATE TABLE seaql_migrations AS SELECT 'm20270102_030405_init' version").unwrap();
    eventually(PATIENCE, "the migrations", async || {
        ["shop", "plain"].map(|it| shell.metric("last_migration", it)) == [7, 20270102030405]
    })
    .await;
    let endless = "BEGIN; INSERT INTO items (name) VALUES ('a');
                   WITH n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT count(*) FROM n; COMMIT";
    let running = Process::start(&mut shell.command("shop --write", endless)).unwrap();
    eventually(PATIENCE, "an old transaction", async || shell.metric("oldest_transaction_seconds", "shop") > 0).await;
    drop(running);
    eventually(PATIENCE, "its end", async || shell.metric("oldest_transaction_seconds", "shop") == 0).await;
    assert_eq!(shell.items(), "id,name,price\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_row_is_lost_to_a_forgotten_pragma_or_savepoint() {
    let shell = Shell::start().await;
    let write = |sql: &str| shell.run("shop --write", sql);
    write("CREATE TABLE parts (item REFERENCES items ON DELETE CASCADE)").unwrap();
    write("INSERT INTO items VALUES (4, 'tea', 1); INSERT INTO parts VALUES (4)").unwrap();
    let rebuild = "DELETE FROM items; INSERT INTO items VALUES (4, 'tea', 1);";
    std::fs::write(shell.folder.path().join("rebuild.sql"), rebuild).unwrap();
    write("PRAGMA foreign_keys = OFF;\n.import rebuild.sql").unwrap();
    write(&format!("PRAGMA main.foreign_keys = 0; {rebuild}")).unwrap();
    write("SAVEPOINT a; DELETE FROM parts; ROLLBACK TO a; RELEASE a; COMMIT").unwrap();
    assert_says(write(&format!("BEGIN; PRAGMA foreign_keys = OFF; {rebuild} COMMIT")).unwrap_err(), "has no effect");
    assert_eq!(shell.run("shop --format=csv", "SELECT * FROM parts").unwrap(), "item\n4\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_table_of_a_file_adds_its_lost_rows_and_changes_no_other() {
    let shell = Shell::start().await;
    let old = r#"INSERT INTO items VALUES (1, 'lost', 0.1), (2, 'old', NULL), (3, 'same', NULL);
        CREATE TABLE "a'""b" (c); INSERT INTO "a'""b" VALUES (x'00'); CREATE INDEX i ON "a'""b" (c)"#;
    let file = Connection::open(shell.folder.path().join("old.db")).unwrap();
    file.execute_batch(&format!("PRAGMA journal_mode = WAL; {}; {old}", SCHEMA.replace("sqrt", "abs"))).unwrap();
    drop(file);
    shell.run("shop --write", "INSERT INTO items VALUES (2, 'new', NULL), (3, 'same', NULL)").unwrap();
    let import = |options: &str| shell.run(&format!("shop --write --table {options} --import"), "old.db");
    assert_says(import("ITEMS").unwrap(), "imported: 1\nrows left alone, because their keys now have other values: 1.");
    assert_eq!(shell.items().replace('\r', ""), "id,name,price\n1,lost,0.1\n2,new,\n3,same,\n");
    assert_eq!(import("items --into before").unwrap(), "rows imported: 3\n");
    assert_says(import("items --into before").unwrap_err(), "already exists");
    assert_eq!(import("a'\"b").unwrap(), "rows imported: 1\n");
    assert_eq!(shell.run("shop", ".indexes").unwrap(), "i\n");
    assert_says(import("a'\"b").unwrap_err(), "has no primary key");
    assert_says(import("item").unwrap_err(), "it has these: a'\"b, items");
}
