//! The mixed service on hiqlite, which has its own client instead of sqlx.

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use hiqlite::{Client, Row};
use tokio::net::UnixListener;

use crate::shop;

type Handled = Result<(), (StatusCode, String)>;

#[expect(dead_code, reason = "all systems decode their rows")]
struct Found(i64, String);

impl From<&mut Row<'_>> for Found {
    fn from(row: &mut Row<'_>) -> Self {
        Found(row.get("id"), row.get("name"))
    }
}

pub fn start(socket: &std::path::Path, client: Client) -> std::io::Result<()> {
    let app = Router::new().route("/shop/{orders}", get(browse::<true>).post(buy));
    let app = app.route("/stale/{orders}", get(browse::<false>)).with_state(client);
    // The benchmark names the pool in each path.
    let app = Router::new().nest("/Native30", app);
    tokio::spawn(axum::serve(UnixListener::bind(socket)?, app).into_future());
    Ok(())
}

async fn browse<const IS_LINEARIZABLE: bool>(State(client): State<Client>, Path(orders): Path<i64>) -> Handled {
    for (sql, key) in shop::queries(orders) {
        let rows: Result<Vec<Found>, _> = if IS_LINEARIZABLE {
            client.query_consistent_map(sql, vec![key.into()]).await
        } else {
            client.query_map(sql, vec![key.into()]).await
        };
        rows.map_err(failed)?.first().ok_or_else(|| failed("a query has found no row"))?;
    }
    Ok(())
}

async fn buy(State(client): State<Client>, Path(orders): Path<i64>) -> Handled {
    let ([id, customer, product], note) = shop::new_order(orders);
    let values = vec![id.into(), customer.into(), product.into(), note.into()];
    client.execute(shop::INSERT, values).await.map(drop).map_err(failed)
}

fn failed(error: impl ToString) -> (StatusCode, String) {
    (StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
}
