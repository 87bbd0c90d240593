//! The hosts that `torture zones` provides, from number 0 on. Without it, all are this machine.
//! `bench/vfs` includes this file, too.

use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

pub fn address(host: u16) -> Ipv4Addr {
    let given = std::env::var(format!("BENCH_HOST_{host}")).ok();
    given.and_then(|address| address.parse().ok()).unwrap_or(Ipv4Addr::LOCALHOST)
}

/// The cluster key. The nodes listen only on loopback, or in namespaces without a way out.
pub const KEY: &str = "bebebebebebebebebebebebebebebebebebebebebebebebebebebebebebebebe";
/// Clusters that run at the same time differ in this variable.
pub const SLOT: &str = "BENCH_SLOT";
pub const PORTS_PER_SLOT: u16 = 100;

/// The port of the cluster that this process belongs to, given that of the first cluster.
pub fn port(first: u16) -> u16 {
    static SLOT_OF_PROCESS: LazyLock<u16> =
        LazyLock::new(|| std::env::var(SLOT).ok().and_then(|slot| slot.parse().ok()).unwrap_or(0));
    first + PORTS_PER_SLOT * *SLOT_OF_PROCESS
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
