//! The case `keys`: keys, watches and locks of `slimcluster agent`, over HTTP and gRPC, beside etcd.
//!
//! Each client has a connection of its own to the leader. A watch is on a follower.

use std::num::NonZero;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::try_join_all;
use http::Method;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde_json::{Value, json};

use super::client::{Answers, Etcd};
use super::messages::{KeyRange, LeaseGrant, LockKey, LockRequest, PutRequest, RangeResponse, WatchRequest};
use crate::System;
use crate::clients::Http;
use crate::cluster::{Cluster, Result};
use crate::counts::Stopwatch;
use crate::slices::{SLICE, Slice, Slices};

/// A watched key changes after this pause, which does not count. So each put finds an idle cluster.
const WATCH_PAUSE: Duration = Duration::from_millis(2);
/// The values of one size have at most this many bytes together.
const BYTES_MAX: usize = 16 << 20;
const KEYS_MAX: usize = 1_000;

#[derive(clap::Args)]
pub struct Plan {
    /// The default is all kinds.
    work: Vec<Work>,
    /// The program `slimcluster`, from a release build.
    #[arg(long, value_name = "PROGRAM")]
    agent: PathBuf,
    /// The same from an earlier release.
    #[arg(long, value_name = "PROGRAM")]
    earlier: Option<PathBuf>,
    #[arg(long, value_name = "PROGRAM", default_value = "etcd")]
    etcd: PathBuf,
    #[arg(long, value_delimiter = ',', default_value = "1,64")]
    clients: Vec<NonZero<usize>>,
    /// The sizes of the values.
    #[arg(long, value_delimiter = ',', default_value = "100,65536")]
    bytes: Vec<NonZero<usize>>,
    /// How many slices of 0.3 s each contestant gets.
    #[arg(long, default_value = "14")]
    slices: NonZero<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Work {
    Put,
    Get,
    /// All keys of one size: 1,000, or 16 MiB.
    List,
    /// A put, until a watch on a follower has it.
    Watch,
    /// Each client acquires and releases a lock of its own.
    Lock,
}

struct Contestant {
    name: &'static str,
    /// The place of its cluster.
    cluster: usize,
    is_http: bool,
}

enum Client {
    Http(Http, Option<Incoming>),
    Grpc(Etcd, Option<Answers>),
}

/// The data of one client.
struct Task {
    value: Bytes,
    /// The key of its watch, and the name of its lock.
    own: String,
    lease: i64,
}

pub fn run(plan: &Plan) -> Result<()> {
    tokio::task::block_in_place(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let programs = [(System::Agent, &plan.agent), (System::Etcd, &plan.etcd)];
        let mut clusters = Vec::new();
        for (slot, (system, program)) in
            (0..).zip(programs.into_iter().chain(plan.earlier.iter().map(|it| (System::Agent, it))))
        {
            clusters.push(runtime.block_on(Cluster::start_beside(system, slot, Some(program.clone())))?);
        }
        let all = [
            ("http", 0, true),
            ("grpc", 0, false),
            ("etcd", 1, false),
            ("earlier, http", 2, true),
            ("earlier, grpc", 2, false),
        ];
        let mut contestants = Vec::from(all.map(|(name, cluster, is_http)| Contestant { name, cluster, is_http }));
        contestants.retain(|contestant| contestant.cluster < clusters.len());
        let kinds = if plan.work.is_empty() { clap::ValueEnum::value_variants() } else { &plan.work[..] };
        for (place, bytes) in plan.bytes.iter().enumerate() {
            let value = Bytes::from(vec![b'x'; bytes.get()]);
            for contestant in &contestants {
                runtime.block_on(contestant.fill(&clusters[contestant.cluster], &value))?;
            }
            for &work in kinds.iter().filter(|work| place == 0 || **work != Work::Lock) {
                // Several clients would hide the latency of a watch, and would take gigabytes for their lists.
                let is_alone = work == Work::Watch || work == Work::List;
                for clients in plan.clients.iter().map(|it| it.get()).filter(|clients| !is_alone || *clients == 1) {
                    let names = contestants.iter().map(|contestant| contestant.name.to_owned()).collect();
                    let slices = Slices::measure(names, plan.slices.get(), |place| {
                        let contestant = &contestants[place];
                        runtime.block_on(contestant.measure(&clusters[contestant.cluster], work, clients, &value))
                    })?;
                    for own in ["http", "grpc"] {
                        slices.print(&format!("{work:?}, {bytes} bytes, {clients} clients").to_lowercase(), own);
                    }
                }
            }
        }
        Ok(())
    })
}

fn key_count(value: &Bytes) -> usize {
    (BYTES_MAX / value.len()).clamp(1, KEYS_MAX)
}

fn key(value: &Bytes, number: usize) -> String {
    format!("size-{}/{:04}", value.len(), number % key_count(value))
}

impl Contestant {
    async fn connect(&self, cluster: &Cluster, node: u16) -> Result<Client> {
        Ok(match self.is_http {
            true => Client::Http(Http::connect(super::http_address(cluster, node)).await?, None),
            false => Client::Grpc(Etcd::connect(cluster.client_address(node)).await?, None),
        })
    }

    async fn fill(&self, cluster: &Cluster, value: &Bytes) -> Result<()> {
        let mut client = self.connect(cluster, cluster.leader()).await?;
        for number in 0..key_count(value) {
            client.put(key(value, number), value).await?;
        }
        Ok(())
    }

    async fn measure(&self, cluster: &Cluster, work: Work, count: usize, value: &Bytes) -> Result<Slice> {
        let mut clients = Vec::new();
        for _ in 0..count {
            let lease = std::time::UNIX_EPOCH.elapsed()?.as_nanos() as i64;
            let task = Task { value: value.clone(), own: format!("own-{lease}"), lease };
            let mut client = self.connect(cluster, cluster.leader()).await?;
            match (work, &mut client) {
                (Work::Watch, _) => {
                    client.watch_on(self.connect(cluster, cluster.leader() % 3 + 1).await?, &task.own).await?
                }
                (Work::Lock, Client::Grpc(etcd, _)) => {
                    etcd.call("http://localhost/etcdserverpb.Lease/LeaseGrant", LeaseGrant { seconds: 600, id: lease })
                        .await?
                }
                _ => {}
            }
            clients.push((client, task));
        }
        let stopwatch = Stopwatch::start(&cluster.process_ids())?;
        let times = try_join_all(clients.iter_mut().map(|(client, task)| client.repeat(work, task))).await?;
        let (done, busy) =
            (times.iter().map(|it| it.0).sum::<usize>() as f64, times.iter().map(|it| it.1).sum::<Duration>());
        Ok(Slice {
            per_second: done * count as f64 / busy.as_secs_f64(),
            cpu_micros: stopwatch.processor_time().as_secs_f64() * 1e6 / done,
            mean_latency_ms: busy.as_secs_f64() * 1e3 / done,
            disk_read_bytes: stopwatch.disk_read_bytes() as f64 / done,
        })
    }
}

impl Client {
    /// Returns the number of operations, and their time.
    async fn repeat(&mut self, work: Work, task: &Task) -> Result<(usize, Duration)> {
        let (began, mut done, mut busy) = (Instant::now(), 0, Duration::ZERO);
        while began.elapsed() < SLICE {
            let (sent, key) = (Instant::now(), key(&task.value, task.lease as usize + done));
            match work {
                Work::Put => self.put(key, &task.value).await?,
                Work::Get => self.read(key, false, task.value.len()).await?,
                Work::List => {
                    let prefix = format!("size-{}/", task.value.len());
                    self.read(prefix, true, key_count(&task.value) * task.value.len()).await?
                }
                Work::Watch => {
                    self.put(task.own.clone(), &task.value).await?;
                    self.next_change().await?
                }
                Work::Lock => self.lock_and_unlock(task).await?,
            }
            (done, busy) = (done + 1, busy + sent.elapsed());
            if work == Work::Watch {
                tokio::time::sleep(WATCH_PAUSE).await;
            }
        }
        Ok((done, busy))
    }

    async fn put(&mut self, key: String, value: &Bytes) -> Result<()> {
        match self {
            Client::Http(http, _) => {
                drop(http.call(Method::PUT, &format!("/v1/kv/{key}"), value.clone()).await.map_err(text)?)
            }
            Client::Grpc(etcd, _) => {
                etcd.call("http://localhost/etcdserverpb.KV/Put", PutRequest { key, value: value.clone() }).await?
            }
        }
        Ok(())
    }

    /// Neither client decodes the entries.
    async fn read(&mut self, key: String, is_prefix: bool, bytes_min: usize) -> Result<()> {
        let bytes = match self {
            Client::Http(http, _) => {
                let path = format!("/v1/kv{}{key}", if is_prefix { "?prefix=" } else { "/" });
                http.call(Method::GET, &path, Bytes::new()).await.map_err(text)?.len()
            }
            Client::Grpc(etcd, _) => {
                let range = KeyRange { end: if is_prefix { key.replace('/', "0") } else { String::new() }, key };
                let found: RangeResponse = etcd.call("http://localhost/etcdserverpb.KV/Range", range).await?;
                found.entries.iter().map(Bytes::len).sum()
            }
        };
        if bytes >= bytes_min { Ok(()) } else { Err("a read lacks values".into()) }
    }

    async fn lock_and_unlock(&mut self, Task { own, lease, .. }: &Task) -> Result<()> {
        match self {
            Client::Http(http, _) => {
                let mut post = async |verb, body: Value| {
                    http.post_json(&format!("/v1/locks/{own}/{verb}"), body.to_string().into()).await.map_err(text)
                };
                let held: Value =
                    serde_json::from_slice(&post("acquire", json!({ "owner": own, "ttl_ms": 10_000 })).await?)?;
                post("release", json!({ "owner": own, "token": held["token"] })).await?;
            }
            Client::Grpc(etcd, _) => {
                let request = LockRequest { name: own.clone(), lease: *lease };
                etcd.call::<()>("http://localhost/v3lockpb.Lock/Lock", request).await?;
                etcd.call::<()>("http://localhost/v3lockpb.Lock/Unlock", LockKey { key: format!("{own}/{lease:x}") })
                    .await?;
            }
        }
        Ok(())
    }

    async fn watch_on(&mut self, follower: Client, key: &str) -> Result<()> {
        match (self, follower) {
            (Client::Http(_, watch), Client::Http(mut follower, _)) => {
                *watch = Some(follower.stream(&format!("/v1/watch?prefix={key}")).await.map_err(text)?);
            }
            (Client::Grpc(_, watch), Client::Grpc(mut follower, _)) => {
                let request = WatchRequest { create: Some(KeyRange { key: key.to_owned(), end: String::new() }) };
                let answers =
                    watch.insert(follower.stream("http://localhost/etcdserverpb.Watch/Watch", request).await?);
                // The first answer only confirms the watch.
                answers.next::<()>().await?;
            }
            _ => return Err("a watch needs the protocol of its client".into()),
        }
        Ok(())
    }

    async fn next_change(&mut self) -> Result<()> {
        match self {
            Client::Http(_, Some(events)) => {
                let mut event = Vec::new();
                while !(event.ends_with(b"\n\n") && event.windows(10).any(|part| part == b"event: put")) {
                    event.extend(events.frame().await.ok_or("the watch has ended")??.into_data().unwrap_or_default());
                }
                Ok(())
            }
            Client::Grpc(_, Some(answers)) => Ok(answers.next().await?.ok_or("the watch has ended")?),
            _ => Err("this client has no watch".into()),
        }
    }
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}
