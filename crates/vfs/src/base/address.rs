//! Addresses: the paths and URIs by which a driver opens a replicated database.
//!
//! An address looks like `file:/data/files/shop.slimcluster-db?vfs=slimcluster`. No such file exists. The VFS
//! recognizes the folder and the extension, and looks the id `shop` up in `replica/registry.rs`. A *shared*
//! database is a replicated one, unlike a *local* file that the same connection may attach.

use std::collections::BTreeSet;
use std::ffi::{CStr, OsStr, OsString};
use std::path::{Path, PathBuf, is_separator};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::lock;

/// Other files in the folder of a shared database belong to the program.
const EXTENSION: &str = ".slimcluster-db";
/// The folder in the addresses of this crate's own connections, and of a node that has no usable folder. No such
/// directory exists.
pub(crate) const NO_FOLDER: &str = "/slimcluster-vfs/";

/// The folders that appear in addresses, in their [`plain`] spelling. A file with the same name in any other folder is
/// local, such as a backup.
static FOLDERS: Mutex<BTreeSet<OsString>> = Mutex::new(BTreeSet::new());

/// How new the version of a reader must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reads {
    Linearizable,
    Leased,
    Local,
    /// Like `Linearizable`, but the statements of one request share a linearizable read.
    PerRequest,
}

/// The form of an address, which tells the kind of its driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scheme {
    /// `file:`, for rusqlite and diesel.
    File,
    /// `sqlite://`, for sqlx, which keeps the columns of its statements across a change of the schema.
    Sqlx,
}

/// All that an address says about its connections. Each value is a VFS, because sqlx passes on no other parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Access {
    pub reads: Reads,
    pub scheme: Scheme,
}

impl Access {
    pub fn all() -> impl Iterator<Item = Access> {
        let reads = [Reads::Linearizable, Reads::Leased, Reads::Local, Reads::PerRequest];
        reads.into_iter().flat_map(|reads| [Scheme::File, Scheme::Sqlx].map(|scheme| Access { reads, scheme }))
    }

    pub fn vfs(self) -> &'static CStr {
        match (self.reads, self.scheme) {
            (Reads::Linearizable, Scheme::File) => c"slimcluster",
            (Reads::Leased, Scheme::File) => c"slimcluster-leased",
            (Reads::Local, Scheme::File) => c"slimcluster-local",
            (Reads::PerRequest, Scheme::File) => c"slimcluster-per-request",
            (Reads::Linearizable, Scheme::Sqlx) => c"slimcluster-sqlx",
            (Reads::Leased, Scheme::Sqlx) => c"slimcluster-sqlx-leased",
            (Reads::Local, Scheme::Sqlx) => c"slimcluster-sqlx-local",
            (Reads::PerRequest, Scheme::Sqlx) => c"slimcluster-sqlx-per-request",
        }
    }
}

pub(crate) fn register_folder(folder: &Path) {
    lock(&FOLDERS).insert(plain(folder).into_os_string());
}

pub(crate) fn file_name(id: &str) -> String {
    format!("{id}{EXTENSION}")
}

/// The address without its scheme. SQLite and sqlx both decode the percent signs.
pub(crate) fn encoded(folder: &Path, id: &str, access: Access) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.');
    let path = folder.join(file_name(id));
    format!("{}?vfs={}", utf8_percent_encode(&path.to_string_lossy(), ESCAPED), access.vfs().to_string_lossy())
}

/// If this is a shared database or one of its journals, returns the path of the database and the suffix of the journal.
pub(crate) fn split(path: &str) -> Option<(&str, &str)> {
    let suffix = path[path.rfind('.')?..].strip_prefix(EXTENSION)?;
    let main = &path[..path.len() - suffix.len()];
    // SQLite asks several times for each statement, also while it holds the write lock. So the `./` and `/` that
    // `unique` adds are cut off without parsing the path.
    let mut folder = main.rsplit_once(is_separator)?.0;
    while let Some(shorter) = folder.strip_suffix('/').or_else(|| folder.strip_suffix("/.")) {
        folder = shorter;
    }
    // `-mj` begins the suffix of a super-journal, which SQLite writes for a transaction over several files.
    let is_known_suffix = matches!(suffix, "" | "-journal" | "-wal") || suffix.starts_with("-mj");
    if is_known_suffix && is_shared(Path::new(folder)) { Some((main, suffix)) } else { None }
}

/// Whether this folder appears in addresses. The usual spelling needs only the first comparison, which is one of bytes.
fn is_shared(folder: &Path) -> bool {
    let is_registered = |spelling: &OsStr| lock(&FOLDERS).contains(spelling);
    is_registered(folder.as_os_str()) || folder == Path::new(NO_FOLDER) || is_registered(plain(folder).as_os_str())
}

/// Drops repeated slashes and `./`.
fn plain(path: &Path) -> PathBuf {
    path.components().collect()
}

/// Gives each connection its own spelling of the path. Returns `None` for other files.
///
/// With `cache=shared`, connections to an equal path would share their locks, and so read outdated versions. The path
/// must still lead to the same place for the program, so the number of the connection is written as `./` and `/`.
pub(crate) fn unique(path: &str) -> Option<String> {
    static CONNECTIONS: AtomicU64 = AtomicU64::new(1);
    // An empty suffix means the database itself, and none of its journals.
    let (path, "") = split(path)? else { return None };
    let plain = plain(Path::new(path));
    let number = CONNECTIONS.fetch_add(1, Ordering::Relaxed);
    let spelling = format!("{number:b}").replace('0', "/").replace('1', "./");
    Some(format!("{}/{spelling}{}", plain.parent()?.display(), plain.file_name()?.display()))
}

/// The id of the shared database that this path, or that of a journal, names.
pub(crate) fn id_in(path: &str) -> Option<&str> {
    let (main, _) = split(path)?;
    main.rsplit(is_separator).next()?.strip_suffix(EXTENSION)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_spelling_of_a_shared_folder_is_found() {
        register_folder(Path::new("/data.1//shop/"));
        for folder in ["/data.1/shop/", "/data.1/shop/.//./", "/data.1/.//shop/", NO_FOLDER] {
            let main = format!("{folder}shop.2{EXTENSION}");
            assert_eq!(split(&format!("{main}-journal")), Some((&*main, "-journal")));
            assert_eq!(split(&format!("{main}.bak")), None);
        }
        assert_eq!(split(&format!("/data.1/shop{EXTENSION}")), None);
    }
}
