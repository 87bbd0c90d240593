//! One store with small limits and a clock that the test moves.

use std::path::Path;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use slimcluster_core::Instant;
use slimcluster_core::machine::disk::{Bookmark, DiskError};
use slimcluster_pages::{
    Command, Connection, Host, Intent, Kind, Limits, LockTimes, PageError, Pages, StdFolder, Store, WriterId,
};

pub const HOLD_MAX: Duration = Duration::from_secs(3);

pub struct Node {
    pub pages: Arc<Pages>,
    pub store: Store,
    /// The file after each command.
    pub history: Vec<Vec<u8>>,
    pub log: Vec<Command>,
    clock: Arc<Clock>,
}

#[derive(Default)]
struct Clock(AtomicU64);

impl Host for Clock {
    fn now(&self) -> Instant {
        Instant::from_micros(self.0.load(Ordering::Relaxed))
    }

    fn wake_sender(&self) {}

    fn wake_checkpoint(&self) {}
}

impl Node {
    pub fn new(writer: u64) -> Self {
        Node::with_limits(writer, Limits::default())
    }

    pub fn with_limits(writer: u64, limits: Limits) -> Self {
        let clock = Arc::new(Clock::default());
        let limits = Limits { command_blocks_max: 2, step_blocks: 2, ..limits };
        let pages = Pages::new(Arc::clone(&clock) as _, WriterId(writer), limits);
        Node { store: Store::new(Arc::clone(&pages)), pages, history: vec![Vec::new()], log: Vec::new(), clock }
    }

    /// Returns the number of commands that the files have.
    pub fn open(&mut self, path: &Path) -> Result<usize, DiskError> {
        Ok(self.store.open(&(StdFolder::open(path)? as _))?.to_bytes()[0].into())
    }

    pub fn now(&self) -> Instant {
        self.clock.now()
    }

    pub fn pass(&self, time: Duration) {
        self.clock.0.fetch_add(time.as_micros() as u64, Ordering::Relaxed);
    }

    pub fn connect(&self) -> Connection {
        Connection::new(Arc::clone(&self.pages))
    }

    pub fn content(&self) -> Result<Vec<u8>, PageError> {
        let connection = Connection::reader(Arc::clone(&self.pages))?;
        let mut bytes = vec![0; connection.bytes() as usize];
        connection.read(0, &mut bytes).map(|_| bytes)
    }

    pub fn apply(&mut self, command: Command) {
        let bookmark = Bookmark::from_bytes(&[self.history.len() as u8; 24]);
        self.log.push(command.clone());
        self.store.apply(|draft| draft.apply(command, None).and(bookmark)).unwrap();
        self.history.push(self.content().unwrap());
    }
}

/// Lets 1 ms pass, in which each node may send one command.
pub fn step(nodes: &mut [Node]) {
    for sender in 0..nodes.len() {
        nodes[sender].pass(Duration::from_millis(1));
        if let Some(command) = nodes[sender].pages.poll_command() {
            nodes.iter_mut().for_each(|node| node.apply(command.clone()));
        }
    }
}

pub fn run<T>(nodes: &mut [Node], work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    for _ in 0..60_000 {
        match poll(work.as_mut()) {
            Poll::Ready(result) => return result,
            Poll::Pending => step(nodes),
        }
    }
    panic!("no result after a minute");
}

pub fn poll<T>(work: Pin<&mut impl Future<Output = T>>) -> Poll<T> {
    work.poll(&mut Context::from_waker(Waker::noop()))
}

pub async fn lock(connection: &mut Connection) -> Result<(), PageError> {
    connection.begin(Intent::Write, times(), async { Ok(()) }).await?;
    connection.reserve(times()).await
}

pub async fn write(mut connection: Connection, offset: u64, bytes: &[u8]) -> Result<(), PageError> {
    lock(&mut connection).await?;
    connection.write(offset, bytes)?;
    connection.commit(Kind::Ordinary).await
}

pub fn times() -> LockTimes {
    LockTimes {
        since: Instant::ZERO,
        deadline: Instant::ZERO + Duration::from_secs(60),
        hold_max: HOLD_MAX,
        is_essential: false,
    }
}
