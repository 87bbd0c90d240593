//! Lets the workspace compile on other systems than Linux. `isolation` refuses to start a run there.

use std::fs::File;
use std::io::{self, ErrorKind::Unsupported};
use std::os::fd::OwnedFd;

pub fn enter_network(_: &File) -> io::Result<()> {
    Err(Unsupported.into())
}

pub fn create_tun() -> io::Result<File> {
    Err(Unsupported.into())
}

pub fn hold_syncs() -> io::Result<OwnedFd> {
    Err(Unsupported.into())
}

pub fn next_sync(_: &OwnedFd) -> Option<u64> {
    unreachable!("no listener exists");
}

pub fn release_sync(_: &OwnedFd, _: u64) {
    unreachable!("no listener exists");
}
