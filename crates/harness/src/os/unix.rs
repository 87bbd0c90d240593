//! Linux and macOS.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, ExitStatus};

use rustix::net::{AddressFamily, SocketType, bind, socket, sockopt};
pub use rustix::process::Signal;
use rustix::process::{Pid, Resource, Rlimit, getrlimit, kill_process, setrlimit};

/// The way in which [`Node::kill`](crate::Node::kill) ends a process.
pub const KILL: &str = "SIGKILL";
/// The way in which [`Node::terminate`](crate::Node::terminate) ends a process.
pub const TERMINATE: &str = "SIGTERM";

/// Sets the soft limit of file descriptors for this process and its later children, as far as the hard limit allows.
/// Returns the new limit, so that the test can scale its load.
///
/// # Panics
/// If the system refuses. macOS may refuse more than 10,240.
pub fn limit_descriptors(wanted: u64) -> u64 {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let limit = wanted.min(maximum.unwrap_or(u64::MAX));
    setrlimit(Resource::Nofile, Rlimit { current: Some(limit), maximum }).expect("a limit below the hard one");
    limit
}

/// Lets SIGPIPE end this process, as it ends a program in C.
///
/// # Panics
/// If the system refuses.
pub fn die_of_sigpipe() {
    let always = std::sync::Arc::new(true.into());
    signal_hook::flag::register_conditional_default(signal_hook::consts::SIGPIPE, always).expect("a signal handler");
}

/// A command for the shell that ends these processes, and deletes their data.
pub fn stop_command(ids: &[String], data: &Path) -> String {
    format!("kill {} && rm -r {}", ids.join(" "), data.display())
}

pub(crate) fn signal(child: &Child, signal: Signal) -> io::Result<()> {
    Ok(kill_process(Pid::from_child(child), signal)?)
}

pub(crate) fn terminate(child: &mut Child) -> io::Result<()> {
    signal(child, Signal::TERM)
}

pub(crate) fn has_terminated_well(status: ExitStatus) -> bool {
    status.success()
}

/// Fails if a server could not listen at this IPv4 address.
pub(crate) fn try_tcp(address: SocketAddr) -> io::Result<()> {
    // A socket that does not listen blocks nobody, even if a child process inherits it.
    let stream = socket(AddressFamily::INET, SocketType::STREAM, None)?;
    sockopt::set_socket_reuseaddr(&stream, true)?;
    Ok(bind(&stream, &address)?)
}
