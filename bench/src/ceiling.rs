//! Three servers without Raft, which show what this machine allows.
//!
//! The ceiling sends each batch of values to two followers, and answers when two of the three logs have it. It has no
//! terms, checksums, state or snapshots.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};

use tokio::io::AsyncReadExt as _;
use tokio::sync::oneshot;

use crate::cluster::{Result, until};
use crate::load::{Client, Put};
use crate::node::{self, Node};

const RING_BYTES: u64 = 256 << 20;

/// The cheapest durable log: one preallocated file. When it is full, writes start again at its beginning.
pub struct Ring {
    file: File,
    at: u64,
}

impl Ring {
    pub fn create(folder: &Path) -> io::Result<Ring> {
        Ok(Ring { file: preallocate(folder, "log", RING_BYTES)?, at: 0 })
    }

    pub fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.at + bytes.len() as u64 > RING_BYTES {
            self.at = 0;
        }
        self.file.write_all_at(bytes, self.at)?;
        self.at += bytes.len() as u64;
        self.file.sync_data()
    }
}

/// Creates a file of zeros, so that an fsync of later writes changes no metadata.
pub fn preallocate(folder: &Path, name: &str, bytes: u64) -> io::Result<File> {
    std::fs::create_dir_all(folder)?;
    let file = File::create(folder.join(name))?;
    for at in (0..bytes).step_by(64 << 10) {
        file.write_all_at(&[0; 64 << 10], at)?;
    }
    file.sync_all()?;
    File::open(folder)?.sync_all()?;
    Ok(file)
}

#[derive(Clone, Default)]
struct Ceiling {
    is_leader: bool,
    log: Arc<Mutex<Log>>,
    has_batch: Arc<Condvar>,
}

/// All positions count bytes.
#[derive(Default)]
struct Log {
    batch: Vec<u8>,
    end: u64,
    durable: [u64; 3],
    waiting: VecDeque<(u64, oneshot::Sender<()>)>,
}

impl Log {
    /// Takes the callers whose commands are in two of the three logs.
    fn take_committed(&mut self) -> Vec<(u64, oneshot::Sender<()>)> {
        let mut ends = self.durable;
        ends.sort_unstable();
        let count = self.waiting.partition_point(|(end, _)| *end <= ends[1]);
        self.waiting.drain(..count).collect()
    }
}

pub async fn run(number: u16, folder: &Path) -> Result<()> {
    let ring = Ring::create(folder)?;
    let ceiling = Ceiling { is_leader: number == 1, ..Ceiling::default() };
    if !ceiling.is_leader {
        std::thread::spawn(move || follow(number, ring));
        return node::obey(number, ceiling).await;
    }
    let mut followers = Vec::new();
    for follower in [2, 3] {
        let address = node::peer_address(follower);
        let batches = until(async || std::net::TcpStream::connect(address).ok()).await?;
        batches.set_nodelay(true)?;
        followers.push(batches);
        let (mut answers, ceiling) =
            (tokio::io::BufReader::new(tokio::net::TcpStream::connect(address).await?), ceiling.clone());
        tokio::spawn(async move {
            while let Ok(end) = answers.read_u64_le().await {
                ceiling.on_durable(follower, end);
            }
        });
    }
    let leader = ceiling.clone();
    std::thread::spawn(move || leader.lead(followers, ring));
    node::obey(number, ceiling).await
}

fn follow(number: u16, mut ring: Ring) -> io::Result<()> {
    let listener = std::net::TcpListener::bind(node::peer_address(number))?;
    let (mut batches, mut answers) = (listener.accept()?.0, listener.accept()?.0);
    answers.set_nodelay(true)?;
    let (mut buffer, mut end) = (vec![0; 4 << 20], 0);
    while let count @ 1.. = batches.read(&mut buffer)? {
        ring.append(&buffer[..count])?;
        end += count as u64;
        answers.write_all(&end.to_le_bytes())?;
    }
    Ok(())
}

impl Ceiling {
    fn lead(&self, mut followers: Vec<std::net::TcpStream>, mut ring: Ring) -> io::Result<()> {
        let mut batch = Vec::new();
        loop {
            let mut log = self.has_batch.wait_while(self.log.lock().unwrap(), |log| log.batch.is_empty()).unwrap();
            std::mem::swap(&mut batch, &mut log.batch);
            let end = log.end;
            drop(log);
            followers.iter_mut().try_for_each(|follower| follower.write_all(&batch))?;
            ring.append(&batch)?;
            batch.clear();
            self.on_durable(1, end);
        }
    }

    fn on_durable(&self, number: u16, end: u64) {
        let mut log = self.log.lock().unwrap();
        log.durable[usize::from(number) - 1] = end;
        let committed = log.take_committed();
        drop(log);
        for (_, caller) in committed {
            let _ = caller.send(());
        }
    }
}

impl Client for Ceiling {
    async fn put(&mut self, put: Put) -> std::result::Result<(), String> {
        let (answer, committed) = oneshot::channel();
        let is_first = {
            let log = &mut *self.log.lock().unwrap();
            let before = log.batch.len();
            log.batch.extend_from_slice(&put.key.to_le_bytes());
            log.batch.extend_from_slice(&put.value);
            log.end += (log.batch.len() - before) as u64;
            log.waiting.push_back((log.end, answer));
            before == 0
        };
        if is_first {
            self.has_batch.notify_one();
        }
        committed.await.map_err(|error| error.to_string())
    }
}

impl Node for Ceiling {
    fn is_leader(&self) -> bool {
        self.is_leader
    }
}
