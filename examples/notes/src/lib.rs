//! The part of the service that is the same with each framework.

use std::env::var;
use std::net::SocketAddr;

use rusqlite::Connection;
use slimcluster::{BoxError, Cluster, Secret};
use slimcluster_vfs::{DatabaseFile, in_request};

pub struct Service {
    pub cluster: Cluster,
    pub db: DatabaseFile,
    pub cookie_key: Secret,
    pub address: SocketAddr,
}

/// `slimcluster dev` gives each node both addresses.
pub async fn start() -> Result<Service, BoxError> {
    let address = var("SLIMCLUSTER_HTTP").unwrap_or("127.0.0.1:8081".into()).parse()?;
    let cluster = Cluster::from_env()?.start().await?;
    cluster.serve_ops(var("OPS_ADDRESS").unwrap_or("127.0.0.1:9090".into()), cluster.admin_router()).await?;
    let db = slimcluster_vfs::attach(&cluster, "notes").await?.per_request();
    db.migrate(with_connection(&db, |it| it.execute_batch("CREATE TABLE IF NOT EXISTS notes (user, text)"))).await??;
    let cookie_key = cluster.secret("cookies").await?;
    Ok(Service { cluster, db, cookie_key, address })
}

pub async fn add(db: &DatabaseFile, user: String, text: String) -> Result<(), BoxError> {
    with_connection(db, |it| it.execute("INSERT INTO notes VALUES (?, ?)", [user, text]).map(drop)).await
}

pub async fn list(db: &DatabaseFile, user: String) -> Result<String, BoxError> {
    let sql = "SELECT text || char(10) FROM notes WHERE user = ? ORDER BY rowid";
    with_connection(db, |it| it.prepare(sql)?.query_map([user], |row| row.get::<_, String>(0))?.collect()).await
}

/// A larger service would take the connection from its pool.
async fn with_connection<T: Send + 'static>(
    db: &DatabaseFile,
    work: impl FnOnce(Connection) -> rusqlite::Result<T> + Send + 'static,
) -> Result<T, BoxError> {
    let uri = db.uri();
    Ok(tokio::task::spawn_blocking(in_request(move || work(Connection::open(uri)?))).await??)
}
