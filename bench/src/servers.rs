//! The processes of another product, and the folder for data. `bench/vfs` includes this file, too.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use crate::cluster::Result;

/// The processes of another product and their files. Dropping this value ends the processes and removes the files.
pub struct Servers {
    pub folder: PathBuf,
    /// Keeps other users of this machine out.
    pub secret: String,
    /// The signal that ends a server at once, together with its own children.
    signal: &'static str,
    children: Vec<(Child, PathBuf)>,
}

impl Servers {
    pub fn new(signal: &'static str) -> Result<Servers> {
        let mut random = [0; 16];
        File::open("/dev/urandom")?.read_exact(&mut random)?;
        let secret = format!("{:032x}", u128::from_le_bytes(random));
        Ok(Servers { folder: empty_folder()?, secret, signal, children: Vec::new() })
    }

    #[allow(dead_code, reason = "only `bench/vfs` measures these servers in slices")]
    pub fn process_ids(&self) -> impl Iterator<Item = u32> {
        self.children.iter().map(|(child, _)| child.id())
    }

    pub fn start(&mut self, name: &str, command: &mut Command) -> Result<()> {
        let path = self.folder.join(format!("{name}.log"));
        let log = File::create(&path)?;
        command.current_dir(&self.folder).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.children.push((command.spawn().map_err(|error| format!("{name} does not start: {error}"))?, path));
        Ok(())
    }

    /// Tries again until `attempt` succeeds. Fails with the output of a server that has ended.
    pub async fn until<T>(&mut self, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
        let began = Instant::now();
        loop {
            for (child, log) in &mut self.children {
                if let Some(status) = child.try_wait()? {
                    eprintln!("{}", fs::read_to_string(log)?);
                    return Err(format!("the server with the output above has ended: {status}").into());
                }
            }
            match attempt().await {
                Err(_) if began.elapsed() < Duration::from_secs(120) => {}
                result => return result,
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        for (child, _) in self.children.iter_mut().rev() {
            // The id of a process that has ended may belong to another one by now.
            if matches!(child.try_wait(), Ok(None)) {
                let sent = Command::new("kill").args(["-s", self.signal, &child.id().to_string()]).status();
                if !sent.is_ok_and(|status| status.success()) {
                    drop(child.kill());
                }
                drop(child.wait());
            }
        }
        drop(fs::remove_dir_all(&self.folder));
    }
}

/// Writes a file that only its owner can read.
pub fn write_secret(path: &Path, secret: &str) -> Result<()> {
    use std::io::Write as _;
    use std::os::unix::fs::OpenOptionsExt as _;
    Ok(File::options().write(true).create_new(true).mode(0o400).open(path)?.write_all(secret.as_bytes())?)
}

/// A new folder for the data of one cluster. It is beside the program, because temporary folders are often in memory.
pub fn empty_folder() -> Result<PathBuf> {
    static FOLDERS: AtomicU32 = AtomicU32::new(0);
    let all = match std::env::var_os("BENCH_FOLDER") {
        Some(folder) => Path::new(&folder).join("bench-data"),
        None => std::env::current_exe()?.with_file_name("bench-data"),
    };
    let number = FOLDERS.fetch_add(1, Ordering::Relaxed);
    if number == 0 {
        // An interrupted run leaves its data behind.
        drop(fs::remove_dir_all(&all));
    }
    let folder = all.join(number.to_string());
    fs::create_dir_all(&folder)?;
    Ok(folder)
}
