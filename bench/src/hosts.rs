//! The hosts that `torture zones` provides, from number 0 on. Without it, all are this machine.
//! `bench/vfs` includes this file, too.

use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

pub fn address(host: u16) -> Ipv4Addr {
    let given = std::env::var(format!("BENCH_HOST_{host}")).ok();
    given.and_then(|address| address.parse().ok()).unwrap_or(Ipv4Addr::LOCALHOST)
}

/// `user` has the ids of another user and group.
pub fn command(host: u16, program: &Path, user: Option<(u32, u32)>) -> Command {
    if address(host).is_loopback() {
        let mut command = Command::new(program);
        user.map(|(user, group)| command.uid(user).gid(group));
        return command;
    }
    let mut command = Command::new("nsenter");
    user.map(|(user, group)| command.args([format!("--setuid={user}"), format!("--setgid={group}")]));
    command.arg(format!("--net=/run/netns/n{host}")).arg(program);
    command
}
