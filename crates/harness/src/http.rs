//! An HTTP client for one node. It never repeats a request, and tells whether a failed one was sent.

use std::io::{self, Read};
use std::net::SocketAddr;
use std::time::Duration;

use ureq::http::{Request, Response};
use ureq::{Agent, Body, Error, Timeout};

/// Keeps its connection between requests.
pub struct Client {
    addr: SocketAddr,
    agent: Agent,
    token: Option<String>,
}

pub struct Answer {
    pub status: u16,
    pub body: String,
}

pub enum Failure {
    /// There was no connection, so the request was never sent.
    NotSent(io::Error),
    /// The request was sent, but there is no answer. It may have taken effect.
    NoAnswer(io::Error),
}

impl Failure {
    pub fn reason(&self) -> String {
        let (Failure::NotSent(error) | Failure::NoAnswer(error)) = self;
        error.to_string()
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Io(cause) if cause.kind() == io::ErrorKind::ConnectionRefused => Failure::NotSent(cause),
            Error::Timeout(Timeout::Connect) | Error::ConnectionFailed => Failure::NotSent(error.into_io()),
            _ => Failure::NoAnswer(error.into_io()),
        }
    }
}

impl Client {
    /// Neither the connection nor the beginning of an answer takes longer than `timeout`.
    pub fn new(addr: SocketAddr, timeout: Duration) -> Self {
        let config = Agent::config_builder().proxy(None).http_status_as_error(false).max_redirects(0);
        let config = config.timeout_connect(Some(timeout)).timeout_recv_response(Some(timeout));
        Client { addr, agent: config.build().into(), token: None }
    }

    /// Sends this API token with each request.
    #[must_use]
    pub fn with_token(self, token: &str) -> Self {
        Client { token: Some(token.to_owned()), ..self }
    }

    /// Sends a request without a body.
    pub fn call(&self, method: &str, path: &str) -> Result<Answer, Failure> {
        self.send(method, path, "")
    }

    /// The body of the answer gets the timeout, too.
    pub fn send(&self, method: &str, path: &str, body: &str) -> Result<Answer, Failure> {
        let mut answer = self.run(method, path, body, self.agent.config().timeouts().recv_response)?;
        Ok(Answer { status: answer.status().as_u16(), body: answer.body_mut().read_to_string()? })
    }

    /// Returns the status, and a body that arrives over time.
    pub fn stream(&self, path: &str) -> Result<(u16, impl Read + Send + use<>), Failure> {
        let answer = self.run("GET", path, "", None)?;
        Ok((answer.status().as_u16(), answer.into_body().into_reader()))
    }

    fn run(
        &self,
        method: &str,
        path: &str,
        body: &str,
        body_within: Option<Duration>,
    ) -> Result<Response<Body>, Error> {
        let mut request = Request::builder().method(method).uri(format!("http://{}{path}", self.addr));
        if let Some(token) = &self.token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        self.agent.run(self.agent.configure_request(request.body(body)?).timeout_recv_body(body_within).build())
    }
}
