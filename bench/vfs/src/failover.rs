//! The pause of the README's service after the loss of its leader.
//!
//! The middleware forwards all writes to the leader, so the lost node always has the write token. The clients call only
//! the two other copies, and wait for each answer.

use std::io;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use tokio::io::BufReader;
use tokio::net::UnixStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::cluster::System::{Earlier, Layer};
use crate::cluster::{Cluster, Result};
use crate::goals::Goals;
use crate::service::{Driver, Pool};
use crate::table::Table;
use crate::{Plan, hosts, requests};

const POOL: Pool = Pool::for_all_clients(Driver::Readme);
const CLIENTS_PER_COPY: usize = 10;
const WARM_UP: Duration = Duration::from_millis(500);
/// The writes may go on at first, or stop a second time.
const WATCH_MIN: Duration = Duration::from_secs(3);
/// A refused client must not spin.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The row fails if the writes have not resumed after this time.
const PATIENCE: Duration = Duration::from_secs(60);

/// The answers of one copy to one client.
struct Answers {
    copy: usize,
    acknowledged: Vec<Instant>,
    errors: Vec<String>,
}

pub async fn run(plan: &Plan, goals: &mut Goals) -> Result<()> {
    for (loss, loses_host) in [("killed process", false), ("lost host", true)] {
        if loses_host && hosts::address(0).is_loopback() {
            println!("\nA lost host needs `torture zones`.");
            continue;
        }
        let mut table = Table::new(["clients", loss]);
        for system in plan.turns(&[Layer, Earlier]) {
            let (pause, errors) = lose_leader(Cluster::start(plan, system).await?, loses_host).await?;
            let row = vec![("ms_without_writes", pause.as_secs_f64() * 1e3), ("errors", errors as f64)];
            table.add(2 * CLIENTS_PER_COPY, system.name(), row);
        }
        table.print_medians();
        let pause = table.median(2 * CLIENTS_PER_COPY, Layer.name(), "ms_without_writes");
        goals.at_most(2_000.0, &format!("ms without writes after a {loss}"), pause);
    }
    Ok(())
}

/// Returns the longest time in which a surviving copy has acknowledged no write, and the number of failed requests.
async fn lose_leader(mut cluster: Cluster, loses_host: bool) -> Result<(Duration, usize)> {
    let survivors = cluster.serve(true, POOL)?.split_off(1);
    // The random part moves the loss against the timers of the nodes.
    let warm_up = WARM_UP.mul_f64(1.0 + 2.0 * fastrand::f64());
    let end = Instant::now() + warm_up + WATCH_MIN;
    let clients: JoinSet<_> =
        (0..2 * CLIENTS_PER_COPY).map(|client| insert_until(end, client % 2, survivors[client % 2].clone())).collect();
    sleep(warm_up).await;
    let leader = cluster.copies.remove(0);
    let (host, lost) = (leader.host, Instant::now());
    if loses_host {
        set_link(host, "down")?;
    }
    drop(leader);
    let answers = timeout(PATIENCE, clients.join_all()).await;
    if loses_host {
        set_link(host, "up")?;
    }
    let answers = answers.map_err(|_| format!("a client has no acknowledged write {PATIENCE:?} after the loss"))?;
    let answers = answers.into_iter().collect::<io::Result<Vec<_>>>()?;
    let errors: Vec<_> = answers.iter().flat_map(|answers| &answers.errors).collect();
    if let Some(error) = errors.last() {
        eprintln!("{} requests have failed, one of them with: {error}", errors.len());
    }
    let pause = |copy| {
        let all = answers.iter().filter(|answers| answers.copy == copy).flat_map(|answers| &answers.acknowledged);
        let mut times: Vec<Instant> = all.copied().filter(|time| *time > lost).chain([lost]).collect();
        times.sort_unstable();
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(PATIENCE)
    };
    Ok((pause(0).max(pause(1)), errors.len()))
}

/// Ends with the first acknowledgement after `end`.
async fn insert_until(end: Instant, copy: usize, socket: PathBuf) -> io::Result<Answers> {
    let request = requests::head(POOL, "POST /insert");
    let mut stream = BufReader::new(UnixStream::connect(socket).await?);
    let mut answers = Answers { copy, acknowledged: Vec::new(), errors: Vec::new() };
    while answers.acknowledged.last().is_none_or(|last| *last < end) {
        match requests::ask(&mut stream, &request).await {
            Ok(()) => answers.acknowledged.push(Instant::now()),
            Err(error) => {
                answers.errors.push(error.to_string());
                sleep(RETRY_PAUSE).await;
            }
        }
    }
    Ok(answers)
}

/// A host whose link is down drops all packets, and its peers get no error.
fn set_link(host: u16, state: &str) -> Result<()> {
    let status = Command::new("ip").args(["-n", &format!("n{host}"), "link", "set", "tun0", state]).status()?;
    if status.success() { Ok(()) } else { Err(format!("`ip link set` has ended with {status}").into()) }
}
