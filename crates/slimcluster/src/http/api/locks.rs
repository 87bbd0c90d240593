//! Locks over HTTP. A client names itself, and says how long its lock lasts without a word from it.

use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response, Result};
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use slimcluster_core::Index;
use slimcluster_core::coordination::{Command, Coordination, Held, Reply, WAIT_AT_ONCE, WAIT_RENEWED_EVERY};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};

use super::answers;
use super::input::{Content, Invalid, NoParameters, check_name, whole_number};
use crate::excerpt::Excerpt;
use crate::http::streams::{Closing, Slot};
use crate::services::locks::lock::NAME_BYTES_MAX;
use crate::spawn::boxed;
use crate::{Cluster, Error, LockError, Replicated, SubmitError};

const TTL_MS: std::ops::RangeInclusive<u64> = 1_000..=30 * 86_400_000;
const WAIT_MS_MAX: u64 = 60_000;
/// Before a command is sent again.
const PAUSE: Duration = Duration::from_millis(100);
const STOPPING: &str = "not acquired: this node is stopping";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AcquireBody {
    owner: String,
    #[serde(deserialize_with = "whole_number")]
    ttl_ms: u64,
    #[serde(default, deserialize_with = "whole_number")]
    wait_ms: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TokenBody {
    owner: String,
    #[serde(deserialize_with = "whole_number")]
    token: u64,
}

/// The name of a lock may have slashes, so the last part of the path is the verb.
pub(super) async fn change(
    State(cluster): State<Cluster>,
    Path(path): Path<String>,
    _: NoParameters,
    closing: Closing,
    body: Content,
) -> Result<Response> {
    match path.rsplit_once('/').map(|(name, verb)| (name.to_owned(), verb)) {
        Some((name, "acquire")) => acquire(cluster, name, &body, closing).await,
        Some((name, "renew")) => {
            with_client_lock(&cluster, name, &body, |lock, owner, token| Command::Extend { lock, owner, token }).await
        }
        Some((name, "release")) => {
            with_client_lock(&cluster, name, &body, |lock, owner, token| Command::Return { lock, owner, token }).await
        }
        _ => {
            let text = format_args!("{} has no verb: give /v1/locks/NAME/acquire, /renew or /release", Excerpt(&path));
            Ok(answers::text(StatusCode::NOT_FOUND, text))
        }
    }
}

async fn acquire(cluster: Cluster, name: String, body: &Content, closing: Closing) -> Result<Response> {
    let AcquireBody { owner, ttl_ms, wait_ms } = body.parse(r#"{"owner":"worker-1","ttl_ms":10000}"#)?;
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
        // Without a slot, the client can still get a lock that is free.
        let slot = (!self.wait.is_zero()).then(Slot::take);
        let mut refusal =
            slot.as_ref().and_then(|slot| slot.as_ref().err()).map(|reason| format!("not acquired: {reason}"));
        let waits = matches!(slot, Some(Ok(_)));
        let until = Instant::now() + if waits { self.wait } else { Duration::ZERO };
        let (mut asked, mut reply) = (Instant::now(), self.ask(until).await);
        // A request that does not wait must leave the waiter of another request of its client alone.
        while waits && let Ok(Reply::ClientLock { token: None, since, .. }) = reply {
            let is_last = until <= asked + WAIT_AT_ONCE;
            let asks_again = tokio::select! {
                granted = timeout_at(if is_last { until } else { asked + WAIT_RENEWED_EVERY }, self.granted()) => {
                    granted.is_ok() || !is_last
                }
                () = client.closed() => false,
                () = closing.wait() => {
                    refusal = Some(STOPPING.to_owned());
                    false
                }
            };
            if !asks_again {
                reply = self.give_up(since).await.map(|_| Reply::Busy);
                continue;
            }
            // The same command renews the waiter, or takes the lock if it was granted.
            asked = Instant::now();
            match self.ask(until).await {
                // The waiter outlasts some refusals, for example during an election.
                Err(SubmitError::NotCommitted(_)) if Instant::now() < until => sleep(PAUSE).await,
                answered => reply = answered,
            }
        }
        let (response, undo) = match reply {
            Ok(Reply::ClientLock { token: Some(token), since, is_new }) => (with_token(token), is_new.then_some(since)),
            Ok(Reply::Full) => (answers::not_applied(LockError::TooMany), None),
            Ok(_) => (refusal.map_or_else(|| busy(&self.cluster, &self.state, &self.lock), answers::not_applied), None),
            Err(error) => (error.into_response(), None),
        };
        if client.send(response).is_err()
            && let Some(since) = undo
        {
            // If this fails, the lock is free when its time is over.
            let _ = self.give_up(since).await;
        }
    }

    /// Asks for the lock, and for a waiter in its queue until then. An outcome stays unknown only beyond that time.
    async fn ask(&self, until: Instant) -> std::result::Result<Reply, SubmitError> {
        let wait = until.saturating_duration_since(Instant::now()).min(WAIT_AT_ONCE);
        let (lock, owner) = (self.lock.clone(), self.owner.clone());
        let mut reply = self.state.submit(Command::AcquireForClient { lock, owner, lasts: self.lasts, wait }).await;
        while let Err(SubmitError::Unknown { id }) = reply
            && timeout_at(until, sleep(PAUSE)).await.is_ok()
        {
            reply = self.state.resubmit(id).await;
        }
        reply
    }

    /// Waits until this client has the lock. Meanwhile, takes the lock from clients that have gone.
    async fn granted(&self) {
        let (mut client_granted, lock, owner) =
            (self.cluster.shared().client_granted.subscribe(), &self.lock, &self.owner);
        loop {
            client_granted.mark_unchanged();
            match self.state.read_local(|state| (state.token_of(lock, owner), state.eviction_by(lock, owner))) {
                Ok((Some(_), _)) => return,
                // If this fails, the lock is free after some seconds.
                Ok((None, Some(eviction))) => drop(self.state.submit(eviction).await),
                _ => {}
            }
            // The sender lives in `shared`.
            let _ = client_granted.changed().await;
        }
    }

    async fn give_up(&self, since: Index) -> std::result::Result<Reply, SubmitError> {
        self.state.submit(Command::GiveUp { lock: self.lock.clone(), owner: self.owner.clone(), since }).await
    }
}

/// Renews or releases a lock.
async fn with_client_lock(
    cluster: &Cluster,
    name: String,
    body: &Content,
    command: impl FnOnce(String, String, Index) -> Command,
) -> Result<Response> {
    let TokenBody { owner, token } = body.parse(r#"{"owner":"worker-1","token":7}"#)?;
    check_names(&name, &owner)?;
    let state = cluster.coordination().map_err(Error::from)?;
    match state.submit(command(name.clone(), owner, Index(token))).await? {
        Reply::Done | Reply::ClientLock { .. } => Ok(with_token(Index(token))),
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
    check_name("lock", lock, NAME_BYTES_MAX).and(check_name("owner", owner, NAME_BYTES_MAX))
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
    held.client.unwrap_or_else(|| cluster.shared().names_of(&[held.owner.node]).concat())
}
