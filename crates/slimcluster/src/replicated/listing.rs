//! The id of a machine that the *catalog* may list, and the commands that change the catalog.
//!
//! The catalog is the replicated list of the databases that are created and removed at run time. Until it is in force,
//! such a machine gets its id from an announcement, like any other. See `core/src/machine/catalog.rs`.

use std::sync::Arc;
use std::time::Instant;

use slimcluster_core::MachineId;
use slimcluster_core::io::{self, CommandKind, Outcome};
use slimcluster_core::machine::disk::{CODEC_DISK, Listing};
use slimcluster_core::machine::{CATALOG, CatalogCommand, CatalogReply, decode_reply};

use super::attachment::{read_index, wait_applied};
use super::{Attachment, Retries};
use crate::base::boxed::SyncBoxFuture;
use crate::base::time::until;
use crate::driver::{DiskRunner, StopPhase};
use crate::error::{ReadError, Refused, SubmitError};
use crate::{Cluster, Codec as _, MessagePack};

impl Attachment {
    /// Waits until the log has this machine. If the program has attached it by its name, this creates it.
    pub(super) async fn listed_id(&self, runner: &DiskRunner, deadline: Instant) -> Result<MachineId, io::Refused> {
        let shared = self.cluster.shared();
        let backlogs = shared.disks().backlogs();
        // A node that still replays its log may list a machine with this name that was removed long ago.
        if !backlogs.has_caught_up() {
            let index = read_index(shared, false, deadline).await?;
            wait_applied(shared, index, deadline).await.map_err(|error| match error {
                ReadError::ShuttingDown => io::Refused::ShuttingDown,
                ReadError::Failed { .. } => io::Refused::Failed,
                _ => io::Refused::NoLeader,
            })?;
            backlogs.on_caught_up();
        }
        let mut machines = shared.watch_machines();
        let mut applied = shared.watch_applied();
        let mut has_asked = false;
        loop {
            let catalog_changed = shared.disks().catalog_changed.notified();
            let announced = machines.borrow_and_update().get(&*self.name).copied();
            match (runner.backlog.listing(), announced) {
                (Listing::Removed, _) => return Err(io::Refused::Failed),
                (Listing::Listed(id), _) | (_, Some(id)) => return Ok(id),
                _ => {}
            }
            if backlogs.is_catalog_in_force() && runner.backlog.is_claimed() && !has_asked {
                let create = CatalogCommand::Create { name: self.name.to_string() };
                has_asked = matches!(until(deadline, change_catalog(&self.cluster, create)).await, Some(Ok(_)));
                if has_asked {
                    continue;
                }
            }
            // Fail early, with the right reason, if this node cannot serve requests.
            read_index(shared, false, deadline).await?;
            let changed = async {
                tokio::select! {
                    () = catalog_changed => Ok(()),
                    changed = machines.changed() => changed.or(Err(io::Refused::ShuttingDown)),
                    Ok(_) = applied.wait_for(|applied| applied.halted.is_some()) => Err(io::Refused::Failed),
                    () = shared.stop().reached(StopPhase::Ended) => Err(io::Refused::ShuttingDown),
                }
            };
            until(deadline, changed).await.unwrap_or(Err(io::Refused::NoLeader))?;
        }
    }
}

/// The handle of the catalog's own machine.
pub(crate) fn catalog_attachment(cluster: &Cluster) -> Attachment {
    Attachment::new(cluster.clone(), CATALOG, Arc::default(), Arc::default())
}

/// Submits a command, and repeats it across an election. This node has applied it when the call returns.
pub(crate) fn change_catalog(
    cluster: &Cluster,
    command: CatalogCommand,
) -> SyncBoxFuture<'_, Result<CatalogReply, SubmitError>> {
    Box::pin(async move {
        let catalog = catalog_attachment(cluster);
        let retries = Retries::new(cluster.shared().settings().request_timeout.now());
        // The lowest version is one that every build reads.
        let kind = CommandKind { machine: retries.known_id(&catalog).await?, codec: CODEC_DISK, version: 1 };
        let bytes: Vec<u8> = MessagePack.encode(&command).map_err(|error| Refused::Codec(error.to_string()))?.into();
        let reply_of = |outcome: Outcome| {
            decode_reply(&catalog.committed(outcome)?.2).map_err(|error| SubmitError::Reply(error.to_string()))
        };
        let attempt = || async {
            let outcome = catalog.send(kind, &mut bytes.clone())?;
            reply_of(outcome.await.or(Err(SubmitError::NodeStopped))?)
        };
        let (catalog, reply_of) = (&catalog, &reply_of);
        retries.submit(catalog, attempt, |id| async move { reply_of(catalog.resubmit(id).await?) }).await
    })
}
