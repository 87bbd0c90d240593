//! Starts a node, and passes the URL of its database to the program that the first argument names.

#[path = "../../node.rs"]
mod node;
mod notes;
mod sessions;

use std::env;

use node::Result;

#[tokio::main]
async fn main() -> Result {
    let db = node::start().await?;
    match env::args().nth(1).as_deref() {
        Some("atuin") => atuin(&db.url()).await,
        Some("rebuilderd") => rebuilderd(&db.uri()).await,
        Some("sessions") => node::serve(sessions::router(&db.url()).await?).await,
        Some("notes") => node::serve(notes::router(&db.uri())?).await,
        Some("notes-in-a-plain-file") => node::serve(notes::router("notes.db")?).await,
        program => Err(format!("unknown program {program:?}").into()),
    }
}

async fn atuin(url: &str) -> Result {
    let addr: std::net::SocketAddr = env::var("HTTP_ADDR")?.parse()?;
    // Without `register_webhook_url`, the server contacts no other host.
    let settings = serde_json::json!({
        "db_uri": url,
        "host": addr.ip(),
        "port": addr.port(),
        "path": "",
        "open_registration": true,
        "max_record_size": "1MiB",
        "register_webhook_username": "",
        "metrics": atuin_server::settings::Metrics::default(),
    });
    Ok(atuin_server::launch(serde_json::from_value(settings)?, addr).await?)
}

async fn rebuilderd(uri: &str) -> Result {
    // This call reads `HTTP_ADDR`.
    let config = rebuilderd::config::from_struct(Default::default(), "trial".into())?;
    let key = rebuilderd::attestation::load_or_create_privkey_pem("signing.pem".as_ref())?;
    Ok(rebuilderd::run_config(rebuilderd::db::setup_pool(uri)?, config, key).await?)
}
