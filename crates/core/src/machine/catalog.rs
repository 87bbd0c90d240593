//! The catalog: the replicated list of the databases that are created and removed at run time.
//!
//! An ordinary state machine needs an announcement of each node, so all nodes must run, and each announcement makes the
//! host look at all machines. A *listed* machine needs none. The nodes announce the machine [`CATALOG`] once, and that
//! announcement admits the commands of all listed machines.
//!
//! The catalog comes *into force* when the log has format 10, and all nodes have announced it. It then *adopts* the
//! ordinary machines of its kind, with their ids and their files. From then on, [`CatalogCommand`]s change it.
//!
//! Each creation has a new id, which its commands carry. So a late command never reaches a later machine of that name.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::disk::CODEC_DISK;
use super::{ApplyContext, Command, EncodedState, Machine, MachineError, ReadableCommands};
use crate::log::storage::Reply;
use crate::{LogId, MachineId};

/// The name under which a node announces that it attaches every listed machine.
pub const CATALOG: &str = "slimcluster/databases";

/// The head of a backup names each machine on disk, and must fit into 1 MiB.
pub const LISTED_MAX: usize = 20_000;

/// Keeps the number of a creation exact in JSON.
const SALT_BOUND: u64 = 1 << 52;

/// A command of the machine [`CATALOG`]. Its names are a stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CatalogCommand {
    Create {
        name: String,
    },
    /// Names the creation, so that a delayed command spares a later one.
    Remove {
        id: u64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CatalogReply {
    Done,
    /// The name is listed already, or the id is not listed.
    Needless,
    /// An ordinary state machine has the name.
    NameInUse,
    /// The catalog has [`LISTED_MAX`] machines.
    Full,
    NotInForce,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Catalog {
    /// The id of the machine [`CATALOG`], once the catalog is in force.
    pub id: Option<MachineId>,
    /// The last entry that has removed a machine. The files of a removed machine end before it.
    pub last_removal: LogId,
    by_id: BTreeMap<MachineId, Listed>,
    ids: BTreeMap<Arc<str>, MachineId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Listed {
    pub name: Arc<str>,
    /// The entry that has created the machine. An adopted one has the default.
    pub created: LogId,
    /// A random value that tells this machine from one with the same id in another cluster.
    pub salt: u64,
    pub last_command: Option<LogId>,
}

/// A change that the backlogs of a node must follow.
pub(super) enum Change {
    Created(MachineId, Listed),
    Removed(Arc<str>, LogId),
}

impl Catalog {
    pub fn get(&self, id: MachineId) -> Option<&Listed> {
        self.by_id.get(&id)
    }

    pub fn has_name(&self, name: &str) -> bool {
        self.ids.contains_key(name)
    }

    pub fn created_at(&self, name: &str) -> Option<LogId> {
        Some(self.get(*self.ids.get(name)?)?.created)
    }

    pub fn iter(&self) -> impl Iterator<Item = (MachineId, &Listed)> {
        self.by_id.iter().map(|(id, listed)| (*id, listed))
    }

    /// Returns false if the id or the name was listed before.
    pub fn insert(&mut self, id: MachineId, listed: Listed) -> bool {
        let is_new_name = self.ids.insert(Arc::clone(&listed.name), id).is_none();
        self.by_id.insert(id, listed).is_none() && is_new_name
    }

    pub fn note_command(&mut self, id: MachineId, command: LogId) {
        if let Some(listed) = self.by_id.get_mut(&id) {
            listed.last_command = Some(command);
        }
    }

    /// `ordinary` has the names of the other state machines.
    pub fn apply(
        &mut self,
        cx: &ApplyContext,
        command: CatalogCommand,
        ordinary: &[String],
    ) -> (CatalogReply, Option<Change>) {
        let at = LogId::new(cx.term, cx.index);
        match command {
            _ if self.id.is_none() => (CatalogReply::NotInForce, None),
            CatalogCommand::Create { name } if self.has_name(&name) => (CatalogReply::Needless, None),
            CatalogCommand::Create { name } if ordinary.contains(&name) => (CatalogReply::NameInUse, None),
            CatalogCommand::Create { .. } if self.by_id.len() >= LISTED_MAX => (CatalogReply::Full, None),
            CatalogCommand::Create { name } => {
                // The base keeps the ids unique, although a restore or a disaster recovery reuses log indices.
                let id = MachineId(cx.era.base + cx.index.0);
                let salt = cx.rng().below(SALT_BOUND);
                let listed = Listed { name: name.into(), created: at, salt, last_command: None };
                self.insert(id, listed.clone());
                (CatalogReply::Done, Some(Change::Created(id, listed)))
            }
            CatalogCommand::Remove { id } => match self.by_id.remove(&MachineId(id)) {
                Some(Listed { name, .. }) => {
                    self.ids.remove(&name);
                    self.last_removal = at;
                    (CatalogReply::Done, Some(Change::Removed(name, at)))
                }
                None => (CatalogReply::Needless, None),
            },
        }
    }
}

/// Register this under the name [`CATALOG`], and give each backlog from
/// [`Backlogs::take_arrivals`](super::disk::Backlogs::take_arrivals) a replica. The host applies its commands itself.
pub struct CatalogMachine(ReadableCommands);

impl CatalogMachine {
    /// `version` and `engine` are those of the listed machines.
    pub fn new(version: u32, engine: &str) -> Self {
        // Without variants, no node takes this machine for a database.
        let mut readable = ReadableCommands { version, variants: Vec::new(), codecs: vec![CODEC_DISK] };
        readable.set_engine(engine);
        CatalogMachine(readable)
    }
}

impl Machine for CatalogMachine {
    fn inline(&self) -> bool {
        true
    }

    fn readable(&self) -> ReadableCommands {
        self.0.clone()
    }

    fn apply(&self, _: &ApplyContext, _: Command<'_>) -> Result<Reply, MachineError> {
        Err(MachineError::AlreadyRegistered(CATALOG.to_owned()))
    }

    // The head of a snapshot has the catalog.
    fn write_state(&self, _: &mut dyn io::Write) -> Result<(), MachineError> {
        Ok(())
    }

    fn restore(&self, _: Option<&dyn EncodedState>) -> Result<(), MachineError> {
        Ok(())
    }
}
