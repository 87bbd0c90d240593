//! [`DatabaseBuilder`]: collects the migrations, commands and events of a database, and attaches the database to a
//! node.

use std::any::TypeId;
use std::fmt;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use slimcluster::discovery::BoxFuture;
use slimcluster::internal::event_name;
use slimcluster::{Cluster, ReplicateError, StateEvent};

use crate::build::{Build, Handler, SKIP_VARIABLE, skipped_entries};
use crate::engine::Engine;
use crate::legacy::start_conversion;
use crate::migrations::Migrations;
use crate::writer::CallOptions;
use crate::{Command, Database, Result, events, health, shell};

/// The migrations and the commands of one build. [`Database::builder`] creates it.
#[must_use]
pub struct DatabaseBuilder {
    name: String,
    build: Build,
    /// The first error in the builder's calls. `attach` reports it.
    first_error: Option<String>,
}

impl Database {
    /// Describes a database. All nodes that use the same name share it. A name has 1 to 40 of the characters `a-z`,
    /// `0-9`, `-` and `_`.
    pub fn builder(name: impl Into<String>) -> DatabaseBuilder {
        DatabaseBuilder { name: name.into(), build: Build::default(), first_error: None }
    }
}

impl DatabaseBuilder {
    /// Adds a migration: one or more statements that run once, as one transaction, in the order of their numbers.
    ///
    /// A migration runs when the last node has a build with it, and the table `_slimcluster_migrations` records it.
    /// Never change one that has run; add another one.
    ///
    /// * Migrations run in the background after `attach`. The first queries and writes wait up to 5 s for them (or the
    ///   node's `request_timeout`, if longer), and then fail with `Error::Unavailable`.
    /// * If a migration fails, or was edited after it had run, the database keeps working with its existing schema. The
    ///   node shows the health problem `migration_failed`, and [`Database::migrated`] returns the error. Changing a
    ///   comment counts as an edit, but changing white space does not.
    /// * A new migration needs a higher number than all applied migrations, unless its number is a date or timestamp
    ///   (19700101 or higher), because git branches can deliver those in any order.
    /// * A migration can use `PRAGMA foreign_keys = OFF` to rebuild a table. All foreign keys are then checked at its
    ///   end.
    /// * `BEGIN`, `COMMIT` and tuning pragmas such as `journal_mode` are ignored in a migration.
    /// * A slow migration delays only the writes to its database, and the first calls to that database on a starting
    ///   node.
    pub fn migration(self, number: u32, sql: impl Into<String>) -> Self {
        self.add_migration(number.into(), sql.into())
    }

    /// Lets this build run the command `C`.
    pub fn command<C: Command>(mut self) -> Self {
        if !(1..=999).contains(&C::VERSION) {
            return self.with_error(format!("the command {:?} has VERSION {}: use 1 to 999", C::NAME, C::VERSION));
        }
        match self.build.commands.insert(C::NAME, Handler::of::<C>()) {
            Some(other) if other.type_id != TypeId::of::<C>() => {
                self.with_error(format!("two commands have the NAME {:?}: give each its own", C::NAME))
            }
            _ => self,
        }
    }

    /// Lets the [events](crate::Transaction::emit) of the type `E` travel to the other nodes as data. The name of the
    /// type identifies them, without its module.
    ///
    /// Without this call, every node runs the command's `apply` again to recreate such an event. That run executes no
    /// SQL, but gets the recorded results of the original statements, so the code must be deterministic.
    ///
    /// A subscriber gets `EventError::Missed` if a recreated event differs from the original, if its build cannot
    /// decode the event, or if the command's events exceed the size limit in `docs/reference/limits.md`.
    pub fn event<E: StateEvent + DeserializeOwned>(mut self) -> Self {
        match self.build.events.insert(event_name::<E>(), (TypeId::of::<E>(), events::decode::<E>)) {
            Some((other, _)) if other != TypeId::of::<E>() => {
                self.with_error(format!("two types of events have the name {}: rename one", event_name::<E>()))
            }
            _ => self,
        }
    }

    /// Attaches the database. Do that soon after the start of the node.
    ///
    /// Returns immediately. The migrations run in the background, and the first calls wait for them.
    ///
    /// # Errors
    /// The name is invalid or in use, two migrations or commands are alike, or the node has no consensus.
    pub async fn attach(self, cluster: &Cluster) -> Result<Database> {
        self.attach_boxed(cluster).await
    }

    fn attach_boxed(self, cluster: &Cluster) -> BoxFuture<'_, Result<Database>> {
        Box::pin(async move {
            let DatabaseBuilder { name, mut build, first_error } = self;
            let refused = |reason: String| ReplicateError::OnDisk { name: name.clone(), reason };
            first_error.map_or(Ok(()), |reason| Err(refused(reason)))?;
            let skipped = std::env::var_os(SKIP_VARIABLE).unwrap_or_default();
            build.skipped = skipped_entries(&skipped.to_string_lossy(), &name).map_err(refused)?;
            let (engine, machine) = Engine::attach(cluster, name.clone(), build).await?;
            // This task converts a database of release 0.1.2 to the current engine. For any other database, it does
            // nothing.
            start_conversion(&engine).map_err(|error| refused(error.to_string()))?;
            // These tasks report writes that hang, and note when local queries no longer need to wait for the log.
            engine.spawn(health::watch(Arc::clone(&engine)));
            engine.spawn(health::watch_catch_up(Arc::clone(&engine)));
            let migrations = Migrations::start(&engine);
            let database = Database { machine, engine, migrations, is_local: false, options: CallOptions::default() };
            // Let `slimcluster sql` use this database.
            shell::register(&database);
            Ok(database)
        })
    }

    pub(crate) fn add_migration(mut self, number: u64, sql: String) -> Self {
        match self.build.migrations.insert(number, sql) {
            Some(_) => self.with_error(format!("two migrations have the number {number}: give each its own")),
            None => self,
        }
    }

    pub(crate) fn with_error(mut self, first_error: String) -> Self {
        self.first_error.get_or_insert(first_error);
        self
    }
}

impl fmt::Debug for DatabaseBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("DatabaseBuilder");
        fields.field("name", &self.name).field("migrations", &self.build.migrations.keys());
        fields.field("commands", &self.build.commands.keys()).finish()
    }
}
