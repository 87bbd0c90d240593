//! Each node has a host of its own: a network namespace, a file system and a process.
//!
//! All packets between hosts and all syncs wait in a `delay` of this process. So `network` and `syncs` can slow down
//! any program while it runs, and the kernel needs neither netem nor dm-delay.

pub mod command;
mod delay;
mod disk;
mod firewall;
pub mod isolation;
#[allow(unsafe_code, reason = "rustix has no safe calls for TUN devices and seccomp")]
#[cfg_attr(not(target_os = "linux"), path = "other_kernel.rs")]
mod kernel;
pub mod network;
pub mod node;
pub mod syncs;
