//! One process of a cluster. It takes orders from the standard input, and answers each with a line.

use std::io::Write as _;
use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::post;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::hosts;
use crate::load::{self, Client, Put, Workload};

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Order {
    /// The answer is `true` or `false`.
    AreYouLeader,
    /// The answer is the [`load::Figures`].
    Load { clients: usize, work: Workload, seconds: u64 },
    /// The same for a short time.
    Slice { clients: usize, work: Workload, warm_up: Duration, time: Duration },
    /// A fixed number of commands. The answer is the number of those that have failed.
    Count { clients: usize, work: Workload, commands: u32 },
}

/// Where the three nodes run, and where they keep their logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[value(rename_all = "verbatim")]
pub enum Layout {
    /// Three processes with logs on the disk.
    Durable,
    /// One process without disks and sockets.
    OneProcess,
}

pub trait Node: Client + Clone + Sync {
    fn is_leader(&self) -> bool;

    fn serve(self, address: SocketAddr, app: Router) -> impl Future<Output = Result<(), String>> + Send {
        async move {
            let listener = tokio::net::TcpListener::bind(address).await.map_err(|error| error.to_string())?;
            axum::serve(listener, app).await.map_err(|error| error.to_string())
        }
    }
}

pub fn peer_address(number: u16) -> SocketAddr {
    SocketAddr::from((hosts::address(number - 1), hosts::port(23_700) + number))
}

pub fn client_address(number: u16) -> SocketAddr {
    SocketAddr::from((hosts::address(number - 1), hosts::port(23_710) + number))
}

/// Serves HTTP and carries out orders until the node stops, or until the standard input ends because the benchmark
/// ends.
pub async fn obey<N: Node>(number: u16, node: N) -> Result<(), Box<dyn std::error::Error>> {
    let app = Router::new().route("/{key}", post(put::<N>)).with_state(node.clone());
    let mut server = tokio::spawn(node.clone().serve(client_address(number), app));
    let mut orders = BufReader::new(tokio::io::stdin()).lines();
    loop {
        let line = tokio::select! {
            line = orders.next_line() => line?,
            ended = &mut server => {
                ended??;
                // The thread that waits for the next order would keep the process alive.
                std::process::exit(0);
            }
        };
        let Some(line) = line else { return Ok(()) };
        let answer = match serde_json::from_str(&line)? {
            Order::AreYouLeader => serde_json::to_string(&node.is_leader())?,
            Order::Load { clients, work, seconds } => {
                serde_json::to_string(&load::run(vec![node.clone(); clients], work, seconds).await)?
            }
            Order::Slice { clients, work, warm_up, time } => {
                let end = async { tokio::time::sleep(time).await };
                serde_json::to_string(&load::measure(warm_up, end, vec![node.clone(); clients], work).await.1)?
            }
            Order::Count { clients, work, commands } => {
                serde_json::to_string(&load::run_counted(vec![node.clone(); clients], work, commands).await)?
            }
        };
        writeln!(std::io::stdout(), "{answer}")?;
    }
}

async fn put<N: Node>(
    State(mut node): State<N>,
    Path(key): Path<u32>,
    value: Bytes,
) -> Result<(), (StatusCode, String)> {
    node.put(Put { key, value }).await.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error))
}
