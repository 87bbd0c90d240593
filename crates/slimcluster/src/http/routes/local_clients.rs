//! Guesses whether a request comes from a client on this host, for a node with `require_token(false)`.
//!
//! A proxy on the same host connects from a loopback address, as a local client does. So the guess can be wrong, and
//! no node relies on it by default.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use axum::extract::{ConnectInfo, Request};
use http::header::{HOST, ORIGIN};
use http::uri::Authority;
use http::{HeaderName, Version};

/// With one of these headers, the request comes from a proxy or another node.
const FORWARDING_HEADERS: [&str; 4] = ["slimcluster-from", "forwarded", "x-forwarded-for", "via"];
/// Prefixes of further headers that proxies and sidecars add.
const PROXY_HEADER_PREFIXES: [&str; 8] =
    ["x-forwarded-", "x-real-ip", "x-envoy-", "x-original-", "x-client-ip", "true-client-ip", "cf-connecting-", "l5d-"];

/// Whether the request comes from this host, has none of the usual proxy headers, and was not sent by a page of another
/// site in a browser.
pub(super) fn is_from_this_host(request: &Request) -> bool {
    let host = header(request, &HOST).unwrap_or_default();
    // Against DNS rebinding: the name of another site may resolve to this host. Such names have a dot.
    let is_local_host_name =
        host.is_empty() || host_of(request).is_some_and(|host| !host.contains('.') || host.parse::<IpAddr>().is_ok());
    // Against cross-site request forgery: a browser names the page's site in `Origin`.
    let is_same_origin =
        header(request, &ORIGIN).is_none_or(|origin| origin.split_once("://").is_some_and(|(_, from)| from == host));
    let is_forwarded = FORWARDING_HEADERS.iter().any(|mark| request.headers().contains_key(*mark));
    client_of(request).is_some_and(|client| client.is_loopback())
        && is_local_host_name
        && is_same_origin
        && !is_forwarded
}

/// Whether nothing points to a proxy. All of these conditions must hold:
///
/// * The client connects from `127.0.0.1` or `::1`, with HTTP/1.1.
/// * The `Host` header is `localhost` or a loopback address.
/// * The request has no typical proxy header, such as `Via`, `Forwarded`, `X-Real-IP` or any `X-Forwarded-*` header.
/// * The request has no `Origin` header of another site.
///
/// These conditions only keep some proxies out. A bare `proxy_pass` of nginx 1.29.7 or later meets them all.
pub(super) fn is_direct(request: &Request) -> bool {
    let is_local = |ip: IpAddr| ip.is_loopback() || ip.is_unspecified();
    let is_proxy_header = |name: &HeaderName| PROXY_HEADER_PREFIXES.iter().any(|mark| name.as_str().starts_with(mark));
    is_from_this_host(request)
        && client_of(request).is_some_and(|client| client == Ipv4Addr::LOCALHOST || client == Ipv6Addr::LOCALHOST)
        && host_of(request)
            .is_some_and(|host| host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(is_local))
        && request.version() == Version::HTTP_11
        && !request.headers().keys().any(is_proxy_header)
}

fn client_of(request: &Request) -> Option<IpAddr> {
    request.extensions().get::<ConnectInfo<SocketAddr>>().map(|info| info.0.ip().to_canonical())
}

fn host_of(request: &Request) -> Option<String> {
    Some(header(request, &HOST)?.parse::<Authority>().ok()?.host().trim_matches(['[', ']']).to_owned())
}

pub(super) fn header<'a>(request: &'a Request, name: &HeaderName) -> Option<&'a str> {
    request.headers().get(name)?.to_str().ok()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    fn request(client: &str, version: Version, headers: &[(&'static str, &str)]) -> Request {
        let info = ConnectInfo(SocketAddr::new(client.parse().unwrap(), 1));
        let mut request = Request::builder().version(version).extension(info).body(Body::empty()).unwrap();
        for (name, value) in [("host", "127.0.0.1:8081")].iter().chain(headers) {
            request.headers_mut().insert(*name, value.parse().unwrap());
        }
        request
    }

    fn local(headers: &[(&'static str, &str)]) -> Request {
        request("127.0.0.1", Version::HTTP_11, headers)
    }

    #[test]
    fn a_forwarded_request_or_a_foreign_page_is_not_from_this_host() {
        assert!(is_from_this_host(&request("127.0.0.6", Version::HTTP_10, &[("host", "shop")])));
        assert!(!is_from_this_host(&request("10.0.0.1", Version::HTTP_11, &[])));
        // A page of another site may be open in a browser on this host.
        let foreign = [("origin", "http://evil.example"), ("host", "evil.example")];
        for header in FORWARDING_HEADERS.map(|mark| (mark, "somebody")).into_iter().chain(foreign) {
            assert!(!is_from_this_host(&local(&[header])), "{header:?}");
        }
    }

    #[test]
    fn a_direct_client_shows_no_sign_of_a_proxy() {
        for (client, host) in [("127.0.0.1", "LocalHost"), ("::1", "[::1]:1"), ("::ffff:127.0.0.1", "0.0.0.0:1")] {
            assert!(is_direct(&request(client, Version::HTTP_11, &[("host", host), ("x-request-id", "1")])));
        }
        let hosts = ["shop", "10.0.0.1:8081", "localhost.example.org", ""].map(|host| local(&[("host", host)]));
        let marks = ["via", "x-forwarded-proto", "x-real-ip", "x-envoy-internal"].map(|mark| local(&[(mark, "x")]));
        let others = [("127.0.0.6", Version::HTTP_11), ("127.0.0.1", Version::HTTP_10), ("::1", Version::HTTP_2)];
        for proxied in others.map(|(client, version)| request(client, version, &[])).iter().chain(&hosts).chain(&marks)
        {
            assert!(!is_direct(proxied), "{proxied:?}");
        }
    }
}
