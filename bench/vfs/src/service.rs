//! A small sqlx service, which is the same for both databases.
//!
//! Its clients come through a Unix socket, so that they reach each copy at once. The other copies come through TCP.

use std::path::Path;

use axum::Router;
use axum::extract::{self, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use slimcluster::Cluster;
use slimcluster_vfs::DatabaseFile;
use sqlx::pool::PoolOptions;
use sqlx::{Pool, Postgres, Sqlite};
use tokio::net::{TcpListener, UnixListener};

use crate::cluster::Result;
use crate::load::{INSERT, ITEMS, SELECT, new_event};
use crate::requests::CLIENTS;
use crate::{hosts, shop};

pub const CREATE_ACCOUNTS: &str = "
    CREATE TABLE accounts (id INTEGER PRIMARY KEY, amount INTEGER NOT NULL);
    INSERT INTO accounts VALUES (0, 0), (1, 0), (2, 0), (3, 0), (4, 0), (5, 0), (6, 0), (7, 0), (8, 0), (9, 0)";
const QUERIES_OF_A_PAGE: usize = 20;

struct Error(sqlx::Error);

impl From<sqlx::Error> for Error {
    fn from(error: sqlx::Error) -> Error {
        Error(error)
    }
}

impl axum::response::IntoResponse for Error {
    fn into_response(self) -> axum::response::Response {
        (StatusCode::INTERNAL_SERVER_ERROR, self.0.to_string()).into_response()
    }
}

/// Compiles the same handlers for each driver.
macro_rules! routes {
    ($database:ty, $url:expr, $row_lock:literal) => {{
        type Handled = std::result::Result<(), Error>;

        async fn page(State(pool): State<Pool<$database>>) -> Handled {
            let mut db = pool.acquire().await?;
            for _ in 0..QUERIES_OF_A_PAGE {
                let _: String = sqlx::query_scalar(SELECT).bind(fastrand::i32(1..=ITEMS)).fetch_one(&mut *db).await?;
            }
            Ok(())
        }

        async fn insert(State(pool): State<Pool<$database>>) -> Handled {
            let (created, token, body) = new_event();
            sqlx::query(INSERT).bind(created).bind(token).bind(&body[..]).execute(&pool).await?;
            Ok(())
        }

        async fn transfer(State(pool): State<Pool<$database>>) -> Handled {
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

        async fn browse(State(pool): State<Pool<$database>>, extract::Path(orders): extract::Path<i64>) -> Handled {
            let mut db = pool.acquire().await?;
            for (sql, key) in shop::queries(orders) {
                let rows: Vec<(i64, String)> = sqlx::query_as(sql).bind(key).fetch_all(&mut *db).await?;
                rows.first().ok_or(sqlx::Error::RowNotFound)?;
            }
            Ok(())
        }

        async fn buy(State(pool): State<Pool<$database>>, extract::Path(orders): extract::Path<i64>) -> Handled {
            let ([id, customer, product], note) = shop::new_order(orders);
            sqlx::query(shop::INSERT).bind(id).bind(customer).bind(product).bind(note).execute(&pool).await?;
            Ok(())
        }

        // No client waits for a connection, and PostgreSQL pays no round trip for a test of one.
        let pool = PoolOptions::<$database>::new().max_connections(CLIENTS as u32).test_before_acquire(false);
        let routes = Router::new().route("/page", get(page)).route("/insert", post(insert));
        let routes = routes.route("/shop/{orders}", get(browse).post(buy));
        routes.route("/transfer", post(transfer)).with_state(pool.connect($url).await?)
    }};
}

pub async fn start(number: u16, socket: &Path, url: &str, layer: Option<&(Cluster, DatabaseFile)>) -> Result<()> {
    let sqlite = async |url: &str| Result::<Router>::Ok(routes!(Sqlite, url, ""));
    let app = match layer {
        Some((cluster, db)) => {
            let db = db.per_request();
            let app = sqlite(&db.url()).await?.layer(db.confirm_layer());
            let peers = TcpListener::bind((hosts::address(number), 0)).await?;
            cluster.advertise_http(Some(peers.local_addr()?.to_string()));
            tokio::spawn(axum::serve(peers, app.clone()).into_future());
            app
        }
        None if url.starts_with("postgres:") => routes!(Postgres, url, " FOR UPDATE"),
        None => sqlite(url).await?,
    };
    tokio::spawn(axum::serve(UnixListener::bind(socket)?, app).into_future());
    Ok(())
}
