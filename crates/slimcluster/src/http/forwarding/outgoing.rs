//! Turns a client's request into the request that this node forwards to the target node, as a reverse proxy does. It
//! removes hop-by-hop headers, adds the forwarding headers, and converts between HTTP/1.1 and HTTP/2.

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
    let requested_host = parts.headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let requested_host = requested_host.or_else(|| uri.authority().map(Authority::as_str));
    // A client of HTTP/1.0 may have named no host.
    let host = requested_host.unwrap_or(&target.authority);
    // The server puts the client's address there. The application's own server may not.
    let client = parts.extensions.get::<ConnectInfo<SocketAddr>>().map(|info| info.0);

    let mut headers = parts.headers.clone();
    headers::strip_hop_by_hop(&mut headers);
    // A transparent layer hides the forwarding from handlers, so it leaves the headers of an earlier proxy unchanged.
    let add_forwarded_headers =
        if layer.is_transparent { headers::add_missing_forwarded_headers } else { headers::add_forwarded_headers };
    add_forwarded_headers(&mut headers, client.map(|client| client.ip().to_canonical()), requested_host);
    // Pass the client's address on, signed with the cluster key so that no client can forge it.
    if let Some(signed_address) =
        layer.keyring().zip(client).and_then(|(ring, client)| origin::signed_address(ring, client, &target.addressee))
    {
        headers.insert(&headers::CLIENT, signed_address);
    }
    headers::add_via(&mut headers, parts.version);
    // Name the node that must handle the request, so that any other node refuses it.
    headers.insert(&headers::TO, target.addressee.clone());
    // `TE` was removed above as a hop-by-hop header, but gRPC servers require `te: trailers`.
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
        // The upgrade headers are hop-by-hop too, so add them again for this hop.
        if headers::wants_web_socket(&parts.headers) {
            headers::add_web_socket_upgrade(&mut headers);
        }
        // In HTTP/1.1, a sender of `TE` must also name it in `Connection` (RFC 9110, 10.1.4).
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
    Some(if headers::expects_continue(parts) { delay_body_until_continue(request) } else { request })
}

/// Whether the request head stays within the usual limits of servers, after forwarding has added its headers.
pub(super) fn fits_header_limits(parts: &Parts) -> bool {
    let bytes: usize = parts.headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    parts.headers.len() + headers::ADDED_MAX <= headers::COUNT_MAX
        && bytes + parts.uri.query().map_or(0, str::len) <= HEAD_BYTES_MAX
}

/// Delays the body until the target has sent `100 Continue`. This node's server sends its own `100 Continue` at the
/// first read of the body, so the client never uploads a body that the target refuses.
fn delay_body_until_continue(mut request: Request) -> Request {
    let continued = Arc::new(Notify::new());
    let on_continue = Arc::clone(&continued);
    hyper::ext::on_informational(&mut request, move |_| on_continue.notify_one());
    let gate = async move { drop(timeout(CONTINUE_TIMEOUT, continued.notified()).await) };
    request.map(|body| Body::new(GatedBody { gate: Some(Box::pin(gate)), body }))
}

/// A body that is not read before `gate` has resolved.
struct GatedBody {
    gate: Option<BoxFuture<'static, ()>>,
    body: Body,
}

impl http_body::Body for GatedBody {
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

/// How long to wait for `100 Continue`, which a server need not send (RFC 9110, 10.1.1). curl waits as long.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);
/// The largest head that `fits_header_limits` accepts. With HTTP/2, hyper's server takes 16 KiB by default, and counts
/// 32 more bytes for each header.
const HEAD_BYTES_MAX: usize = 12 << 10;
