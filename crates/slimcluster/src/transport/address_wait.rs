//! Lets a starting node wait for an IP address or a DNS name that does not exist yet, as with DHCP, a VPN or a new DNS
//! record.

use std::fmt::Display;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::log;

/// Enough for DHCP, and for a name server's negative cache to expire. A mistyped address fails after this time.
pub(crate) const ADDRESS_WAIT_MAX: Duration = Duration::from_secs(30);
const TRY_EVERY: Duration = Duration::from_millis(250);

/// The time that one step of a start may wait.
pub(crate) struct AddressWait {
    time: Duration,
    began: Instant,
    has_warned: bool,
}

impl AddressWait {
    pub fn new(time: Duration) -> Self {
        AddressWait { time, began: Instant::now(), has_warned: false }
    }

    /// Pauses before the next attempt. Returns false if the time is over.
    pub async fn waits_for(&mut self, missing: Missing<'_>) -> bool {
        let has_time = self.has_time(missing, |text| log!(WARN, "{text}"));
        if has_time {
            sleep(TRY_EVERY).await;
        }
        has_time
    }

    /// Whether the start should wait on. The first such call passes a warning to `warn`.
    fn has_time(&mut self, missing: Missing<'_>, warn: fn(String)) -> bool {
        let has_time = self.began.elapsed() < self.time && missing.may_come();
        if has_time && !std::mem::replace(&mut self.has_warned, true) {
            warn(format!("{missing}: waiting up to {:?} for it", self.time));
        }
        has_time
    }
}

/// The thing that the start waits for.
#[derive(Clone, Copy)]
pub(crate) enum Missing<'a> {
    /// A host name without a port.
    Name(&'a str),
    Address(SocketAddr),
    Network,
}

impl<'a> Missing<'a> {
    /// The name in `HOST:PORT`. Any other text gives an empty name, for which nothing waits.
    pub fn name_in(address: &'a str) -> Self {
        let parts = address.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
        Missing::Name(parts.map_or("", |(name, _)| name))
    }

    /// Whether waiting can help. A URL or a mistyped IP address never resolves.
    fn may_come(self) -> bool {
        let Missing::Name(name) = self else { return true };
        name.contains(char::is_alphabetic) && name.chars().all(|c| c.is_alphanumeric() || "-._".contains(c))
    }
}

impl Display for Missing<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Missing::Name(name) => write!(f, "the name {name} does not resolve"),
            Missing::Address(address) => write!(f, "this host does not have the address {}", address.ip()),
            Missing::Network => f.write_str("this host has no network that leads to other nodes"),
        }
    }
}

/// Whether the host lacks this address. That includes an IPv6 address while the system checks that it is unique.
pub(crate) fn is_absent(mut address: SocketAddr) -> bool {
    // Bind any free port, because only the IP address is in question.
    address.set_port(0);
    UdpSocket::bind(address).is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
}

/// Blocks until this host has the address `HOST:PORT`, or as long as a node would wait. For programs that bind a port
/// before their log begins, so the warning goes to the standard error.
pub fn wait_for_address(address: &str) {
    let mut wait = AddressWait::new(ADDRESS_WAIT_MAX);
    let missing = || match address.to_socket_addrs() {
        Ok(found) => all_absent(found.as_slice()),
        Err(_) => Some(Missing::name_in(address)),
    };
    let warn = |text| drop(io::Write::write_fmt(&mut io::stderr(), format_args!("{text}\n")));
    while missing().is_some_and(|missing| wait.has_time(missing, warn)) {
        std::thread::sleep(TRY_EVERY);
    }
}

/// The first of these addresses, if the host has none of them.
pub(crate) fn all_absent<'a>(found: &[SocketAddr]) -> Option<Missing<'a>> {
    found.first().filter(|_| found.iter().copied().all(is_absent)).copied().map(Missing::Address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_wait_ends_and_a_text_that_is_no_name_gets_none() {
        let (began, mut wait) = (Instant::now(), AddressWait::new(ADDRESS_WAIT_MAX));
        for address in ["n1", "n1:port", "n1:1:2", "http://n1:1", "10.0.0.256:1", ":1", "$HOST:1"] {
            assert!(!wait.waits_for(Missing::name_in(address)).await, "{address}");
        }
        while wait.waits_for(Missing::name_in("n-1.internal:1")).await {}
        assert_eq!(began.elapsed().as_secs(), ADDRESS_WAIT_MAX.as_secs());
    }
}
