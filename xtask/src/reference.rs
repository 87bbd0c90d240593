//! The reference pages of the book must name every setting, HTTP status and exit code.
//!
//! The names come from the generated page of the CLI and from a text search, so source files may move.

use std::collections::BTreeSet;

use crate::rules::{self, Tree};

const SETTINGS: &str = "docs/reference/settings.md";
const CLI: &str = "docs/reference/cli.md";
const ERRORS: &str = "docs/reference/errors.md";

/// A method of these types is a setting if it returns `Self`.
const SETTING_TYPES: &[&str] = &[
    "ClusterBuilder",
    "Raft",
    "Swim",
    "StaticMembers",
    "IpTransport",
    "QuicTransport",
    "Wal",
    "RateLimit",
    "LimitRequests",
    "DelegateToLeader",
];

/// Returns a line for each setting, HTTP status or exit code that no table of its page names.
fn check(tree: &Tree) -> Vec<String> {
    let settings = [methods(tree), options(tree), variables(tree)];
    let errors = [statuses(tree), exit_codes(tree)];
    let mut found = Vec::new();
    for (path, names) in [(SETTINGS, settings.as_slice()), (ERRORS, errors.as_slice())] {
        let page = tree.get(path).map(String::as_str).unwrap_or_default();
        let missing = names.iter().flatten().filter(|name| !has_row(page, name));
        found.extend(missing.map(|name| format!("{path} has no row with {name}")));
    }
    found
}

/// Ignores the case, because the code writes `NOT_FOUND` and the page "Not Found".
fn has_row(page: &str, name: &str) -> bool {
    let name = name.to_lowercase();
    page.lines().any(|line| line.starts_with('|') && line.to_lowercase().contains(&name))
}

/// The page writes `.seeds(..)` for the builder, and `Raft::nodes(..)` for the other types.
fn methods(tree: &Tree) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    // The core has types of the same names.
    let tree = tree
        .iter()
        .filter(|(path, _)| !path.starts_with("crates/core/"))
        .map(|(a, b)| (a.clone(), b.clone()))
        .collect();
    for block in sources(&tree).flat_map(|text| text.split("\nimpl ").skip(1)) {
        let Some((owner, body)) = block.split_once(" {").filter(|(owner, _)| SETTING_TYPES.contains(owner)) else {
            continue;
        };
        let prefix = if owner == "ClusterBuilder" { ".".to_owned() } else { format!("{owner}::") };
        for method in body.split("\n}").take(1).flat_map(|body| body.split("\n    pub fn ").skip(1)) {
            let signature = method.split('{').next().unwrap_or_default();
            if signature.rsplit(" -> ").next().and_then(|result| result.split_whitespace().next()) == Some("Self") {
                found.extend(signature.split(['(', '<']).next().map(|name| format!("`{prefix}{name}(")));
            }
        }
    }
    found
}

/// The command `agent` has all options of a node.
fn options(tree: &Tree) -> BTreeSet<String> {
    let agent = tree.get(CLI).and_then(|page| page.lines().find(|row| row.starts_with("| `slimcluster agent`")));
    agent.unwrap_or_default().split(' ').filter(|word| word.starts_with("`--")).map(str::to_owned).collect()
}

fn variables(tree: &Tree) -> BTreeSet<String> {
    // A message must not mention a variable that the book lacks, either.
    let mentioned = constants(tree, "SLIMCLUSTER_").map(|name| format!("`SLIMCLUSTER_{name}`"));
    rules::declared_variables(tree).map(|(_, name)| format!("`{name}`")).chain(mentioned).collect()
}

fn statuses(tree: &Tree) -> BTreeSet<String> {
    let names = constants(tree, "StatusCode::").filter(|name| *name != "OK");
    names.map(|name| format!(" {} |", name.replace('_', " "))).collect()
}

fn exit_codes(tree: &Tree) -> BTreeSet<String> {
    let declared = sources(tree).flat_map(str::lines).filter(|line| line.contains("const EXIT_"));
    declared.filter_map(|line| line.split_once(" = ")?.1.strip_suffix(';')).map(|code| format!("| {code} |")).collect()
}

/// The code of the crates, without its tests.
fn sources(tree: &Tree) -> impl Iterator<Item = &str> {
    let is_source = |path: &str| path.starts_with("crates/") && path.ends_with(".rs") && !path.contains("/tests");
    tree.iter().filter(move |(path, _)| is_source(path)).map(|(_, text)| rules::without_tests(text))
}

/// The names in capitals that follow `prefix` in the crates, outside their tests and comments.
fn constants<'a>(tree: &'a Tree, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    let lines = sources(tree).flat_map(str::lines).filter(|line| !line.trim_start().starts_with("//"));
    let rests = lines.flat_map(move |line| line.split(prefix).skip(1));
    rests
        .filter_map(|rest| rest.split(|c: char| !c.is_ascii_uppercase() && c != '_').next())
        .filter(|name| !name.is_empty())
}

#[test]
fn the_book_names_every_setting_status_and_exit_code() {
    let tree = rules::repository();
    let found = check(&tree);
    assert!(found.is_empty(), "\n{}", found.join("\n"));

    // A search that finds nothing would pass.
    assert!([methods, options, exit_codes, variables, statuses].iter().all(|names| !names(&tree).is_empty()));
}

#[test]
fn each_kind_of_name_is_missed() {
    let cli = "| `slimcluster agent` | Runs | `--key` |\n| `slimcluster run` | Runs | `--other` |";
    let source = "\
const EXIT_REFUSED: u8 = 2;
impl ClusterBuilder {
    pub fn seeds<T>(self, seeds: T) -> Self {}
    pub fn start(self) -> Result<Self> {}
}
impl Raft {
    pub fn nodes(count: usize) -> Self {}
}
impl Index {
    pub fn next(self) -> Self {}
}
/// An example reads SLIMCLUSTER_OWN.
read(\"SLIMCLUSTER_KEY\"); StatusCode::NOT_FOUND\n#[cfg(test)]\nmod tests { SLIMCLUSTER_TYPO }";
    let missing = |settings: &str, errors: &str| {
        let files = [("crates/a/src/b.rs", source), (CLI, cli), (SETTINGS, settings), (ERRORS, errors)];
        check(&files.map(|(path, text)| (path.to_owned(), text.to_owned())).into()).len()
    };
    let settings = "| `.seeds(..)` | `Raft::nodes(count)` | `--key` | `SLIMCLUSTER_KEY` |";
    let errors = "| 404 Not Found |\n| 2 | wrong options |";
    assert_eq!(missing(settings, errors), 0);
    assert_eq!(missing("", errors), 4);
    assert_eq!(missing(settings, ""), 2);
    // Neither a longer name nor a mention outside a table counts.
    assert_eq!(missing(&settings.replace("key`", "key-file`").replace("KEY`", "KEY_FILE`"), errors), 2);
    assert_eq!(missing(&format!("See {settings}"), errors), 4);
}
