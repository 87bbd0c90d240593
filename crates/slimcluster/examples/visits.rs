use axum::{Json, Router, extract::State, routing::post};
use slimcluster::prelude::*;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Visits(u64);

impl StateMachine for Visits {
    type Command = u64;
    type Reply = u64;
    fn apply(&mut self, _: &ApplyContext, more: u64) -> u64 {
        self.0 += more;
        self.0
    }
}

async fn visit(State(visits): State<Replicated<Visits>>) -> slimcluster::Result<Json<u64>> {
    Ok(Json(visits.submit(1).await?)) // works on any node, and returns when a majority has stored it
}

async fn report(cluster: Cluster) {
    let mut events = cluster.events(); // members join, fail and leave, and the leader changes
    while let Some(event) = events.next().await {
        println!("{}; members: {}; this node leads: {}", event.kind, cluster.members().len(), cluster.is_leader());
    }
}

#[tokio::main]
async fn main() -> slimcluster::Result<()> {
    let cluster = Cluster::from_env()?.start().await?;
    tokio::spawn(report(cluster.clone()));
    let visits = cluster.replicate::<Visits>("visits").await?;
    let app = Router::new().route("/visit", post(visit)).with_state(visits).merge(cluster.ops_router());
    cluster.serve_app("127.0.0.1:8081", async { Ok(app) }).await
}
