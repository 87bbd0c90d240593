//! The machine without a cluster.

mod hazards;
mod random;
mod traps;

use slimcluster::contract::disk::Trial;

use super::{Body, Done, Handler, Machine, Pool, Write};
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
    Machine::new([(Careless::NAME, Handler::of::<Careless>())].into(), vec![1, 2, 3])
}

fn sql(statements: &[&str]) -> Write {
    Write::new(Body::Statements(statements.iter().map(|sql| Statement::new(*sql, ()).unwrap()).collect()))
}

fn careless(statements: &[&str]) -> Write {
    let command = Careless(statements.iter().map(|sql| (*sql).to_owned()).collect());
    let bytes = slimcluster::Codec::encode(&slimcluster::MessagePack, &command).unwrap();
    Write::new(Body::Typed { name: Careless::NAME.to_owned(), version: 1, bytes })
}

fn migration(number: u32, sql: &str) -> Write {
    Write::new(Body::Migrate { number, sql: sql.to_owned() })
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

fn query(pool: &Pool, sql: &str) -> Vec<Vec<Value>> {
    let (query, runtime) = (Statement::new(sql, ()).unwrap(), tokio::runtime::Builder::new_current_thread().build());
    runtime.unwrap().block_on(pool.run(move |reader| reader.rows(&query))).unwrap().rows
}

fn numbers(trial: &Trial<Machine>, sql: &str) -> Vec<i64> {
    let number = |value| if let Value::Integer(number) = value { number } else { panic!("{value:?}") };
    query(trial.reader(), sql).into_iter().flatten().map(number).collect()
}

/// The schema, and the rows of all tables, also those of full-text search.
fn dump(pool: &Pool) -> Vec<Vec<Value>> {
    let mut all = query(pool, "SELECT type, name, sql, rootpage FROM sqlite_schema");
    for table in query(pool, "SELECT name, wr FROM pragma_table_list WHERE type IN ('table', 'shadow') ORDER BY name") {
        let [Value::Text(name), Value::Integer(lacks_rowid)] = &table[..] else { panic!("{table:?}") };
        all.extend(query(pool, &format!("SELECT {} * FROM \"{name}\"", if *lacks_rowid == 0 { "rowid," } else { "" })));
    }
    all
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
