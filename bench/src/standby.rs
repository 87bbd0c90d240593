//! Starts PostgreSQL with two standbys, of which any one must confirm a commit. Like three nodes, it then survives the
//! loss of one host. `bench/vfs` includes this file, too.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cluster::Result;
use crate::hosts;
use crate::servers::{Servers, write_secret};

/// The defaults `fsync = on` and `synchronous_commit = on` stay: a commit waits for the disks of two servers.
const SETTINGS: &str = "
listen_addresses = '127.0.0.1'
unix_socket_directories = ''
shared_buffers = 2GB
max_wal_size = 4GB
jit = off
synchronous_standby_names = 'ANY 1 (*)'
wal_keep_size = 4GB
";

/// The folder with the programs of the newest installed version.
pub fn programs() -> Result<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let folders = versions.map(|version| version.path().join("bin")).filter(|bin| bin.join("postgres").exists());
    Ok(folders.max().ok_or("PostgreSQL is not installed (Debian's package is called postgresql)")?)
}

/// `settings` are further lines of `postgresql.conf`. The user is `bench`, with the servers' secret as its password.
pub async fn start([port, standby_ports @ ..]: [u16; 3], settings: &str) -> Result<Servers> {
    // SIGQUIT is the immediate shutdown of PostgreSQL.
    let mut servers = Servers::new("QUIT")?;
    let (programs, folder, secret) = (programs()?, servers.folder.clone(), servers.secret.clone());
    write_secret(&folder.join("password"), &secret)?;
    let user = other_user(&folder)?;
    if let Some((user, group)) = user {
        chown(&folder, Some(user), Some(group))?;
        chown(folder.join("password"), Some(user), Some(group))?;
    }
    let program_on = |host, name: &str, arguments: &str| {
        let mut command = hosts::command(host, &programs.join(name), user);
        command.args(arguments.split(' ')).current_dir(&folder).env_clear().env("PGPASSWORD", &secret);
        command
    };
    let program = |name: &str, arguments: &str| program_on(0, name, arguments);
    let address = hosts::address(0);
    let expect_row = |sql: &str| -> Result<()> {
        let mut psql = program("psql", &format!("-X -A -t -h {address} -p {port} -U bench -d postgres -c"));
        psql.arg(sql);
        if run(psql)?.is_empty() { Err(format!("PostgreSQL has no row for {sql}").into()) } else { Ok(()) }
    };

    run(program("initdb", "-D primary -U bench --auth scram-sha-256 --pwfile password"))?;
    fs::write(folder.join("primary/postgresql.conf"), [SETTINGS, settings].concat())?;
    fs::write(folder.join("primary/pg_hba.conf"), "host all,replication all samenet scram-sha-256\n")?;
    let primary = format!("-D primary -h {address} -p {port}");
    servers.start("primary", &mut program("postgres", &primary))?;
    servers.until(async || expect_row("SELECT 1")).await?;
    for (host, standby_port) in (1..).zip(standby_ports) {
        let name = format!("standby-{host}");
        run(program("pg_basebackup", &format!("-D {name} -h {address} -p {port} -U bench -R -c fast")))?;
        servers.start(&name, &mut program_on(host, "postgres", &format!("-D {name} -p {standby_port}")))?;
    }
    let both = "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'quorum' AND state = 'streaming' OFFSET 1";
    servers.until(async || expect_row(both)).await?;
    Ok(servers)
}

/// PostgreSQL refuses to run as root. Returns the ids of the user `postgres` if root has made `folder`.
fn other_user(folder: &Path) -> Result<Option<(u32, u32)>> {
    if fs::metadata(folder)?.uid() != 0 {
        return Ok(None);
    }
    let id = |option| -> Result<u32> {
        Ok(String::from_utf8(Command::new("id").args([option, "postgres"]).output()?.stdout)?.trim().parse()?)
    };
    Ok(Some((id("-u")?, id("-g")?)))
}

fn run(mut command: Command) -> Result<Vec<u8>> {
    let failure = match command.output() {
        Ok(output) if output.status.success() => return Ok(output.stdout),
        Ok(output) => String::from_utf8_lossy(&output.stderr).into_owned(),
        Err(error) => error.to_string(),
    };
    let program = command.get_program().display();
    Err(format!("{program} failed: {failure}. Under root, the user postgres needs access to the benchmark's folder")
        .into())
}
