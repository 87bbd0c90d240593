//! The row `rates`: rate limits for many customers, beside a counter in Redis.
//!
//! Each check is for a random customer, who may make 100 requests per minute. So no node can fetch permits ahead.
//! Redis is one server without replicas, and its clients come through TCP.

use std::io;
use std::net::Ipv4Addr;
use std::process::Command;
use std::time::{Duration, Instant};

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::cluster::Result;
use crate::cluster::System::{Earlier, Leader};
use crate::goals::Goals;
use crate::load::Samples;
use crate::node::Order;
use crate::servers::Servers;
use crate::slices::{SLICE, Slices, THROUGHPUT};
use crate::{Plan, rows};

const CUSTOMERS: u32 = 10_000;
const PERMITS: u32 = 100;
const PERIOD: Duration = Duration::from_secs(60);
const SCRIPT: &str =
    "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], 60) end return n";
/// The name, the port and the options of each server.
const REDIS: [(&str, u16, &str); 2] = [
    ("redis with fsync", 23_751, "--appendonly yes --appendfsync always"),
    ("redis without a disk", 23_752, "--appendonly no"),
];

pub async fn run(plan: &Plan, goals: &mut Goals) -> Result<()> {
    let mut clusters = rows::start_all(plan, &[Leader, Earlier], "").await?;
    let mut servers = Servers::new("KILL")?;
    let secret = servers.secret.clone();
    for (name, port, options) in REDIS {
        let mut command = Command::new("redis-server");
        command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--requirepass", &secret, "--save", ""]);
        servers.start(name, command.args(options.split(' ')))?;
        servers.until(async || Ok(Redis::connect(port, &secret).await?)).await?;
    }
    for &clients in &plan.connections {
        let names = clusters.iter().map(|(system, _)| system.name()).chain(REDIS.map(|(name, ..)| name));
        let slices = Slices::measure(names.map(str::to_owned).collect(), plan.slices, |place| {
            let ours = clusters.len();
            match clusters.get_mut(place) {
                Some((_, cluster)) => rows::slice(cluster, |cluster| cluster.copies[0].order(&Order::Rates(clients))),
                None => rows::slice_of(&Vec::from_iter(servers.process_ids()), || {
                    let all = all_of(clients, || count_in_redis(REDIS[place - ours].1, secret.clone()));
                    tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(all))
                }),
            }
        })?;
        let load = format!("rate limits, {clients} clients");
        slices.print(&load, Leader.name());
        goals.at_least(2.0, &format!("{load} / {}", REDIS[0].0), slices.ratio(THROUGHPUT, Leader.name(), REDIS[0].0));
    }
    Ok(())
}

/// Runs one slice on this node.
pub async fn check(cluster: &slimcluster::Cluster, clients: usize) -> Result<Samples> {
    let client = async |cluster: slimcluster::Cluster| {
        let (began, mut samples) = (Instant::now(), Samples::default());
        while began.elapsed() < SLICE {
            let sent = Instant::now();
            // A node remembers a refusal, which would make the next checks free.
            let outcome = match cluster.rate_limit(customer(), PERMITS, PERIOD).try_acquire().await {
                Ok(true) => Ok(()),
                other => Err(format!("{other:?}: give fewer slices if the permits are used up")),
            };
            samples.add(sent, outcome);
        }
        Ok(Samples { time: began.elapsed(), ..samples })
    };
    all_of(clients, || client(cluster.clone())).await
}

async fn all_of<F>(clients: usize, client: impl Fn() -> F) -> Result<Samples>
where
    F: Future<Output = io::Result<Samples>> + Send + 'static,
{
    let results = (0..clients).map(|_| client()).collect::<JoinSet<_>>().join_all().await;
    results.into_iter().try_fold(Samples::default(), |all, one| Ok(all.merge(one?)))
}

fn customer() -> String {
    format!("customer/{}", fastrand::u32(..CUSTOMERS))
}

async fn count_in_redis(port: u16, secret: String) -> io::Result<Samples> {
    let mut redis = Redis::connect(port, &secret).await?;
    let script = redis.ask(&["SCRIPT", "LOAD", SCRIPT]).await?;
    let (began, mut samples) = (Instant::now(), Samples::default());
    while began.elapsed() < SLICE {
        let sent = Instant::now();
        samples.add(sent, redis.ask(&["EVALSHA", &script, "1", &customer()]).await.map(drop));
    }
    Ok(Samples { time: began.elapsed(), ..samples })
}

struct Redis(BufReader<TcpStream>);

impl Redis {
    async fn connect(port: u16, secret: &str) -> io::Result<Redis> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        stream.set_nodelay(true)?;
        let mut redis = Redis(BufReader::new(stream));
        redis.ask(&["AUTH", secret]).await.map(|_| redis)
    }

    /// The answer must be a number, or a text of one line.
    async fn ask(&mut self, words: &[&str]) -> io::Result<String> {
        let bulk: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
        self.0.write_all(format!("*{}\r\n{bulk}", words.len()).as_bytes()).await?;
        let mut line = String::new();
        self.0.read_line(&mut line).await?;
        if line.starts_with('$') {
            line.clear();
            self.0.read_line(&mut line).await?;
        }
        if line.is_empty() || line.starts_with('-') { Err(io::Error::other(line)) } else { Ok(line.trim().to_owned()) }
    }
}
