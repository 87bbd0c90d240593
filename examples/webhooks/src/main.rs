//! Runs one node of the webhook service.
//!
//! | Route | Effect |
//! |---|---|
//! | `PUT /customers/C` | Sets the URL of a customer |
//! | `PUT /customers/C/events/KEY` | Accepts an event, once for each key |
//! | `GET /customers/C/events/KEY` | The status of the event, on any node |
//! | `GET /customers/C/events` | A page of the history |

use slimcluster_options::{Options, Program};

#[tokio::main]
async fn serve(options: Options) -> slimcluster::Result<()> {
    let cluster = slimcluster_backup::start(options.builder()?).await?;
    let app = webhooks::start(&cluster).await.map_err(std::io::Error::other)?;
    cluster.serve(options.http, app.merge(cluster.ops_router()).merge(cluster.admin_router())).await
}

fn main() -> std::process::ExitCode {
    let about = "Delivers webhooks and keeps their history, however many nodes run";
    let first_steps = "webhooks --help    every option of one node\n";
    slimcluster_options::run(Program { name: "webhooks", about, first_steps }, serve)
}
