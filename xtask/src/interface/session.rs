//! Runs nodes and commands in a temporary folder, and records the shape of their answers.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpStream, UdpSocket};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use serde_json::Value;
use slimcluster_harness::{Process, free_address, free_port, try_until};

use super::Result;
use super::listing::{Offer, requires_only};
use super::programs::Programs;
use super::rustdoc::{list, text};

/// Generous: only a hang exceeds it.
const PATIENCE: Duration = Duration::from_secs(60);

pub struct Session<'a> {
    programs: &'a Programs,
    pub folder: PathBuf,
    pub http: Offer,
    pub metrics: Offer,
    pub outputs: Offer,
}

pub struct Node {
    program: &'static str,
    pub port: u16,
    /// The address of the HTTP server.
    pub http: String,
    process: Process,
}

pub struct Answer {
    pub status: u16,
    head: Vec<String>,
    pub body: String,
}

impl Answer {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }
}

impl Node {
    /// Sends a request such as `GET /cluster`, and records nothing. Of a stream, it reads the first event.
    pub fn ask(&self, request: &str, body: &str) -> Result<Answer> {
        let mut stream = TcpStream::connect(&self.http)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        let head = format!("{request} HTTP/1.0\r\nhost: {}\r\ncontent-length: {}\r\n\r\n", self.http, body.len());
        stream.write_all((head + body).as_bytes())?;
        let mut lines = BufReader::new(stream).split(b'\n').map_while(std::io::Result::ok);
        let mut lines = lines.by_ref().map(|line| String::from_utf8_lossy(&line).trim_end().to_owned());
        let head: Vec<String> = lines.by_ref().take_while(|line| !line.is_empty()).collect();
        let status = head.first().and_then(|line| line.split(' ').nth(1)?.parse().ok());
        let status = status.ok_or_else(|| format!("{} does not answer {request}", self.program))?;
        let mut answer = Answer { status, head, body: String::new() };
        answer.body = match answer.header("content-type") {
            Some("text/event-stream") => lines.find_map(|line| Some(line.strip_prefix("data:")?.to_owned())),
            _ => Some(lines.collect::<Vec<_>>().join("\n")),
        }
        .unwrap_or_default();
        Ok(answer)
    }

    /// Waits until the answer to `request` is as wanted, so that the lines never depend on the time.
    pub fn wait(&mut self, request: &str, is_wanted: impl Fn(&Answer) -> bool) -> Result<()> {
        let look = || match self.process.try_wait() {
            Ok(None) => self.ask(request, "").is_ok_and(|answer| is_wanted(&answer)).then_some(true),
            _ => Some(false),
        };
        if try_until(PATIENCE, look) != Ok(true) {
            return Err(format!("{} never gives the expected answer to {request}", self.program).into());
        }
        Ok(())
    }

    /// Sends bytes that are no message to the port for other nodes.
    pub fn send_garbage(&self) -> Result<()> {
        UdpSocket::bind("127.0.0.1:0")?.send_to(&[0xff; 64], ("127.0.0.1", self.port))?;
        Ok(())
    }
}

impl<'a> Session<'a> {
    pub fn new(programs: &'a Programs) -> Result<Self> {
        let folder = std::env::temp_dir().join(format!("slimcluster-interface-{}", std::process::id()));
        std::fs::create_dir(&folder)?;
        Ok(Session { programs, folder, http: Offer::default(), metrics: Offer::default(), outputs: Offer::default() })
    }

    /// Starts a node, and waits for its HTTP server. Its data directory has the name of the node.
    pub fn start(&self, program: &'static str, name: &str, options: &str) -> Result<Node> {
        let port = free_port();
        let http = free_address().to_string();
        let line =
            format!("{program} --name {name} --cluster tour --data {name} --port {port} --http {http} {options}");
        let process = Process::start(self.programs.command(&line)?.current_dir(&self.folder).stdout(Stdio::null()))?;
        let mut node = Node { program, port, http, process };
        node.wait("GET /livez", |_| true)?;
        Ok(node)
    }

    /// Records the methods of each path that the node serves. A route answers an unknown method with a list of them.
    pub fn routes(&mut self, node: &Node, paths: &BTreeSet<String>) -> Result<()> {
        for path in paths {
            let parts = path.split('/').map(|part| if part.starts_with('{') { "_" } else { part });
            let path = parts.collect::<Vec<_>>().join("/");
            let answer = node.ask(&format!("TRACE {path}"), "")?;
            for method in answer.header("allow").into_iter().flat_map(|methods| methods.split(',')) {
                self.http.add(format!("{}: {method} {path}", node.program));
            }
        }
        Ok(())
    }

    /// Sends a request, and records the status, our own headers and the JSON fields of the answer.
    pub fn request(&mut self, node: &Node, request: &str, body: &str) -> Result<Answer> {
        let answer = node.ask(request, body)?;
        let subject = format!("{}: {request} answers {}", node.program, answer.status);
        self.http.add(&subject);
        let names = answer.head.iter().filter_map(|line| Some(line.split_once(": ")?.0));
        for name in names.filter(|name| ["slimcluster-", "x-", "kv-"].iter().any(|ours| name.starts_with(ours))) {
            self.http.add(format!("{subject} with the header {name}"));
        }
        if answer.header("content-type").is_some_and(|kind| kind.contains("json") || kind.contains("event-stream")) {
            fields(&format!("{subject} with $"), &answer.json(), &mut self.http);
        }
        Ok(answer)
    }

    /// Records the description of the routes under `/v1`. A test of the agent shows that the description is true.
    pub fn description(&mut self, node: &Node) -> Result<()> {
        let api = node.ask("GET /v1/openapi.json", "")?.json();
        for (path, methods) in api["paths"].as_object().into_iter().flatten() {
            for (method, operation) in methods.as_object().into_iter().flatten() {
                described(&format!("openapi: {} {path}", method.to_uppercase()), operation, &api, &mut self.http);
            }
        }
        Ok(())
    }

    /// Records the names, types and labels of the metrics.
    pub fn metrics(&mut self, node: &Node) -> Result<()> {
        for line in node.ask("GET /metrics", "")?.body.lines() {
            if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|line| line.split_once(' ')) {
                self.metrics.add(format!("{name} is a {kind}"));
            } else if let Some((name, labels)) = line.split_once('{').filter(|_| !line.starts_with('#')) {
                for (label, _) in labels.split("\",").filter_map(|label| label.split_once('=')) {
                    self.metrics.add(format!("{name} has the label {label}"));
                }
            }
        }
        Ok(())
    }

    /// Runs a command, and records its exit code and the JSON fields of its output.
    pub fn command(&mut self, situation: &str, line: &str, variables: &[(&str, &str)]) -> Result<()> {
        let output = self.programs.command(line)?.envs(variables.iter().copied()).current_dir(&self.folder).output()?;
        let code = output.status.code().ok_or_else(|| format!("a signal has ended `{line}`"))?;
        self.outputs.add(format!("{line} ({situation}) exits with {code}"));
        self.printed(line, &output.stdout);
        Ok(())
    }

    /// Records the fields in the first line of a command that never ends, or whose exit code depends on the machine.
    pub fn first_line(&mut self, line: &str, variables: &[(&str, &str)]) -> Result<()> {
        let mut command = self.programs.command(line)?;
        command.envs(variables.iter().copied()).current_dir(&self.folder).stdout(Stdio::piped());
        let mut process = Process::start(&mut command)?;
        let output = process.stdout.take().ok_or("the output is no pipe")?;
        let (sender, first) = std::sync::mpsc::channel();
        std::thread::spawn(move || sender.send(BufReader::new(output).lines().next()));
        let first = first.recv_timeout(PATIENCE).ok().flatten().ok_or_else(|| format!("`{line}` prints nothing"))??;
        self.printed(line, first.as_bytes());
        Ok(())
    }

    fn printed(&mut self, line: &str, output: &[u8]) {
        if line.contains("--json") {
            let values = serde_json::Deserializer::from_slice(output).into_iter::<Value>().flatten();
            values.for_each(|value| fields(&format!("{line} prints $"), &value, &mut self.outputs));
        }
    }
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        // A temporary folder that stays does no harm.
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

/// Adds a line for each field, with its type. A field that is `null` has no type.
fn fields(path: &str, json: &Value, offer: &mut Offer) {
    let kind = match json {
        Value::Null if path.ends_with('$') => return,
        Value::Null => return offer.add(path),
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(all) => {
            all.iter().for_each(|one| fields(&format!("{path}[]"), one, offer));
            "array"
        }
        Value::Object(all) => {
            all.iter().for_each(|(name, one)| fields(&format!("{path}.{name}"), one, offer));
            "object"
        }
    };
    offer.imply(path.to_owned());
    offer.add(format!("{path}: {kind}"));
}

/// Adds a line for each value in a part of the OpenAPI description, except for its prose.
fn described(path: &str, json: &Value, api: &Value, offer: &mut Offer) {
    match json {
        Value::Object(all) => {
            for (name, part) in all {
                match name.as_str() {
                    "$ref" => api.pointer(&text(part)[1..]).into_iter().for_each(|to| described(path, to, api, offer)),
                    "description" | "summary" if part.is_string() => offer.add(path),
                    "parameters" => {
                        list(part)
                            .for_each(|one| described(&format!("{path} {}", text(&one["name"])), one, api, offer));
                        let required = list(part).filter(|one| one["required"] == true);
                        let names = required.map(|one| text(&one["name"]).to_owned());
                        offer.add(format!("{path}{}", requires_only(names)));
                    }
                    "name" | "required" if !part.is_array() && !part.is_object() => {}
                    "required" if part.is_array() && path.contains("requestBody") => {
                        let names = list(part).map(|name| text(name).to_owned());
                        offer.add(format!("{path}{}", requires_only(names)));
                    }
                    "content" | "schema" | "properties" | "responses" => described(path, part, api, offer),
                    _ => described(&format!("{path} {name}"), part, api, offer),
                }
            }
        }
        Value::Array(all) => all.iter().for_each(|one| described(path, one, api, offer)),
        _ => offer.add(format!("{path} = {json}")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn nested_fields_have_lines_of_their_own() {
        let mut offer = Offer::default();
        fields("$", &json!({ "members": [{ "name": "n1", "http": null }] }), &mut offer);
        for line in ["$.members: array", "$.members[].name: string", "$.members[].name", "$.members[].http"] {
            assert!(offer.keeps(line), "{line}");
        }
        assert!(!offer.keeps("$.members[].name: number"));
    }
}
