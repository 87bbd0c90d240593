//! The mixed service with the fastest driver of each database: rusqlite, and `tokio-postgres`.

use std::sync::{Arc, Mutex};

use axum::Router;
use axum::extract::{Path, State};
use axum::routing::get;
use rusqlite::config::DbConfig;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio_postgres::{NoTls, Statement};

use crate::cluster::Result;
use crate::node::LARGE_CACHE_BYTES;
use crate::service::Handled;
use crate::shop;

/// The two ways in which a plain file can use as much memory as our large cache.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileCache {
    /// The connections divide it among their page caches.
    Private,
    /// The connections map the file, and so share the kernel's cache.
    Mapped,
}

impl FileCache {
    pub fn name(self) -> &'static str {
        match self {
            FileCache::Private => "cached",
            FileCache::Mapped => "mapped",
        }
    }

    /// Gives one of a pool's `connections` this cache, and stable query plans.
    pub fn tune(self, db: &rusqlite::Connection, connections: u32) -> rusqlite::Result<()> {
        db.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true)?;
        let bytes = LARGE_CACHE_BYTES as i64;
        match self {
            FileCache::Private => db.pragma_update(None, "cache_size", -bytes / 1024 / i64::from(connections)),
            FileCache::Mapped => db.pragma_update_and_check(None, "mmap_size", bytes, |_| Ok(())),
        }
    }
}

/// Lends the connection that came back last, because its caches are warm.
pub struct Pool<C> {
    idle: Mutex<Vec<C>>,
    permits: Semaphore,
}

impl<C> Pool<C> {
    pub fn new(idle: Vec<C>) -> Arc<Self> {
        Arc::new(Pool { permits: Semaphore::new(idle.len()), idle: Mutex::new(idle) })
    }

    /// The benchmark cancels no request, so each connection comes back.
    pub async fn lend<T, F: Future<Output = (C, Handled<T>)>>(&self, work: impl FnOnce(C) -> F) -> Handled<T> {
        let _permit = self.permits.acquire().await?;
        let connection = self.idle.lock().unwrap().pop().expect("each permit stands for a connection");
        let (connection, result) = work(connection).await;
        self.idle.lock().unwrap().push(connection);
        result
    }
}

/// Each request takes one `spawn_blocking`, where sqlx changes the thread for each statement.
pub fn rusqlite(uri: &str, connections: u32, file_cache: Option<FileCache>) -> Result<Router> {
    type Shared = State<Arc<Pool<rusqlite::Connection>>>;

    async fn run(State(pool): Shared, work: impl FnOnce(&rusqlite::Connection) -> Handled + Send + 'static) -> Handled {
        let on_thread = |db| async move {
            let blocking = move || {
                let result = work(&db);
                (db, result)
            };
            tokio::task::spawn_blocking(slimcluster_vfs::in_request(blocking)).await.expect("a request does not panic")
        };
        pool.lend(on_thread).await
    }

    async fn browse(pool: Shared, Path(orders): Path<i64>) -> Handled {
        let queries = move |db: &rusqlite::Connection| {
            for (sql, key) in shop::queries(orders) {
                let mut query = db.prepare_cached(sql)?;
                let rows = query.query_map([key], |row| <(i64, String)>::try_from(row))?;
                rows.collect::<rusqlite::Result<Vec<_>>>()?.first().ok_or("a query has no rows")?;
            }
            Ok(())
        };
        run(pool, queries).await
    }

    async fn buy(pool: Shared, Path(orders): Path<i64>) -> Handled {
        let ([id, customer, product], note) = shop::new_order(orders);
        run(pool, move |db| Ok(db.prepare_cached(shop::INSERT)?.execute((id, customer, product, note)).map(drop)?))
            .await
    }

    let open = |_| {
        let db = rusqlite::Connection::open(uri)?;
        file_cache.map_or(Ok(()), |cache| cache.tune(&db, connections)).map(|()| db)
    };
    let idle = (0..connections).map(open).collect::<rusqlite::Result<_>>()?;
    Ok(Router::new().route("/shop/{orders}", get(browse).post(buy)).with_state(Pool::new(idle)))
}

pub async fn tokio_postgres(url: &str, connections: u32) -> Result<Router> {
    struct Prepared {
        client: tokio_postgres::Client,
        queries: Vec<Statement>,
        insert: Statement,
    }
    type Shared = State<Arc<Pool<Prepared>>>;

    async fn browse(State(pool): Shared, Path(orders): Path<i64>) -> Handled {
        let queries = |db: Prepared| async move {
            let result = async {
                for (query, (_, key)) in db.queries.iter().zip(shop::queries(orders)) {
                    let rows = db.client.query(query, &[&key]).await?;
                    let rows: Vec<(i64, String)> = rows.iter().map(|row| (row.get(0), row.get(1))).collect();
                    rows.first().ok_or("a query has no rows")?;
                }
                Ok(())
            };
            let result = result.await;
            (db, result)
        };
        pool.lend(queries).await
    }

    async fn buy(State(pool): Shared, Path(orders): Path<i64>) -> Handled {
        let ([id, customer, product], note) = shop::new_order(orders);
        let insert = |db: Prepared| async move {
            let result = db.client.execute(&db.insert, &[&id, &customer, &product, &note]).await;
            (db, result.map(drop).map_err(Into::into))
        };
        pool.lend(insert).await
    }

    let mut idle = Vec::new();
    for _ in 0..connections {
        let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
        tokio::spawn(connection);
        let mut queries = Vec::new();
        for (sql, _) in shop::queries(shop::ORDERS_PER_MIB) {
            queries.push(client.prepare(sql).await?);
        }
        idle.push(Prepared { insert: client.prepare(shop::INSERT).await?, client, queries });
    }
    Ok(Router::new().route("/shop/{orders}", get(browse).post(buy)).with_state(Pool::new(idle)))
}
