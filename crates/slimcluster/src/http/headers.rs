//! The library's own HTTP headers, and the header rules of a reverse proxy: which headers of a forwarded request or its
//! response are removed, and which are added.
//!
//! A node forwards (*delegates*) a request to the leader, or to the owner of a shard key. It also probes the health of
//! those nodes.

use std::fmt::Write as _;
use std::net::IpAddr;
use std::time::{Duration, UNIX_EPOCH};

use http::Version;
use http::header::{self, DATE, Entry, HeaderMap, HeaderName, HeaderValue};
use http::request::Parts;
use http::uri::Authority;
use slimcluster_core::{ClusterUuid, NodeId, Term};
use xxhash_rust::xxh3::xxh3_64;

/// On a delegated request: the node that must handle it, as `CLUSTER/NODEID/TERM` for a leader, and as
/// `CLUSTER/NODEID/shards/HASH` for an owner.
pub(super) static TO: HeaderName = HeaderName::from_static("slimcluster-to");
/// On the answer to a delegated request: the node that gave it, in the same form without `CLUSTER/`.
pub(super) const FROM: HeaderName = HeaderName::from_static("slimcluster-from");
/// On a delegated request: the address of the client, and a signature.
pub(super) static CLIENT: HeaderName = HeaderName::from_static("slimcluster-client");
/// On a delegated request: a number by which its node can cancel it.
pub(super) static REQUEST: HeaderName = HeaderName::from_static("slimcluster-request");
/// On a request: it is a health probe of a forwarding node. On its response: the id of the node that serves here.
pub(super) static PROBE: HeaderName = HeaderName::from_static("slimcluster-probe");
/// On the response to a probe: this server accepts encrypted connections through the cluster port.
pub(super) static SEALED: HeaderName = HeaderName::from_static("slimcluster-sealed");
/// On an answer: the id of a command whose outcome is unknown.
pub(super) static COMMAND: HeaderName = HeaderName::from_static("slimcluster-command");
/// On an answer: what happened to the request.
pub(super) static OUTCOME: HeaderName = HeaderName::from_static("slimcluster-outcome");

static X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
static X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
static KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");

/// The most headers that a client's request may have in HTTP/1.1. This is also the default of hyper.
pub(super) const COUNT_MAX: usize = 100;
/// Forwarding adds at most this many.
pub(super) const ADDED_MAX: usize = 8;

/// Makes this response the answer of `node` to a probe.
pub(super) fn add_probe_response(headers: &mut HeaderMap, node: NodeId) {
    headers.insert(&PROBE, ascii_value(node.to_string()));
}

pub(super) fn expects_continue(parts: &Parts) -> bool {
    parts.version == Version::HTTP_11 && header_contains(&parts.headers, &header::EXPECT, "100-continue")
}

/// The value of [`TO`] for a leader.
pub(super) fn addressee(cluster: ClusterUuid, node: NodeId, term: Term) -> HeaderValue {
    ascii_value(format!("{cluster}/{node}/{term}"))
}

/// The value of [`FROM`] for a leader.
pub(super) fn echo(node: NodeId, term: Term) -> HeaderValue {
    ascii_value(format!("{node}/{term}"))
}

/// The values of [`TO`] and [`FROM`] for a shard owner. The name of the shards is hashed, because a header cannot hold
/// every text.
pub(super) fn of_owner(cluster: ClusterUuid, node: NodeId, shards: &str) -> (HeaderValue, HeaderValue) {
    let echo = format!("{node}/shards/{:016x}", xxh3_64(shards.as_bytes()));
    (ascii_value(format!("{cluster}/{echo}")), ascii_value(echo))
}

/// Whether a value of [`TO`] names a shard owner, and not a leader.
pub(super) fn names_an_owner(addressee: &HeaderValue) -> bool {
    addressee.as_bytes().split(|byte| *byte == b'/').nth(2) == Some(b"shards")
}

/// Whether the header occurs exactly once, and has this value.
pub(super) fn is_exactly(headers: &HeaderMap, name: &HeaderName, value: &HeaderValue) -> bool {
    let mut values = headers.get_all(name).iter();
    values.next() == Some(value) && values.next().is_none()
}

/// Removes the headers that only nodes exchange when they forward a request.
pub(super) fn strip_internal(headers: &mut HeaderMap) {
    headers.remove(&TO);
    headers.remove(&FROM);
    headers.remove(&CLIENT);
    headers.remove(&REQUEST);
}

/// Removes the headers that concern only one connection (RFC 9110, 7.6.1), and those of this crate.
pub(super) fn strip_hop_by_hop(headers: &mut HeaderMap) {
    let named: Vec<HeaderName> = headers
        .get_all(header::CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|name| name.trim().parse().ok())
        .collect();
    for name in named {
        headers.remove(name);
    }
    for name in [header::CONNECTION, KEEP_ALIVE.clone(), header::TE, header::TRANSFER_ENCODING, header::UPGRADE] {
        headers.remove(name);
    }
    let proxy: Vec<HeaderName> = headers.keys().filter(|name| name.as_str().starts_with("proxy-")).cloned().collect();
    for name in proxy {
        headers.remove(name);
    }
    strip_internal(headers);
}

/// Adds headers with the client's address and the host that the client asked for.
pub(super) fn add_forwarded_headers(headers: &mut HeaderMap, client: Option<IpAddr>, requested_host: Option<&str>) {
    if let Some(ip) = client {
        append_to_list(headers, &X_FORWARDED_FOR, &ip.to_string());
    }
    if let Some(requested_host) = requested_host
        && !headers.contains_key(&X_FORWARDED_HOST)
        && let Ok(value) = HeaderValue::from_str(requested_host)
    {
        headers.insert(&X_FORWARDED_HOST, value);
    }
    // If there is a `Forwarded` header, its last element must describe this hop (RFC 7239).
    if headers.contains_key(header::FORWARDED) {
        let mut element = match client {
            Some(IpAddr::V4(ip)) => format!("for={ip}"),
            Some(IpAddr::V6(ip)) => format!("for=\"[{ip}]\""),
            None => "for=unknown".to_owned(),
        };
        // The client has chosen the host. Copy it only if it is a valid authority, so that it cannot end the quotes.
        if let Some(requested_host) =
            requested_host.filter(|requested_host| requested_host.parse::<Authority>().is_ok())
        {
            let _ = write!(element, ";host=\"{requested_host}\"");
        }
        append_to_list(headers, &header::FORWARDED, &element);
    }
}

/// Like [`add_forwarded_headers`], but the headers of a proxy stay as they came.
pub(super) fn add_missing_forwarded_headers(
    headers: &mut HeaderMap,
    client: Option<IpAddr>,
    requested_host: Option<&str>,
) {
    let mut own = HeaderMap::new();
    add_forwarded_headers(&mut own, client, requested_host);
    for (name, value) in &own {
        headers.entry(name).or_insert_with(|| value.clone());
    }
}

/// Adds this node to `Via`, with the version in which it has got the request (RFC 9110, 7.6.3).
pub(super) fn add_via(headers: &mut HeaderMap, received: Version) {
    let version = match received {
        Version::HTTP_10 => "1.0",
        Version::HTTP_2 => "2",
        Version::HTTP_3 => "3",
        _ => "1.1",
    };
    append_to_list(headers, &header::VIA, &format!("{version} slimcluster"));
}

/// Appends `element` to a header that holds a list. Merges repeated headers into one, because many programs read only
/// one of them.
fn append_to_list(headers: &mut HeaderMap, name: &HeaderName, element: &str) {
    let mut list = Vec::new();
    for value in headers.get_all(name) {
        list.extend_from_slice(value.as_bytes());
        list.extend_from_slice(b", ");
    }
    list.extend_from_slice(element.as_bytes());
    if let Ok(value) = HeaderValue::from_bytes(&list) {
        headers.insert(name.clone(), value);
    }
}

/// HTTP/2 may split `Cookie`, but HTTP/1.1 must not (RFC 9113, 8.2.3).
pub(super) fn join_cookies(headers: &mut HeaderMap) {
    let cookies: Vec<&[u8]> = headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if cookies.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))
    {
        headers.insert(header::COOKIE, joined);
    }
}

/// Adds the headers with which a request asks for a WebSocket, and an answer grants it.
pub(super) fn add_web_socket_upgrade(headers: &mut HeaderMap) {
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
}

/// Adds the header `Date`. hyper would add a cached date, which it never moves back. It would stay in the future after
/// a clock was corrected.
pub(super) fn add_date(headers: &mut HeaderMap) {
    // httpdate panics outside of the years 1970 to 9999.
    let now = UNIX_EPOCH + UNIX_EPOCH.elapsed().unwrap_or_default().min(Duration::from_secs(253_402_300_799));
    if let (Entry::Vacant(entry), Ok(date)) = (headers.entry(DATE), httpdate::fmt_http_date(now).try_into()) {
        entry.insert(date);
    }
}

pub(super) fn wants_web_socket(headers: &HeaderMap) -> bool {
    header_contains(headers, &header::UPGRADE, "websocket")
}

pub(super) fn takes_trailers(headers: &HeaderMap) -> bool {
    header_contains(headers, &header::TE, "trailers")
}

/// Whether the comma-separated values of a header include `word`.
fn header_contains(headers: &HeaderMap, name: &HeaderName, word: &str) -> bool {
    let mut lists = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    lists.any(|list| list.split(',').any(|element| element.trim().eq_ignore_ascii_case(word)))
}

/// Makes a header value of printable ASCII. Other text becomes `-`, which equals no real value.
fn ascii_value(text: String) -> HeaderValue {
    HeaderValue::try_from(text).unwrap_or(HeaderValue::from_static("-"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value))).collect()
    }

    #[test]
    fn what_concerns_one_connection_stays_there() {
        let mut headers = map(&[
            ("connection", "close, X-One"),
            ("connection", "x-two,"),
            ("x-one", "1"),
            ("x-two", "2"),
            ("keep-alive", "timeout=5"),
            ("proxy-authorization", "p"),
            ("proxy-connection", "keep-alive"),
            ("te", "trailers"),
            ("transfer-encoding", "chunked"),
            ("upgrade", "h2c"),
            ("slimcluster-to", "forged"),
            ("slimcluster-from", "forged"),
            ("authorization", "kept"),
            ("content-length", "3"),
        ]);
        strip_hop_by_hop(&mut headers);
        assert_eq!(headers, map(&[("authorization", "kept"), ("content-length", "3")]));
    }

    #[test]
    fn the_origin_is_appended_and_never_replaced() {
        let mut headers = map(&[("x-forwarded-for", "10.0.0.1"), ("x-forwarded-for", "10.0.0.2")]);
        add_forwarded_headers(&mut headers, Some("192.0.2.7".parse().unwrap()), Some("shop.example"));
        assert_eq!(
            headers,
            map(&[("x-forwarded-for", "10.0.0.1, 10.0.0.2, 192.0.2.7"), ("x-forwarded-host", "shop.example")])
        );

        let mut headers = map(&[("x-forwarded-host", "front.example"), ("forwarded", "for=10.0.0.1")]);
        add_forwarded_headers(&mut headers, Some("2001:db8::1".parse().unwrap()), Some("n2:8081"));
        assert_eq!(headers["x-forwarded-host"], "front.example");
        assert_eq!(headers["forwarded"], "for=10.0.0.1, for=\"[2001:db8::1]\";host=\"n2:8081\"");

        let mut headers = HeaderMap::new();
        add_forwarded_headers(&mut headers, None, None);
        assert!(headers.is_empty(), "what is not known is not invented");
    }

    #[test]
    fn the_echo_must_be_there_exactly_once() {
        let value = echo(NodeId(1), Term(7));
        assert_eq!(value, "00000000000000000000000000000001/7");
        let mut headers = HeaderMap::new();
        assert!(!is_exactly(&headers, &FROM, &value));
        headers.append(&FROM, value.clone());
        assert!(is_exactly(&headers, &FROM, &value));
        headers.append(&FROM, value.clone());
        assert!(!is_exactly(&headers, &FROM, &value));
    }

    #[test]
    fn web_sockets_are_recognised() {
        assert!(wants_web_socket(&map(&[("upgrade", "h2c, WebSocket")])));
        assert!(!wants_web_socket(&map(&[("upgrade", "h2c")])));
        assert!(!wants_web_socket(&HeaderMap::new()));
    }
}
