//! One node in memory that serves queues and etcd on loopback.
//!
//! A start takes much longer than an input, so several inputs share a node. A failure may need those before it.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, Once};
use std::time::Duration;
use std::{panic, thread};

use slimcluster::testing::TestCluster;
use slimcluster_queue::Queues;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};

/// Each input has a queue of its own, and a node has a limited number.
const INPUTS_MAX: usize = 200;
/// Watches, locks and claims may wait forever. A later answer is not judged.
const ANSWER_TIME: Duration = Duration::from_millis(30);
const THREAD: &str = "fuzzed server";

static HAS_PANICKED: AtomicBool = AtomicBool::new(false);

pub struct Server {
    pub queues: SocketAddr,
    pub etcd: SocketAddr,
    pub inputs: usize,
    cluster: TestCluster<Queues>,
    runtime: Runtime,
}

/// Runs one input. No task may panic, and the node must still apply commands.
pub fn with_server(input: impl FnOnce(&Server)) {
    static SERVER: Mutex<Option<Server>> = Mutex::new(None);
    let mut kept = SERVER.lock().unwrap();
    if let Some(old) = kept.take_if(|server| server.inputs == INPUTS_MAX) {
        old.runtime.block_on(old.cluster.node(0).shutdown());
    }
    let server = kept.get_or_insert_with(Server::start);
    server.inputs += 1;
    input(server);
    server.runtime.block_on(async { server.cluster.node(0).kv().put("alive", "").await.unwrap() });
    assert!(!HAS_PANICKED.load(Ordering::Relaxed), "a task of the server has panicked");
}

/// Returns the beginning of the answer.
pub fn send(address: SocketAddr, head: &[u8], body: &[u8]) -> Vec<u8> {
    let rest = format!("\r\nhost: localhost\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", body.len());
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(ANSWER_TIME)).unwrap();
    let mut answer = Vec::new();
    let _ = stream.write_all(&[head, rest.as_bytes(), body].concat());
    let _ = stream.take(1 << 20).read_to_end(&mut answer);
    answer
}

impl Server {
    fn start() -> Server {
        static HOOK: Once = Once::new();
        HOOK.call_once(|| {
            let report = panic::take_hook();
            panic::set_hook(Box::new(move |panic| {
                HAS_PANICKED.fetch_or(thread::current().name() == Some(THREAD), Ordering::Relaxed);
                report(panic);
            }));
        });
        let runtime = Builder::new_multi_thread().worker_threads(1).thread_name(THREAD).enable_all().build().unwrap();
        let cluster = TestCluster::start(1, |node| async move { Ok(Queues::attach(&node).await?) });
        let cluster = runtime.block_on(cluster).unwrap();

        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let queues = listener.local_addr().unwrap();
        let routes = cluster[0].api_router().into_make_service_with_connect_info::<SocketAddr>();
        runtime.spawn(axum::serve(listener, routes).into_future());

        let port = slimcluster_etcd::Server::builder("127.0.0.1:0").bind().unwrap();
        let etcd = port.address();
        let node = cluster.node(0).clone();
        runtime.spawn(async move { port.serve(&node).await });

        let probes = [(queues, "GET /v1/queues HTTP/1.1"), (etcd, "POST /v3/lease/leases HTTP/1.1")];
        for (address, head) in probes {
            let mut answers = (0..2_000).map(|_| send(address, head.as_bytes(), b"{}"));
            assert!(answers.any(|answer| answer.starts_with(b"HTTP/1.1 200")), "{head} fails");
        }
        Server { queues, etcd, inputs: 0, cluster, runtime }
    }
}
