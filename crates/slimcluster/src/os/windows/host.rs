//! The name of the host, and questions about its files.

use std::fs::File;
use std::io;
use std::path::Path;

use winapi_util::Handle;
use winapi_util::sysinfo::{ComputerNameKind, get_computer_name};

pub(crate) fn name() -> Option<String> {
    get_computer_name(ComputerNameKind::PhysicalDnsHostname).ok()?.into_string().ok()
}

pub(crate) fn open_running_program() -> io::Result<File> {
    File::open(std::env::current_exe()?)
}

/// A number that differs for another file that takes the place of this one.
pub(crate) fn file_id(path: &Path) -> io::Result<u64> {
    Ok(winapi_util::file::information(Handle::from_path_any(path)?)?.file_index())
}
