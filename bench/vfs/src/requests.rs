//! The clients of the `service`. Each takes the copies in turn, as behind a load balancer.

use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::task::JoinSet;

use crate::cluster::Result;
use crate::load::Samples;
use crate::service::Pool;

pub const CLIENTS: usize = 30;

/// A client draws each request at random from `mix`, which has methods with their paths below that of the `pool`.
pub fn run(sockets: &[PathBuf], pool: Pool, clients: usize, mix: &[&str], time: Duration) -> Result<Samples> {
    let mix: Vec<_> = mix.iter().map(|request| head(pool, request)).collect();
    run_with(sockets, clients, time, move || mix[fastrand::usize(..mix.len())].clone())
}

/// `next` gives the whole text of each request.
pub fn run_with(
    sockets: &[PathBuf],
    clients: usize,
    time: Duration,
    next: impl Fn() -> String + Clone + Send + 'static,
) -> Result<Samples> {
    let tasks: JoinSet<_> = (0..clients).map(|first| repeat(sockets.to_vec(), first, next.clone(), time)).collect();
    let results = tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(tasks.join_all()));
    results.into_iter().try_fold(Samples::default(), |all, one| Ok(all.merge(one?)))
}

pub fn head(pool: Pool, request: &str) -> String {
    format!("{} HTTP/1.1\r\nhost: bench\r\n\r\n", request.replacen(" /", &format!(" /{}/", pool.path()), 1))
}

async fn repeat(sockets: Vec<PathBuf>, first: usize, next: impl Fn() -> String, time: Duration) -> io::Result<Samples> {
    let mut copies = Vec::new();
    for socket in &sockets {
        copies.push(BufReader::new(UnixStream::connect(socket).await?));
    }
    let (began, mut samples) = (Instant::now(), Samples::default());
    for turn in (first..).take_while(|_| began.elapsed() < time) {
        let (request, sent) = (next(), Instant::now());
        samples.add(sent, ask(&mut copies[turn % sockets.len()], &request).await);
    }
    Ok(Samples { time: began.elapsed(), ..samples })
}

/// A whole HTTP client would take processor time from the measured systems.
pub async fn ask(copy: &mut BufReader<UnixStream>, request: &str) -> io::Result<()> {
    copy.write_all(request.as_bytes()).await?;
    let mut head = String::new();
    while copy.read_line(&mut head).await? > "\r\n".len() {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    copy.read_exact(&mut body).await?;
    // Hrana reports the error of a statement with status 200. A large body has rows instead.
    let has_error = body.len() < 64 << 10 && str::from_utf8(&body).is_ok_and(|text| text.contains(r#""code":"#));
    if head.starts_with("HTTP/1.1 200") && !has_error {
        Ok(())
    } else {
        Err(io::Error::other(String::from_utf8_lossy(&body)))
    }
}
