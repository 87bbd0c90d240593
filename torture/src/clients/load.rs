//! Runs all clients, each on a thread.

use std::sync::Arc;
use std::thread::{scope, sleep};
use std::time::Duration;

use fastrand::Rng;
use torture_node::Way;

use super::etcd::Etcd;
use super::registers::{self, Registers};
use super::{Http, jobs, locks, sql};
use crate::{NODES, Result};

/// The pause after each request lets five debug builds share two cores.
const PAUSE_MILLIS_MAX: u64 = 300;

/// Each call makes one request.
type Client = Box<dyn FnMut(&mut Rng) + Send>;

/// Returns when `work` has ended and every client has its last answer.
pub fn run_during<T>(ways: &[Way], mut rng: Rng, work: impl FnOnce() -> T) -> T {
    let mut clients: Vec<Client> = vec![
        client(None, |after, rng| registers::watch(&mut Http::new(rng.usize(..NODES)), after)),
        client(None, |after, rng| registers::watch(&mut Etcd::new(rng.usize(..NODES)), after)),
        client((), |(), rng| locks::take(&Http::new(rng.usize(..NODES)), rng)),
    ];
    for node in 0..NODES {
        clients.push(client(Http::new(node), |http, rng| jobs::push(http, rng)));
        // Some clients only read, so they go on while the writers of their node wait.
        for may_write in [true, false] {
            clients.push(client(Http::new(node), move |keys, rng| registers::access(keys, may_write, rng)));
            clients.push(client(Etcd::new(node), move |etcd, rng| registers::access(etcd, may_write, rng)));
            for &way in ways {
                clients.push(client(Http::new(node), move |http, rng| sql::transact(http, way, may_write, rng)));
            }
        }
    }
    scope(|scope| {
        // The clients end when this value is dropped, also by a panic.
        let running = Arc::new(());
        for mut client in clients {
            let running = Arc::downgrade(&running);
            let mut rng = rng.fork();
            scope.spawn(move || {
                while running.strong_count() > 0 {
                    client(&mut rng);
                    sleep(Duration::from_millis(rng.u64(..PAUSE_MILLIS_MAX)));
                }
            });
        }
        work()
    })
}

/// Reads all data on every node, so that no lost write stays hidden.
pub fn read_everything() -> Result<()> {
    jobs::read_dead(&Http::new(0))?;
    for node in 0..NODES {
        sql::read_all(&Http::new(node))?;
        let stores: [&mut dyn Registers; 2] = [&mut Http::new(node), &mut Etcd::new(node)];
        stores.into_iter().try_for_each(registers::read_all)?;
    }
    Ok(())
}

fn client<S: Send + 'static>(mut state: S, request: impl Fn(&mut S, &mut Rng) + Send + 'static) -> Client {
    Box::new(move |rng| request(&mut state, rng))
}
