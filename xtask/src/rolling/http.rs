//! A minimal HTTP client. It speaks HTTP/1.0 like a plain reverse proxy, so each answer ends with its connection.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use super::Result;

/// Generous: only a hang exceeds it.
pub const PATIENCE: Duration = Duration::from_secs(30);

pub struct Connection {
    address: SocketAddr,
    stream: TcpStream,
}

impl Connection {
    pub fn open(address: SocketAddr) -> Result<Connection> {
        let open = || {
            let stream = TcpStream::connect_timeout(&address, PATIENCE)?;
            stream.set_read_timeout(Some(PATIENCE))?;
            io::Result::Ok(Connection { address, stream })
        };
        open().map_err(|error| format!("{address} cannot be reached: {error}"))
    }

    /// Sends a request such as `GET /cluster`, and returns the body of the answer. Any status but 200 is an error.
    pub fn call(self, request: &str, body: &str) -> Result<String> {
        io::read_to_string(self.stream(request, body)?)
            .map_err(|error| format!("{request} got half an answer: {error}"))
    }

    /// Like [`Connection::call`], for a body that arrives over time.
    pub fn stream(self, request: &str, body: &str) -> Result<BufReader<TcpStream>> {
        let Connection { address, mut stream } = self;
        let unanswered = |error: io::Error| format!("{request} got no answer from {address}: {error}");
        let text = format!("{request} HTTP/1.0\r\nhost: {address}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(text.as_bytes()).map_err(unanswered)?;
        let (mut answer, mut head) = (BufReader::new(stream), String::new());
        while !head.ends_with("\r\n\r\n") {
            if answer.read_line(&mut head).map_err(unanswered)? == 0 {
                return Err(unanswered(io::ErrorKind::UnexpectedEof.into()));
            }
        }
        match head.split(' ').nth(1).unwrap_or_default() {
            "200" => Ok(answer),
            status => {
                let reason = io::read_to_string(answer).unwrap_or_default();
                Err(format!("{request} got {status} from {address}: {}", reason.trim()))
            }
        }
    }
}

/// Sends a request without a body to one node.
pub fn call(address: SocketAddr, request: &str) -> Result<String> {
    Connection::open(address)?.call(request, "")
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
