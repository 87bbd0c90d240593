//! The database as a state machine on disk.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use slimcluster::disk::{Batch, Bookmark, DiskError, DiskStateMachine, Image};

use super::apply::Handler;
use super::files::{self, Files};
use super::pool::Pool;
use super::wire::{self, Done, Write};
use super::writer::Writer;
use crate::SqlError;

pub(crate) struct Machine {
    handlers: BTreeMap<&'static str, Handler>,
    migrations: Vec<u32>,
    pool: Pool,
    open: Option<Open>,
}

/// The connection closes first. Closing another descriptor of its file would release its locks.
struct Open {
    writer: Writer,
    files: Files,
}

impl Machine {
    pub fn new(handlers: BTreeMap<&'static str, Handler>, migrations: Vec<u32>) -> Self {
        Machine { handlers, migrations, pool: Pool::default(), open: None }
    }

    fn close(&mut self) {
        self.pool.close();
        self.open = None;
    }
}

fn opened(open: &mut Option<Open>) -> Result<&mut Open, DiskError> {
    open.as_mut().ok_or_else(|| DiskError::Failed("the database is not open".to_owned()))
}

impl DiskStateMachine for Machine {
    type Command = Write;
    type Reply = Result<Done, SqlError>;
    type Reader = Pool;

    fn variants(&self) -> Vec<String> {
        let versions = |(name, handler): (&&'static str, &Handler)| {
            let name = *name;
            (1..=handler.version).map(move |version| wire::variant_of_command(name, version))
        };
        let migrations = self.migrations.iter().map(|number| wire::variant_of_migration(*number));
        let built_in = [wire::SQL, wire::IMPORT].map(str::to_owned);
        self.handlers.iter().flat_map(versions).chain(migrations).chain(built_in).collect()
    }

    /// The number has a fixed width, so that a newer version sorts later.
    fn engine(&self) -> String {
        format!("sqlite {:08}", rusqlite::version_number())
    }

    fn reader(&self) -> Pool {
        self.pool.clone()
    }

    fn open(&mut self, folder: &Path) -> Result<Bookmark, DiskError> {
        self.close();
        let path = folder.join(files::NAME);
        let writer = Writer::open(&path)?;
        let (bookmark, files) = (writer.bookmark()?, Files::open(&path, self.pool.clone())?);
        let open = Open { writer, files };
        open.files.check_wal(bookmark)?;
        self.open = Some(open);
        self.pool.open(path);
        Ok(bookmark)
    }

    fn apply(&mut self, batch: &mut Batch<'_, Self>) -> Result<(), DiskError> {
        let Open { writer, files } = opened(&mut self.open)?;
        // This comes first, because nothing may fail after the commit.
        files.limit_wal(writer)?;
        self.pool.committing(|| super::batch::apply(writer, &self.handlers, batch))
    }

    fn sync(&mut self) -> Result<(), DiskError> {
        opened(&mut self.open)?.files.sync()
    }

    fn export(&mut self) -> Result<Option<Arc<dyn Image>>, DiskError> {
        let Open { writer, files } = opened(&mut self.open)?;
        files.export(writer)
    }

    fn import(&mut self, folder: &Path, file: &Path) -> Result<(), DiskError> {
        self.close();
        files::replace(folder, file)
    }

    fn upkeep(&mut self) -> Result<(), DiskError> {
        let Open { writer, files } = opened(&mut self.open)?;
        files.verify_some(writer)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.close();
    }
}
