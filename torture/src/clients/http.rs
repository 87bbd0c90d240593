//! Requests to one node, and their outcomes.

use std::io::{BufRead as _, BufReader, ErrorKind};
use std::time::Duration;

use torture_node::Outcome;
use ureq::http::{Request, Response};
use ureq::{Agent, Error};

use crate::hosts::network;
use crate::{PATIENCE, Result};

pub const URL: &str = "http://127.0.0.1:8081";

pub struct Http {
    pub node: usize,
    agent: Agent,
    authorization: Option<String>,
}

impl Http {
    pub fn new(node: usize) -> Http {
        Http::with_timeout(node, PATIENCE)
    }

    pub fn with_timeout(node: usize, timeout: Duration) -> Http {
        let config = Agent::config_builder().proxy(None).http_status_as_error(false);
        Http { node, agent: config.timeout_recv_response(Some(timeout)).build().new_agent(), authorization: None }
    }

    pub fn with_token(self, token: &str) -> Http {
        Http { authorization: Some(format!("Bearer {token}")), ..self }
    }

    /// The caller judges a success, a 404 and a 409.
    pub fn send(&self, method: &str, path: &str, body: &str) -> std::result::Result<Response<String>, Outcome> {
        let answer = self.exchange(method, path, body).map_err(|error| match &error {
            Error::Io(cause) if cause.kind() == ErrorKind::ConnectionRefused => {
                Outcome::NotCommitted(error.to_string())
            }
            Error::Timeout(_) => Outcome::unexpected(format!("{path} hangs on n{}", self.node)),
            _ => Outcome::Unknown(error.to_string()),
        })?;
        match answer.status().as_u16() {
            200..300 | 404 | 409 => Ok(answer),
            503 => Err(Outcome::NotCommitted(answer.into_body())),
            504 => Err(Outcome::Unknown(answer.into_body())),
            status => Err(Outcome::unexpected(format!("{path} on n{}: {status} {}", self.node, answer.body()))),
        }
    }

    pub fn get(&self, path: &str) -> Result<String> {
        Ok(self.send("GET", path, "").map_err(|outcome| format!("{path} on n{}: {outcome:?}", self.node))?.into_body())
    }

    /// The lines of a stream that arrive within `time`.
    pub fn lines(&self, path: &str, time: Duration) -> impl Iterator<Item = String> + use<> {
        network::enter(self.node);
        let answer = self.agent.get(format!("{URL}{path}")).config().timeout_global(Some(time)).build().call();
        answer
            .into_iter()
            .flat_map(|it| BufReader::new(it.into_body().into_reader()).lines().map_while(|line| line.ok()))
    }

    fn exchange(&self, method: &str, path: &str, body: &str) -> std::result::Result<Response<String>, Error> {
        network::enter(self.node);
        let request = Request::builder().method(method).uri(format!("{URL}{path}"));
        let request = self.authorization.iter().fold(request, |request, value| request.header("authorization", value));
        let (head, mut body) =
            self.agent.run(request.header("content-type", "application/json").body(body)?)?.into_parts();
        Ok(Response::from_parts(head, body.read_to_string()?))
    }
}
