//! Keeps a reserve of file descriptors for the log, without knowing how many the application opens.
//!
//! The system always assigns the lowest free descriptor number, so the highest numbers are the reserve. Its upper half
//! is for the log and for links that this node opens to other nodes. The lower half is also for links from other nodes
//! and for HTTP requests to the leader. If these links or requests need it, the HTTP server closes client connections.

use std::os::fd::AsRawFd;

use rustix::process::{Resource, getrlimit};
use tokio::sync::Notify;

static WANTED: Notify = Notify::const_new();

/// Whether the connection of an HTTP client may keep its descriptor.
#[cfg(feature = "http")]
pub(crate) fn clients_may_keep(socket: &impl AsRawFd) -> bool {
    number(socket) < limit() - reserved()
}

/// The most descriptors of HTTP clients, if the process had no others.
#[cfg(feature = "http")]
pub(crate) fn clients_max() -> usize {
    usize::try_from(limit() - reserved()).unwrap_or(usize::MAX)
}

/// Whether a connection with another node may keep its descriptor. If that descriptor is in the reserve, HTTP clients
/// are disconnected.
pub(crate) fn nodes_may_keep(socket: &impl AsRawFd) -> bool {
    if number(socket) >= limit() - reserved() {
        WANTED.notify_one();
    }
    number(socket) < limit() - reserved() / 2
}

#[cfg(feature = "http")]
pub(crate) async fn wanted() {
    WANTED.notified().await;
}

/// The limit for each of three kinds of links with unknown nodes. Together they use less than half of all descriptors.
pub(crate) fn strangers_max() -> usize {
    usize::try_from(limit() / PER_STRANGER as u64).unwrap_or(usize::MAX).min(STRANGERS_MAX)
}

/// The limit of descriptors that allows links with this many nodes.
pub(crate) fn needed_for(strangers: usize) -> usize {
    strangers * PER_STRANGER
}

fn reserved() -> u64 {
    (limit() / 4).min(RESERVED_MAX)
}

fn limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

fn number(socket: &impl AsRawFd) -> u64 {
    u64::try_from(socket.as_raw_fd()).unwrap_or(0)
}

const PER_STRANGER: usize = 8;
// A log at its size limit has about twenty files. The rest is for connections in a large cluster.
const RESERVED_MAX: u64 = 256;
// Enough for messages between 500 members. More links would only use memory.
const STRANGERS_MAX: usize = 512;
