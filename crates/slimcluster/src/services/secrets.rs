//! `Cluster::secret`: random secrets that are equal on all nodes, for example to sign cookies. They are stored in the
//! built-in state machine.

use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};

use bytes::Bytes;
use rand::TryRng as _;
use rand::rngs::SysRng;
use slimcluster_core::coordination::{Command, Coordination, Hidden, Reply, SECRETS_MAX};
use slimcluster_core::log::format::FORMAT_SECRETS;

use crate::discovery::BoxFuture;
use crate::error::{ReadError, Refused, SubmitError};
use crate::log;
use crate::{Cluster, Result};

/// Enough for the keys of the crate `cookie`, which axum, actix-web and Rocket use.
const SECRET_BYTES: usize = 64;
const NAME_BYTES_MAX: usize = 256;
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// A node that has just started looks like an older one until it has announced its build.
const OLDER_NODES_WAIT: Duration = Duration::from_secs(10);

/// 64 random bytes from [`Cluster::secret`]. `Debug` does not show them.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Secret(Hidden);

impl Secret {
    /// The 64 bytes. For a shorter key, take the first ones.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0.0
    }
}

/// # Secrets
impl Cluster {
    /// Returns the secret of this name, which is equal on all nodes. Use it to sign cookies and session tokens, so that
    /// a login holds on every node. The first call in the cluster creates it. To replace a secret, take a new name.
    ///
    /// ```
    /// # use slimcluster::prelude::*;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), slimcluster::BoxError> {
    /// # let test = slimcluster::testing::TestCluster::start(1, |_| async { Ok(()) }).await?;
    /// # let cluster = test.node(0).clone();
    /// let secret = cluster.secret("cookies").await?;
    /// assert_eq!(secret.as_bytes(), cluster.secret("cookies").await?.as_bytes());
    /// assert_ne!(secret.as_bytes(), cluster.secret("sessions").await?.as_bytes());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A secret survives restarts, a change of the cluster's key, and a restore. Only the data directories and the
    /// backups contain it.
    ///
    /// The call waits for a majority without a limit. Attach all databases, queues and state machines before it.
    ///
    /// # Errors
    /// [`Refused::Unreadable`] names the nodes of an older release. [`Error::Io`](crate::Error::Io) says that the name
    /// does not have 1 to 256 bytes, or that the cluster has 1,024 secrets. Or the node has no consensus, or stops.
    ///
    /// # Cancel safety
    /// The secret may still be created after the future is dropped. The next call returns it.
    pub async fn secret(&self, name: &str) -> Result<Secret> {
        self.secret_boxed(name).await
    }

    fn secret_boxed<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Secret>> {
        Box::pin(async move {
            if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
                let text = format!("the name of a secret has {} bytes: give it 1 to {NAME_BYTES_MAX}", name.len());
                return Err(io::Error::new(ErrorKind::InvalidInput, text).into());
            }
            let state = self.coordination()?;
            let find = |state: &Coordination| state.secret(name).cloned();
            let mut refused_since = None;
            loop {
                // A secret never changes, so a local read suffices if it finds one. Only a linearizable read proves its
                // absence.
                let found = match state.read_applied(find)? {
                    None => state.read(find).await,
                    found => Ok(found),
                };
                let created = match found {
                    Ok(Some(value)) => return Ok(Secret(value)),
                    // First raise the cluster's data format to the one with secrets. A node of an older release
                    // prevents that.
                    Ok(None) => match self.use_format(FORMAT_SECRETS).await {
                        Ok(()) => state.submit(Command::KeepSecret { name: name.to_owned(), value: random()? }).await,
                        Err(refused) => Err(SubmitError::NotCommitted(refused)),
                    },
                    // These errors are temporary. `Busy` leads to the retry below.
                    Err(ReadError::NoLeader { .. } | ReadError::Behind | ReadError::Overloaded) => Ok(Reply::Busy),
                    Err(error) => return Err(error.into()),
                };
                match created {
                    Ok(Reply::Full) => {
                        let text = format!(
                            "{name:?} is refused: a cluster has at most {SECRETS_MAX} secrets; derive keys from one"
                        );
                        return Err(io::Error::new(ErrorKind::QuotaExceeded, text).into());
                    }
                    Err(error) if !is_temporary(&error, &mut refused_since) => {
                        if let SubmitError::NotCommitted(Refused::Unreadable { .. }) = error {
                            let remedy = "upgrade or remove all older nodes first, and then deploy the call";
                            log!(ERROR, node = self.node_name(), "the secret {name:?} needs release 0.1.5: {remedy}");
                        }
                        return Err(error.into());
                    }
                    // Also after a success, read again: another node may have created the secret first.
                    _ => tokio::time::sleep(RETRY_PAUSE).await,
                }
            }
        })
    }
}

/// Whether the error is temporary. A refusal because of older nodes counts as temporary for `OLDER_NODES_WAIT`.
fn is_temporary(error: &SubmitError, refused_since: &mut Option<Instant>) -> bool {
    match error {
        SubmitError::NotCommitted(Refused::Unreadable { .. }) => {
            refused_since.get_or_insert_with(Instant::now).elapsed() < OLDER_NODES_WAIT
        }
        SubmitError::NotCommitted(Refused::NoLeader { .. } | Refused::Overloaded) | SubmitError::Unknown { .. } => true,
        _ => false,
    }
}

fn random() -> io::Result<Hidden> {
    let mut bytes = vec![0; SECRET_BYTES];
    SysRng.try_fill_bytes(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(Hidden(Bytes::from(bytes)))
}
