//! Reserves file descriptors for the log and the cluster's connections, so that HTTP clients cannot use them all up.
//!
//! The node does not know how many descriptors the application has open. But the system always assigns the lowest free
//! number, so the number of a new socket shows how many are in use. The highest numbers are the reserve:
//!
//! * Its upper half is for the log, and for the connections that this node opens to other nodes.
//! * Its lower half is also for connections from other nodes, and for forwarded HTTP requests. If these need it, the
//!   HTTP server closes client connections.
//!
//! Windows has no such limit, so each socket may stay there.

#[cfg(unix)]
use std::os::fd::AsRawFd as AsSocket;
#[cfg(windows)]
use std::os::windows::io::AsSocket;

use tokio::sync::Notify;

/// Signals that a connection between nodes has had to use the reserve.
static RESERVE_IN_USE: Notify = Notify::const_new();

/// Whether the connection of an HTTP client may keep its descriptor.
#[cfg(feature = "http")]
pub(crate) fn clients_may_keep(socket: &impl AsSocket) -> bool {
    number(socket) < limit() - reserved()
}

/// The most descriptors of HTTP clients, if the process had no others.
#[cfg(feature = "http")]
pub(crate) fn clients_max() -> usize {
    usize::try_from(limit() - reserved()).unwrap_or(usize::MAX)
}

/// Whether a connection with another node may keep its descriptor. If that descriptor is in the reserve, HTTP clients
/// are disconnected.
pub(crate) fn nodes_may_keep(socket: &impl AsSocket) -> bool {
    if number(socket) >= limit() - reserved() {
        RESERVE_IN_USE.notify_one();
    }
    number(socket) < limit() - reserved() / 2
}

/// Waits until the HTTP server should close client connections, to free descriptors.
#[cfg(feature = "http")]
pub(crate) async fn wanted() {
    RESERVE_IN_USE.notified().await;
}

/// The limit for connections with *strangers*: nodes that are neither voters nor learners, or not identified yet. It
/// applies to each of three kinds of such connections, which together use less than half of all descriptors.
pub(crate) fn strangers_max() -> usize {
    usize::try_from(limit() / DESCRIPTORS_PER_STRANGER as u64).unwrap_or(usize::MAX).min(STRANGERS_MAX)
}

/// The descriptor limit (`ulimit -n`) at which `strangers_max` allows this many connections.
pub(crate) fn needed_for(strangers: usize) -> usize {
    strangers * DESCRIPTORS_PER_STRANGER
}

/// The remedy for `error`, if a lack of descriptors has caused it.
#[cfg(unix)]
pub(crate) fn remedy(error: &std::io::Error) -> Option<&'static str> {
    use rustix::io::Errno;

    match Errno::from_io_error(error)? {
        Errno::MFILE => Some("raise the limit of open files with `ulimit -n`"),
        Errno::NFILE => Some("stop other programs, or raise the system's limit of open files"),
        _ => None,
    }
}

#[cfg(windows)]
pub(crate) fn remedy(_: &std::io::Error) -> Option<&'static str> {
    None
}

/// The same as the end of a message, or nothing.
pub(crate) fn remedy_suffix(error: &std::io::Error) -> String {
    remedy(error).map(|remedy| format!("; {remedy}")).unwrap_or_default()
}

/// The size of the reserve.
fn reserved() -> u64 {
    (limit() / 4).min(RESERVED_MAX)
}

/// The limit of this process for open descriptors (`ulimit -n`).
pub(crate) fn limit() -> u64 {
    #[cfg(unix)]
    return rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX);
    #[cfg(windows)]
    return u64::MAX;
}

fn number(_socket: &impl AsSocket) -> u64 {
    #[cfg(unix)]
    return u64::try_from(_socket.as_raw_fd()).unwrap_or(0);
    #[cfg(windows)]
    return 0;
}

/// Each kind of connection with strangers may use one in this many descriptors.
const DESCRIPTORS_PER_STRANGER: usize = 8;
// A log at its size limit has about twenty files. The rest is for connections in a large cluster.
const RESERVED_MAX: u64 = 256;
// Enough for messages between 500 members. More links would only use memory.
const STRANGERS_MAX: usize = 512;
