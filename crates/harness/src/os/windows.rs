//! Windows, which has no signals and no limit for descriptors.
//!
//! Ctrl-Break could stop a node gracefully, but only one in a process group of its own. Such a node would outlive a
//! demo that gets Ctrl-C. So a node is always ended by force.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Child, ExitStatus};

/// The way in which [`Node::kill`](crate::Node::kill) ends a process.
pub const KILL: &str = "TerminateProcess";
/// The way in which [`Node::terminate`](crate::Node::terminate) ends a process.
pub const TERMINATE: &str = KILL;

#[derive(Clone, Copy, Debug)]
pub enum Signal {}

pub fn limit_descriptors(wanted: u64) -> u64 {
    wanted
}

pub fn die_of_sigpipe() {}

/// A command for PowerShell that ends these processes, and deletes their data.
pub fn stop_command(ids: &[String], data: &Path) -> String {
    format!("Stop-Process -Id {} -PassThru | Wait-Process; rm -r '{}'", ids.join(","), data.display())
}

pub(crate) fn signal(_: &Child, signal: Signal) -> io::Result<()> {
    match signal {}
}

pub(crate) fn terminate(child: &mut Child) -> io::Result<()> {
    child.kill()
}

/// `Child::kill` sets this code.
pub(crate) fn has_terminated_well(status: ExitStatus) -> bool {
    status.code() == Some(1)
}

/// Fails if a server could not listen at this address.
pub(crate) fn try_tcp(address: SocketAddr) -> io::Result<()> {
    TcpListener::bind(address).map(drop)
}
