//! Clients that increment the counter without a pause and record every answer.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use slimcluster_harness::{Client, Failure};

/// Eight clients keep the log busy, but are few enough to share two cores with the nodes.
pub const CLIENTS: usize = 8;
/// A client waits longer than a node tries (6 s), so that it sees the node's answer.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failed request, so that the clients do not flood a cluster without a leader.
const PAUSE: Duration = Duration::from_millis(20);

/// An increment that was answered with the new value.
pub struct Acknowledged {
    pub sent: Instant,
    pub after: Duration,
    pub value: i64,
}

#[derive(Default)]
pub struct Tally {
    pub acknowledged: Vec<Acknowledged>,
    /// Increments that certainly did not take place.
    pub refused: u64,
    /// Increments that may have taken place.
    pub unknown: u64,
}

pub struct Load {
    tally: Arc<Mutex<Tally>>,
    stop: Arc<AtomicBool>,
    clients: Vec<JoinHandle<()>>,
}

impl Load {
    pub fn start(addr: SocketAddr) -> Load {
        let tally = Arc::<Mutex<Tally>>::default();
        let stop = Arc::<AtomicBool>::default();
        let clients = (0..CLIENTS)
            .map(|_| {
                let tally = tally.clone();
                let stop = stop.clone();
                thread::spawn(move || count(addr, &tally, &stop))
            })
            .collect();
        Load { tally, stop, clients }
    }

    pub fn acknowledged(&self) -> usize {
        with(&self.tally, |tally| tally.acknowledged.len())
    }

    /// The time from `moment` to the first acknowledgement of an increment that was sent after `moment`.
    pub fn first_acknowledged_after(&self, moment: Instant) -> Option<Duration> {
        with(&self.tally, |tally| {
            let later = tally.acknowledged.iter().filter(|ack| ack.sent > moment);
            later.map(|ack| ack.sent + ack.after - moment).min()
        })
    }

    /// Waits for the missing answers and returns what the clients saw. Fails if a client panicked.
    pub fn stop(self) -> Result<Tally, String> {
        self.stop.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.join().map_err(|_| "a client of the demo broke down")?;
        }
        Ok(with(&self.tally, std::mem::take))
    }
}

fn count(addr: SocketAddr, tally: &Mutex<Tally>, stop: &AtomicBool) {
    let client = Client::new(addr, TIMEOUT);
    while !stop.load(Ordering::Relaxed) {
        let sent = Instant::now();
        let answer = client.call("POST", "/counter/increment");
        let after = sent.elapsed();
        let value =
            answer.as_ref().ok().filter(|answer| answer.status == 200).and_then(|answer| answer.body.parse().ok());
        let refused = match &answer {
            Ok(answer) => answer.status == 503,
            Err(failure) => matches!(failure, Failure::NotSent(_)),
        };
        with(tally, |tally| match value {
            Some(value) => tally.acknowledged.push(Acknowledged { sent, after, value }),
            None if refused => tally.refused += 1,
            None => tally.unknown += 1,
        });
        if value.is_none() {
            thread::sleep(PAUSE);
        }
    }
}

/// Nothing that can fail runs under the lock, so the tally is valid even after a panic.
fn with<T>(tally: &Mutex<Tally>, act: impl FnOnce(&mut Tally) -> T) -> T {
    act(&mut tally.lock().unwrap_or_else(PoisonError::into_inner))
}
