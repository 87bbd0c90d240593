//! Locks over HTTP. A client names itself, and says how long its lock lasts without a word from it.

use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response, Result};
use bytes::Bytes;
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use slimcluster_core::Index;
use slimcluster_core::coordination::{Command, Coordination, Held, Reply};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::{Closing, Invalid, NoParameters, answers, parse};
use crate::lock::NAME_BYTES_MAX;
use crate::spawn::boxed;
use crate::{Cluster, Error, Replicated, SubmitError};

const TTL_MS: std::ops::RangeInclusive<u64> = 1_000..=30 * 86_400_000;
const WAIT_MS_MAX: u64 = 60_000;
const STOPPING: &str = "not acquired: this node is stopping";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wish {
    owner: String,
    ttl_ms: u64,
    #[serde(default)]
    wait_ms: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Lease {
    owner: String,
    token: u64,
}

pub(super) async fn acquire(
    State(cluster): State<Cluster>,
    Path(name): Path<String>,
    _: NoParameters,
    closing: Closing,
    body: Bytes,
) -> Result<Response> {
    let Wish { owner, ttl_ms, wait_ms } = parse(&body)?;
    check_names(&name, &owner)?;
    if !TTL_MS.contains(&ttl_ms) {
        return Err(Invalid(format!("ttl_ms {ttl_ms} is refused: give 1000 to 2592000000, which is 30 days")).into());
    }
    if wait_ms > WAIT_MS_MAX {
        return Err(Invalid(format!("wait_ms {wait_ms} is refused: give up to {WAIT_MS_MAX}, and ask again")).into());
    }
    let state = cluster.coordination().map_err(Error::from)?;
    let (lasts, wait) = (Duration::from_millis(ttl_ms), Duration::from_millis(wait_ms));
    let (client, answer) = oneshot::channel();
    // This goes on if the client leaves. Otherwise, the client could have a lock that it does not know of.
    tokio::spawn(boxed(Turn { cluster, state, lock: name, owner, lasts, wait }.run(client, closing)));
    Ok(answer.await.unwrap_or_else(|_| answers::not_applied(STOPPING)))
}

/// The turn of a client that wants a lock.
struct Turn {
    cluster: Cluster,
    state: Replicated<Coordination>,
    lock: String,
    owner: String,
    lasts: Duration,
    wait: Duration,
}

impl Turn {
    async fn run(self, mut client: oneshot::Sender<Response>, mut closing: Closing) {
        let (lock, owner) = (self.lock.clone(), self.owner.clone());
        let mut reply = self.state.submit(Command::Lease { lock, owner, lasts: self.lasts, wait: self.wait }).await;
        let mut is_closing = false;
        if let Ok(Reply::Leased { token: None, since, .. }) = reply {
            let token = tokio::select! {
                token = timeout(self.wait, self.granted()) => token.ok(),
                () = client.closed() => None,
                () = closing.wait() => {
                    is_closing = true;
                    None
                }
            };
            let (lock, owner) = (self.lock.clone(), self.owner.clone());
            reply = match token {
                // The lease may have ended, because this node was slow.
                Some(token) => self.state.submit(Command::Extend { lock, owner, token }).await,
                None => self.give_up(since).await.map(|_| Reply::Busy),
            };
        }
        let (response, undo) = match reply {
            Ok(Reply::Leased { token: Some(token), since, is_new }) => (with_token(token), is_new.then_some(since)),
            Ok(Reply::Full) => (answers::not_applied("too many clients hold or await a lock: try again later"), None),
            Ok(_) if is_closing => (answers::not_applied(STOPPING), None),
            Ok(_) => (busy(&self.cluster, &self.state, &self.lock), None),
            Err(error) => (error.into_response(), None),
        };
        if client.send(response).is_err()
            && let Some(since) = undo
        {
            // If this fails, the lock is free when its time is over.
            let _ = self.give_up(since).await;
        }
    }

    /// Waits until this client has the lock.
    async fn granted(&self) -> Index {
        let mut leased = self.cluster.shared().leased.subscribe();
        loop {
            leased.mark_unchanged();
            let token = self.state.read_local(|state| state.token_of(&self.lock, &self.owner));
            if let Ok(Some(token)) = token {
                return token;
            }
            // The sender lives in `shared`.
            let _ = leased.changed().await;
        }
    }

    async fn give_up(&self, since: Index) -> std::result::Result<Reply, SubmitError> {
        self.state.submit(Command::GiveUp { lock: self.lock.clone(), owner: self.owner.clone(), since }).await
    }
}

pub(super) async fn renew(
    State(cluster): State<Cluster>,
    Path(name): Path<String>,
    _: NoParameters,
    body: Bytes,
) -> Result<Response> {
    change(&cluster, name, &body, |lock, owner, token| Command::Extend { lock, owner, token }).await
}

pub(super) async fn release(
    State(cluster): State<Cluster>,
    Path(name): Path<String>,
    _: NoParameters,
    body: Bytes,
) -> Result<Response> {
    change(&cluster, name, &body, |lock, owner, token| Command::Return { lock, owner, token }).await
}

async fn change(
    cluster: &Cluster,
    name: String,
    body: &[u8],
    command: impl FnOnce(String, String, Index) -> Command,
) -> Result<Response> {
    let Lease { owner, token } = parse(body)?;
    check_names(&name, &owner)?;
    let state = cluster.coordination().map_err(Error::from)?;
    match state.submit(command(name.clone(), owner, Index(token))).await? {
        Reply::Done | Reply::Leased { .. } => Ok(with_token(Index(token))),
        _ => Ok(busy(cluster, &state, &name)),
    }
}

pub(super) async fn list(State(cluster): State<Cluster>, _: NoParameters) -> Result<Response> {
    let state = cluster.coordination().map_err(Error::from)?;
    // Only the leader knows the time of the log.
    let Reply::Time(now) = state.submit(Command::TellTime).await? else {
        return Ok(answers::not_applied("the leader did not tell the time"));
    };
    let held: Vec<Held> = state.read_local(|state| state.all_held().collect())?;
    let view = |held: Held| {
        let remaining_ms = held.until.since(now).as_millis() as u64;
        let (name, token) = (held.lock.clone(), held.token.0);
        json!({ "name": name, "owner": owner_of(&cluster, held), "token": token, "remaining_ms": remaining_ms })
    };
    Ok(Json(held.into_iter().map(view).collect::<Value>()).into_response())
}

fn check_names(lock: &str, owner: &str) -> std::result::Result<(), Invalid> {
    for (what, name) in [("lock", lock), ("owner", owner)] {
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return Err(Invalid(format!("the {what} {name:?} is refused: give it 1 to {NAME_BYTES_MAX} bytes")));
        }
    }
    Ok(())
}

fn with_token(token: Index) -> Response {
    Json(json!({ "token": token.0 })).into_response()
}

/// 409 with the present owner, or `null` if nobody holds the lock now.
fn busy(cluster: &Cluster, state: &Replicated<Coordination>, lock: &str) -> Response {
    let holder = state.read_local(|state| state.holders(lock).pop()).ok().flatten();
    let owner = holder.map(|held| owner_of(cluster, held));
    (StatusCode::CONFLICT, Json(json!({ "owner": owner }))).into_response()
}

/// The name that a client gave itself, or the name of the node.
pub(in crate::http) fn owner_of(cluster: &Cluster, held: Held) -> String {
    held.lease.unwrap_or_else(|| cluster.shared().names_of(&[held.owner.node]).concat())
}
