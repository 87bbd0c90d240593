//! The routes under `/sql`: they check the API token, and read the body.

use std::sync::Arc;

use axum::Router;
use axum::body::{Body, Bytes, HttpBody as _};
use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::http::header::{CONTENT_TYPE, WWW_AUTHENTICATE};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post};
use futures_util::StreamExt as _;
use slimcluster::internal::SqlCaller;
use tokio::time::timeout;

use super::error::SqlError;
use super::limits::{BODY_BYTES_MAX, Loan, PARSED_PER_BYTE, TIME_MAX};
use super::server::{Call, Reply, Server};
use super::wire::Endpoint;
use crate::{Databases, Error};

/// # SQL for other languages
impl Databases {
    /// The routes for libSQL's clients, such as `@libsql/client` with Drizzle. A client's URL is
    /// `http://HOST/sql/NAME/`, and its `authToken` is an [API token](slimcluster::Cluster::admin_router), or one from
    /// [`Databases::token`]. Merge the routes on every node. They need the feature `libsql`.
    ///
    /// ```no_run
    /// # async fn example(cluster: slimcluster::Cluster) -> Result<(), slimcluster::BoxError> {
    /// let databases = slimcluster_vfs::Databases::attach(&cluster).await?;
    /// cluster.serve("0.0.0.0:3000", cluster.ops_router().merge(databases.libsql_router())).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// `docs/sql/other-languages.md` in the repository has the guide.
    pub fn libsql_router<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        self.libsql_routes().with_state(())
    }

    /// An API token for [`libsql_router`](Databases::libsql_router) that opens only this database, so that a tenant can
    /// hold it. It cannot change the tables `slimcluster_*`. It works until the database is removed, or the cluster key
    /// is replaced.
    ///
    /// The first call raises the data to format 10, like [`create`](Databases::create). So it fails while a node runs
    /// release 0.1.8, or has never called `attach_stored`.
    ///
    /// # Errors
    /// [`Error::NotFound`], the cluster has no key, or the node cannot reach a majority.
    pub async fn token(&self, name: &str) -> Result<String, Error> {
        self.sign_token(name, true).await
    }

    /// Like [`Databases::token`], but it cannot write.
    ///
    /// # Errors
    /// Like `token`.
    pub async fn read_token(&self, name: &str) -> Result<String, Error> {
        self.sign_token(name, false).await
    }

    fn libsql_routes(&self) -> Router {
        let of = |endpoint| post(move |State(server), Path(name), request| answer(server, name, endpoint, request));
        Router::new()
            .route("/sql/{name}/v2/pipeline", of(Endpoint::Pipeline2))
            .route("/sql/{name}/v3/pipeline", of(Endpoint::Pipeline3))
            .route("/sql/{name}/v3/cursor", of(Endpoint::Cursor))
            .route("/sql/{name}/v2", get(()))
            .route("/sql/{name}/v3", get(()))
            // Without the last slash, a client replaces the name by the rest of the path.
            .route("/sql/{name}/pipeline", wrong_url("the URL lacks its last slash"))
            .route("/sql/{name}/", wrong_url("this port takes no WebSocket for SQL"))
            .route("/sql/{name}", wrong_url("the URL lacks its last slash"))
            .with_state(Server::of(self, self.node()))
    }
}

fn wrong_url(reason: &'static str) -> axum::routing::MethodRouter<Arc<Server>> {
    any(move || async move {
        let error = SqlError::protocol(format!("{reason}: give the client http://HOST/sql/NAME/"));
        response(error.with_status(StatusCode::NOT_FOUND).into_reply())
    })
}

async fn answer(server: Arc<Server>, database: String, endpoint: Endpoint, request: Request) -> Response {
    let caller = match SqlCaller::of(server.cluster(), &request, &database) {
        Ok(caller) => caller,
        Err((status, challenge, text)) => {
            let refusal = response(SqlError::new("UNAUTHORIZED", text).with_status(status).into_reply());
            return (challenge.map(|challenge| [(WWW_AUTHENTICATE, challenge)]), refusal).into_response();
        }
    };
    let share = server.share(&database);
    let loan = Loan::new(&share.memory);
    let reply = async {
        let late = |_| SqlError::protocol("the body did not arrive in time").with_status(StatusCode::REQUEST_TIMEOUT);
        let body = timeout(TIME_MAX, read(request.into_body(), &loan)).await.map_err(late)??;
        server.dispatch(&Call { database, caller, endpoint }, body, &share).await
    };
    response(reply.await.unwrap_or_else(|error| error.for_tenant(caller.identity.is_some()).into_reply()))
}

async fn read(body: Body, loan: &Loan) -> Result<Bytes, SqlError> {
    let too_big = || SqlError::too_big(format!("the request has more than {} MiB: split it", BODY_BYTES_MAX >> 20));
    if body.size_hint().lower() > BODY_BYTES_MAX as u64 {
        return Err(too_big());
    }
    let (mut pieces, mut bytes) = (body.into_data_stream(), Vec::new());
    while let Some(piece) = pieces.next().await {
        let piece = piece.map_err(|error| SqlError::protocol(format!("the body cannot be read: {error}")))?;
        if bytes.len() + piece.len() > BODY_BYTES_MAX {
            return Err(too_big());
        }
        if !loan.grow(piece.len() as u64 * PARSED_PER_BYTE) {
            return Err(SqlError::out_of_memory());
        }
        bytes.extend_from_slice(&piece);
    }
    Ok(bytes.into())
}

fn response((status, body): Reply) -> Response {
    let outcome = if status == StatusCode::GATEWAY_TIMEOUT { "unknown" } else { "not-applied" };
    let outcome = (!status.is_success()).then_some([("slimcluster-outcome", outcome)]);
    // The client for JavaScript reads an error only with exactly this type.
    (status, [(CONTENT_TYPE, "application/json")], outcome, body).into_response()
}
