//! `Database::import` for the statement engine (release 0.1.2). It reads an existing SQLite file, and sends its schema
//! and its rows through the log, as many small commands.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rusqlite::{Connection, OpenFlags};
use slimcluster::SubmitError;
use tokio::sync::mpsc;

use super::rules::objection_to_module;
use crate::engine::QUERY_TIME_MAX;
use crate::machine::{Body, Done, ImportStep};
use crate::sql::Fault;
use crate::sql::text::{OWN_PREFIX, quoted};
use crate::writer::{applied_migrations, migrations_of_file};
use crate::{Database, Error, Progress, Result, SqlError, Value};

/// The rows of one command have about this size.
const PART_BYTES: usize = 256 << 10;
/// A row must fit into one command, with the names of its columns.
const ROW_BYTES_MAX: usize = 1 << 20;
/// An index of many gigabytes takes minutes, and an election must not end the import.
const STEP_WITHIN: Duration = Duration::from_secs(3_600);

/// The content of one command, with the progress that the import has made after it.
type Part = (ImportStep, Progress);

impl Database {
    /// Other writes are refused until the import is complete. After a failure, the next import begins anew.
    pub(crate) async fn import_by_rows(&self, path: &Path, mut progress: impl FnMut(Progress)) -> Result<()> {
        self.check_migrations_of(path).await?;
        let path = path.to_owned();
        let (sender, mut parts) = mpsc::channel::<Part>(2);
        let unreadable = |reason: String| Error::File { path: path.clone(), reason };
        let file = path.clone();
        let reading = tokio::task::spawn_blocking(move || read(&file, &sender).map_err(|error| error.to_string()));
        let with_long_timeout = self.within(STEP_WITHIN);
        let mut begun_at = None;
        while let Some((step, done)) = parts.recv().await {
            let place = step.to_string();
            // The file is open and has a schema, so the database may be emptied now.
            let import = match begun_at {
                Some(import) => import,
                None => *begun_at.insert(with_long_timeout.begin_import().await?),
            };
            with_long_timeout.write(Body::Import { import, step }).await.map_err(|error| match error {
                Error::Sql(error) => error.with_context(place).into(),
                error => error,
            })?;
            progress(done);
        }
        reading.await.map_err(|panic| unreadable(panic.to_string()))?.map_err(unreadable)
    }

    /// This engine cannot run a migration again, so the file must have had all those of the database.
    async fn check_migrations_of(&self, path: &Path) -> Result<()> {
        self.engine.catch_up(false).await?;
        let required = self.engine.read(QUERY_TIME_MAX, |view| Ok(applied_migrations(view.connection)?)).await?;
        if required.is_empty() {
            return Ok(());
        }
        let unusable = |reason: String| Error::File { path: path.to_owned(), reason };
        let (file, engine) = (path.to_owned(), Arc::clone(&self.engine));
        let inspect = move || {
            let file = Connection::open_with_flags(file, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
            migrations_of_file(file, &engine.local.build.migrations)
        };
        let applied = match tokio::task::spawn_blocking(inspect).await.map_err(|panic| unusable(panic.to_string()))? {
            Err(Fault::Sql(error)) => return Err(unusable(error.to_string())),
            result => result?,
        };
        match required.keys().find(|number| !applied.contains(number)) {
            Some(number) => Err(unusable(format!(
                "it lacks migration {number}, which a database of release 0.1.2 cannot run on it: convert the database \
                 first, or apply the migration to the file"
            ))),
            None => Ok(()),
        }
    }

    async fn begin_import(&self) -> Result<u64> {
        match self.write(Body::BeginImport).await? {
            Done::ImportBegun(import) => Ok(import),
            _ => Err(SubmitError::Reply("the reply does not match the kind of the write".to_owned()).into()),
        }
    }
}

type Failure = Box<dyn std::error::Error>;

/// Tables come first, then their rows, and then everything that reacts to rows.
fn read(path: &Path, parts: &mpsc::Sender<Part>) -> Result<(), Failure> {
    let file = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX)?;
    file.execute_batch("BEGIN")?;
    // A virtual table creates its own shadow tables. They get the rows of those in the file.
    // `wr` says whether a table is WITHOUT ROWID. `sqlite_sequence` comes last, because inserts into other tables
    // change it.
    let objects = "SELECT s.name, coalesce(t.type, s.type), s.sql, coalesce(t.wr, 0) FROM sqlite_schema s
                   LEFT JOIN pragma_table_list t ON s.type = 'table' AND t.schema = 'main' AND t.name = s.name
                   WHERE s.sql NOT NULL AND s.name NOT LIKE 'sqlite_stat%' ORDER BY s.name = 'sqlite_sequence', s.rowid";
    let object = |row: &rusqlite::Row<'_>| {
        Ok(SchemaObject { name: row.get(0)?, kind: row.get(1)?, sql: row.get(2)?, has_rowid: !row.get::<_, bool>(3)? })
    };
    let objects: Vec<SchemaObject> = file.prepare(objects)?.query_map([], object)?.collect::<Result<_, _>>()?;
    if objects.is_empty() {
        return Err("the file has no tables".into());
    }
    let with_rows = objects.iter().filter(|object| object.has_rows());
    let count = |table: &SchemaObject| {
        file.query_row(&format!("SELECT count(*) FROM {}", quoted(&table.name)), [], |row| row.get::<_, i64>(0))
    };
    let total = with_rows.clone().map(count).sum::<Result<i64, _>>()?.unsigned_abs();

    // The first step empties the database, so a file that would be refused later is refused now.
    objects.iter().try_for_each(SchemaObject::check_module)?;
    if let Some(table) = file.prepare("PRAGMA foreign_key_check")?.query_map([], |row| row.get::<_, String>(0))?.next()
    {
        return Err(format!("a row of {:?} violates a foreign key: correct the file", table?).into());
    }
    // A dry run, which finds rows that are too large or have invalid text.
    with_rows.clone().try_for_each(|table| table.read_rows(&file, &mut |_| Ok(())))?;

    let mut done = 0;
    let mut send = |step: ImportStep| {
        done += if let ImportStep::Rows { rows, .. } = &step { rows.len() as u64 } else { 0 };
        parts.blocking_send((step, Progress { done, total })).map_err(|_| Failure::from("the import has ended"))
    };
    let creations = |kinds: &'static [&str]| {
        let created = objects.iter().filter(|object| kinds.contains(&object.kind.as_str()) && !object.is_built_in());
        created.map(|object| ImportStep::Create { name: object.name.clone(), sql: object.sql.clone() })
    };
    creations(&["table", "virtual"]).try_for_each(&mut send)?;
    with_rows.into_iter().try_for_each(|table| table.read_rows(&file, &mut send))?;
    creations(&["index", "view"]).chain(creations(&["trigger"])).try_for_each(&mut send)?;
    send(ImportStep::End)
}

struct SchemaObject {
    name: String,
    kind: String,
    sql: String,
    has_rowid: bool,
}

impl SchemaObject {
    /// Whether SQLite or this crate creates the table.
    fn is_built_in(&self) -> bool {
        self.name == "sqlite_sequence" || self.name.starts_with(OWN_PREFIX)
    }

    /// Fails for a virtual table whose module (the word after `USING`) could behave differently on each node.
    fn check_module(&self) -> Result<(), Failure> {
        if self.kind != "virtual" {
            return Ok(());
        }
        let words =
            self.sql.split(|letter: char| !letter.is_alphanumeric() && letter != '_').filter(|word| !word.is_empty());
        let module = words.skip_while(|word| !word.eq_ignore_ascii_case("using")).nth(1);
        module
            .and_then(objection_to_module)
            .map_or(Ok(()), |reason| Err(format!("table {:?}: {reason}", self.name).into()))
    }

    /// Whether the rows of this object are imported. A file from `Database::backup` brings its list of migrations, but
    /// not its position in the log.
    fn has_rows(&self) -> bool {
        matches!(self.kind.as_str(), "table" | "shadow") && self.name != "_slimcluster_state"
    }

    fn read_rows(
        &self,
        file: &Connection,
        send: &mut dyn FnMut(ImportStep) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let columns = self.columns(file)?;
        let list = columns.iter().map(|column| quoted(column)).collect::<Vec<_>>().join(", ");
        let mut query = file.prepare(&format!("SELECT {list} FROM {}", quoted(&self.name)))?;
        let mut found = query.raw_query();
        let mut rows = Vec::new();
        let mut bytes = 0;
        let mut is_first = true;
        loop {
            let values =
                |row: &rusqlite::Row<'_>| (0..columns.len()).map(|at| Value::read(row.get_ref_unwrap(at))).collect();
            let row: Option<Result<Vec<Value>, SqlError>> = found.next()?.map(values);
            let row = row.transpose().map_err(|error| error.with_context(format_args!("table {:?}", self.name)))?;
            let size = row.iter().flatten().map(Value::size).sum::<usize>();
            if size > ROW_BYTES_MAX {
                return Err(
                    format!("a row of {:?} has {size} bytes, and at most {ROW_BYTES_MAX} fit", self.name).into()
                );
            }
            // Send the collected rows at the end of the table, or before they exceed the size of a command.
            if row.is_none() || bytes + size > PART_BYTES {
                let table = self.name.clone();
                let columns = columns.clone();
                send(ImportStep::Rows { table, columns, rows: std::mem::take(&mut rows), is_first })?;
                bytes = 0;
                is_first = false;
            }
            let Some(row) = row else { return Ok(()) };
            rows.push(row);
            bytes += size;
        }
    }

    /// The stored columns. The rowid comes first, unless it is one of them.
    fn columns(&self, file: &Connection) -> Result<Vec<String>, Failure> {
        let mut names = file.prepare("SELECT name, hidden FROM pragma_table_xinfo(?)")?;
        let all = names.query_map([&self.name], |row| Ok((row.get::<_, String>(0)?, row.get::<_, bool>(1)?)))?;
        let all: Vec<_> = all.collect::<Result<_, _>>()?;
        // A primary key without an index is an alias of the rowid.
        let is_rowid = "SELECT EXISTS (SELECT 1 FROM pragma_table_xinfo(?1) WHERE pk)
                        AND NOT EXISTS (SELECT 1 FROM pragma_index_list(?1) WHERE origin = 'pk')";
        let needs_rowid = self.has_rowid && !file.query_row(is_rowid, [&self.name], |row| row.get::<_, bool>(0))?;
        // The rowid has three names, and a column may hide each of them. Take the first one that is free.
        let is_free = |name: &&str| needs_rowid && !all.iter().any(|(column, _)| column.eq_ignore_ascii_case(name));
        let rowid = ["_rowid_", "rowid", "oid"].into_iter().find(is_free).map(str::to_owned);
        // Hidden columns, such as generated ones, cannot be inserted.
        Ok(rowid.into_iter().chain(all.into_iter().filter(|(_, is_hidden)| !is_hidden).map(|(name, _)| name)).collect())
    }
}
