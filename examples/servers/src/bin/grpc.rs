use std::env::var;

use futures_util::stream::{self, BoxStream, StreamExt as _};
use slimcluster::{BoxError, Cluster};
use tonic::{Request, Response, Status, transport::Server};
use tonic_health::pb::health_check_response::ServingStatus::{NotServing, Serving};
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

struct Readiness(Cluster);

fn health(cluster: &Cluster) -> HealthCheckResponse {
    HealthCheckResponse { status: if cluster.why_not_ready().is_none() { Serving } else { NotServing }.into() }
}

#[tonic::async_trait]
impl Health for Readiness {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(&self, _: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        Ok(Response::new(health(&self.0)))
    }

    async fn watch(&self, _: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let changes =
            stream::unfold(self.0.watch_status(), |mut watch| async { Some((watch.changed().await?, watch)) });
        let now = stream::iter([self.0.status()]);
        let cluster = self.0.clone();
        let answers = now.chain(changes).map(move |_| Ok(health(&cluster)));
        Ok(Response::new(answers.take_until(self.0.stopping()).boxed())) // an open stream would delay the stop
    }
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let address = var("ADDRESS").or(var("SLIMCLUSTER_HTTP")).unwrap_or("127.0.0.1:8081".into()).parse()?;
    let cluster = Cluster::from_env()?.start().await?;
    cluster.serve_ops(var("OPS_ADDRESS").unwrap_or("127.0.0.1:9090".into()), cluster.admin_router()).await?;
    let server = Server::builder()
        .add_service(HealthServer::new(Readiness(cluster.clone()))) // add your own services here
        .serve_with_shutdown(address, cluster.stopping());
    Ok(cluster.serve_with(server).await?)
}
