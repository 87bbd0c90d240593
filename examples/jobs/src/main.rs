//! A shop with background jobs. However many nodes run, each mail is sent by one of them, each report is made once,
//! and no invoice number is given twice.
//!
//! ```sh
//! curl -X POST http://127.0.0.1:8081/mails/anna            # any node sends it
//! curl -X POST http://127.0.0.1:8081/invoices              # 1, and each number once
//! curl -X PUT -d '0 8 * * *' http://127.0.0.1:8081/tenants/anna   # a digest each morning
//! curl -X DELETE http://127.0.0.1:8081/tenants/anna
//! curl 'http://127.0.0.1:8081/v1/kv?prefix=sent/'          # the mails that were sent, and by which node
//! ```

use std::process::ExitCode;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::{Json, Router, routing::post, routing::put};
use serde::{Deserialize, Serialize};
use slimcluster::prelude::*;
use slimcluster::{BoxError, Change, Hold, Refused, Tick, WriteError};
use slimcluster_options::{Options, Program};
use slimcluster_queue::{Job, JobError, JobFilter, NewJob, Queue, QueueError, Queues, Schedules};

#[derive(Serialize, Deserialize)]
struct Mail {
    to: String,
    text: String,
}

/// The mails of each customer arrive in order, and at most ten in a second.
fn mail(to: &str, text: &str) -> NewJob<Mail> {
    NewJob::new(Mail { to: to.to_owned(), text: text.to_owned() }).key(to).ordered().rate(10, Duration::from_secs(1))
}

async fn order_mail(State(mails): State<Queue<Mail>>, Path(to): Path<String>) -> axum::response::Result<Json<u64>> {
    let text = "your order has arrived";
    match mails.push(mail(&to, text)).await {
        // During a deployment, some nodes may have no queue yet.
        Err(QueueError::Submit(SubmitError::NotCommitted(Refused::Unreadable { .. }))) => {
            Ok(Json(mails.cluster().kv().put(&format!("mails/{to}"), text).await.map_err(slimcluster::Error::from)?))
        }
        pushed => Ok(Json(pushed?.id().into())),
    }
}

/// Every node sends mails. If one crashes after the sending, another one sends that mail again.
async fn send_mail(cluster: Cluster, job: Job<Mail>) -> Result<(), JobError> {
    let Mail { to, text } = job.payload;
    // This setting can change at any time: PUT /v1/kv/settings/sender
    let sender = cluster.kv().get_local("settings/sender");
    let sender = sender.as_ref().map_or(Ok("shop"), |sender| sender.text())?;
    tracing::info!("mail from {sender} to {to}: {text}");
    job.hold.kv().put(&format!("sent/{to}"), cluster.node_name().to_owned()).await?;
    Ok(())
}

/// Keys under `mails/` are an outbox: a program can write one together with other keys. The leader moves each to the
/// queue. If it crashes in between, the idempotency key keeps the next leader from adding the mail again.
async fn empty_outbox(mails: Queue<Mail>, hold: Hold) -> Result<(), BoxError> {
    let kv = hold.kv();
    let mut outbox = kv.watch("mails/");
    while let Some(change) = hold.run(outbox.next()).await? {
        let Change::Put(entry) = change else { continue };
        let to = entry.key.trim_start_matches("mails/");
        let text = String::from_utf8_lossy(&entry.value);
        let once = format!("{}/{to}", entry.revision);
        match mails.push(mail(to, &text).idempotency_key(once, Duration::from_secs(3_600))).await {
            Err(error @ (QueueError::Option { .. } | QueueError::TooLarge { .. })) => {
                tracing::error!("the mail to {to:?} stays in the outbox: {error}");
                continue;
            }
            pushed => pushed?,
        };
        match kv.delete(&entry.key).if_revision(entry.revision).await {
            // Another mail to the same customer was written meanwhile. It comes next.
            Ok(_) | Err(WriteError::Conflict { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

async fn report(cluster: Cluster, tick: Tick) -> Result<(), BoxError> {
    let sent = cluster.kv().list("sent/").await?.len();
    let keys = tick.kv().put("reports/last", format!("{sent} mails were sent until {:?}", tick.due()));
    keys.expires_in(Duration::from_secs(3_600)).await?;
    Ok(())
}

type Tenants = State<(Queue<Mail>, Schedules<Mail>)>;

/// Each tenant chooses the times of its digest.
async fn set_digest(State((_, digests)): Tenants, Path(name): Path<String>, cron: String) -> slimcluster::Result<()> {
    Ok(digests.set(&name, &cron, mail(&name, "your digest")).await?)
}

/// The compaction keeps the tenant's keys out of later backups.
async fn delete_tenant(State((mails, digests)): Tenants, Path(name): Path<String>) -> slimcluster::Result<()> {
    digests.remove(&name).await?;
    mails.clear(&JobFilter::default().key(&name)).await?;
    mails.cluster().kv().delete(&format!("mails/{name}")).delete(&format!("sent/{name}")).await?;
    Ok(mails.cluster().kv().compact().await.map(drop)?)
}

/// The accounting needs numbers without gaps, so only one node at a time may take the next one.
async fn write_invoice(State(cluster): State<Cluster>) -> Result<Json<u64>, slimcluster::Error> {
    let guard = cluster.lock("invoices").acquire().await?;
    let last = guard.kv().get("invoices/last").await?;
    let last: u64 = last.and_then(|last| last.text().ok()?.parse().ok()).unwrap_or(0);
    guard.kv().put("invoices/last", (last + 1).to_string()).await?;
    Ok(Json(last + 1))
}

#[tokio::main]
async fn serve(options: Options) -> slimcluster::Result<()> {
    let cluster = options.builder()?.start().await?;
    let queues = Queues::attach(&cluster).await?;
    let mails = queues.queue::<Mail>("mails")?;
    let [mailing, reporting] = [(); 2].map(|()| cluster.clone());
    let outbox = mails.clone();
    mails.work(8, move |job| send_mail(mailing.clone(), job))?;
    cluster.run_on_leader("mails", move |hold| empty_outbox(outbox.clone(), hold))?;
    cluster.schedule("report", "*/5 * * * * *", move |tick| report(reporting.clone(), tick))?;
    let tenants = (mails.clone(), mails.stored_schedules());
    let app = Router::new()
        .route("/tenants/{name}", put(set_digest).delete(delete_tenant).with_state(tenants))
        .route("/mails/{to}", post(order_mail).with_state(mails))
        .route("/invoices", post(write_invoice))
        .merge(queues.api_router())
        .merge(cluster.ops_router())
        .merge(cluster.admin_router())
        .with_state(cluster.clone());
    cluster.serve(options.http, app).await
}

fn main() -> ExitCode {
    let program = Program {
        name: "jobs",
        about: "A shop whose background jobs run once, however many nodes run",
        first_steps: "jobs --help    every option of one node\n",
    };
    slimcluster_options::run(program, serve)
}
