//! The calls of operators. They need no node, and change no backup.

use std::io::Write;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use futures_util::future::try_join_all;
use slimcluster::storage::StagedRestore;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::error::{BackupError, Result};
use crate::repository::{Catalog, Contents, Manifest, Repository, Silence, StoredBackup};
use crate::{Backups, restoring, thread};

const ANSWERS_WITHIN: Duration = Duration::from_secs(2);

/// The choices of one [`Backups::restore`].
#[derive(Clone, Debug)]
#[must_use]
#[non_exhaustive]
pub struct Restore {
    directory: PathBuf,
    name: Option<String>,
    is_forced: bool,
}

impl Restore {
    /// Restores the newest backup into this data directory.
    pub fn to(directory: impl Into<PathBuf>) -> Self {
        Restore { directory: directory.into(), name: None, is_forced: false }
    }

    /// Takes the backup with this name or number instead.
    pub fn name(self, name: impl Into<String>) -> Self {
        Restore { name: Some(name.into()), ..self }
    }

    /// Does not check that the cluster is gone. **Each node of it that the restored one reaches will stop.** So try a
    /// backup only with another network or another cluster key.
    pub fn force(self) -> Self {
        Restore { is_forced: true, ..self }
    }
}

impl Backups {
    /// Lists the backups, the oldest first. This finds missing and cut parts, but does not read them.
    ///
    /// # Errors
    /// [`BackupError::Place`].
    pub async fn list(&self) -> Result<Vec<StoredBackup>> {
        let repository = self.open()?;
        thread::run(async move || Ok(Catalog::read(&repository).await?.into_list())).await
    }

    /// Reads the backup with this name or number, or the newest one. It checks every byte, and writes the file for
    /// `slimcluster restore` and `extract`, unencrypted. Give [`std::io::sink`] to verify only.
    ///
    /// # Errors
    /// Any [`BackupError`]. `out` may have a part of the file.
    pub async fn read(&self, name: Option<&str>, mut out: impl Write + Send + 'static) -> Result<Contents> {
        let repository = self.open()?;
        let name = name.map(str::to_owned);
        let unwritten = |error| BackupError::Local(format!("the backup cannot be written: {error}"));
        thread::run(async move || {
            let manifest = repository.find(name.as_deref()).await?;
            let mut chunks = pin!(repository.download(&manifest));
            while let Some(chunk) = chunks.try_next().await? {
                out.write_all(&chunk).map_err(unwritten)?;
            }
            out.flush().map_err(unwritten)?;
            Ok(manifest.contents())
        })
        .await
    }

    /// Creates the data directory of one node. The other nodes then join it with empty directories.
    ///
    /// If the cluster has written a heartbeat in the last ten minutes, the call first waits up to a minute for another.
    ///
    /// # Errors
    /// [`BackupError::Refused`] if the directory has data or the cluster may live, or like [`Backups::read`].
    pub async fn restore(&self, Restore { directory, name, is_forced }: Restore) -> Result<Contents> {
        let repository = self.open()?;
        thread::run(async move || {
            let manifest = repository.find(name.as_deref()).await?;
            if !StagedRestore::is_blank(&directory).map_err(BackupError::local)? {
                let remedy = "move it aside, or name an empty directory";
                return Err(BackupError::Refused(format!("{} holds data of a node: {remedy}", directory.display())));
            }
            let silence = if is_forced { None } else { Some(confirm_loss(&repository, &manifest).await?) };
            let staged = restoring::stage(&repository, &manifest, &directory, &manifest.origin.node).await?;
            if let Some(silence) = silence {
                silence.check(&repository).await?;
            }
            staged.commit().map_err(BackupError::local)?;
            Ok(manifest.contents())
        })
        .await
    }
}

/// Nodes with expired credentials write no heartbeat, so this also tries their last known ports.
async fn confirm_loss(repository: &Repository, chosen: &Manifest) -> Result<Silence> {
    let newest = repository.find(None).await;
    let is_closed = async |address: &String| match timeout(ANSWERS_WITHIN, TcpStream::connect(address)).await {
        Ok(Ok(_)) => Err(BackupError::Refused(format!(
            "the cluster lives: its address {address} answers. Stop all nodes, or give --force if they have no data"
        ))),
        _ => Ok(()),
    };
    try_join_all(newest.as_ref().unwrap_or(chosen).origin.addresses.iter().map(is_closed)).await?;
    Silence::confirm(repository).await
}
