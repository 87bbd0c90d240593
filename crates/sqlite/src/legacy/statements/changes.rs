//! Hashes the rows that a command changes in the statement engine (release 0.1.2). The nodes compare this *digest* to
//! detect replicas that have diverged.
//!
//! The digest covers the rows themselves, and neither SQL nor replies. So two builds may word a command differently.

use rusqlite::Connection;
use rusqlite::hooks::Action;
use slimcluster::disk::Digest;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::rules::INTERNAL_MARK;
use crate::Value;
use crate::sql::results::hash;
use crate::sql::text::quoted;

/// The contents of this many rows of a command are read again. The other rows count only with their rowids.
const ROWS_READ_MAX: usize = 256;

/// The changes of one command.
#[derive(Default)]
pub(super) struct Changes {
    /// How many rows SQLite has reported.
    pub(super) count: u64,
    /// A row has got the rowid `i64::MAX`. SQLite would then choose further rowids at random, so the command must fail.
    pub(super) has_largest_rowid: bool,
    /// A sum of hashes, so that the order of the changes does not count.
    sum: u64,
    /// The table and the rowid of the inserted and updated rows, up to [`ROWS_READ_MAX`].
    written: Vec<(String, i64)>,
}

impl Changes {
    /// Notes a row that SQLite's update hook has reported.
    pub(super) fn on_row(&mut self, action: Action, table: &str, rowid: i64) {
        self.count += 1;
        self.add(xxh3_64_with_seed(table.as_bytes(), rowid.cast_unsigned()) ^ action as u64);
        if action != Action::SQLITE_DELETE {
            self.has_largest_rowid |= rowid == i64::MAX;
            self.written.extend((self.written.len() < ROWS_READ_MAX).then(|| (table.to_owned(), rowid)));
        }
    }

    /// Notes a statement that has changed more rows than SQLite's update hook has reported. The hook skips tables
    /// without rowids, for example, and such rows cannot be read again by a rowid. So the digest takes the number of
    /// changed `rows`, and the statement's parameters in place of their contents.
    pub(super) fn on_unreported(&mut self, rows: u64, params: &[Value]) {
        self.add(rows);
        // Each parameter is hashed alone, from the seed 0.
        params.iter().for_each(|param| self.add(hash(0, param.borrowed())));
    }

    /// Reads the written rows again, and adds all changes to the digest. The command may have dropped a table since.
    /// Its rows then count without contents, on every node.
    pub(super) fn add_to(mut self, digest: &mut Digest, connection: &Connection) {
        let written = std::mem::take(&mut self.written);
        for rows in written.chunk_by(|one, other| one.0 == other.0) {
            // `INTERNAL_MARK` is an SQL comment that gives this statement its own entry in the statement cache. A
            // user's statement with the same text would otherwise reuse it, and bypass the authorizer.
            let sql = [INTERNAL_MARK, "SELECT * FROM ", &quoted(&rows[0].0), " WHERE _rowid_ = ?"].concat();
            let Ok(mut query) = connection.prepare_cached(&sql) else { continue };
            for (_, rowid) in rows {
                let contents = |row: &rusqlite::Row<'_>| {
                    let values = (0..row.as_ref().column_count()).map(|at| row.get_ref_unwrap(at));
                    Ok(values.fold(rowid.cast_unsigned(), hash))
                };
                self.add(query.query_row([rowid], contents).unwrap_or(0));
            }
        }
        digest.add(&self.sum.to_le_bytes());
    }

    fn add(&mut self, hash: u64) {
        self.sum = self.sum.wrapping_add(hash);
    }
}
