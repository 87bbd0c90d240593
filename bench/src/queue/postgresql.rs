//! PostgreSQL with one synchronous standby, and a table as the queue.

use std::convert::Infallible;
use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use tokio_postgres::types::Type;
use tokio_postgres::{NoTls, Statement};

use super::flow::Flow;
use super::outside::{BATCH, Broker, Failure, Servers, write_secret};
use crate::cluster::Result;
use crate::load::{Client, Put};
use crate::node::client_address;

/// The pushers share these connections, as with a pool. Each connection is a process of the server.
const CONNECTIONS: usize = 64;
/// A worker pauses after a batch that was not full. `NOTIFY` would make all commits wait for one lock.
const POLL: Duration = Duration::from_millis(10);

/// The defaults `fsync = on` and `synchronous_commit = on` stay: a commit waits for the disks of both servers.
const SETTINGS: &str = "
listen_addresses = '127.0.0.1'
unix_socket_directories = ''
shared_buffers = 512MB
max_wal_size = 4GB
jit = off
# The statistics of a queue are always out of date, and its deleted rows must go soon.
enable_seqscan = off
autovacuum_naptime = 1s
autovacuum_vacuum_cost_delay = 0
";

const TABLE: &str = "CREATE TABLE jobs (id bigserial PRIMARY KEY, payload bytea NOT NULL) WITH (vacuum_truncate = off)";
const PUSH: &str = "INSERT INTO jobs (payload) VALUES ($1)";

pub struct Postgresql(Servers);

/// The folder with the programs of the newest installed version.
pub fn programs() -> Result<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let folders = versions.map(|version| version.path().join("bin")).filter(|bin| bin.join("postgres").exists());
    Ok(folders.max().ok_or("PostgreSQL is not installed (Debian's package is called postgresql)")?)
}

impl Postgresql {
    pub async fn start() -> Result<Postgresql> {
        // SIGQUIT is the immediate shutdown of PostgreSQL.
        let mut servers = Servers::new("QUIT")?;
        let (programs, folder, secret) = (programs()?, servers.folder.clone(), servers.secret.clone());
        write_secret(&folder.join("password"), &secret)?;
        let user = other_user(&folder)?;
        if let Some((user, group)) = user {
            chown(&folder, Some(user), Some(group))?;
            chown(folder.join("password"), Some(user), Some(group))?;
        }
        let program = |name: &str, arguments: &str| {
            let mut command = Command::new(programs.join(name));
            command.args(arguments.split(' ')).current_dir(&folder).env_clear().env("PGPASSWORD", &secret);
            user.map(|(user, group)| command.uid(user).gid(group));
            command
        };
        let [port, standby_port] = [1, 2].map(|number| client_address(number).port());

        run(program("initdb", "-D primary -U bench --auth scram-sha-256 --pwfile password"))?;
        fs::write(folder.join("primary/postgresql.conf"), SETTINGS)?;
        let primary = format!("-D primary -p {port} -c synchronous_standby_names=*");
        servers.start("primary", &mut program("postgres", &primary))?;
        let client = servers.until(async || connect(&secret).await).await?;
        run(program("pg_basebackup", &format!("-D standby -h 127.0.0.1 -p {port} -U bench -R -c fast")))?;
        servers.start("standby", &mut program("postgres", &format!("-D standby -p {standby_port}")))?;
        let standby = "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync' AND state = 'streaming'";
        servers.until(async || Ok(client.query_one(standby, &[]).await?)).await?;
        client.batch_execute(TABLE).await?;
        Ok(Postgresql(servers))
    }
}

/// PostgreSQL refuses to run as root. Returns the ids of the user `postgres` if root has made `folder`.
fn other_user(folder: &Path) -> Result<Option<(u32, u32)>> {
    if fs::metadata(folder)?.uid() != 0 {
        return Ok(None);
    }
    let id = |option| -> Result<u32> {
        Ok(String::from_utf8(Command::new("id").args([option, "postgres"]).output()?.stdout)?.trim().parse()?)
    };
    Ok(Some((id("-u")?, id("-g")?)))
}

fn run(mut command: Command) -> Result<()> {
    let failure = match command.output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).into_owned(),
        Err(error) => error.to_string(),
    };
    let program = command.get_program().display();
    Err(format!("{program} failed: {failure}. Under root, the user postgres needs access to the benchmark's folder")
        .into())
}

async fn connect(password: &str) -> Result<tokio_postgres::Client> {
    let port = client_address(1).port();
    let settings = format!("host=127.0.0.1 port={port} user=bench dbname=postgres password={password}");
    let (client, connection) = tokio_postgres::connect(&settings, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

impl Broker for Postgresql {
    async fn pushers(&self, count: usize) -> Result<Vec<impl Client>> {
        let mut pushers = Vec::new();
        for _ in 0..count.min(CONNECTIONS) {
            let client = connect(&self.0.secret).await?;
            pushers.push(Pusher { push: client.prepare_typed(PUSH, &[Type::BYTEA]).await?, client: Arc::new(client) });
        }
        Ok(pushers.into_iter().cycle().take(count).collect())
    }

    async fn worker(&self, _: usize, flow: Arc<Flow>) -> Result<impl Future<Output = Failure> + Send + 'static> {
        let client = connect(&self.0.secret).await?;
        Ok(async move {
            let Err(failure) = work(client, &flow).await;
            failure
        })
    }

    async fn waiting(&self) -> Result<u64> {
        let row = connect(&self.0.secret).await?.query_one("SELECT count(*) FROM jobs", &[]).await?;
        Ok(row.try_get::<_, i64>(0)?.try_into()?)
    }
}

#[derive(Clone)]
struct Pusher {
    client: Arc<tokio_postgres::Client>,
    push: Statement,
}

impl Client for Pusher {
    async fn put(&mut self, put: Put) -> std::result::Result<(), String> {
        self.client.execute(&self.push, &[&&put.value[..]]).await.map(drop).map_err(|error| error.to_string())
    }
}

/// The open transaction is the claim, and its commit finishes the whole batch. This is the cheapest way that loses no
/// job. It counts no attempts.
async fn work(mut client: tokio_postgres::Client, flow: &Flow) -> std::result::Result<Infallible, Failure> {
    let oldest = format!("SELECT id FROM jobs ORDER BY id LIMIT {BATCH} FOR UPDATE SKIP LOCKED");
    let claim =
        client.prepare(&format!("DELETE FROM jobs WHERE id = ANY(ARRAY({oldest})) RETURNING id, payload")).await?;
    loop {
        let transaction = client.transaction().await?;
        let jobs = transaction.query(&claim, &[]).await?.len();
        transaction.commit().await?;
        flow.note_finished(jobs);
        if jobs < BATCH {
            tokio::time::sleep(POLL).await;
        }
    }
}
