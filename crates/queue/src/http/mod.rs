//! The routes under `/v1/queues`, for services in other languages. `openapi.json` describes them.
//!
//! The handlers only translate: limits and guarantees are those of the Rust API.
//!
//! * `push` adds jobs.
//! * `claims` has the routes for workers. `taking` submits their claims, and `batch_windows` delays a claim briefly so
//!   that it gets more jobs.
//! * `operations` has the routes for operators.
//! * `page` and `history` serve the dashboard.
//!
//! A `Queue<()>` is a handle whose payloads stay bytes. A `Backlog` is the replicated state of one queue.
//! `queue.service.store` reads such states through a closure: `read_local` calls it once, and `wait_for` calls it after
//! each change until it returns true. `queue.change` submits a command, and returns false if the job was not in the
//! state that the command requires.

mod batch_windows;
mod claims;
mod counted;
mod history;
mod operations;
pub(crate) mod page;
mod push;
mod taking;

use std::marker::PhantomData;
use std::sync::Arc;

use axum::Router;
use axum::extract::{FromRequestParts, Path};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use slimcluster::internal::Invalid;

use crate::{JobId, Queue, QueueError, Queues};

impl Queues {
    /// Returns a handle whose [routes](Queues::api_router) also serve a queue of [`Queue::within`], under the name
    /// `MACHINE/NAME`. Clients can then operate it, push to it and work for it, with the size limit of `queue`.
    #[must_use]
    pub fn also_serving<J>(mut self, queue: &Queue<J>) -> Self {
        // The service of a queue in the user's state machine has the name `MACHINE/NAME`.
        let name = Arc::clone(queue.full_name());
        let served =
            Queue { service: Arc::clone(&queue.service), name, bytes_max: queue.bytes_max, payloads: PhantomData };
        Arc::make_mut(&mut self.served).insert(Arc::clone(&served.name), served);
        self
    }

    /// The routes of [`Cluster::api_router`](slimcluster::Cluster::api_router), and those under `/v1/queues`. Use it
    /// instead of that router. `slimcluster agent` serves it.
    pub fn api_router<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        // The routes have their state already. This only gives the router the state type of the caller's router.
        self.api_routes().with_state(())
    }

    fn api_routes(&self) -> Router {
        let routes = Router::new()
            .route("/v1/queues", get(operations::list))
            .route("/v1/queues/{queue}", get(operations::counts).delete(operations::remove))
            .route("/v1/queues/{queue}/pause", post(operations::pause))
            .route("/v1/queues/{queue}/resume", post(operations::resume))
            .route("/v1/queues/{queue}/clear", post(operations::clear))
            .route("/v1/queues/{queue}/dead", get(operations::dead))
            .route("/v1/queues/{queue}/claim", post(claims::claim))
            .route("/v1/queues/{queue}/finish", post(claims::finish_all))
            .route("/v1/queues/{queue}/jobs", post(push::push).get(operations::jobs))
            .route("/v1/queues/{queue}/jobs/{id}", get(operations::job).delete(operations::delete))
            .route("/v1/queues/{queue}/jobs/{id}/finish", post(claims::finish))
            .route("/v1/queues/{queue}/jobs/{id}/extend", post(claims::extend))
            .route("/v1/queues/{queue}/jobs/{id}/fail", post(claims::fail))
            .route("/v1/queues/{queue}/jobs/{id}/snooze", post(claims::snooze))
            .route("/v1/queues/{queue}/jobs/{id}/cancel", post(operations::cancel))
            .route("/v1/queues/{queue}/jobs/{id}/retry", post(operations::retry))
            .route("/v1/queues/{queue}/jobs/{id}/release", post(operations::release))
            .with_state(Arc::new(Api {
                queues: self.clone(),
                waiters: claims::Waiters::default(),
                batch_windows: batch_windows::BatchWindows::default(),
            }));
        // This adds the routes, and their OpenAPI description, to those that the cluster has itself.
        self.service.store.cluster().api_router_with(routes, include_str!("openapi.json"))
    }
}

/// The state that the routes share.
struct Api {
    queues: Queues,
    waiters: claims::Waiters,
    batch_windows: batch_windows::BatchWindows,
}

/// Extracts the queue and the job id from the request's path. The id is 0 on the routes without one.
struct QueuePath {
    queue: Queue<()>,
    id: JobId,
}

impl FromRequestParts<Arc<Api>> for QueuePath {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, api: &Arc<Api>) -> Result<Self, Response> {
        #[derive(Deserialize)]
        struct Names {
            queue: String,
            id: Option<String>,
        }
        let Path(Names { queue, id }) =
            Path::from_request_parts(parts, api).await.map_err(IntoResponse::into_response)?;
        let id = id.map_or(Ok(0), |id| id.parse::<u64>().map_err(|_| id)).map_err(|id| {
            Invalid(format!("{id:?} is no id of a job: give the number that the push has returned")).into_response()
        })?;
        // A name that `also_serving` has not added is a queue in this crate's state machine.
        let queue = api.queues.served.get(&*queue).cloned().map_or_else(|| api.queues.queue(&queue), Ok);
        Ok(QueuePath { queue: queue.map_err(IntoResponse::into_response)?, id: id.into() })
    }
}

/// The status is 400 for an invalid option or payload, 413 for a payload that is too large, and 429 for a full queue.
/// The other variants have the status of the [`slimcluster::Error`] that they convert into.
impl IntoResponse for QueueError {
    fn into_response(self) -> Response {
        match self {
            QueueError::Option { .. } | QueueError::Payload(_) => refused(StatusCode::BAD_REQUEST, self),
            QueueError::TooLarge { .. } => refused(StatusCode::PAYLOAD_TOO_LARGE, self),
            QueueError::Full { .. } | QueueError::AllFull | QueueError::TooManyQueues => {
                refused(StatusCode::TOO_MANY_REQUESTS, self)
            }
            QueueError::NoReply
            | QueueError::PartlyCleared { .. }
            | QueueError::Replicate(_)
            | QueueError::Submit(_)
            | QueueError::Read(_)
            | QueueError::Schedule(_) => slimcluster::Error::from(self).into_response(),
        }
    }
}

/// The response to a request that was certainly not applied. A temporary refusal also gets `Retry-After`.
fn refused(status: StatusCode, sentence: impl std::fmt::Display) -> Response {
    let is_temporary = matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE);
    let retry_after = is_temporary.then_some([(header::RETRY_AFTER, "1")]);
    (status, [("slimcluster-outcome", "not-applied")], retry_after, format!("{sentence}\n")).into_response()
}

/// Answers 200 with the job's id, or 409 with the text "job ID `conflict`".
fn done_or_conflict(is_done: bool, id: JobId, conflict: &str) -> Response {
    match is_done {
        true => axum::Json(serde_json::json!({ "id": id })).into_response(),
        false => refused(StatusCode::CONFLICT, format_args!("job {id} {conflict}")),
    }
}

/// A payload in a response: a string if it is UTF-8, and `{"base64": ...}` otherwise.
#[derive(Serialize)]
#[serde(untagged)]
enum Payload<'a> {
    Text(&'a str),
    Bytes { base64: String },
}

impl<'a> Payload<'a> {
    fn of(bytes: &'a [u8]) -> Self {
        std::str::from_utf8(bytes).map_or_else(|_| Payload::Bytes { base64: STANDARD.encode(bytes) }, Payload::Text)
    }
}
