//! The CLI's HTTP client for one node. It turns each failure into a sentence with a remedy, and tracks whether a failed
//! change may still have been applied (exit code 3).

use std::io::{self, BufRead as _, BufReader, ErrorKind, Read as _};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel, sync_channel};
use std::thread::{scope, spawn};
use std::time::Duration;

use clap::Args;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::Value;
use slimcluster::internal::unless_empty;
use slimcluster_seal::Scope;
use ureq::http::{Request, Response};
use ureq::{Agent, AsSendBody, Body, Timeout};

use crate::text::printable;
use crate::{key, values};

/// The most bytes of a download that are read at once.
const PIECE_BYTES: usize = 128 << 10;
/// The timeout of the status, which a node answers from memory, or fetches from the other nodes within 3 s.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of other requests. It is longer than a node waits for a quorum (5 s by default) or for a drain (25 s),
/// so that the node's own answer arrives.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// After this time without an answer, the user sees "waiting for ...".
const WAIT_NOTICE_AFTER: Duration = Duration::from_secs(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// A node may wait 5 s for a quorum before a stream begins.
const STREAM_START_TIMEOUT: Duration = Duration::from_secs(8);
/// The longest accepted answer. A cluster with thousands of nodes needs far less, and any machine has this much memory.
const ANSWER_BYTES_MAX: u64 = 512 << 20;

/// The node that a command asks.
#[derive(Args, Clone, Debug)]
pub struct Node {
    /// The HTTP address of any node of the cluster.
    #[arg(long, env = unless_empty("SLIMCLUSTER_URL"), default_value = "http://127.0.0.1:8081", global = true)]
    #[arg(value_parser = values::url)]
    url: String,
    /// The cluster's API token, as printed by `slimcluster token`. By default, it is derived from SLIMCLUSTER_KEY or
    /// SLIMCLUSTER_KEY_FILE.
    #[arg(long, env = unless_empty("SLIMCLUSTER_TOKEN"), hide_env_values = true, global = true)]
    #[arg(value_parser = values::token)]
    token: Option<String>,
}

/// The reason why a command has not succeeded.
pub struct Failure {
    pub reason: String,
    /// The change may have been applied, or may still be.
    pub is_unknown: bool,
}

impl From<String> for Failure {
    fn from(reason: String) -> Self {
        Failure { reason, is_unknown: false }
    }
}

/// A complete HTTP response.
pub struct Answer {
    pub status: u16,
    /// The header `x-revision`, which the routes of the key-value store send.
    pub revision: Option<u64>,
    pub body: Vec<u8>,
    /// The request was a change, and the answer does not rule out that it was applied.
    may_be_applied: bool,
}

impl Answer {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).trim_end().to_owned()
    }
}

/// Percent-encodes a part of a path or query.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

impl Node {
    pub fn new(http: &str) -> Node {
        Node { url: format!("http://{http}"), token: None }
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        self.read(&self.send("GET", path, b"")?, path)
    }

    /// Reads the JSON of an answer that must be a 200.
    pub fn read<T: DeserializeOwned>(&self, answer: &Answer, path: &str) -> Result<T, Failure> {
        if answer.status != 200 {
            return Err(self.refused(answer, path));
        }
        serde_json::from_slice(&answer.body).map_err(|error| self.not_a_node(path, &error.to_string()))
    }

    /// Reads the answer to a change. A node confirms the change with `field`, unlike other servers that say 200.
    pub fn confirmed(&self, answer: &Answer, path: &str, field: &str) -> Result<Value, Failure> {
        let body: Value = self.read(answer, path)?;
        if body[field].is_null() { Err(self.not_a_node(path, &format!("missing field `{field}`"))) } else { Ok(body) }
    }

    /// The failure for a response that does not come from a SlimCluster node.
    fn not_a_node(&self, path: &str, why: &str) -> Failure {
        format!("{}{path} does not answer as a SlimCluster node does: {}", self.url, printable(why)).into()
    }

    /// Explains an error response in one sentence, with the address, the problem and the remedy.
    pub fn refused(&self, answer: &Answer, path: &str) -> Failure {
        let url = &self.url;
        let status = answer.status;
        let text = answer.text();
        let reason = match status {
            200 | 201 | 203..=399 => return self.not_a_node(path, &format!("status {status}")),
            401 if self.token.is_some() => {
                format!("{url} refuses this token: print it anew with `slimcluster token` and the key of this cluster")
            }
            401 => match key::token_from_environment(Scope::Admin) {
                Some(Ok(_)) => {
                    format!("{url} refuses the token of the key in the environment: give that of its cluster")
                }
                Some(Err(problem)) => format!("{url} needs a token, and none can be derived: {problem}"),
                None => format!(
                    "{url} refuses the request: give the token with --token or SLIMCLUSTER_TOKEN, or the cluster key \
                     with SLIMCLUSTER_KEY_FILE ({text})"
                ),
            },
            400 if text.contains("unknown field") => format!("{url} runs an older release: upgrade it first ({text})"),
            404 if path == "/cluster" => format!("{url}{path} answers 404; is this a SlimCluster node?"),
            404 if path.starts_with("/v1/queues") => {
                format!(
                    "{url} lacks this route of queues: upgrade the agent, or merge queues.api_router() into the router"
                )
            }
            404 if path == "/admin/compact" => {
                format!("{url} lacks this route: upgrade it to release 0.1.8, or merge cluster.admin_router()")
            }
            404 if text.is_empty() => {
                let router = if path.starts_with("/v1") { "api_router" } else { "admin_router" };
                format!(
                    "{url} does not serve this: its program must merge cluster.{router}() into its router, and \
                     the port of SLIMCLUSTER_OPS has only the status"
                )
            }
            // A node's own errors have exactly one line, so this one comes from a proxy.
            413 if text.lines().count() != 1 => {
                format!("{url} refuses a request of this size: raise the limit of the proxy, or ask a node directly")
            }
            // The text of a 504 already says that the outcome is unknown. For other statuses, add that.
            _ if answer.may_be_applied && status != 504 => {
                // Quote the body only if it is a single line, and not a proxy's HTML page.
                let detail = text.lines().next().filter(|line| line.len() == text.len()).unwrap_or("no reason");
                format!("{url}{path} answers {status} ({detail}); the change may have been applied, or may still be")
            }
            _ if text.is_empty() || text.lines().count() > 1 => format!("{url}{path} answers {status}"),
            _ => format!("{url}: {text}"),
        };
        // A 202 says that the node is still working on the change.
        Failure { reason: printable(&reason), is_unknown: answer.may_be_applied || status == 202 }
    }

    /// Sends a request, and tells the user if that takes long.
    pub fn send(&self, method: &str, path: &str, body: &[u8]) -> Result<Answer, Failure> {
        let (done, waits) = channel::<()>();
        let url = self.url.clone();
        let notice = spawn(move || {
            if waits.recv_timeout(WAIT_NOTICE_AFTER) == Err(RecvTimeoutError::Timeout) {
                eprintln!("waiting for {url} ...");
            }
        });
        let timeout = if is_status(path) { STATUS_TIMEOUT } else { REQUEST_TIMEOUT };
        let answer = self.open(method, path, body, Some(timeout)).and_then(|answer| {
            let revision = answer.headers().get("x-revision").and_then(|value| value.to_str().ok()?.parse().ok());
            let status = answer.status().as_u16();
            let mut read = Vec::new();
            let may_be_applied = method != "GET" && is_outcome_unknown(&answer);
            let mut body = answer.into_body().into_reader().take(ANSWER_BYTES_MAX);
            body.read_to_end(&mut read).map_err(|error| self.failed(method != "GET", &error.into()))?;
            Ok(Answer { status, revision, body: read, may_be_applied })
        });
        drop(done);
        // The thread cannot panic, and ends at once.
        let _ = notice.join();
        answer
    }

    /// Sends a request whose answer may have no end.
    pub fn open(
        &self,
        method: &str,
        path: &str,
        body: &[u8],
        within: Option<Duration>,
    ) -> Result<Response<Body>, Failure> {
        self.request(method, path, body, within).map_err(|error| self.failed(method != "GET", &error))
    }

    /// Posts a body of any size, and opens the lines of JSON that answer it.
    pub fn upload(&self, path: &str, body: impl AsSendBody, is_change: bool) -> Result<Body, Failure> {
        // `None`: no overall timeout, because an upload or its statements may take any time.
        let answer = self.request("POST", path, body, None).map_err(|error| self.failed(is_change, &error))?;
        self.body_of(answer, path, "application/x-ndjson", is_change)
    }

    fn request(
        &self,
        method: &str,
        path: &str,
        body: impl AsSendBody,
        within: Option<Duration>,
    ) -> Result<Response<Body>, ureq::Error> {
        let config = Agent::config_builder().http_status_as_error(false).timeout_connect(Some(CONNECT_TIMEOUT));
        // The caller explains error statuses itself. `proxy(None)` ignores `HTTP_PROXY` and its relatives.
        let agent = config.timeout_global(within).proxy(None).build().new_agent();
        let mut request = Request::builder().method(method).uri(format!("{}{path}", self.url));
        if let Some(token) = self.token_for(path) {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        agent.run(request.body(body)?)
    }

    /// A request for the status gets no more rights than it needs. A key that cannot be read is reported with the 401,
    /// because the node may need no token.
    fn token_for(&self, path: &str) -> Option<String> {
        let scope = if is_status(path) || path == "/livez" { Scope::Monitor } else { Scope::Admin };
        self.token.clone().or_else(|| key::token_from_environment(scope)?.ok())
    }

    /// Opens a stream of server-sent events, each with its name and data. It fails after `silence` without a line.
    /// `on_id` gets each id.
    pub fn events(
        &self,
        path: &str,
        silence: Duration,
        mut on_id: impl FnMut(&str),
    ) -> Result<impl Iterator<Item = Result<(String, String), Failure>>, Failure> {
        let split = |body: Body| BufReader::new(body.into_reader()).lines();
        let (_, lines) = self.stream(path, "text/event-stream", STREAM_START_TIMEOUT, split)?;
        let mut name = String::new();
        Ok(std::iter::from_fn(move || {
            loop {
                let line = match lines.recv_timeout(silence) {
                    Ok(Ok(line)) => line,
                    Ok(Err(error)) => {
                        return Some(Err(format!("{}: the connection has ended: {error}", self.url).into()));
                    }
                    Err(RecvTimeoutError::Timeout) => return Some(Err(self.timeout_text().into())),
                    Err(RecvTimeoutError::Disconnected) => return None,
                };
                if let Some(new) = line.strip_prefix("event: ") {
                    name = printable(new);
                } else if let Some(id) = line.strip_prefix("id: ") {
                    on_id(id);
                } else if let Some(data) = line.strip_prefix("data: ") {
                    return Some(Ok((name.clone(), data.to_owned())));
                }
            }
        }))
    }

    /// Opens a file of any size, and returns that size with its pieces. It fails after `silence` without a byte.
    pub fn download(
        &self,
        path: &str,
        silence: Duration,
    ) -> Result<(u64, impl Iterator<Item = io::Result<Vec<u8>>>), Failure> {
        let (bytes, pieces) = self.stream(path, "application/octet-stream", silence, |body| {
            let mut reader = body.into_reader();
            let mut buffer = vec![0; PIECE_BYTES];
            std::iter::from_fn(move || match reader.read(&mut buffer) {
                Ok(0) => None,
                Err(error) if error.kind() == ErrorKind::Interrupted => Some(Ok(Vec::new())),
                read => Some(read.map(|length| buffer[..length].to_vec())),
            })
        })?;
        let next = move || match pieces.recv_timeout(silence) {
            Err(RecvTimeoutError::Timeout) => Some(Err(io::Error::other(self.timeout_text()))),
            piece => piece.ok(),
        };
        Ok((bytes, std::iter::from_fn(next)))
    }

    /// Opens a long answer of this media type. Returns its size or 0, and the parts into which `split` cuts it.
    ///
    /// ureq has no limit for a single read, so a thread reads. It ends at the first part that nobody takes.
    fn stream<P: Iterator<Item: Send + 'static>>(
        &self,
        path: &str,
        kind: &'static str,
        begins_within: Duration,
        split: impl FnOnce(Body) -> P + Send + 'static,
    ) -> Result<(u64, Receiver<P::Item>), Failure> {
        let (begin_sender, begin) = channel();
        let (part_sender, parts) = sync_channel(1);
        let node = self.clone();
        let path = path.to_owned();
        // `None`: there is no overall timeout. `false`: a GET is no change, so its outcome is never unknown.
        spawn(move || match node.open("GET", &path, b"", None).and_then(|it| node.body_of(it, &path, kind, false)) {
            Err(failure) => drop(begin_sender.send(Err(failure))),
            Ok(body) => {
                let _ = begin_sender.send(Ok(body.content_length().unwrap_or(0)));
                let _ = split(body).try_for_each(|part| part_sender.send(part));
            }
        });
        // The first `?` is for the timeout, and the second for the node's refusal.
        Ok((begin.recv_timeout(begins_within).map_err(|_| self.timeout_text())??, parts))
    }

    fn body_of(&self, answer: Response<Body>, path: &str, kind: &str, is_change: bool) -> Result<Body, Failure> {
        let may_be_applied = is_change && is_outcome_unknown(&answer);
        let (head, mut body) = answer.into_parts();
        if head.status == 200 && body.mime_type() == Some(kind) {
            return Ok(body);
        }
        let body = body.read_to_vec().unwrap_or_default();
        Err(self.refused(&Answer { status: head.status.as_u16(), revision: None, body, may_be_applied }, path))
    }

    fn timeout_text(&self) -> String {
        format!("{}: no answer in time; is the node frozen or overloaded?", self.url)
    }

    /// Explains an error of the connection. The outcome of a change is unknown unless the request was certainly not
    /// sent.
    fn failed(&self, is_change: bool, error: &ureq::Error) -> Failure {
        let is_unsent = match error {
            ureq::Error::Http(error) => return format!("{}: {error}", self.url).into(),
            ureq::Error::Io(error) => {
                matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::NetworkUnreachable)
            }
            ureq::Error::Timeout(phase) => matches!(phase, Timeout::Resolve | Timeout::Connect),
            other => matches!(other, ureq::Error::HostNotFound | ureq::Error::ConnectionFailed),
        };
        let is_unknown = is_change && !is_unsent;
        let reason = match error {
            _ if is_unknown => format!("{}: {error}; the change may have been applied, or may still be", self.url),
            ureq::Error::Timeout(_) => self.timeout_text(),
            _ => format!("{}: {error}; is the node running, and is this the address of its HTTP server?", self.url),
        };
        Failure { reason: printable(&reason), is_unknown }
    }
}

fn is_status(path: &str) -> bool {
    path == "/cluster" || path.starts_with("/cluster/nodes")
}

/// Whether a change may have been applied in spite of this response. A 503 alone proves nothing, because a proxy also
/// sends it if the node dies after the change.
fn is_outcome_unknown(answer: &Response<Body>) -> bool {
    answer.status().as_u16() >= 502 && answer.headers().get("slimcluster-outcome").is_none_or(|it| it != "not-applied")
}

/// Asks all nodes at the same time.
pub fn ask_all<N: Sync, T: Send>(nodes: &[N], ask: impl Fn(&N) -> T + Sync) -> Vec<T> {
    scope(|scope| {
        let ask = &ask;
        let asked: Vec<_> = nodes.iter().map(|node| scope.spawn(move || ask(node))).collect();
        asked.into_iter().filter_map(|thread| thread.join().ok()).collect()
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_download_fails_after_silence() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let node = Node::new(&listener.local_addr().unwrap().to_string());
        let server = spawn(move || {
            let (mut socket, _) = listener.accept().unwrap();
            BufReader::new(&socket).lines().find(|line| line.as_ref().unwrap().is_empty());
            socket
                .write_all(b"HTTP/1.1 200 OK\r\ncontent-type: application/octet-stream\r\ncontent-length: 9\r\n\r\n1")
                .unwrap();
            socket
        });
        // On a stalled machine, the silence may already come before the head.
        let reason = match node.download("/admin/backup", Duration::from_millis(200)) {
            Ok((_, mut pieces)) => pieces.find_map(Result::err).unwrap().to_string(),
            Err(failure) => failure.reason,
        };
        assert_eq!(reason, node.timeout_text());
        server.join().unwrap();
    }
}
