//! Fetches the status of other nodes, and passes an operator's commands on to them.
//!
//! Both travel as requests between members, so the cluster key encrypts them, and they need neither an HTTP server nor
//! an API token. A node of release 0.1.8 has no handler for them. Its status is open over HTTP, and a command reaches
//! it only if the token stays encrypted on the way.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{OriginalUri, Request};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header::{AUTHORIZATION, HOST};
use http::{HeaderName, HeaderValue, Method, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use slimcluster_core::wire::message::BYTES_MAX;
use tokio::sync::Mutex;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::Instant;

use super::admin::NodeCommand;
use super::cluster_view::ClusterView;
use super::ops_port::OnOpsPort;
use crate::http::answers;
use crate::http::client::{Route, SendError, request_once};
use crate::http::headers::strip_hop_by_hop;
use crate::services::messages::ask;
use crate::status::HttpServer;
use crate::{ChangeError, Cluster, Member, Unanswered};

const STATUS: &str = "slimcluster/status";
/// The timeout of a command. Draining a node takes longest.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(25);
/// The most nodes that are asked for their status. The others are shown as this node knows them.
const POLLED_NODES_MAX: usize = 100;

impl NodeCommand {
    fn topic(self) -> &'static str {
        match self {
            NodeCommand::Drain => "slimcluster/drain",
            NodeCommand::Snapshot => "slimcluster/snapshot",
        }
    }
}

/// The HTTP response to a command, on its way between the nodes.
#[derive(Serialize, Deserialize)]
struct Outcome {
    status: u16,
    headers: Vec<(String, String)>,
    body: String,
}

impl Outcome {
    async fn encode(response: Response) -> Vec<u8> {
        let (head, body) = response.into_parts();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let headers = head.headers.iter().map(|(name, value)| (name.to_string(), text(value.as_bytes()))).collect();
        let body = text(&to_bytes(body, BYTES_MAX).await.unwrap_or_default());
        json!(Outcome { status: head.status.as_u16(), headers, body }).to_string().into_bytes()
    }

    fn decode(bytes: &[u8]) -> Option<Response> {
        let Outcome { status, headers, body } = serde_json::from_slice(bytes).ok()?;
        let mut response = (StatusCode::from_u16(status).ok()?, Body::from(body)).into_response();
        for (name, value) in headers {
            response.headers_mut().append(HeaderName::try_from(name).ok()?, HeaderValue::try_from(value).ok()?);
        }
        Some(response)
    }
}

impl Cluster {
    /// Registers the handlers. They run on the node's runtime, because that of the program may end after the start.
    pub(crate) fn answer_other_nodes(&self) {
        let (cluster, turn) = (self.unowned(), Arc::new(Mutex::new(())));
        self.answer_on_node(STATUS, move || {
            let (cluster, turn) = (cluster.clone(), Arc::clone(&turn));
            async move {
                // The status calls code of extensions, which may block. That must take only one thread.
                let _turn = turn.lock().await;
                spawn_blocking(move || cluster.view_for_peer()).await.unwrap_or_default()
            }
        });
        for command in [NodeCommand::Drain, NodeCommand::Snapshot] {
            let cluster = self.unowned();
            self.answer_on_node(command.topic(), move || {
                let cluster = cluster.clone();
                async move { Outcome::encode(command.run(&cluster).await).await }
            });
        }
    }

    /// The status without the members, which the peer knows. Long lists are left out until it fits into a message.
    fn view_for_peer(&self) -> Vec<u8> {
        let mut view = json!(ClusterView::of(self));
        let mut encoded = Vec::new();
        for field in ["members", "tables", "tasks"] {
            view.as_object_mut().and_then(|view| view.remove(field));
            encoded = view.to_string().into_bytes();
            if encoded.len() <= BYTES_MAX {
                break;
            }
        }
        encoded
    }

    /// The status of each other node that answers in time, or only of those with this name, sorted by name.
    pub(super) async fn views_of_others(&self, name: Option<String>, within: Duration) -> Vec<Value> {
        let is_asked = |member: &Member| member.is_present() && name.as_ref().is_none_or(|name| *name == member.name);
        let mut asked = JoinSet::new();
        for member in self.other_members().into_iter().filter(is_asked).take(POLLED_NODES_MAX) {
            asked.spawn(view_of(self.unowned(), member, within));
        }
        let mut views: Vec<Value> = asked.join_all().await.into_iter().flatten().collect();
        views.sort_by(|a, b| a["node"]["name"].as_str().cmp(&b["node"]["name"].as_str()));
        views
    }

    /// Runs a command on another node. `request` is that of the operator.
    pub(super) async fn pass_on(&self, command: NodeCommand, member: &Member, request: Request) -> Response {
        let name = &member.name;
        let unknown = |reason: &dyn std::fmt::Display| {
            answers::unknown(format_args!("{name} may have done it, or not: {reason}"))
        };
        match ask(self.shared(), member.id, command.topic(), Bytes::new(), COMMAND_TIMEOUT).await {
            Ok(bytes) => Outcome::decode(&bytes).unwrap_or_else(|| unknown(&"its answer cannot be read")),
            Err(Unanswered::NoHandler) => self.pass_on_over_http(member, request).await,
            Err(reason @ Unanswered::Overloaded) => answers::not_applied(format_args!("nothing was done: {reason}")),
            Err(reason) => unknown(&reason),
        }
    }

    /// For a node of release 0.1.8, which checks the API token itself.
    async fn pass_on_over_http(&self, member: &Member, request: Request) -> Response {
        let name = &member.name;
        // The other node probably has these routes on the same kind of port as this one.
        let (http, ops) = (member.http.as_ref(), member.ops.as_ref());
        let address = if request.extensions().get::<OnOpsPort>().is_some() { ops.or(http) } else { http.or(ops) };
        let Some(address) = address else {
            let reason = format!("{name:?} has no HTTP server, so the request cannot be passed on to it");
            return ChangeError { reason }.into_response();
        };
        let ask_directly = || {
            let reason = format!(
                "nothing was done, because {name:?} runs an older release, which would get the token unencrypted: ask \
                 it directly, with --url http://{address}"
            );
            ChangeError { reason }.into_response()
        };
        let settings = self.shared().settings();
        let is_sealed = settings.ring.sealing().is_some() && member.server == Some(HttpServer::Sealed);
        let (route, token) = if is_sealed {
            let route = Route::Sealed { from: self.unowned(), to: member.id, address: member.address };
            (route, request.headers().get(AUTHORIZATION).cloned())
        } else if settings.has_key() {
            return ask_directly();
        } else {
            (Route::Plain(address.clone()), None)
        };
        // `Router::nest` removes its prefix from the URI of the request.
        let uri = request.extensions().get::<OriginalUri>().map_or(request.uri(), |original| &original.0);
        let mut forwarded = Request::new(Body::empty());
        *forwarded.method_mut() = Method::POST;
        // The id replaces the name, so that the receiver acts on itself, and never forwards the request again.
        *forwarded.uri_mut() = format!("{}?id={}", uri.path(), member.id).parse().unwrap_or_default();
        forwarded.headers_mut().extend(token.map(|token| (AUTHORIZATION, token)));
        forwarded.headers_mut().extend(HeaderValue::from_str(address).ok().map(|host| (HOST, host)));
        match request_once(&route, forwarded, COMMAND_TIMEOUT).await {
            // The node has these routes only on its ops port.
            Ok(answer) if is_sealed && answer.status() == StatusCode::NOT_FOUND => ask_directly(),
            Ok(answer) => {
                let (mut head, body) = answer.into_parts();
                strip_hop_by_hop(&mut head.headers);
                Response::from_parts(head, body.into())
            }
            Err(SendError::NotSent { reason }) => {
                answers::not_applied(format_args!("nothing was done, because {name} cannot be reached: {reason}"))
            }
            Err(SendError::Unknown { reason }) => {
                answers::unknown(format_args!("{name} may have done it, or not: {reason}"))
            }
        }
    }
}

/// Fetches the status of another node, and adds the round-trip time.
async fn view_of(cluster: Cluster, member: Member, within: Duration) -> Option<Value> {
    let began = Instant::now();
    let answer = match ask(cluster.shared(), member.id, STATUS, Bytes::new(), within).await {
        Err(Unanswered::NoHandler) => {
            let address = member.ops.or(member.http)?;
            let request = Request::get("/cluster").header(HOST, &address).body(Body::empty()).ok()?;
            let within = within.saturating_sub(began.elapsed());
            request_once(&Route::Plain(address), request, within).await.ok()?.into_body()
        }
        answer => answer.ok()?,
    };
    // Another node may have the HTTP address by now.
    let is_of_member = |view: &Value| view["node"]["id"] == member.id.to_string();
    let mut view: Value = serde_json::from_slice(&answer).ok().filter(is_of_member)?;
    view.as_object_mut()?.remove("members");
    view["round_trip_us"] = (began.elapsed().as_micros() as u64).into();
    Some(view)
}
