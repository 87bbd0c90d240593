//! Temporary files and directories that are deleted even if a signal ends the program.
//!
//! They contain unencrypted data, and have hidden names, so an operator would not notice them. Their destructors do not
//! run after Ctrl-C or SIGTERM, so a thread catches these signals and deletes them.

use std::fs::{self, Permissions};
use std::io::{self, IsTerminal as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::task::Poll;

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use tempfile::{NamedTempFile, TempDir};
use tokio::signal::unix::{SignalKind, signal};

use super::folder_of;

/// All temporary paths that were created.
static PATHS: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());
/// How often the deletion is repeated, because another thread may add files to a folder meanwhile.
const ATTEMPTS: usize = 20;

pub(super) fn file_beside(file: &Path) -> io::Result<NamedTempFile> {
    create_registered(|| NamedTempFile::new_in(folder_of(file)))
}

pub(super) fn folder_beside(file: &Path) -> io::Result<TempDir> {
    create_registered(|| {
        tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir_in(folder_of(file))
    })
}

fn create_registered<T: AsRef<Path>>(create: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let mut paths = PATHS.lock().unwrap_or_else(PoisonError::into_inner);
    if paths.is_empty() {
        spawn_signal_thread()?;
    }
    create().inspect(|new| paths.push(new.as_ref().to_owned()))
}

fn spawn_signal_thread() -> io::Result<()> {
    // A handler for SIGHUP would undo `nohup`, which also takes the terminal away.
    let numbers = if io::stderr().is_terminal() { &[SIGINT, SIGTERM, SIGHUP][..] } else { &[SIGINT, SIGTERM] };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let mut signals = Vec::new();
    for number in numbers {
        let _entered = runtime.enter();
        signals.push((*number, signal(SignalKind::from_raw(*number))?));
    }
    let first = std::future::poll_fn(move |cx| {
        let mut polled = signals.iter_mut().map(|(number, signal)| signal.poll_recv(cx).map(|_| *number));
        polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
    });
    std::thread::Builder::new().spawn(move || clean_up_and_exit(runtime.block_on(first))).map(drop)
}

/// Deletes the temporary paths, and then lets the signal end the process as usual.
fn clean_up_and_exit(signal: i32) {
    // Keep the lock until the process ends, so that no further file is created.
    let paths = PATHS.lock().unwrap_or_else(PoisonError::into_inner);
    for path in (0..ATTEMPTS).flat_map(|_| paths.iter()) {
        let _ = fs::remove_file(path).or_else(|_| fs::remove_dir_all(path));
    }
    let _ = signal_hook::low_level::emulate_default_handler(signal);
}
