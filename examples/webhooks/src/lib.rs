//! A webhook service without a database server or a broker. Any node takes an event, and one node delivers it.
//! The API is for your own backend: it checks neither the callers nor the URLs of the customers.

use std::time::{Duration, UNIX_EPOCH};

use axum::extract::{FromRef, Path, Query, State};
use axum::routing::{get, put};
use axum::{Json, Router, http::StatusCode, response::Result};
use serde::{Deserialize, Serialize};
use slimcluster::{BoxError, Cluster, Tick};
use slimcluster_outbox::{self as outbox, Outbox};
use slimcluster_queue::{Job, JobError, NewJob, Queue, Queues, Work};
use slimcluster_sqlite::{Database, Statement};

const SECOND: Duration = Duration::from_secs(1);

const SCHEMA: &str = "
    CREATE TABLE customers (name TEXT PRIMARY KEY CHECK (octet_length(name) <= 128), url TEXT NOT NULL);
    CREATE TABLE events (
        id INTEGER PRIMARY KEY AUTOINCREMENT, customer TEXT NOT NULL REFERENCES customers, key TEXT NOT NULL,
        body TEXT NOT NULL CHECK (json_valid(body)),
        state TEXT NOT NULL DEFAULT 'new', -- 'queued' after a failed try, and at last 'delivered' or 'dead'
        tries INTEGER NOT NULL DEFAULT 0, error TEXT, created_at TEXT DEFAULT CURRENT_TIMESTAMP, ended_at TEXT,
        UNIQUE (customer, key));
    CREATE INDEX outbox ON events (id) WHERE state = 'new';
    CREATE INDEX history ON events (customer, id);
    CREATE INDEX ended ON events (ended_at);";

/// Starts the background work of this node, and returns its routes.
pub async fn start(cluster: &Cluster) -> Result<Router, BoxError> {
    let queues = Queues::attach(cluster).await?;
    let courier = Courier::attach(cluster, &queues).await?;

    let [a, b, c] = [(); 3].map(|()| courier.clone());
    courier.queue.work(Work::slots(64).back_off(10 * SECOND, 600 * SECOND), move |job| a.clone().deliver(job))?;
    cluster.schedule("dead-jobs", "* * * * *", move |tick| b.clone().remove_dead_jobs(tick))?;
    cluster.schedule("clean-up", "CRON_TZ=Europe/Berlin 0 3 * * *", move |tick| c.clone().clean_up(tick))?;

    let routes = Router::new()
        .route("/customers/{customer}", put(set_url))
        .route("/customers/{customer}/events", get(history))
        .route("/customers/{customer}/events/{key}", put(accept).get(status));
    Ok(routes.with_state(courier).merge(queues.api_router()))
}

#[derive(Serialize, Deserialize)]
struct Event {
    id: u64,
    key: String,
    state: String,
    tries: u32,
    error: Option<String>,
    created_at: String,
}

#[derive(Deserialize)]
struct After {
    after: Option<u64>,
}

type Db = State<Database>;
type EventPath = Path<(String, String)>;

async fn set_url(State(db): Db, Path(customer): Path<String>, url: String) -> Result<()> {
    db.execute("INSERT INTO customers VALUES (?1, ?2) ON CONFLICT DO UPDATE SET url = ?2", (customer, url)).await?;
    Ok(())
}

/// The key makes the request idempotent: a repetition, such as after a 504, gets the id of the first one.
async fn accept(State(courier): State<Courier>, Path((customer, key)): EventPath, body: String) -> Result<Json<u64>> {
    // This needs a majority. `start` does not wait for it, so that a node without one still shows its health.
    courier.outbox.ready().await?;
    let id = courier.add_event(&customer, &key, &body).await?;
    Ok(Json(id.ok_or((StatusCode::CONFLICT, "an event with another body has this key\n"))?))
}

/// Returns 50 events, the oldest first. `?after=ID` gives the next page.
async fn history(State(db): Db, Path(customer): Path<String>, Query(page): Query<After>) -> Result<Json<Vec<Event>>> {
    let select = "SELECT id, key, state, tries, error, created_at FROM events
                  WHERE customer = ? AND id > ? ORDER BY id LIMIT 50";
    Ok(Json(db.query(select, (customer, page.after.unwrap_or(0))).await?))
}

/// With `?after=N`, the answer waits up to 30 s until the event has more than N tries, or has ended.
async fn status(State(db): Db, Path((customer, key)): EventPath, Query(wait): Query<After>) -> Result<Json<Event>> {
    let select = "SELECT id, key, state, tries, error, created_at FROM events WHERE customer = ? AND key = ?";
    if let Some(tries) = wait.after {
        let news = format!("{select} AND (tries > ? OR ended_at NOT NULL)");
        if let Ok(event) = tokio::time::timeout(30 * SECOND, db.wait_for(&news, (&customer, &key, tries))).await {
            return Ok(Json(event?));
        }
    }
    Ok(Json(db.query_optional(select, (customer, key)).await?.ok_or(StatusCode::NOT_FOUND)?))
}

/// The options of each job. Its payload is the id of an event.
fn delivery(customer: &str) -> NewJob<()> {
    NewJob::new(()).key(customer).rate(20, SECOND).attempts(5)
}

/// Queues the events, and does the background work.
#[derive(Clone)]
struct Courier {
    db: Database,
    queue: Queue<u64>,
    outbox: Outbox,
    http: ureq::Agent,
}

impl FromRef<Courier> for Database {
    fn from_ref(courier: &Courier) -> Database {
        courier.db.clone()
    }
}

impl Courier {
    async fn attach(cluster: &Cluster, queues: &Queues) -> Result<Courier, BoxError> {
        let db = Database::builder("webhooks").migration(1, SCHEMA).attach(cluster).await?;
        let config = ureq::Agent::config_builder().timeout_global(Some(10 * SECOND)).max_redirects(0).proxy(None);
        let outbox = Outbox::start(&db, queues)?;
        let queue = queues.queue("deliveries")?;
        Ok(Courier { db, queue, outbox, http: config.build().into() })
    }

    /// Commits the event and its job together. A repetition inserts no row, and so gets no job.
    async fn add_event(&self, customer: &str, key: &str, body: &str) -> slimcluster_sqlite::Result<Option<u64>> {
        let insert = "INSERT INTO events (customer, key, body) VALUES (?1, ?2, ?3)
                      ON CONFLICT DO UPDATE SET body = ?3 WHERE body = ?3 RETURNING id";
        let inserted = "SELECT id FROM events WHERE id = last_insert_rowid()";
        let event = Statement::new(insert, (customer, key, body))?;
        let job = outbox::statement_for_each(&self.queue, delivery(customer), inserted, ())?;
        Ok(self.db.transaction([event, job]).await?.remove(0).returned.optional()?)
    }

    /// After a crash, an event may arrive twice. The receiver recognises it by the header `webhook-id`.
    async fn deliver(self, job: Job<u64>) -> Result<(), JobError> {
        let id = job.payload;
        let select = "SELECT url, body FROM events JOIN customers ON name = customer WHERE id = ? AND ended_at IS NULL";
        let Some((url, body)) = self.db.query_optional::<(String, String)>(select, [id]).await? else { return Ok(()) };
        let request = self.http.post(url).content_type("application/json").header("webhook-id", id);
        let error = match tokio::task::spawn_blocking(move || request.send(body)).await? {
            Ok(answer) if answer.status().is_success() => None,
            Ok(answer) => Some(format!("http status: {}", answer.status().as_u16())),
            Err(error) => Some(error.to_string()),
        };
        let state = match error {
            None => "delivered",
            Some(_) if job.attempt < job.attempts => "queued",
            Some(_) => "dead",
        };
        // The fence refuses this write if another node has the job by now.
        let update = "UPDATE events SET state = ?1, tries = ?2, error = ?3,
                      ended_at = iif(?1 = 'queued', NULL, CURRENT_TIMESTAMP) WHERE id = ?4";
        self.db.fenced(&job.hold).execute(update, (state, job.attempt, &error, id)).await?;
        error.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Dead jobs take memory. If a node has crashed in the last try, only the queue knows that the event is dead.
    async fn remove_dead_jobs(self, _: Tick) -> Result<(), BoxError> {
        let update = "UPDATE events SET state = 'dead', tries = ?, error = ?, ended_at = CURRENT_TIMESTAMP
                      WHERE id = ? AND ended_at IS NULL";
        while let Some(job) = self.queue.dead(None, 1).await?.pop() {
            self.db.execute(update, (job.attempt, &job.error, job.payload()?)).await?;
            self.queue.delete(job.id).await?;
        }
        Ok(())
    }

    /// Keeps 30 days of history. It deletes in parts, so that other writes do not wait long.
    async fn clean_up(self, tick: Tick) -> Result<(), BoxError> {
        let delete = "DELETE FROM events WHERE id IN
                      (SELECT id FROM events WHERE ended_at < datetime(?, 'unixepoch', '-30 days') LIMIT 1000)";
        let due = tick.due().duration_since(UNIX_EPOCH)?.as_secs();
        while self.db.execute(delete, [due]).await?.changes > 0 {}
        Ok(())
    }
}
