//! Lets `slimcluster sql` treat a [`Database`] as its own calls do.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use slimcluster::metrics::ActionAnswer;
use slimcluster::{ExtensionError, SubmitError};
use slimcluster_vfs::direct::{Boxed, RawConnection, Wrapper};

use crate::machine::Stage;
use crate::sql::ffi;
use crate::{Database, Error};

/// Does not keep the node running.
struct ForShells(Database);

/// Lasts until the node has stopped.
pub(crate) fn offer(database: &Database) {
    let unowned = Database { machine: database.machine.unowned(), ..database.clone() };
    let wrapper: Arc<dyn Wrapper> = Arc::new(ForShells(unowned));
    database.engine.attached.set_wrapper(Arc::downgrade(&wrapper));
    database.engine.spawn(async move {
        let _wrapper = wrapper;
        std::future::pending().await
    });
}

impl Wrapper for ForShells {
    fn has_pages(&self) -> bool {
        self.0.engine.local.stage() == Stage::Pages
    }

    /// This does not wait for the migrations, because the operator may have come to repair one.
    fn prepare(&self, writes: bool) -> Boxed<'_, slimcluster::Result<()>> {
        Box::pin(async move {
            if self.has_pages() || writes && self.0.engine.has_pages(Duration::ZERO).await? {
                return Ok(());
            }
            let name = self.0.name();
            let reason = match self.0.engine.local.stage() {
                Stage::Blank if !writes => format!("the database {name:?} is still empty: give --write to fill it"),
                _ => format!(
                    "the shell needs the present engine: upgrade all nodes, and run `slimcluster convert {name}`"
                ),
            };
            Err(ExtensionError::not_applied(409, reason).into())
        })
    }

    fn convert(&self) -> Boxed<'_, slimcluster::Result<ActionAnswer>> {
        Box::pin(self.0.conversion.answer_operator())
    }

    fn equip(&self, connection: RawConnection<'_>) {
        // A statement that needs a missing function says so.
        let _ = ffi::add_functions(&connection);
    }

    fn import<'a>(&'a self, file: &'a Path) -> Boxed<'a, Result<(), (String, bool)>> {
        Box::pin(async move {
            self.0.import(file, |_| ()).await.map_err(|error| {
                (error.to_string(), matches!(error, Error::Submit(it) if !matches!(it, SubmitError::NotCommitted(_))))
            })
        })
    }
}
