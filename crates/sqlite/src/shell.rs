//! Connects the SQL shell, `slimcluster sql`, to a [`Database`].
//!
//! `slimcluster-vfs` serves the shell, and knows only the current *page engine*, which replicates database pages. The
//! [`Wrapper`] here adds this crate's SQL functions and its import.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use slimcluster::{ExtensionError, SubmitError};
use slimcluster_vfs::direct::{Boxed, RawConnection, Wrapper};

use crate::machine::EngineStage;
use crate::sql::ffi;
use crate::{Database, Error};

/// Holds a handle that does not keep the node running.
struct ShellWrapper(Database);

/// Registers the wrapper until the node has stopped. The registration is a weak reference, so a task keeps the wrapper
/// alive.
pub(crate) fn register(database: &Database) {
    let unowned = Database { machine: database.machine.unowned(), ..database.clone() };
    let wrapper: Arc<dyn Wrapper> = Arc::new(ShellWrapper(unowned));
    database.engine.attached.set_wrapper(Arc::downgrade(&wrapper));
    database.engine.spawn(async move {
        let _wrapper = wrapper;
        std::future::pending().await
    });
}

impl Wrapper for ShellWrapper {
    fn has_pages(&self) -> bool {
        self.0.engine.local.stage() == EngineStage::Pages
    }

    /// Fails unless the database uses the page engine. For a shell that `writes`, a new (*blank*) database chooses that
    /// engine now. This does not wait for the migrations, because the operator may have come to repair one.
    fn prepare(&self, writes: bool) -> Boxed<'_, slimcluster::Result<()>> {
        Box::pin(async move {
            if !writes && self.0.engine.local.stage() == EngineStage::Blank {
                let reason = format!("the database {:?} is still empty: give --write to fill it", self.0.name());
                return Err(ExtensionError::not_applied(409, reason).into());
            }
            // The zero duration adds no wait beyond the node's request timeout.
            Ok(self.0.engine.wait_for_page_engine(Duration::ZERO).await?)
        })
    }

    /// Adds this crate's SQL functions to the shell's connection.
    fn equip(&self, connection: RawConnection<'_>) {
        // After a failure, a statement that needs one of the functions reports that it is missing.
        let _ = ffi::add_functions(&connection);
    }

    /// The flag in an error says that the outcome is unknown.
    fn import<'a>(&'a self, file: &'a Path) -> Boxed<'a, Result<(), (String, bool)>> {
        Box::pin(async move {
            // The shell shows no progress. A failed submit may have been applied, unless it says `NotCommitted`.
            self.0.import(file, |_| ()).await.map_err(|error| {
                (error.to_string(), matches!(error, Error::Submit(it) if !matches!(it, SubmitError::NotCommitted(_))))
            })
        })
    }
}
