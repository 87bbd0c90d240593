//! Describes a database, and attaches it to a node.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::fmt;

use slimcluster::{Cluster, ReplicateError};

use crate::engine::{Handler, Machine};
use crate::migrations::Migrations;
use crate::{Command, Database, Result};

/// The migrations and the commands of one build. [`Database::builder`] creates it.
#[must_use]
pub struct DatabaseBuilder {
    name: String,
    migrations: BTreeMap<u32, String>,
    handlers: BTreeMap<&'static str, Handler>,
    /// The first mistake in the description.
    mistake: Option<String>,
}

impl Database {
    /// Describes a database. All nodes that use the same name share it. A name has 1 to 40 of the characters `a-z`,
    /// `0-9`, `-` and `_`.
    pub fn builder(name: impl Into<String>) -> DatabaseBuilder {
        DatabaseBuilder { name: name.into(), migrations: BTreeMap::new(), handlers: BTreeMap::new(), mistake: None }
    }
}

impl DatabaseBuilder {
    /// Adds a migration: one or more statements that run once, as one transaction, in the order of their numbers.
    ///
    /// A migration runs when the last node has a build with it. Never change one that has run; add another one.
    pub fn migration(mut self, number: u32, sql: impl Into<String>) -> Self {
        if self.migrations.insert(number, sql.into()).is_some() {
            self.mistake.get_or_insert(format!("two migrations have the number {number}: give each its own"));
        }
        self
    }

    pub(crate) fn numbered(self, number: u64, sql: String) -> Self {
        match u32::try_from(number) {
            Ok(number) => self.migration(number, sql),
            Err(_) => self.refuse(format!("the migration {number} has a number above {}: use a smaller one", u32::MAX)),
        }
    }

    pub(crate) fn refuse(mut self, mistake: String) -> Self {
        self.mistake.get_or_insert(mistake);
        self
    }

    /// Lets this build send and apply the command `C`.
    pub fn command<C: Command>(mut self) -> Self {
        if self.handlers.insert(C::NAME, Handler::of::<C>()).is_some_and(|other| other.type_id != TypeId::of::<C>()) {
            self.mistake.get_or_insert(format!("two commands have the NAME {:?}: give each its own", C::NAME));
        }
        if !(1..=999).contains(&C::VERSION) {
            self.mistake.get_or_insert(format!("the command {:?} has VERSION {}: use 1 to 999", C::NAME, C::VERSION));
        }
        self
    }

    /// Attaches the database. Do that soon after the start of the node.
    ///
    /// Returns immediately. The migrations run in the background, and the first calls wait for them.
    ///
    /// # Errors
    /// The name is invalid or in use, two migrations or commands are alike, or the node has no consensus.
    pub async fn attach(self, cluster: &Cluster) -> Result<Database> {
        let DatabaseBuilder { name, migrations, handlers, mistake } = self;
        if let Some(reason) = mistake {
            return Err(ReplicateError::OnDisk { name, reason }.into());
        }
        let commands = handlers.values().map(|handler| handler.type_id).collect();
        let machine =
            cluster.replicate_on_disk(name, Machine::new(handlers, migrations.keys().copied().collect())).await?;
        let migrations = Migrations::start(machine.unowned(), migrations);
        Ok(Database { machine, migrations, commands, is_local: false, patience: None })
    }
}

impl fmt::Debug for DatabaseBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("DatabaseBuilder");
        fields.field("name", &self.name).field("migrations", &self.migrations.keys());
        fields.field("commands", &self.handlers.keys()).finish()
    }
}
