//! The interface of the *catalog* for `slimcluster-vfs`: the replicated list of the databases that are created and
//! removed at run time. `core/src/machine/catalog.rs` has its rules.
//!
//! A *listable* machine is one that the catalog may list. All such machines of a node share a few threads.

use std::sync::Arc;
use std::time::{Duration, Instant};

use slimcluster_core::log::format::FORMAT_CATALOG;
use slimcluster_core::machine::disk::{Backlog, Backlogs, Listing, Orphans};
use slimcluster_core::machine::{CATALOG, CatalogCommand, CatalogMachine, CatalogReply};
use slimcluster_wal::MachineFiles;
use tokio::runtime::Handle;
use tokio::sync::futures::Notified;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::attach::{self, Listable, checked_files, name_in_use};
use super::{DiskStateMachine, OnDisk};
use crate::driver::Request;
use crate::replicated::{catalog_attachment, change_catalog};
use crate::{Cluster, ReadError, Refused, ReplicateError, SubmitError};

/// Nodes that start together announce the catalog within this time.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A machine on disk that the catalog may list.
pub trait ListableMachine: DiskStateMachine {
    /// Lets go of the files, which the node deletes next. The next call is `open`, or none.
    fn close_for_removal(&mut self);
}

/// The place of one listable machine on this node. Give it its machine with [`Slot::attach`].
#[derive(Clone)]
pub struct Slot {
    name: Arc<str>,
    backlog: Arc<Backlog>,
}

impl Slot {
    /// The slot of a machine that the program attaches by its name. The first use creates it, unless it exists.
    pub fn claim(cluster: &Cluster, name: &str) -> Result<Slot, ReplicateError> {
        checked_files(cluster, name)?;
        let backlogs = cluster.shared().disks().backlogs();
        let is_of_other_kind = backlogs.get(name).is_none() && cluster.shared().attached().contains_key(name);
        let backlog = if is_of_other_kind { None } else { backlogs.claim(name) };
        Ok(Slot { name: name.into(), backlog: backlog.ok_or_else(|| name_in_use(name))? })
    }

    /// The name of the machine.
    pub fn name(&self) -> &Arc<str> {
        &self.name
    }

    /// Whether the slot has its machine.
    pub fn is_attached(&self) -> bool {
        self.backlog.has_replica()
    }

    /// Whether this creation is removed. That is final.
    pub fn is_removed(&self) -> bool {
        self.backlog.listing() == Listing::Removed
    }

    /// The id of this creation, if the catalog lists the machine.
    pub fn id(&self) -> Option<u64> {
        if let Listing::Listed(id) = self.backlog.listing() { Some(id.0) } else { None }
    }

    /// Tells this machine from all others with its name, also in other clusters, if the catalog lists it.
    pub fn identity(&self) -> Option<u64> {
        self.backlog.identity()
    }

    /// Like `identity`, but `None` for a machine that is older than the catalog.
    pub fn creation(&self) -> Option<u64> {
        self.backlog.creation()
    }

    /// Like [`Cluster::replicate_on_disk`]. The machine fetches its images on `runtime`.
    pub fn attach<M: ListableMachine>(
        &self,
        cluster: &Cluster,
        machine: M,
        runtime: Handle,
    ) -> Result<OnDisk<M>, ReplicateError> {
        let listable = Listable { backlog: Arc::clone(&self.backlog), close_for_removal: M::close_for_removal };
        attach::attach(cluster, &self.name, machine, Some(listable), runtime)
    }
}

impl PartialEq for Slot {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.backlog, &other.backlog)
    }
}

/// Waits until a removed machine has deleted its files, or a machine has ended for another reason.
pub async fn ended<M: DiskStateMachine>(machine: &OnDisk<M>) {
    // The handle keeps the sender.
    let _ = machine.runner.availability.subscribe().wait_for(|availability| availability.has_ended).await;
}

/// The catalog on one node. It does not keep the node running.
#[derive(Clone)]
pub struct Catalog {
    cluster: Cluster,
}

impl Catalog {
    /// Announces that this node attaches each [arrival](Catalog::take_arrivals). Call it once. `engine` is that of `M`.
    pub fn attach<M: ListableMachine>(cluster: &Cluster, engine: &str) -> Result<Self, ReplicateError> {
        if !cluster.has_consensus() {
            return Err(ReplicateError::NoConsensus);
        }
        cluster.shared().late_attach().on_disks_searched();
        let request =
            Request::Register { name: CATALOG.to_owned(), machine: Box::new(CatalogMachine::new(M::VERSION, engine)) };
        cluster.shared().inbox().push(request).map_err(|_| ReplicateError::ShuttingDown)?;
        Ok(Catalog { cluster: cluster.unowned() })
    }

    /// Ends at the next change after this call.
    pub fn changed(&self) -> Notified<'_> {
        self.cluster.shared().disks().catalog_changed.notified()
    }

    /// The machines that the catalog has brought since the last call, and that may still need to be attached.
    pub fn take_arrivals(&self) -> Vec<Slot> {
        self.backlogs().take_arrivals().into_iter().map(|(name, backlog)| Slot { name, backlog }).collect()
    }

    /// A slot for a machine that the log had before the catalog came into force, unless it has one.
    pub fn add_stored(&self, name: &str) -> Option<Slot> {
        let is_of_other_kind = self.cluster.shared().attached().contains_key(name);
        let backlog = if is_of_other_kind { None } else { self.backlogs().add_stored(name) };
        Some(Slot { name: name.into(), backlog: backlog? })
    }

    /// The listed machine with this name, as far as this node has applied the log.
    pub fn find(&self, name: &str) -> Option<Slot> {
        Some(Slot { name: name.into(), backlog: self.backlogs().get(name)? }).filter(|slot| slot.id().is_some())
    }

    /// The sorted names of the listed machines, as far as this node has applied the log.
    pub fn names(&self) -> Vec<String> {
        let listed = self.backlogs().all().into_iter().filter(|(_, it)| matches!(it.listing(), Listing::Listed(_)));
        listed.map(|(name, _)| name.to_string()).collect()
    }

    /// Waits until this node has every change that any node had acknowledged before the call.
    pub async fn catch_up(&self) -> Result<(), ReadError> {
        catalog_attachment(&self.cluster).catch_up(false, self.cluster.shared().deadline()).await
    }

    /// Whether the catalog lists the machines, as far as this node has applied the log.
    pub fn is_in_force(&self) -> bool {
        self.backlogs().is_catalog_in_force()
    }

    /// The nodes that have not announced the catalog.
    pub fn nodes_without(&self) -> Vec<String> {
        let status = self.cluster.status();
        match status.machines.into_iter().find(|machine| machine.name == CATALOG) {
            Some(known) => known.nodes.into_iter().filter(|it| it.version.is_none()).map(|it| it.name).collect(),
            None => vec![self.cluster.node_name().to_owned()],
        }
    }

    /// Raises the log to format 10, which ends the way back to release 0.1.8.
    pub async fn bring_into_force(&self) -> Result<(), Refused> {
        let began = Instant::now();
        while !self.is_in_force() {
            catalog_attachment(&self.cluster).known_id().await?;
            let nodes = self.nodes_without();
            if nodes.is_empty() {
                self.cluster.use_format(FORMAT_CATALOG).await?;
            }
            if !self.is_in_force() {
                if began.elapsed() >= ANNOUNCED_WITHIN {
                    return Err(Refused::Unreadable { nodes });
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Fails if this node could not keep a machine with this name.
    pub fn check_name(&self, name: &str) -> Result<(), ReplicateError> {
        checked_files(&self.cluster, name).map(drop)
    }

    /// Changes the catalog. This node has applied the command when the call returns.
    pub async fn submit(&self, command: CatalogCommand) -> Result<CatalogReply, SubmitError> {
        change_catalog(&self.cluster, command).await
    }

    /// Finds the files of machines that were removed while this node was away, or just before a crash. Each becomes an
    /// arrival that deletes them. Call this after each change.
    pub fn search_orphans(&self) {
        if let Some(orphans) = self.backlogs().take_orphan_search() {
            let catalog = self.clone();
            spawn_blocking(move || catalog.search(&orphans));
        }
    }

    /// After a failure, the files stay until the next start.
    fn search(&self, orphans: &Orphans) {
        let Some(folder) = self.cluster.shared().disks().folder() else { return };
        for name in MachineFiles::labelled(folder).unwrap_or_default() {
            if self.backlogs().may_be_orphan(orphans, &name)
                && let Ok(files) = MachineFiles::new(folder, &name)
                && files.known_command().is_ok_and(|command| command.is_some_and(|it| it < orphans.before))
            {
                self.backlogs().on_orphan(orphans, &name);
            }
        }
    }

    fn backlogs(&self) -> &Backlogs {
        self.cluster.shared().disks().backlogs()
    }
}
