//! The requests of the trial. Each has a connection of its own, and the API token.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;

use slimcluster_harness::{Answer, Client};

use super::Result;

/// Generous: only a hang exceeds it.
pub const PATIENCE: Duration = Duration::from_secs(30);
/// The trial sets it before the first request.
pub static TOKEN: OnceLock<String> = OnceLock::new();

fn client(address: SocketAddr) -> Client {
    Client::new(address, PATIENCE).with_token(TOKEN.wait())
}

/// Sends a request such as `GET /cluster`, and returns the body of the answer. Any status but 200 is an error.
pub fn call(address: SocketAddr, request: &str, body: &str) -> Result<String> {
    let (method, path) = request.split_once(' ').unwrap_or_default();
    match client(address).send(method, path, body) {
        Ok(Answer { status: 200, body }) => Ok(body),
        Ok(Answer { status, body }) => Err(format!("{request} got {status} from {address}: {}", body.trim())),
        Err(failure) => Err(format!("{request} got no answer from {address}: {}", failure.reason())),
    }
}

/// Like [`call`], for a `GET` whose body arrives over time.
pub fn stream(address: SocketAddr, path: &str) -> Result<Box<dyn BufRead + Send>> {
    match client(address).stream(path) {
        Ok((200, body)) => Ok(Box::new(BufReader::new(body))),
        Ok((status, _)) => Err(format!("{path} got {status} from {address}")),
        Err(failure) => Err(format!("{path} got no answer from {address}: {}", failure.reason())),
    }
}

/// The number after the first `label` in an answer. This is enough JSON for the trial, and needs no dependency.
pub fn number_after(label: &str, answer: &str) -> Result<u64> {
    let rest = answer.split_once(label).map_or("", |(_, rest)| rest);
    let digits = rest.split(|c: char| !c.is_ascii_digit()).next().unwrap_or_default();
    digits.parse().map_err(|_| format!("this answer has no number after `{label}`: {answer}"))
}

/// The text of the first JSON field with this name. The text must contain no quotation mark.
pub fn text_of<'a>(field: &str, answer: &'a str) -> Option<&'a str> {
    answer.split_once(&format!("\"{field}\":\""))?.1.split('"').next()
}
