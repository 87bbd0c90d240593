//! Reads migrations from the folders of sqlx, diesel and refinery.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::DatabaseBuilder;

impl DatabaseBuilder {
    /// Adds the [migrations](DatabaseBuilder::migration) in a folder, which this call reads at once.
    ///
    /// | Layout | File | Number |
    /// |---|---|---|
    /// | sqlx | `20240131120000_items.sql` or `20240131120000_items.up.sql` | 20240131120000 |
    /// | diesel | `2024-01-31-120000_items/up.sql` | 20240131120000 |
    /// | refinery | `V1__items.sql`, also in a subfolder | 1 |
    ///
    /// Down migrations, hidden files and files of other kinds are ignored. A byte order mark and CRLF change nothing.
    ///
    /// [`attach`](DatabaseBuilder::attach) fails if the folder is missing or has no migration, if a `.sql` file has
    /// another name, or if two files have one number. It also fails for a migration that is written in Rust.
    /// A migration that asks for no transaction is atomic too. It may still use `VACUUM` and `PRAGMA foreign_keys`.
    pub fn migrations_in(self, folder: impl AsRef<Path>) -> Self {
        let folder = folder.as_ref();
        let mut files = Files::new();
        let found = read_folder(folder, Path::new(""), &mut files).and_then(|()| migrations(&files));
        // A relative path often fails because the service runs in another directory.
        let shown = std::path::absolute(folder).unwrap_or_else(|_| folder.to_owned());
        self.add_found(found.map_err(|problem| format!("the migrations in {shown:?}: {problem}")))
    }

    /// Like [`migrations_in`](DatabaseBuilder::migrations_in), for files that are part of the program. Each pair has a
    /// path within the folder, and the content from `include_str!` or from a crate such as `rust-embed`.
    ///
    /// ```
    /// let builder = slimcluster_sqlite::Database::builder("shop")
    ///     .migration_files([("20240131120000_items.sql", "CREATE TABLE items (name TEXT)")]);
    /// ```
    pub fn migration_files(self, files: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<[u8]>)>) -> Self {
        let files = files.into_iter().map(|(path, bytes)| (PathBuf::from(path.as_ref()), bytes.as_ref().to_vec()));
        let found = migrations(&files.filter(|(path, _)| !is_hidden(path)).collect());
        self.add_found(found.map_err(|problem| format!("the files of the migrations: {problem}")))
    }

    fn add_found(self, found: Result<BTreeMap<u64, Migration>, String>) -> Self {
        match found {
            Ok(all) => all.into_iter().fold(self, |builder, (number, found)| builder.add_migration(number, found.sql)),
            Err(problem) => self.with_error(problem),
        }
    }
}

/// Paths within the folder, with their contents.
type Files = Vec<(PathBuf, Vec<u8>)>;

struct Migration {
    path: PathBuf,
    sql: String,
}

enum FileRole {
    Up(u64),
    Down(u64),
    Unrelated,
}

fn read_folder(root: &Path, within: &Path, files: &mut Files) -> Result<(), String> {
    if within.iter().count() > DEPTH_MAX {
        return Err(format!(
            "{within:?} is more than {DEPTH_MAX} folders deep: remove it, or the link that leads there"
        ));
    }
    let list = |folder| fs::read_dir(folder)?.map(|entry| Ok(within.join(entry?.file_name()))).collect();
    let paths: std::io::Result<Vec<PathBuf>> = list(root.join(within));
    let mut paths = paths.map_err(|error| unreadable(&root.join(within), &error))?;
    paths.sort();
    for path in paths.into_iter().filter(|path| !is_hidden(path)) {
        let whole = root.join(&path);
        if whole.is_dir() {
            read_folder(root, &path, files)?;
        } else if !matches!(role(&path), Ok(FileRole::Unrelated)) {
            files.push((path, fs::read(&whole).map_err(|error| unreadable(&whole, &error))?));
        }
    }
    Ok(())
}

fn unreadable(path: &Path, error: &std::io::Error) -> String {
    format!("{path:?} cannot be read ({error}): ship the folder with the program, or embed it with `migration_files`")
}

/// Editors, macOS and the ConfigMaps of Kubernetes keep copies under such names.
fn is_hidden(path: &Path) -> bool {
    path.iter().any(|name| name != "." && name != ".." && name.as_encoded_bytes().starts_with(b"."))
}

fn migrations(files: &Files) -> Result<BTreeMap<u64, Migration>, String> {
    let mut ups = BTreeMap::new();
    let mut downs = Vec::new();
    for (path, bytes) in files {
        let named = |problem: &str| format!("{path:?} {problem}");
        let checked_text = || text(bytes).and_then(check_directives).map_err(|problem| named(&problem));
        match role(path).map_err(named)? {
            FileRole::Up(number) => {
                if let Some(other) = ups.insert(number, Migration { path: path.clone(), sql: checked_text()? }) {
                    return Err(format!("{:?} and {path:?} have the number {number}: give each its own", other.path));
                }
            }
            FileRole::Down(number) => downs.push((number, path)),
            FileRole::Unrelated => {}
        }
    }
    if let Some((_, path)) = downs.iter().find(|(number, _)| !ups.contains_key(number)) {
        return Err(format!("{path:?} has no up migration: add that, or remove this file"));
    }
    if ups.is_empty() {
        return Err("there is no migration: add a file such as 1_items.sql, or correct the path".to_owned());
    }
    check_order(&ups).map(|()| ups)
}

/// Classifies a path by the layouts in [`DatabaseBuilder::migrations_in`]. The error continues a sentence that begins
/// with the path.
fn role(path: &Path) -> Result<FileRole, &'static str> {
    let names: Vec<_> =
        path.iter().filter(|name| *name != ".").map(|name| name.to_string_lossy().to_lowercase()).collect();
    let Some((file, folders)) = names.split_last() else { return Ok(FileRole::Unrelated) };
    let (stem, extension) = file.rsplit_once('.').unwrap_or_default();
    // sqlx has the direction before the extension, as in `1_items.up.sql`. diesel has it as the whole stem: `up.sql`.
    let (stem, direction) =
        stem.rsplit_once('.').filter(|(_, end)| matches!(*end, "up" | "down")).unwrap_or((stem, stem));
    // refinery: `V1__items` or `U1__items`.
    let of_refinery = stem.strip_prefix(['v', 'u']).and_then(|rest| digits(rest.split_once("__")?.0));
    let digits = of_refinery.or_else(|| match (folders, stem) {
        ([], _) => digits(stem.split('_').next()?),
        // diesel: the folder has the number. Its other files are recognized to report a `mod.rs` as a migration in
        // Rust.
        ([folder], "up" | "down" | "metadata" | "mod") => digits(&folder.split('_').next()?.replace('-', "")),
        _ => None,
    });
    // SQLite stores the number as an `i64`, so a larger one is an error.
    let number = |digits: String| digits.parse().map(i64::unsigned_abs).map_err(|_| TOO_LARGE);
    match (extension, digits) {
        ("sql", Some(digits)) if direction == "down" => number(digits).map(FileRole::Down),
        ("sql", Some(digits)) if !matches!(stem, "metadata" | "mod") => number(digits).map(FileRole::Up),
        ("sql", _) => Err(MISNAMED),
        ("rs", Some(_)) => Err("is a migration in Rust: replace it by a .sql file with its statements"),
        _ => Ok(FileRole::Unrelated),
    }
}

fn digits(text: &str) -> Option<String> {
    (!text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())).then(|| text.to_owned())
}

/// Every checkout of a file gives the same text, whatever git or an editor has done to its encoding and line ends.
fn text(bytes: &[u8]) -> Result<String, String> {
    let text = slimcluster_script::decode(bytes.to_vec()).ok();
    // SQLite would ignore everything after a zero byte.
    let text = text.filter(|text| !text.contains('\0')).ok_or("is not a text in UTF-8: save it as UTF-8")?;
    // With CR alone as the line end, the first comment would hide the rest of the file from SQLite.
    let lines = text.split(if text.contains('\n') { '\n' } else { '\r' });
    Ok(lines.map(|line| line.trim_end_matches('\r')).collect::<Vec<_>>().join("\n"))
}

/// Ignoring these directives of other tools could delete data.
fn check_directives(text: String) -> Result<String, String> {
    for line in text.lines() {
        // Ignore spaces, case and a trailing `#` comment. The directives are those of dbmate, goose and sql-migrate.
        let bare = line.split('#').next().unwrap_or_default().split_whitespace().collect::<String>().to_lowercase();
        if ["--migrate:down", "--+goosedown", "--+migratedown"].contains(&bare.as_str()) {
            return Err(format!("has the line {line:?}, but the whole file would run: remove the down part"));
        }
    }
    Ok(text)
}

/// Fails if our order by number differs from diesel's order by text. That happens when only some timestamps end with a
/// counter such as `-0000`: those have more digits, and so would run after all others.
fn check_order(all: &BTreeMap<u64, Migration>) -> Result<(), String> {
    // Only diesel's layout has files named `up.sql`.
    let stamps = all.range(TIMESTAMP_MIN..).filter(|(_, migration)| migration.path.ends_with("up.sql"));
    match stamps.clone().zip(stamps.skip(1)).find(|(short, long)| short.0.to_string() > long.0.to_string()) {
        Some(((_, short), (_, long))) => Err(format!(
            "{:?} would run before the older {:?}: add zeros to its timestamp until both have the same length",
            short.path, long.path
        )),
        None => Ok(()),
    }
}

const MISNAMED: &str = "is not the name of a migration: name it like 1_items.sql, V1__items.sql or \
    2024-01-31-120000_items/up.sql, or move it out of the folder";
const TOO_LARGE: &str = "has a number above 9223372036854775807: give it a smaller one";
/// The smallest number with 14 digits.
const TIMESTAMP_MIN: u64 = 10_u64.pow(13);
/// A symbolic link may lead in a circle.
const DEPTH_MAX: usize = 8;
