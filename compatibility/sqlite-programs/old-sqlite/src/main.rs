//! Starts a node, and passes the URL of its database to the program that the first argument names.

#[path = "../../node.rs"]
mod node;
mod notes;

use node::Result;

#[tokio::main]
async fn main() -> Result {
    let db = node::start().await?;
    match std::env::args().nth(1).as_deref() {
        Some("bizi") => bizi(&db.url()).await,
        Some("notes") => node::serve(notes::router(&db.url()).await?).await,
        program => Err(format!("unknown program {program:?}").into()),
    }
}

async fn bizi(url: &str) -> Result {
    let connection = bizi_server::db::connect_sqlite(url).await?;
    bizi_server::db::run_migrations(&connection).await?;
    node::serve(bizi_server::api::create_router(bizi_server::api::create_app_state(connection))).await
}
