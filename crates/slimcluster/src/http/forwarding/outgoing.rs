//! Turns the request of a client into the request for another node.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use axum::extract::{ConnectInfo, OriginalUri, Request};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::{self, HeaderValue};
use http::request::Parts;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{Uri, Version};
use http_body::{Body as _, Frame, SizeHint};
use tokio::sync::Notify;
use tokio::time::timeout;

use super::delegate::Delegate;
use super::locator::Target;
use super::origin;
use crate::http::headers;

/// The request for a connection of this `version`. `None` if the address of the target is no valid host.
pub(super) fn request(
    layer: &Delegate,
    parts: &Parts,
    body: Body,
    target: &Target,
    version: Version,
) -> Option<Request> {
    // In a nested router, `parts.uri` lacks the beginning of the path.
    let uri = parts.extensions.get::<OriginalUri>().map_or(&parts.uri, |original| &original.0);
    let path = uri.path_and_query().cloned().unwrap_or(PathAndQuery::from_static("/"));
    let asked = parts.headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let asked = asked.or_else(|| uri.authority().map(Authority::as_str));
    // A client of HTTP/1.0 may have named no host.
    let host = asked.unwrap_or(&target.authority);
    let client = parts.extensions.get::<ConnectInfo<SocketAddr>>().map(|info| info.0);

    let mut headers = parts.headers.clone();
    headers::strip_hop_by_hop(&mut headers);
    let note_origin = if layer.is_transparent { headers::note_missing_origin } else { headers::note_origin };
    note_origin(&mut headers, client.map(|client| client.ip().to_canonical()), asked);
    if let Some(claim) =
        layer.ring().zip(client).and_then(|(ring, client)| origin::claim(ring, client, &target.addressee))
    {
        headers.insert(&headers::CLIENT, claim);
    }
    headers::note_hop(&mut headers, parts.version);
    headers.insert(&headers::TO, target.addressee.clone());
    let takes_trailers = headers::takes_trailers(&parts.headers);
    if takes_trailers {
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }

    let uri = if version == Version::HTTP_2 {
        let authority: Authority = host.parse().or_else(|_| target.authority.parse()).ok()?;
        let scheme = uri.scheme().cloned().unwrap_or(Scheme::HTTP);
        Uri::builder().scheme(scheme).authority(authority).path_and_query(path).build().ok()?
    } else {
        headers.insert(header::HOST, HeaderValue::from_str(host).ok()?);
        if parts.version == Version::HTTP_2 {
            headers::join_cookies(&mut headers);
        }
        if headers::wants_web_socket(&parts.headers) {
            headers::note_web_socket(&mut headers);
        }
        if takes_trailers {
            headers.append(header::CONNECTION, HeaderValue::from_static("te"));
        }
        if body.size_hint().exact().is_none() && !headers.contains_key(header::CONTENT_LENGTH) {
            // For GET and HEAD, hyper sends a body of unknown length only with this header.
            headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
        Uri::from(path)
    };

    let mut request = Request::new(body);
    *request.method_mut() = parts.method.clone();
    *request.uri_mut() = uri;
    *request.version_mut() = version;
    *request.headers_mut() = headers;
    Some(if headers::expects_continue(parts) { with_held_body(request) } else { request })
}

/// Whether any usual server takes this head, together with the headers that forwarding adds.
pub(super) fn has_room(parts: &Parts) -> bool {
    let bytes: usize = parts.headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    parts.headers.len() + headers::ADDED_MAX <= headers::COUNT_MAX
        && bytes + parts.uri.query().map_or(0, str::len) <= HEAD_BYTES_MAX
}

/// The server of this node sends `100 Continue` at the first read of the body. So that read waits for the same word of
/// the other server, and a refused upload never leaves its client.
fn with_held_body(mut request: Request) -> Request {
    let continued = Arc::new(Notify::new());
    let told = Arc::clone(&continued);
    hyper::ext::on_informational(&mut request, move |_| told.notify_one());
    let gate = async move { drop(timeout(CONTINUE_WITHIN, continued.notified()).await) };
    request.map(|body| Body::new(Held { gate: Some(Box::pin(gate)), body }))
}

struct Held {
    gate: Option<BoxFuture<'static, ()>>,
    body: Body,
}

impl http_body::Body for Held {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if let Some(gate) = &mut self.gate {
            ready!(gate.as_mut().poll(cx));
            self.gate = None;
        }
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A server need not answer the expectation (RFC 9110, 10.1.1). curl waits as long.
const CONTINUE_WITHIN: Duration = Duration::from_secs(1);
/// hyper takes 16 KiB with HTTP/2, and counts 32 more bytes for each header.
const HEAD_BYTES_MAX: usize = 12 << 10;
