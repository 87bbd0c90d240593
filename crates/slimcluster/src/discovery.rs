//! Discovery: how a node finds the addresses of other members. [`Seeds`] is the built-in source, and [`Discover`] is
//! the trait for your own.

use std::future::Future;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::error::StartError;

pub use crate::base::boxed::BoxFuture;

/// A source of addresses of other members. Each search for members asks this source. Wrong addresses do no harm.
///
/// This example reads the addresses from a file. To use it, call `.discovery(AddressFile(path))` on the
/// `ClusterBuilder`.
///
/// ```
/// use slimcluster::{Discover, discovery::BoxFuture};
///
/// /// A file with one address in each line, such as `10.0.0.1:60001`.
/// struct AddressFile(std::path::PathBuf);
///
/// impl Discover for AddressFile {
///     fn discover(&self) -> BoxFuture<'_, Result<Vec<std::net::SocketAddr>, String>> {
///         Box::pin(async move {
///             let text = std::fs::read_to_string(&self.0).map_err(|error| error.to_string())?;
///             Ok(text.lines().filter_map(|line| line.parse().ok()).collect())
///         })
///     }
///     fn describe(&self) -> String { format!("the file {}", self.0.display()) }
/// }
/// ```
pub trait Discover: Send + Sync + 'static {
    /// Returns the known addresses, or a sentence that says why there are none. The node waits at most 5 s.
    fn discover(&self) -> BoxFuture<'_, Result<Vec<SocketAddr>, String>>;

    /// Names the source in log messages, as in `seeds n1:60001, n2:60001`.
    fn describe(&self) -> String;

    /// Whether the last answer lacks the addresses of some names. A wrapper around another source passes this on.
    fn has_unresolved_names(&self) -> bool {
        false
    }
}

/// A list of addresses. Names are resolved again each time the node looks for members. While a name gets no answer,
/// its last one counts.
#[derive(Clone, Debug)]
pub struct Seeds {
    addresses: Vec<String>,
    /// One for each address.
    lookups: Vec<Arc<Mutex<Lookup>>>,
    resolve: Resolve,
}

/// Resolves `HOST:PORT`, and blocks. Tests replace it.
type Resolve = fn(&str) -> io::Result<Vec<SocketAddr>>;

/// The state of the DNS lookup of one seed.
#[derive(Debug, Default)]
struct Lookup {
    /// The last successful answer. A failed lookup leaves it in place.
    found: Vec<SocketAddr>,
    /// Why the last lookup has failed, if it has.
    problem: Option<String>,
    is_running: bool,
}

impl Seeds {
    /// The addresses, each `HOST:PORT`. An IPv6 address needs brackets.
    pub fn new<A: Into<String>>(addresses: impl IntoIterator<Item = A>) -> Self {
        let addresses: Vec<String> = addresses.into_iter().map(Into::into).collect();
        let lookups = addresses.iter().map(|_| Arc::default()).collect();
        Seeds { addresses, lookups, resolve: |name| Ok(name.to_socket_addrs()?.take(RESOLVED_MAX).collect()) }
    }

    /// Begins to resolve a name, unless that is under way. The channel closes at the end.
    ///
    /// A lookup cannot be cancelled, and may block for half a minute. So each name has a thread of its own.
    fn look_up(&self, address: &str, lookup: &Arc<Mutex<Lookup>>) -> Option<oneshot::Receiver<()>> {
        let mut state = lock(lookup);
        // An IP address with a port needs no lookup, so there is nothing to wait for.
        if let Ok(literal) = address.parse() {
            state.found = vec![literal];
            return None;
        } else if state.is_running {
            return None;
        }
        let (end, ended) = oneshot::channel();
        let resolve = self.resolve;
        let address = address.to_owned();
        let lookup = Arc::clone(lookup);
        let thread = std::thread::Builder::new().name("lookup".to_owned()).spawn(move || {
            let answer = resolve(&address);
            let mut state = lock(&lookup);
            // A success replaces the addresses. A failure keeps the old ones, and only records its reason.
            state.problem = answer.map(|found| state.found = found).err().map(|error| error.to_string());
            state.is_running = false;
            drop(end);
        });
        // The lock is still held, so the new thread cannot store its result before these two lines.
        state.is_running = thread.is_ok();
        state.problem = thread.err().map(|error| error.to_string());
        Some(ended)
    }

    fn found(&self) -> Vec<SocketAddr> {
        self.lookups.iter().flat_map(|lookup| lock(lookup).found.clone()).collect()
    }

    pub(crate) fn addresses(&self) -> &[String] {
        &self.addresses
    }

    pub(crate) fn validate(&self) -> Result<(), StartError> {
        if self.addresses.len() > SEEDS_MAX {
            return Err(StartError::option(
                "seeds",
                self.addresses.len(),
                format!("at most {SEEDS_MAX}; a few of a cluster's members are enough"),
            ));
        }
        self.addresses.iter().try_for_each(|address| check_address_text("seeds", address))
    }
}

impl Discover for Seeds {
    fn discover(&self) -> BoxFuture<'_, Result<Vec<SocketAddr>, String>> {
        Box::pin(async move {
            let all = || self.addresses.iter().zip(&self.lookups);
            let running: Vec<_> = all().filter_map(|(address, lookup)| self.look_up(address, lookup)).collect();
            wait_for_answers(running, || !self.found().is_empty()).await;
            // Some names may not resolve yet. In Kubernetes, for example, pods appear one after the other.
            let found = self.found();
            if !found.is_empty() || self.addresses.is_empty() {
                return Ok(found);
            }
            let problem = |(address, lookup): (&String, &Arc<Mutex<Lookup>>)| {
                format!("{address}: {}", lock(lookup).problem.as_deref().unwrap_or("the name server does not answer"))
            };
            Err(all().map(problem).collect::<Vec<_>>().join("; "))
        })
    }

    fn describe(&self) -> String {
        format!("seeds {}", self.addresses.join(", "))
    }

    fn has_unresolved_names(&self) -> bool {
        self.lookups.iter().any(|lookup| lock(lookup).found.is_empty())
    }
}

fn lock(lookup: &Mutex<Lookup>) -> MutexGuard<'_, Lookup> {
    lookup.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Waits for all lookups. Once some addresses are known, it returns within a second, so that a slow lookup does not
/// hold them up.
pub(crate) async fn wait_for_answers(lookups: Vec<impl Future>, has_addresses: impl Fn() -> bool) {
    let mut all = pin!(async {
        for lookup in lookups {
            lookup.await;
        }
    });
    // Check after each second whether some addresses are known.
    while timeout(SLOW_ANSWER, &mut all).await.is_err() && !has_addresses() {}
}

/// After this time, discovery goes on with the addresses that it has, and does not wait for slower lookups.
pub(crate) const SLOW_ANSWER: Duration = Duration::from_secs(1);
// One seed that answers is enough, so hundreds of them are a mistake.
const SEEDS_MAX: usize = 256;
/// Large, because a headless Kubernetes service resolves to all its pods.
pub(crate) const RESOLVED_MAX: usize = 256;

/// Checks the form `HOST:PORT` without resolving the name. `option` names the setting in the error.
pub(crate) fn check_address_text(option: &'static str, address: &str) -> Result<(), StartError> {
    let refuse = || {
        Err(StartError::option(
            option,
            address,
            "give HOST:PORT with a port from 1 to 65535, such as node-1:60001, 10.0.0.1:60001 or [fd00::1]:60001",
        ))
    };
    let Some((host, port)) = address.rsplit_once(':') else { return refuse() };
    let bare_ipv6 = host.contains(':') && !(host.starts_with('[') && host.ends_with(']'));
    if host.is_empty() || host.len() > 255 || bare_ipv6 || host.contains(char::is_whitespace) {
        return refuse();
    }
    match port.parse::<u16>() {
        Ok(port) if port > 0 => Ok(()),
        _ => refuse(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn addresses_are_checked_before_they_are_resolved() {
        for good in ["n1:60001", "10.0.0.1:1", "[::1]:65535", "n1.default.svc.cluster.local:60001"] {
            assert!(check_address_text("seeds", good).is_ok(), "{good}");
        }
        for bad in ["", "n1", "n1:", ":60001", "n1:0", "n1:65536", "n1:port", "::1:60001", "n 1:60001"] {
            let error = check_address_text("seeds", bad).unwrap_err().to_string();
            assert!(error.contains("HOST:PORT"), "{bad}: {error}");
        }
    }

    fn address(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    #[tokio::test]
    async fn a_silent_name_hides_no_other_seed_and_takes_one_thread() {
        static ASKED: AtomicUsize = AtomicUsize::new(0);
        let resolve: Resolve = |name| {
            if name == "silent:1" {
                ASKED.fetch_add(1, Ordering::SeqCst);
                std::thread::sleep(Duration::MAX);
            }
            Ok(vec![address(3)])
        };
        let seeds = Seeds { resolve, ..Seeds::new(["silent:1", "127.0.0.1:2", "sound:3"]) };
        while seeds.discover().await != Ok(vec![address(2), address(3)]) || ASKED.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        assert_eq!(seeds.discover().await, Ok(vec![address(2), address(3)]));
        assert_eq!(ASKED.load(Ordering::SeqCst), 1);
    }

    #[tokio::test]
    async fn a_name_that_fails_keeps_its_last_answer() {
        let failing = Seeds { resolve: |_| Err(io::Error::other("try again")), ..Seeds::new(["name:1"]) };
        assert_eq!(failing.discover().await, Err("name:1: try again".to_owned()));
        assert_eq!(
            Seeds { resolve: |_| Ok(vec![address(1)]), ..failing.clone() }.discover().await,
            Ok(vec![address(1)])
        );
        assert_eq!(failing.discover().await, Ok(vec![address(1)]));
    }
}
