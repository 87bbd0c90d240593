//! Each run has its own namespaces. They have no way to a real network, and their processes and mounts end with it.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use crate::Result;

/// Prepares this program to run in new namespaces, and in the new `folder`.
pub fn this_program(folder: &Path) -> Result<Command> {
    if !cfg!(target_os = "linux") || !rustix::process::geteuid().is_root() {
        return Err("this program needs root on Linux, to mount the disks of its nodes".into());
    }
    fs::create_dir_all(folder)?;
    let mut command = Command::new("setpriv");
    command.args("--pdeathsig KILL unshare --net --pid --mount-proc --kill-child".split(' '));
    command.arg(env::current_exe()?).current_dir(folder);
    Ok(command)
}

/// A run mounts over `/run`, which must not be that of the machine.
pub fn check() -> Result<()> {
    if std::process::id() == 1 { Ok(()) } else { Err("--isolated needs its own namespaces: leave it out".into()) }
}
