//! A small sqlx service, which is the same for both databases.
//!
//! Its clients come through a Unix socket, so that they reach each copy at once. The other copies come through TCP.

use std::fmt::Display;
use std::path::Path;

use axum::Router;
use axum::extract::{self, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use serde::{Deserialize, Serialize};
use slimcluster::Cluster;
use slimcluster_vfs::DatabaseFile;
use sqlx::pool::PoolOptions;
use sqlx::{Postgres, Sqlite};
use tokio::net::{TcpListener, UnixListener};

use crate::cluster::Result;
use crate::drivers::FileCache;
use crate::load::{INSERT, ITEMS, SELECT, new_event};
use crate::requests::CLIENTS;
use crate::{drivers, hosts, shop};

pub const CREATE_ACCOUNTS: &str = "
    CREATE TABLE accounts (id INTEGER PRIMARY KEY, amount INTEGER NOT NULL);
    INSERT INTO accounts VALUES (0, 0), (1, 0), (2, 0), (3, 0), (4, 0), (5, 0), (6, 0), (7, 0), (8, 0), (9, 0)";
const QUERIES_OF_A_PAGE: usize = 20;

/// The connections of one service. A copy can run several services on its database.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pool {
    pub driver: Driver,
    pub connections: u32,
    /// Only for a plain file.
    pub file_cache: Option<FileCache>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Driver {
    /// sqlx with the pool of the README, which notices a changed schema.
    Readme,
    /// sqlx with a pool that checks nothing. So PostgreSQL pays no round trip for a test of a connection.
    Sqlx,
    /// rusqlite or `tokio-postgres`, only for the mixed service.
    Native,
}

impl Pool {
    /// No client waits for a connection.
    pub const fn for_all_clients(driver: Driver) -> Pool {
        Pool { driver, connections: CLIENTS as u32, file_cache: None }
    }

    /// The first part of its routes.
    pub fn path(self) -> String {
        format!("{:?}{}{}", self.driver, self.connections, self.file_cache.map_or("", FileCache::name))
    }
}

pub type Handled<T = ()> = std::result::Result<T, Error>;
pub struct Error(String);

impl<E: Display> From<E> for Error {
    fn from(error: E) -> Error {
        Error(error.to_string())
    }
}

impl axum::response::IntoResponse for Error {
    fn into_response(self) -> axum::response::Response {
        (StatusCode::INTERNAL_SERVER_ERROR, self.0).into_response()
    }
}

/// Compiles the same handlers for each driver.
macro_rules! routes {
    ($database:ty, $pool:expr, $row_lock:literal) => {{
        async fn page(State(pool): State<sqlx::Pool<$database>>) -> Handled {
            let mut db = pool.acquire().await?;
            for _ in 0..QUERIES_OF_A_PAGE {
                let _: String = sqlx::query_scalar(SELECT).bind(fastrand::i32(1..=ITEMS)).fetch_one(&mut *db).await?;
            }
            Ok(())
        }

        async fn insert(State(pool): State<sqlx::Pool<$database>>) -> Handled {
            let (created, token, body) = new_event();
            sqlx::query(INSERT).bind(created).bind(token).bind(&body[..]).execute(&pool).await?;
            Ok(())
        }

        async fn transfer(State(pool): State<sqlx::Pool<$database>>) -> Handled {
            let from = fastrand::i32(0..10);
            let mut changes = [(from, -1), ((from + fastrand::i32(1..10)) % 10, 1)];
            // This order spares PostgreSQL its deadlocks.
            changes.sort_unstable();
            let mut db = pool.begin().await?;
            for (id, change) in changes {
                let read = sqlx::query_scalar(concat!("SELECT amount FROM accounts WHERE id = $1", $row_lock));
                let amount: i32 = read.bind(id).fetch_one(&mut *db).await?;
                let write = sqlx::query("UPDATE accounts SET amount = $1 WHERE id = $2");
                write.bind(amount + change).bind(id).execute(&mut *db).await?;
            }
            Ok(db.commit().await?)
        }

        async fn browse(
            State(pool): State<sqlx::Pool<$database>>,
            extract::Path(orders): extract::Path<i64>,
        ) -> Handled {
            let mut db = pool.acquire().await?;
            for (sql, key) in shop::queries(orders) {
                let rows: Vec<(i64, String)> = sqlx::query_as(sql).bind(key).fetch_all(&mut *db).await?;
                rows.first().ok_or(sqlx::Error::RowNotFound)?;
            }
            Ok(())
        }

        async fn buy(State(pool): State<sqlx::Pool<$database>>, extract::Path(orders): extract::Path<i64>) -> Handled {
            let ([id, customer, product], note) = shop::new_order(orders);
            sqlx::query(shop::INSERT).bind(id).bind(customer).bind(product).bind(note).execute(&pool).await?;
            Ok(())
        }

        let routes = Router::new().route("/page", get(page)).route("/insert", post(insert));
        let routes = routes.route("/shop/{orders}", get(browse).post(buy));
        routes.route("/transfer", post(transfer)).with_state($pool)
    }};
}

/// The routes of all services of this copy.
#[derive(Default)]
pub struct Services(Router);

impl Services {
    pub async fn start(
        &mut self,
        number: u16,
        socket: &Path,
        url: &str,
        layer: Option<&(Cluster, DatabaseFile)>,
        pool: Pool,
    ) -> Result<()> {
        let routes = match layer {
            Some((_, db)) => sqlite(&db.per_request().url(), pool).await?.layer(db.per_request().confirm_layer()),
            None if url.starts_with("postgres:") => postgresql(url, pool).await?,
            None => sqlite(url, pool).await?,
        };
        self.0 = self.0.clone().nest(&format!("/{}", pool.path()), routes);
        // A node advertises only one server, so that one gets the routes of the earlier services, too.
        if let Some((cluster, _)) = layer {
            let peers = TcpListener::bind((hosts::address(number), 0)).await?;
            cluster.advertise_http(Some(peers.local_addr()?.to_string()));
            tokio::spawn(axum::serve(peers, self.0.clone()).into_future());
        }
        tokio::spawn(axum::serve(UnixListener::bind(socket)?, self.0.clone()).into_future());
        Ok(())
    }
}

async fn sqlite(url: &str, Pool { driver, connections, file_cache }: Pool) -> Result<Router> {
    let options = match driver {
        Driver::Readme => slimcluster_vfs::sqlx_pool_options!(),
        Driver::Sqlx => PoolOptions::new().test_before_acquire(false),
        Driver::Native => return drivers::rusqlite(&url.replacen("sqlite:", "file:", 1), connections, file_cache),
    };
    let options = match file_cache {
        None => options,
        Some(cache) => options.after_connect(move |connection, _| {
            Box::pin(async move {
                let mut handle = connection.lock_handle().await?;
                // SAFETY: the lock keeps sqlx away from the connection, and rusqlite does not close a borrowed one.
                let borrowed = unsafe { rusqlite::Connection::from_handle(handle.as_raw_handle().as_ptr()) };
                borrowed.and_then(|db| cache.tune(&db, connections)).map_err(sqlx::Error::config)
            })
        }),
    };
    Ok(routes!(Sqlite, options.max_connections(connections).connect(url).await?, ""))
}

async fn postgresql(url: &str, Pool { driver, connections, .. }: Pool) -> Result<Router> {
    if driver == Driver::Native {
        return drivers::tokio_postgres(url, connections).await;
    }
    let options = PoolOptions::<Postgres>::new().test_before_acquire(false).max_connections(connections);
    Ok(routes!(Postgres, options.connect(url).await?, " FOR UPDATE"))
}
