//! Each recipe runs as a process, and gets SIGTERM while a request is under way.

use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use slimcluster_harness::{Process, Signal, free_address, until};
use tempfile::TempDir;
use tonic::transport::Endpoint;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

/// Generous: only a hang exceeds it.
const PATIENCE: Duration = Duration::from_secs(30);

#[test]
fn actix_finishes_a_request_before_the_node_stops() {
    let recipe = Recipe::start(env!("CARGO_BIN_EXE_actix"), TempDir::new().unwrap());
    assert!(get(recipe.address, "/readyz").unwrap().ends_with("ok"));
    assert!(!get(recipe.address, "/metrics").unwrap().contains("slimcluster_leads"));
    let client = connect(recipe.address).unwrap();
    recipe.stop_during_a_write(client);
}

#[test]
fn the_tls_server_finishes_a_request_before_the_node_stops() {
    let (folder, made) = (TempDir::new().unwrap(), rcgen::generate_simple_self_signed(["localhost".into()]).unwrap());
    std::fs::write(folder.path().join("cert.pem"), made.cert.pem()).unwrap();
    std::fs::write(folder.path().join("key.pem"), made.signing_key.serialize_pem()).unwrap();
    let recipe = Recipe::start(env!("CARGO_BIN_EXE_tls"), folder);
    let mut roots = rustls::RootCertStore::empty();
    roots.add(made.cert.der().clone()).unwrap();
    #[expect(deprecated, reason = "ring has no post-quantum key exchange, and this client needs none")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider);
    let config =
        config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots).with_no_client_auth();
    let tls = rustls::ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
    let client = rustls::StreamOwned::new(tls, connect(recipe.address).unwrap());
    recipe.stop_during_a_write(client);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn tonic_ends_its_streams_before_the_node_stops() {
    let recipe = Recipe::start(env!("CARGO_BIN_EXE_grpc"), TempDir::new().unwrap());
    let channel = Endpoint::from_shared(format!("http://{}", recipe.address)).unwrap().connect().await.unwrap();
    let mut client = HealthClient::new(channel);
    assert_eq!(client.check(HealthCheckRequest::default()).await.unwrap().get_ref().status(), ServingStatus::Serving);
    let mut answers = client.watch(HealthCheckRequest::default()).await.unwrap().into_inner();
    assert_eq!(answers.message().await.unwrap().unwrap().status(), ServingStatus::Serving);
    recipe.terminate();
    // A stream that is cut ends with an error. A stream that outlasts the node reports its end.
    let ended = async {
        while let Some(answer) = answers.message().await.unwrap() {
            assert_eq!(answer.status(), ServingStatus::Serving);
        }
    };
    tokio::time::timeout(PATIENCE, ended).await.unwrap();
    recipe.await_success();
}

/// A recipe as a cluster of one node.
struct Recipe {
    process: Process,
    address: SocketAddr,
    ops: SocketAddr,
    _folder: TempDir,
}

impl Recipe {
    fn start(program: &str, folder: TempDir) -> Recipe {
        let [address, ops, node] = [(); 3].map(|()| free_address());
        let mut command = Command::new(program);
        command
            .current_dir(&folder)
            .env_clear()
            .envs([("SLIMCLUSTER_CLUSTER", "recipes"), ("SLIMCLUSTER_NODES", "1"), ("SLIMCLUSTER_DATA", "data")])
            .env("SLIMCLUSTER_PORT", node.port().to_string())
            .envs([("ADDRESS", address.to_string()), ("OPS_ADDRESS", ops.to_string())]);
        let process = Process::start(&mut command).unwrap();
        let recipe = Recipe { process, address, ops, _folder: folder };
        recipe.await_readiness("ok\n");
        until(PATIENCE, "the server listens", || connect(address).ok());
        recipe
    }

    /// The server has the head of the request before the signal, and gets its body after the stop has begun.
    fn stop_during_a_write(self, client: impl Read + Write) {
        let mut client = BufReader::new(client);
        let head = "PUT /note HTTP/1.1\r\nhost: localhost\r\ncontent-length: 5\r\nexpect: 100-continue\r\n\r\n";
        assert_eq!(status_after(&mut client, head), "HTTP/1.1 100 Continue");
        self.terminate();
        self.await_readiness("stopping\n");
        assert_eq!(status_after(&mut client, "hello"), "HTTP/1.1 200 OK");
        drop(client);
        self.await_success();
    }

    fn terminate(&self) {
        self.process.signal(Signal::TERM).unwrap();
    }

    fn await_readiness(&self, text: &str) {
        until(PATIENCE, text, || {
            get(self.ops, "/readyz").ok().filter(|answer| answer.ends_with(&format!("\r\n{text}")))
        });
    }

    fn await_success(mut self) {
        assert!(self.process.exit_within(PATIENCE).unwrap().success());
    }
}

/// Sends `text`, reads the head of an answer, and returns its first line.
fn status_after(client: &mut BufReader<impl Read + Write>, text: &str) -> String {
    client.get_mut().write_all(text.as_bytes()).and_then(|()| client.get_mut().flush()).unwrap();
    let head: Vec<String> = client.lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    head.into_iter().next().unwrap_or_default()
}

fn get(address: SocketAddr, path: &str) -> io::Result<String> {
    let mut stream = connect(address)?;
    stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").as_bytes())?;
    io::read_to_string(stream)
}

fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    Ok(stream)
}
