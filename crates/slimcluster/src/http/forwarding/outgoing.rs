//! Turns the request of a client into the request for another node.

use std::net::SocketAddr;

use axum::body::Body;
use axum::extract::{ConnectInfo, OriginalUri, Request};
use http::header::{self, HeaderValue};
use http::request::Parts;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{Uri, Version};
use http_body::Body as _;

use super::locator::Target;
use crate::http::headers;

/// The request for a connection of this `version`. `None` if the address of the target is no valid host.
pub(super) fn request(parts: &Parts, body: Body, target: &Target, version: Version) -> Option<Request> {
    // In a nested router, `parts.uri` lacks the beginning of the path.
    let uri = parts.extensions.get::<OriginalUri>().map_or(&parts.uri, |original| &original.0);
    let path = uri.path_and_query().cloned().unwrap_or(PathAndQuery::from_static("/"));
    let asked = parts.headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let asked = asked.or_else(|| uri.authority().map(Authority::as_str));
    // A client of HTTP/1.0 may have named no host.
    let host = asked.unwrap_or(&target.authority);
    let client = parts.extensions.get::<ConnectInfo<SocketAddr>>().map(|info| info.0.ip().to_canonical());

    let mut headers = parts.headers.clone();
    headers::strip_hop_by_hop(&mut headers);
    // This node reads the client's body, so it has already answered `Expect: 100-continue`.
    headers.remove(header::EXPECT);
    headers::note_origin(&mut headers, client, asked);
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
    Some(request)
}
