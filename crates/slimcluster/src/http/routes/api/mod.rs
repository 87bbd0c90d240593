//! The HTTP API for services in other languages: keys, a watch on them, locks, members and the leader, under `/v1`.
//!
//! `openapi.json` describes it. Handlers only translate: limits and guarantees are those of the Rust API.

mod keys;
mod locks;
mod watch;

use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post};
use axum::{Json, Router};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{Method, StatusCode};
use serde_json::{Value, json};

use super::access::Access;
use super::cluster_view::MemberView;
use crate::Cluster;
use crate::http::answers;
use crate::http::input::{Invalid, NoParameters};

/// # HTTP: routes for other languages
impl Cluster {
    /// The routes under `/v1`, for services in other languages: keys with conditions, expiry and a watch, locks,
    /// members and the leader. `GET /v1/openapi.json` describes them, and `slimcluster agent` serves them.
    ///
    /// A request needs an [API token](Cluster::admin_router): one with the scope `read` for `GET`, and otherwise one
    /// with all rights. Only the OpenAPI document needs none.
    pub fn api_router<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        self.api_routes(Router::new(), Bytes::from_static(OPENAPI.as_bytes())).with_state(())
    }

    /// Like [`Cluster::api_router`], with the further routes in `more`. They get the same access rules.
    ///
    /// `openapi` is a JSON object that describes them. Its `paths` and `components` are added to those of
    /// `/v1/openapi.json`.
    ///
    /// # Panics
    /// If `more` has a route of [`Cluster::api_router`], or `openapi` is no JSON.
    pub fn api_router_with<S: Clone + Send + Sync + 'static>(&self, more: Router, openapi: &str) -> Router<S> {
        self.api_routes(more, merged_openapi(openapi)).with_state(())
    }

    fn api_routes(&self, more: Router, openapi: Bytes) -> Router {
        let [members, leader] = [(); 2].map(|()| self.clone());
        let list =
            |_: NoParameters| async move { Json(members.members().iter().map(MemberView::of).collect::<Vec<_>>()) };
        let routes = Router::new()
            .route("/v1/kv", get(keys::list))
            .route("/v1/kv/{*key}", get(keys::get).put(keys::put).delete(keys::delete))
            .route("/v1/kv/", any(|| async { Invalid("the key is empty: give /v1/kv/KEY".to_owned()) }))
            .route("/v1/watch", get(watch::watch))
            .route("/v1/locks", get(locks::list))
            .route("/v1/locks/{*name_and_verb}", post(locks::change))
            .route("/v1/members", get(list))
            .route("/v1/leader", get(|_: NoParameters| async move { leader_response(&leader) }))
            .merge(more.with_state(()))
            .method_not_allowed_fallback(wrong_method);
        let document = get(|_: NoParameters| async { ([(CONTENT_TYPE, "application/json")], openapi) });
        self.guard(routes, Access::Clients)
            .route("/v1/openapi.json", document.fallback(wrong_method))
            .with_state(self.clone())
    }
}

async fn wrong_method(method: Method) -> Response {
    let text = format_args!("{method} is refused here: the header `Allow` has the methods of this path");
    answers::text(StatusCode::METHOD_NOT_ALLOWED, text)
}

/// Merges the OpenAPI document of an extension into ours.
fn merged_openapi(openapi: &str) -> Bytes {
    let [mut all, added]: [Value; 2] = [OPENAPI, openapi]
        .map(|text| serde_json::from_str(text).unwrap_or_else(|error| panic!("`openapi` is no JSON: {error}")));
    add_missing(&mut all, added);
    format!("{all:#}\n").into()
}

/// Merges two JSON values recursively. Where both have a value, that of `all` stays.
fn add_missing(all: &mut Value, added: Value) {
    match (all, added) {
        (Value::Object(all), Value::Object(added)) => {
            added.into_iter().for_each(|(name, value)| add_missing(all.entry(name).or_insert(Value::Null), value));
        }
        (all @ Value::Null, added) => *all = added,
        _ => {}
    }
}

fn leader_response(cluster: &Cluster) -> Response {
    match cluster.leader() {
        Some(leader) => {
            let id = leader.id.to_string();
            Json(json!({ "id": id, "name": leader.name, "http": leader.http, "term": leader.term.0 })).into_response()
        }
        None => answers::not_applied(cluster.status().why_no_leader()),
    }
}

const OPENAPI: &str = include_str!("openapi.json");
