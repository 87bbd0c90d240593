//! The machine without a cluster.

mod hazards;
mod random;
mod traps;

use std::sync::Arc;
use std::time::Duration;

use slimcluster::WallTime;
use slimcluster::contract::disk::Trial;

use crate::build::{Build, Handler};
use crate::machine::{Body, Done, LocalState, Machine, Write};
use crate::sql::results;
use crate::{Command, Executed, SqlError, Statement, Transaction, Value};

/// Runs its statements, and hides their errors.
#[derive(serde::Serialize, serde::Deserialize)]
struct Careless(Vec<String>);

impl Command for Careless {
    const NAME: &'static str = "careless";
    type Reply = usize;

    fn apply(self, tx: &mut Transaction<'_>) -> Result<usize, SqlError> {
        Ok(self.0.iter().filter(|sql| tx.execute(sql, ()).is_err()).count())
    }
}

fn machine() -> Machine {
    machine_of(Build::default())
}

fn machine_of(build: Build) -> Machine {
    let commands = [(Careless::NAME, Handler::of::<Careless>())].into();
    let migrations = [1, 2, 3].map(|number| (number, String::new())).into();
    let pages = slimcluster_pages::Pages::new(Arc::new(NoHost), slimcluster_pages::WriterId(1), Default::default());
    Machine::new(Arc::new(LocalState::new(Build { commands, migrations, ..build })), pages, Arc::default())
}

struct NoHost;

impl slimcluster_pages::Host for NoHost {
    fn now(&self) -> slimcluster_pages::Instant {
        slimcluster_pages::Instant::ZERO
    }

    fn wake_sender(&self) {}

    fn wake_checkpoint(&self) {}
}

fn sql(statements: &[&str]) -> Write {
    Write::Sql(Body::Statements(statements.iter().map(|sql| Statement::new(*sql, ()).unwrap()).collect()))
}

fn careless(statements: &[&str]) -> Write {
    let command = Careless(statements.iter().map(|sql| (*sql).to_owned()).collect());
    let bytes = slimcluster::Codec::encode(&slimcluster::MessagePack, &command).unwrap();
    Write::Sql(Body::Typed { name: Careless::NAME.to_owned(), version: 1, bytes })
}

fn migration(number: u64, sql: &str) -> Write {
    Write::Sql(Body::Migrate { number, sql: sql.to_owned() })
}

fn with_schema(schema: &str) -> Trial<Machine> {
    let mut trial = Trial::new(machine);
    trial.apply([&migration(1, schema)]).remove(0).unwrap();
    trial
}

fn execute(trial: &mut Trial<Machine>, statement: &str) -> Result<Executed, SqlError> {
    match trial.apply([&sql(&[statement])]).remove(0)? {
        Done::Statements(mut results) => Ok(results.remove(0)),
        other => panic!("{other:?}"),
    }
}

fn query(local: &LocalState, sql: &str) -> Vec<Vec<Value>> {
    try_query(local, sql).unwrap().rows
}

fn try_query(local: &LocalState, sql: &str) -> Result<crate::Rows, crate::sql::Fault> {
    let (query, runtime) = (Statement::new(sql, ()).unwrap(), tokio::runtime::Builder::new_current_thread().build());
    runtime.unwrap().block_on(
        local
            .legacy
            .pool
            .run(WallTime(0), Duration::MAX, move |view| view.query(&query.sql, &[], results::Limit::Whole)),
    )
}

fn numbers(trial: &Trial<Machine>, sql: &str) -> Vec<i64> {
    let number = |value| if let Value::Integer(number) = value { number } else { panic!("{value:?}") };
    query(trial.reader(), sql).into_iter().flatten().map(number).collect()
}

/// The schema, and the rows of all tables, also those of full-text search.
fn dump(local: &Arc<LocalState>) -> Vec<Vec<Value>> {
    let mut all = query(local, "SELECT type, name, sql, rootpage FROM sqlite_schema");
    for table in query(local, "SELECT name, wr FROM pragma_table_list WHERE type IN ('table', 'shadow') ORDER BY name")
    {
        let [Value::Text(name), Value::Integer(lacks_rowid)] = &table[..] else { panic!("{table:?}") };
        all.extend(query(
            local,
            &format!("SELECT {} * FROM \"{name}\"", if *lacks_rowid == 0 { "rowid," } else { "" }),
        ));
    }
    all
}

#[test]
fn an_operator_gets_past_an_entry() {
    // The commands of a trial begin with entry 4.
    let skipped = |value| crate::build::skipped_entries(value, "main");
    assert!(skipped("5").unwrap_err().contains("DATABASE:ENTRY"));
    let mut trial =
        Trial::new(move || machine_of(Build { skipped: skipped("other:6, main: 5,").unwrap(), ..Build::default() }));
    let writes = ["CREATE TABLE t (a)", "INSERT INTO t VALUES (5)", "INSERT INTO t VALUES (6)"].map(|it| sql(&[it]));
    assert_eq!(trial.apply(&writes).iter().map(Result::is_ok).collect::<Vec<_>>(), [true, false, true]);
    assert_eq!(numbers(&trial, "SELECT a FROM t"), [6]);
}

#[test]
fn another_program_finds_every_row_after_an_orderly_stop() {
    let mut trial = with_schema("CREATE TABLE t (a); INSERT INTO t VALUES (7)");
    let applied_again = trial.restart(|folder| {
        let other = rusqlite::Connection::open(folder.join("database.sqlite")).unwrap();
        assert_eq!(other.query_row("SELECT a FROM t", [], |row| row.get(0)), Ok(7));
    });
    assert_eq!((applied_again, numbers(&trial, "SELECT a FROM t")), (0, vec![7]));
    assert!(try_query(trial.reader(), "SELECT fts3_tokenizer('simple')").is_err());
}

/// Both engines are open, and get commands in turn.
mod contract_during_the_conversion {
    use super::*;

    fn samples() -> Vec<Write> {
        let insert = || sql(&["CREATE TABLE IF NOT EXISTS t (a)", "INSERT INTO t VALUES (randomblob(9000))"]);
        let of_pages = || slimcluster_pages::Command::nothing().into();
        vec![insert(), of_pages(), Write::Convert, insert(), of_pages(), of_pages(), insert(), insert(), Write::Convert]
    }

    slimcluster::contract::disk_tests!(machine, samples(), dump);
}

mod contract {
    use super::*;

    fn samples() -> Vec<Write> {
        let insert = "INSERT INTO t VALUES (random(), randomblob(9000), CURRENT_TIMESTAMP)";
        let create = "CREATE TABLE IF NOT EXISTS t (a, b, c)";
        (0..8).map(|_| sql(&[create, insert])).chain([careless(&[insert, "nonsense"])]).collect()
    }

    slimcluster::contract::disk_tests!(machine, samples(), dump);
}
