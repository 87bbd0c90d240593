//! A process with rusqlite alone: no log, no network and no other copy.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use rusqlite::{Connection, OpenFlags};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::QUERIED_ROWS;
use super::inside::Ids;
use super::schema::{BODY, CREATE, INSERT, SELECT};
use crate::cluster::Result;
use crate::load::{self, Client, Put, WARM_UP, Workload};
use crate::node;

/// The usual settings of a service with its own file.
const SETTINGS: &str = "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;";
const THREADS_MAX: usize = 16;

/// Rows per second.
type Rate = f64;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Order {
    /// Inserts the rows for the queries.
    Fill,
    /// Each thread has a connection, and queries in a loop. The answer is the [`Rate`].
    Query { clients: usize, seconds: u64 },
    /// Each client is a task that calls `spawn_blocking`. The answer is the [`load::Figures`].
    QueryFromTasks { clients: usize, seconds: u64 },
}

pub async fn run(folder: &Path) -> Result<()> {
    fs::create_dir_all(folder)?;
    let path = folder.join("bare.sqlite");
    let mut writer = Connection::open(&path)?;
    writer.execute_batch(&format!("{SETTINGS} {CREATE}"))?;
    for line in io::stdin().lines() {
        let answer = match serde_json::from_str(&line?)? {
            node::Order::AreYouLeader => json!(true),
            node::Order::Sqlite(order) => obey(order, &mut writer, &path).await?,
            order => return Err(format!("bare SQLite does not know {order:?}").into()),
        };
        println!("{answer}");
    }
    Ok(())
}

async fn obey(order: Order, writer: &mut Connection, path: &Path) -> Result<Value> {
    Ok(match order {
        Order::Fill => {
            for _ in 0..QUERIED_ROWS / 1_000 {
                insert(writer, 1_000)?;
            }
            Value::Null
        }
        Order::Query { clients, seconds } => {
            let reader = |number| {
                let (path, mut ids): (PathBuf, _) = (path.to_owned(), Ids::new(number));
                thread::spawn(move || {
                    let connection = open_reader(&path)?;
                    repeat(seconds, || select(&connection, ids.pick()))
                })
            };
            let readers: Vec<_> = (0..clients.min(THREADS_MAX)).map(reader).collect();
            let rates = readers.into_iter().map(|reader| reader.join().expect("a reader does not panic"));
            json!(rates.sum::<rusqlite::Result<Rate>>()?)
        }
        Order::QueryFromTasks { clients, seconds } => {
            let idle =
                (0..clients.min(THREADS_MAX)).map(|_| open_reader(path)).collect::<rusqlite::Result<Vec<_>>>()?;
            let pool = Arc::new(Pool { room: Semaphore::new(idle.len()), idle: Mutex::new(idle) });
            let clients = (0..clients).map(|number| Task { pool: Arc::clone(&pool), ids: Ids::new(number) });
            json!(load::run(clients.collect(), Workload::Get, seconds).await)
        }
    })
}

/// Returns the calls per second after the warm-up.
fn repeat(seconds: u64, mut call: impl FnMut() -> rusqlite::Result<()>) -> rusqlite::Result<f64> {
    let mut rate = 0.0;
    for length in [WARM_UP, Duration::from_secs(seconds)] {
        let (began, mut calls) = (Instant::now(), 0_u32);
        while began.elapsed() < length {
            call()?;
            calls += 1;
        }
        rate = f64::from(calls) / began.elapsed().as_secs_f64();
    }
    Ok(rate)
}

fn insert(connection: &mut Connection, rows: usize) -> rusqlite::Result<()> {
    let transaction = connection.transaction()?;
    let mut statement = transaction.prepare_cached(INSERT)?;
    for _ in 0..rows {
        statement.execute([BODY])?;
    }
    drop(statement);
    transaction.commit()
}

fn open_reader(path: &Path) -> rusqlite::Result<Connection> {
    Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX)
}

fn select(connection: &Connection, id: u32) -> rusqlite::Result<()> {
    let event: (i64, String) = connection.prepare_cached(SELECT)?.query_row([id], |row| row.try_into())?;
    std::hint::black_box(event);
    Ok(())
}

struct Pool {
    room: Semaphore,
    idle: Mutex<Vec<Connection>>,
}

/// A client that uses rusqlite as an async program usually does.
struct Task {
    pool: Arc<Pool>,
    ids: Ids,
}

impl Client for Task {
    async fn put(&mut self, _: Put) -> std::result::Result<(), String> {
        Err("this client only reads".to_owned())
    }

    async fn get(&mut self, _: u32) -> std::result::Result<(), String> {
        let _room = self.pool.room.acquire().await.map_err(|error| error.to_string())?;
        let idle = || self.pool.idle.lock().expect("no holder panics");
        let (connection, id) = (idle().pop().expect("each permit has a connection"), self.ids.pick());
        let query = tokio::task::spawn_blocking(move || (select(&connection, id), connection));
        let (result, connection) = query.await.map_err(|error| error.to_string())?;
        idle().push(connection);
        result.map_err(|error| error.to_string())
    }
}
