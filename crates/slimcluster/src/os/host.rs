//! The name of the host, and questions about its files.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

pub(crate) fn name() -> Option<String> {
    let read = |path| fs::read_to_string(path).ok();
    read("/proc/sys/kernel/hostname")
        .or_else(|| read("/etc/hostname"))
        .or_else(|| std::env::var("HOSTNAME").ok())
        // macOS usually has none of these.
        .or_else(|| rustix::system::uname().nodename().to_str().ok().map(str::to_owned))
}

pub(crate) fn open_running_program() -> io::Result<File> {
    // This link still opens the running program after a deployment has replaced its file.
    File::open("/proc/self/exe").or_else(|_| File::open(std::env::current_exe()?))
}

/// A number that differs for another file that takes the place of this one.
pub(crate) fn file_id(path: &Path) -> io::Result<u64> {
    Ok(path.metadata()?.ino())
}
