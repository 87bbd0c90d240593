//! A real S3 server on loopback: SeaweedFS, which `.ci/run` installs.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use slimcluster_harness::{Client, Process, free_port, until};
use tempfile::TempDir;

use super::PATIENCE;

const USERS: &str = r#"{"identities": [{"name": "shop", "credentials": [{"accessKey": "shop", "secretKey": "secret"}],
                        "actions": ["Read", "Write", "List"]}]}"#;

/// It has the bucket `backups`.
pub struct Server {
    _process: Process,
    pub address: SocketAddr,
    filer: SocketAddr,
    _folder: TempDir,
}

impl Server {
    /// Returns `None` if the program is missing.
    pub fn start() -> Option<Server> {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("users.json"), USERS).unwrap();
        let mut command = Command::new("weed");
        command.args("-logdir=. server -dir=. -ip=127.0.0.1 -s3 -s3.config=users.json -s3.port.iceberg=0".split(' '));
        command.args([
            "-master.volumeSizeLimitMB=64",
            "-volume.max=32",
            "-volume.minFreeSpace=0",
            "-master.peers=none",
        ]);
        let [_, _, filer, address] = ["master", "volume", "filer", "s3"].map(|part| {
            let port = free_port();
            command.args([format!("-{part}.port={port}"), format!("-{part}.port.grpc={}", free_port())]);
            SocketAddr::from(([127, 0, 0, 1], port))
        });
        let Ok(process) = Process::logged(command.current_dir(&folder), "/dev/null") else {
            slimcluster_harness::leave_out("`weed` of SeaweedFS");
            return None;
        };
        let server = Server { _process: process, address, filer, _folder: folder };
        until(3 * PATIENCE, "SeaweedFS", || TcpStream::connect(address).is_ok() && server.put("first", "1"));
        Some(server)
    }

    /// The server closes idle connections, so each call has its own.
    pub fn put(&self, path: &str, text: &str) -> bool {
        Client::new(self.filer, PATIENCE)
            .send("PUT", &format!("/buckets/backups/{path}"), text)
            .is_ok_and(|answer| answer.status == 201)
    }

    /// A proxy that asks its first clients to slow down, as S3 does under load.
    pub fn behind_busy_proxy(&self, refusals: usize) -> SocketAddr {
        self.behind_proxy(refusals, Arc::default())
    }

    /// While `is_away` is set, the proxy also cuts each request and each answer.
    pub fn behind_proxy(&self, refusals: usize, is_away: Arc<AtomicBool>) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (proxy, address) = (listener.local_addr().unwrap(), self.address);
        thread::spawn(move || {
            for (count, mut client) in listener.incoming().flatten().enumerate() {
                if count < refusals {
                    let _ = client.read(&mut [0; 4_096]);
                    let _ =
                        client.write_all(b"HTTP/1.1 503 Slow Down\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
                    continue;
                }
                let Ok(server) = TcpStream::connect(address) else { return };
                for (from, to) in [(client.try_clone().unwrap(), server.try_clone().unwrap()), (server, client)] {
                    let is_away = Arc::clone(&is_away);
                    thread::spawn(move || relay(from, to, &is_away));
                }
            }
        });
        proxy
    }
}

fn relay(mut from: TcpStream, mut to: TcpStream, is_away: &AtomicBool) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    to.set_nodelay(true)?;
    while let Ok(length @ 1..) = from.read(&mut buffer)
        && !is_away.load(Ordering::SeqCst)
    {
        to.write_all(&buffer[..length])?;
    }
    to.shutdown(Shutdown::Write)
}

pub fn variables(address: SocketAddr, secret: &str) -> [(&'static str, String); 4] {
    [
        ("AWS_ENDPOINT_URL_S3", format!("http://{address}")),
        ("AWS_ACCESS_KEY_ID", "shop".to_owned()),
        ("AWS_SECRET_ACCESS_KEY", secret.to_owned()),
        ("AWS_SESSION_TOKEN", String::new()),
    ]
}
