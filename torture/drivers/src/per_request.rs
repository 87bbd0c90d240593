//! One round for each transaction. Two nodes make the plain call, so that followers and the token keep their work.

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::IntoResponse as _;
use slimcluster::Cluster;
use slimcluster_vfs::DatabaseFile;
use tower::{Layer as _, Service as _};

/// The usual server listens only on loopback, so the other nodes get a second one.
pub async fn serve(routes: Router, cluster: &Cluster, file: DatabaseFile) -> std::io::Result<Router> {
    let routes = around(routes, cluster, file);
    let listener = tokio::net::TcpListener::bind((cluster.self_node().address.ip(), 8082)).await?;
    cluster.advertise_http(Some(listener.local_addr()?.to_string()));
    tokio::spawn(axum::serve(listener, routes.clone()).into_future());
    Ok(routes)
}

fn around(routes: Router, cluster: &Cluster, file: DatabaseFile) -> Router {
    let layer = (cluster.node_name() >= "n2").then(|| file.confirm_layer());
    routes.route_layer(from_fn(move |request: Request, next: Next| {
        let (layer, file) = (layer.clone(), file.clone());
        async move {
            // Each node must check the integrity of its own copy.
            match layer.filter(|_| request.uri().path() == "/driver") {
                Some(layer) => layer.layer(next).call(request).await.into_response(),
                None => file.confirm(next.run(request)).await.map_err(slimcluster::Error::from).into_response(),
            }
        }
    }))
}
