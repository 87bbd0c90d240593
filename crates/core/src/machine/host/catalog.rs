//! The host's part in the [catalog](crate::machine::catalog): it applies the catalog's commands, passes those of the
//! listed machines to their backlogs, and keeps the backlogs of this node in step with the catalog.

use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use super::host::Host;
use super::replicated::Replicated;
use crate::machine::catalog::{CATALOG, Catalog, CatalogCommand, Change};
use crate::machine::disk::{Backlogs, Listing, queue_commands};
use crate::machine::encoding::codec::{CODEC_MESSAGE_PACK, Codec, MessagePack};
use crate::machine::encoding::reply::encode_reply;
use crate::machine::typed::to_apply::ToApply;
use crate::machine::typed::typed::MachineError;
use crate::{Index, MachineId, RunHeader};

/// The work for the commands of one run that belong to the catalog. It has the catalog meanwhile, because [`ToApply`]
/// borrows the rest of the replicated state.
pub(super) struct CatalogRun {
    pub catalog: Catalog,
    machine: MachineId,
    /// For the catalog's own commands, the names of the ordinary machines.
    ordinary: Vec<String>,
}

impl CatalogRun {
    /// Returns `None` for an ordinary machine. Otherwise also returns the machine whose announcements count.
    pub fn take(replicated: &mut Replicated, machine: MachineId) -> Option<(CatalogRun, MachineId)> {
        let (announced, ordinary) = match replicated.machines.get(&machine) {
            Some(info) if info.name == CATALOG => {
                (machine, replicated.machines.values().map(|info| info.name.clone()).collect())
            }
            Some(_) => return None,
            None => (replicated.catalog.get(machine).and(replicated.catalog.id)?, Vec::new()),
        };
        Some((CatalogRun { catalog: std::mem::take(&mut replicated.catalog), machine, ordinary }, announced))
    }

    /// `version` is that of this build.
    pub fn apply(&mut self, commands: &mut ToApply<'_>, disks: &Backlogs, version: u32) -> Result<(), MachineError> {
        let CatalogRun { catalog, machine, ordinary } = self;
        if let Some(name) = catalog.get(*machine).map(|listed| Arc::clone(&listed.name)) {
            // The backlogs may follow a later snapshot, in which the name is free or has another machine.
            let backlog = disks.get(&name).filter(|backlog| backlog.listing() == Listing::Listed(*machine));
            let on_command = |command| catalog.note_command(*machine, command);
            let queued = queue_commands(backlog.as_deref(), commands, version, on_command);
            if let Some(backlog) = backlog {
                disks.on_queued(backlog);
            }
            return queued;
        }
        commands.apply_each(|cx, command| {
            let failed = |done| move |error| MachineError::Codec { what: "command", done, error };
            let command: CatalogCommand = MessagePack.decode(command.bytes).map_err(failed("read"))?;
            let (reply, change) = catalog.apply(cx, command, ordinary);
            match change {
                Some(Change::Created(id, listed)) => disks.on_created(id, &listed)?,
                Some(Change::Removed(name, at)) => disks.on_removed(&name, at),
                None => {}
            }
            Ok((encode_reply(CODEC_MESSAGE_PACK, &reply).map_err(failed("answered"))?, None))
        })
    }
}

impl Host {
    /// The backlogs of all machines on disk, which the driver shares.
    pub fn backlogs(&self) -> &Arc<Backlogs> {
        &self.disks
    }

    /// Lets the catalog adopt the machines of its kind. Call this after each announcement.
    pub(super) fn adopt_machines(&mut self, header: &RunHeader, at: Index) -> Result<(), MachineError> {
        // The leader's clocks tell this entry from one with the same index in another cluster.
        let fields = [at.0, header.term.0, header.log_time.0, header.wall_time.0].map(u64::to_le_bytes);
        let adopted = self.replicated.adopt_machines(xxh3_64(fields.as_flattened()));
        for (id, listed) in &adopted {
            self.usage.remove(id);
            self.disks.on_adopted(*id, listed, at)?;
        }
        self.forget_listed_registrations();
        Ok(())
    }

    /// Makes the backlogs match the catalog of a snapshot. The host may not have restored it yet.
    pub(super) fn follow_catalog(&self, snapshot: &Replicated) -> Result<(), MachineError> {
        if snapshot.catalog.id.is_none() {
            return Ok(());
        }
        // An ordinary machine of this host may have been adopted and removed since.
        for (id, info) in self.replicated.machines.iter() {
            self.disks.note_id(&info.name, *id);
        }
        self.disks.follow_snapshot(snapshot)
    }

    /// Whether the catalog decides about this name, so that the node must not announce it.
    pub(super) fn is_left_to_catalog(&self, name: &str, is_listable: bool) -> bool {
        let Replicated { catalog, machines, .. } = &self.replicated;
        catalog.id.is_some() && is_listable && machines.values().all(|info| info.name != name)
    }

    /// A listed machine needs no registration, so the list of registered machines stays short.
    pub(super) fn forget_listed_registrations(&mut self) {
        if self.replicated.catalog.id.is_none() {
            return;
        }
        let mut registered = std::mem::take(&mut self.registered);
        registered.retain(|name, (machine, _)| {
            let is_left = self.is_left_to_catalog(name, machine.backlog().is_some_and(|it| it.is_listable()));
            if is_left {
                self.left_to_catalog.push(name.clone());
            }
            !is_left
        });
        self.registered = registered;
        // This comes last. From now on, a caller that finds its machine unlisted creates it.
        self.disks.on_catalog_in_force();
    }
}
