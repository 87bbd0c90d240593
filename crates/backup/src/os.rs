//! All that this crate asks of the operating system beyond the standard library.

use std::fs::{File, Metadata};
use std::io;
#[cfg(unix)]
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// The device and the inode of a folder.
pub(crate) type Identity = (u64, u64);

#[cfg(unix)]
pub(crate) fn identity(folder: &Path) -> io::Result<Identity> {
    folder.metadata().map(|found| (found.dev(), found.ino()))
}

#[cfg(windows)]
pub(crate) fn identity(folder: &Path) -> io::Result<Identity> {
    let found = winapi_util::file::information(winapi_util::Handle::from_path_any(folder)?)?;
    Ok((found.volume_serial_number(), found.file_index()))
}

/// The time of the last change, in seconds since 1970 and nanoseconds.
#[cfg(unix)]
pub(crate) fn modified(file: &Metadata) -> [i64; 2] {
    [file.mtime(), file.mtime_nsec()]
}

#[cfg(windows)]
pub(crate) fn modified(file: &Metadata) -> [i64; 2] {
    let time =
        file.modified().ok().and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok()).unwrap_or_default();
    [time.as_secs().cast_signed(), time.subsec_nanos().into()]
}

/// Evicts a file from the page cache. A verification must read the disk, and a backup must not evict the database.
pub(crate) fn drop_cache(_file: &File) {
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fadvise(_file, 0, None, rustix::fs::Advice::DontNeed);
}

/// Lowers the CPU priority of this thread and of those that it starts. Only Linux has priorities for threads.
///
/// A debug build keeps its priority, because it mostly runs in tests. Beside a dozen busy threads for each core, this
/// thread would get a hundredth of a core, and half a second of work would take a minute.
pub(crate) fn lower_priority() {
    #[cfg(target_os = "linux")]
    if !cfg!(debug_assertions) {
        // A sandbox may refuse this.
        let _ = rustix::process::nice(10);
    }
}

/// Blocks SIGPIPE on this thread and on those that it starts. The S3 client writes with `writev`, which raises that
/// signal if the server has gone. Linux sends it to the writing thread, where it then stays pending without effect.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "neither the standard library nor rustix changes the signal mask")]
pub(crate) fn block_sigpipe() {
    let mut signals = std::mem::MaybeUninit::uninit();
    // SAFETY: The first call initialises the set. The calls fail only for an invalid signal or action.
    unsafe {
        libc::sigemptyset(signals.as_mut_ptr());
        libc::sigaddset(signals.as_mut_ptr(), libc::SIGPIPE);
        libc::pthread_sigmask(libc::SIG_BLOCK, signals.as_ptr(), std::ptr::null_mut());
    }
}

/// On macOS, the sockets of the S3 client have `SO_NOSIGPIPE`. Windows has no such signal.
#[cfg(not(target_os = "linux"))]
pub(crate) fn block_sigpipe() {}
