//! One agent whose variables a test chooses, and a client that sends exactly the given text.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;

use slimcluster_harness::{Process, free_address, free_port, until};
use tempfile::TempDir;

use super::{AGENT, PATIENCE};

pub struct Single {
    process: Option<Process>,
    pub folder: TempDir,
    pub http: SocketAddr,
    pub port: u16,
}

impl Single {
    pub fn new() -> Self {
        Single { folder: tempfile::tempdir().unwrap(), http: free_address(), port: free_port(), process: None }
    }

    pub fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// Starts the agent anew, with at most 128 descriptors. The error is its output.
    pub fn start(&mut self, variables: &[(&str, &str)]) -> Result<(), String> {
        self.start_until(variables, Single::is_ready)
    }

    pub fn is_ready(&self) -> bool {
        TcpStream::connect(self.http).is_ok() && self.ask("GET /readyz", &[], "").status == 200
    }

    pub fn start_until(&mut self, variables: &[(&str, &str)], has_begun: impl Fn(&Self) -> bool) -> Result<(), String> {
        self.kill();
        let (port, http, data) = (self.port.to_string(), self.http.to_string(), self.data().display().to_string());
        let usual =
            [("NAME", "a"), ("CLUSTER", "c"), ("NODES", "1"), ("PORT", &port), ("HTTP", &http), ("DATA", &data)];
        let log = File::create(self.folder.path().join("log")).unwrap();
        let mut command = Command::new("/bin/sh");
        command.args(["-c", "ulimit -n 128 && exec \"$0\" agent", AGENT]).stdout(log.try_clone().unwrap()).stderr(log);
        command.env_clear().env("HOME", self.folder.path()).current_dir(self.folder.path());
        command.envs(usual.iter().chain(variables).map(|(name, value)| (format!("SLIMCLUSTER_{name}"), value)));
        let mut process = Process::start(&mut command).unwrap();
        until(PATIENCE, "a ready agent, or its end", || {
            if has_begun(self) || process.try_wait().unwrap().is_some() { Ok(()) } else { Err(self.log()) }
        });
        if process.try_wait().unwrap().is_some() {
            return Err(self.log());
        }
        self.process = Some(process);
        Ok(())
    }

    pub fn kill(&mut self) {
        self.process = None;
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("log")).unwrap()
    }

    pub fn ask(&self, request: &str, headers: &[&str], body: &str) -> Answer {
        ask(self.http, request, headers, body)
    }
}

/// The head of an answer. The body is read on demand.
pub struct Answer {
    pub status: u16,
    pub head: String,
    rest: BufReader<TcpStream>,
}

/// `request` is a method and a path.
pub fn send(node: SocketAddr, request: &str, headers: &[&str], body: &str) -> TcpStream {
    let mut stream = TcpStream::connect(node).unwrap();
    stream.set_read_timeout(Some(2 * PATIENCE)).unwrap();
    let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
    let length = body.len();
    let head =
        format!("{request} HTTP/1.1\r\n{headers}host: localhost\r\nconnection: close\r\ncontent-length: {length}");
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
    stream
}

pub fn ask(node: SocketAddr, request: &str, headers: &[&str], body: &str) -> Answer {
    let (mut rest, mut head) = (BufReader::new(send(node, request, headers, body)), String::new());
    while !head.ends_with("\r\n\r\n") {
        assert!(rest.read_line(&mut head).unwrap() > 0, "the answer ends after {head:?}");
    }
    Answer { status: head[9..12].parse().unwrap(), head, rest }
}

impl Answer {
    pub fn body(mut self) -> String {
        let mut body = String::new();
        self.rest.read_to_string(&mut body).unwrap();
        body
    }

    /// The next server-sent event as `NAME KEY`, and its id.
    pub fn event(&mut self) -> (String, Option<String>) {
        let (mut name, mut key, mut id) = (String::new(), String::new(), None);
        for line in (&mut self.rest).lines() {
            match line.unwrap().split_once(": ") {
                Some(("event", text)) => name = text.to_owned(),
                Some(("data", text)) => {
                    key = serde_json::from_str::<serde_json::Value>(text).unwrap()["key"]
                        .as_str()
                        .unwrap_or("")
                        .to_owned();
                }
                Some(("id", text)) => id = Some(text.to_owned()),
                _ if name.is_empty() => {}
                _ => break,
            }
        }
        (format!("{name} {key}").trim_end().to_owned(), id)
    }
}
