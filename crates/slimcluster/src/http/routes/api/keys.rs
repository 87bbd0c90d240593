//! The routes `/v1/kv`: get, put, delete and list the keys of the key-value store.

use std::convert::Infallible;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::stream;
use http::header::CONTENT_TYPE;
use http::{HeaderName, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::base::excerpt::Excerpt;
use crate::http::input::{Content, Invalid, NoParameters, Parameters, check_name};
use crate::services::keys::{KEY_BYTES_MAX, Page};
use crate::{Cluster, Entry, Error, WriteError};

const REVISION: HeaderName = HeaderName::from_static("x-revision");
/// On a 409, this header is `lock` if the write failed because its lock is lost, and not because of the revision.
const FAILED: HeaderName = HeaderName::from_static("x-failed");
/// Whether more keys follow after this page of a list.
const MORE: HeaderName = HeaderName::from_static("x-more");
const LISTED_MAX: usize = 1_000;
/// A list is encoded in pieces of about this size, because a page may take 256 MiB.
const PIECE_BYTES: usize = 64 << 10;

#[derive(Serialize)]
struct Listed<'a> {
    key: &'a str,
    revision: u64,
    value: Value,
}

/// The query of a write. With `lock` and `token`, it applies only while that lock is held with that fencing token.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Conditions {
    ttl_ms: Option<u64>,
    if_revision: Option<String>,
    lock: Option<String>,
    token: Option<u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PageQuery {
    #[serde(default)]
    prefix: String,
    #[serde(default)]
    after: String,
    limit: Option<usize>,
}

pub(super) async fn get(State(cluster): State<Cluster>, Path(key): Path<String>, _: NoParameters) -> Result<Response> {
    check_name("key", &key, KEY_BYTES_MAX)?;
    match cluster.kv().get(&key).await? {
        Some(Entry { value, revision, .. }) => Ok(([(REVISION, revision.to_string())], value).into_response()),
        None => Err((StatusCode::NOT_FOUND, format!("there is no key {key:?}\n")).into()),
    }
}

pub(super) async fn put(
    State(cluster): State<Cluster>,
    Path(key): Path<String>,
    Parameters(conditions): Parameters<Conditions>,
    Content(value): Content,
) -> Result<Response> {
    // Keys that begin with `slimcluster/` belong to the library.
    super::locks::check_not_reserved("key", &key)?;
    write(&cluster, &key, conditions, Some(value)).await
}

pub(super) async fn delete(
    State(cluster): State<Cluster>,
    Path(key): Path<String>,
    Parameters(conditions): Parameters<Conditions>,
) -> Result<Response> {
    // Without a value, the write is a delete. It may name a reserved key, so that an operator can reset a schedule.
    write(&cluster, &key, conditions, None).await
}

async fn write(cluster: &Cluster, key: &str, conditions: Conditions, value: Option<Bytes>) -> Result<Response> {
    let Conditions { ttl_ms, if_revision, lock, token } = conditions;
    let kv = match (lock, token) {
        (Some(lock), Some(token)) => cluster.kv().while_held(lock, token),
        (None, None) => cluster.kv(),
        _ => return Err(Invalid("lock and token belong together: give both, or none".to_owned()).into()),
    };
    let mut write = match value {
        Some(value) => kv.put(key, value),
        None => kv.delete(key),
    };
    if let Some(ttl) = ttl_ms {
        write = write.expires_in(Duration::from_millis(ttl));
    }
    write = match if_revision.as_deref().map(|text| (text, text.parse())) {
        None => write,
        Some(("absent", _)) => write.if_absent(),
        Some((_, Ok(revision))) => write.if_revision(revision),
        Some((text, Err(_))) => {
            return Err(
                Invalid(format!("if_revision={} is refused: give a revision, or `absent`", Excerpt(text))).into()
            );
        }
    };
    let conflict =
        |revision: Option<u64>| (StatusCode::CONFLICT, Json(json!({ "revision": revision }))).into_response();
    match write.await {
        Ok(revision) => Ok(Json(json!({ "revision": revision })).into_response()),
        Err(WriteError::Conflict { revision, .. }) => Ok(conflict(revision)),
        // The lock of the query is no longer held with that fencing token.
        Err(WriteError::Lost) => {
            // The body has the same form as for a conflict. Its revision comes from a local read, so it may be stale.
            let present = cluster.kv().get_local(key).map(|entry| entry.revision);
            Ok(([(FAILED, "lock")], conflict(present)).into_response())
        }
        Err(error) => Err(Error::from(error).into()),
    }
}

pub(super) async fn list(
    State(cluster): State<Cluster>,
    Parameters(PageQuery { prefix, after, limit }): Parameters<PageQuery>,
) -> Result<Response> {
    let limit = limit.unwrap_or(LISTED_MAX);
    if limit == 0 || limit > LISTED_MAX {
        return Err(
            Invalid(format!("limit={limit} is refused: give 1 to {LISTED_MAX}, and go on with after=KEY")).into()
        );
    }
    let Page { entries, revision, has_more } = cluster.kv().page(&prefix, &after, limit).await?;
    let headers =
        [(REVISION, revision.to_string()), (MORE, has_more.to_string()), (CONTENT_TYPE, "application/json".to_owned())];
    Ok((headers, Body::from_stream(stream::iter(pieces_of(entries).map(Ok::<_, Infallible>)))).into_response())
}

/// The JSON array of the entries. A short one is a single piece.
fn pieces_of(entries: Vec<Entry>) -> impl Iterator<Item = Vec<u8>> {
    let (mut entries, mut next_piece) = (entries.into_iter(), Some(b"[".to_vec()));
    std::iter::from_fn(move || {
        let mut piece = next_piece.take()?;
        while let Some(Entry { key, value, revision, .. }) = entries.next() {
            // A vector takes all bytes, and the value has only texts as keys.
            let _ = serde_json::to_writer(&mut piece, &Listed { key: &key, revision, value: json_of(&value) });
            if entries.len() > 0 {
                piece.push(b',');
                if piece.len() >= PIECE_BYTES {
                    next_piece = Some(Vec::new());
                    return Some(piece);
                }
            }
        }
        piece.push(b']');
        Some(piece)
    })
}

/// The value as text, or as base64 if it is not UTF-8.
pub(super) fn json_of(value: &Bytes) -> Value {
    match std::str::from_utf8(value) {
        Ok(text) => text.into(),
        Err(_) => json!({ "base64": STANDARD.encode(value) }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_one_array_in_few_pieces() {
        for (keys, value_bytes, expected_pieces) in
            [(0, 0, 1), (100, 10, 1), (1, PIECE_BYTES, 1), (5, PIECE_BYTES / 2, 3)]
        {
            let value = "v".repeat(value_bytes);
            let entry = |revision| Entry { key: "k\"".into(), value: value.clone().into(), revision };
            let pieces: Vec<_> = pieces_of((0..keys).map(entry).collect()).collect();
            let expected: Value = (0..keys).map(|it| json!({ "key": "k\"", "value": value, "revision": it })).collect();
            assert_eq!(
                (serde_json::from_slice::<Value>(&pieces.concat()).unwrap(), pieces.len()),
                (expected, expected_pieces)
            );
        }
    }
}
