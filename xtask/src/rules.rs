//! The repository rules that neither the compiler nor clippy checks. A rule returns a line for each violation.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::{book, evidence, release};

pub const README: &str = "README.md";
/// The README shows this program.
pub const PROGRAM: &str = "crates/slimcluster/examples/visits.rs";
const ARCHITECTURE: &str = "ARCHITECTURE.md";
/// The rules for safety, which comments cite by number.
const SAFETY: &str = "contributing/RULES.md";

/// A file has at most this many lines, without its tests.
const FILE_LINES_MAX: usize = 1_000;
/// Rustfmt does not limit comments, so a rule does.
const COMMENT_COLUMNS_MAX: usize = 120;
const PHRASES: &[&str] = &["taken for", "takes for", "mended", "in one breath", "for good", "for ever", "whoever"];
/// Parts of names that say nothing about the concept.
const NAMES: &[&str] = &["Manager", "Helper", "Util"];

/// Code that a folder may not contain. `crates/core/clippy.toml` forbids the other impure types and functions.
const FORBIDDEN: &[(&str, &[&str])] = &[
    ("crates/core/src/", &["fs::", "env::", "process::", "thread::", "async ", "println!", "eprintln!"]),
    ("crates/core/src/swim/", &["raft::"]),
    ("crates/core/src/machine/", &["raft::", "swim::"]),
    ("crates/core/src/coordination/", &["raft::", "swim::"]),
    ("crates/sim/src/cluster/", &["crate::faults", "crate::load", "crate::special", "crate::world"]),
    ("crates/core/src/group/", &["node::", "cx.set_", "links_mut", "membership_mut", "bootstrap_mut"]),
    ("crates/slimcluster/src/http/server/", &["forwarding::", "routes::"]),
    ("crates/slimcluster/src/http/forwarding/", &["routes::"]),
    ("crates/sqlite/src/writer/", &["legacy::"]),
    ("crates/etcd/src/store/", &["async ", "tokio::", "watch::", "service::", "server::"]),
    ("crates/etcd/src/watch/", &["service::", "server::"]),
    ("crates/etcd/src/service/", &["server::"]),
];

const OF_THE_SYSTEM: &[&str] = &[
    "cfg(unix",
    "cfg!(unix",
    "cfg(windows",
    "cfg!(windows",
    "target_os",
    "libc::",
    "rustix",
    "signal_hook",
    "/proc",
    "os::unix",
    "os::fd",
    "signal::unix",
    "signal::windows",
    "os::windows",
    "windows_sys",
    "winapi_util",
];

const DRIVER: &str = "crates/slimcluster/src/driver/";
/// The modules, types, inputs and outputs of the services. Each word also forbids the longer names that it begins.
const SERVICES: &[&str] = &[
    "services::",
    "cluster::",
    "coordination",
    "messages::",
    "Services",
    "Hold",
    "Grant",
    "Lock",
    "OwnLocks",
    "Input::Acquire",
    "Input::Release",
    "Kv",
    "Watch",
    "revision",
    "Task",
    "LeaderTasks",
    "Tenure",
    "tenure",
    "Rate",
    "Input::Message",
    "Output::Message",
    "Topic",
    "topic",
];

const HTTP: &str = "crates/slimcluster/src/http/";
/// The ways past the handles of the services: to the built-in state machine, to their state, and to the driver.
const BEHIND_SERVICES: &[&str] = &["coordination", "Command::", "submit(", "services()", "inbox"];

/// The packages of this repository that a package may use.
const PACKAGES: &[(&str, &[&str])] = &[
    ("crates/core", &[]),
    ("crates/harness", &["slimcluster-core"]),
    ("crates/script", &[]),
    ("crates/seal", &["slimcluster-core"]),
    ("crates/wal", &["slimcluster-core"]),
    ("crates/pages", &["slimcluster-core", "slimcluster-wal"]),
    ("crates/sim", &["slimcluster-core", "slimcluster-pages", "slimcluster-seal", "slimcluster-wal"]),
    ("crates/slimcluster", &["slimcluster-core", "slimcluster-seal", "slimcluster-wal", "slimcluster"]),
    ("crates/quic", &["slimcluster"]),
    ("crates/queue", &["slimcluster", "slimcluster-sim"]),
    (
        "crates/sqlite",
        &["slimcluster", "slimcluster-pages", "slimcluster-script", "slimcluster-sqlite", "slimcluster-vfs"],
    ),
    ("crates/vfs", &["slimcluster", "slimcluster-pages", "slimcluster-script"]),
    ("crates/outbox", &["slimcluster", "slimcluster-queue", "slimcluster-sqlite", "slimcluster-vfs"]),
    ("crates/etcd", &["slimcluster", "slimcluster-sim"]),
    ("crates/backup", &["slimcluster"]),
    ("crates/options", &["slimcluster", "slimcluster-quic"]),
    ("examples/counter", &["slimcluster", "slimcluster-options"]),
    ("examples/cache", &["slimcluster", "slimcluster-options"]),
    ("examples/jobs", &["slimcluster", "slimcluster-options", "slimcluster-queue"]),
    ("examples/kv", &["slimcluster", "slimcluster-options"]),
    ("examples/rooms", &["slimcluster", "slimcluster-options"]),
    ("examples/servers", &["slimcluster"]),
    ("examples/sql", &["slimcluster", "slimcluster-backup", "slimcluster-options", "slimcluster-sqlite"]),
    (
        "examples/webhooks",
        &[
            "slimcluster",
            "slimcluster-backup",
            "slimcluster-options",
            "slimcluster-outbox",
            "slimcluster-queue",
            "slimcluster-sqlite",
        ],
    ),
    ("bench", &["slimcluster", "slimcluster-backup", "slimcluster-queue", "slimcluster-sqlite"]),
];
/// These crates use no inner crate, and of the hidden items only those that are meant for them.
const EXTENSIONS: &[&str] = &["backup", "etcd", "options", "outbox", "queue", "quic", "sqlite", "vfs"];
/// Each hidden item outside the simulator: its file, the code that would use it, and the extensions that may.
const HIDDEN: &[(&str, &str, &[&str])] = &[
    ("crates/core/src/machine/typed/state_machine.rs", "ENCODING", &[]),
    ("crates/core/src/machine/typed/state_machine.rs", "for_script", &[]),
    ("crates/core/src/machine/typed/state_machine.rs", "has_format_6", &["queue"]),
    ("crates/core/src/machine/typed/state_machine.rs", "emit_lost", &["sqlite"]),
    ("crates/options/src/lib.rs", "slimcluster_options::internal", &[]),
    ("crates/queue/src/lib.rs", "slimcluster_queue::internal", &["outbox"]),
    ("crates/slimcluster/src/contract/macros.rs", "contract_tests", &[]),
    (
        "crates/slimcluster/src/lib.rs",
        "slimcluster::internal",
        &["backup", "etcd", "options", "queue", "sqlite", "vfs"],
    ),
    ("crates/slimcluster/src/replicated/wait_for.rs", "Found", &[]),
    ("crates/vfs/src/lib.rs", "direct::", &["outbox", "sqlite", "vfs"]),
];
/// The tests of every package may use it.
const HARNESS: &str = "slimcluster-harness";
/// Only `slimcluster` and the packages above it may use these crates, even in tests.
const RUNTIMES: &[&str] = &["tokio", "async-std", "smol", "futures", "hyper", "axum", "tower", "mio", "socket2"];

/// The rules read the files whose names end so.
const ENDS: &[&str] = &[".rs", ".js", ".md", ".toml", ".yaml", ".yml", ".conf", ".hcl", ".service"];

/// The sources, manifests and Markdown pages, by their paths from the root of the repository.
pub type Tree = BTreeMap<String, String>;

/// # Panics
/// If a file cannot be read.
pub fn repository() -> Tree {
    let files = crate::workspace::files().expect("a readable repository").into_iter();
    let files = files.filter(|file| ENDS.iter().any(|end| file.ends_with(end)));
    let read = |file: &str| std::fs::read_to_string(Path::new(crate::ROOT).join(file)).expect(file);
    files.map(|file| (file.clone(), read(&file))).collect()
}

pub fn check(tree: &Tree) -> Vec<String> {
    let rules = [
        layers,
        crate::layers::check,
        one_module_asks_the_system,
        variables_are_declared_once,
        driver_names_no_service,
        http_only_translates,
        libraries_log_without_waiting,
        syncs_have_a_fallback,
        packages,
        hidden_items,
        pins,
        release_numbers,
        sizes,
        names,
        comments,
        architecture,
        module_heads,
        program,
        citations,
        book::links,
        book::named_pages,
        book::redirects,
        book::recipes,
        book::examples,
        book::copies,
    ];
    rules.iter().flat_map(|rule| rule(tree)).collect()
}

/// `core` is pure, and `raft` and `swim` do not know each other (architecture invariants 1 and 2). The folders of
/// the other crates point one way, too.
fn layers(tree: &Tree) -> Vec<String> {
    FORBIDDEN.iter().flat_map(|(folder, words)| forbidden(tree, folder, words, "")).collect()
}

/// A port to another system changes only the module `os` of each crate.
fn one_module_asks_the_system(tree: &Tree) -> Vec<String> {
    let mut found = forbidden(tree, "crates/", OF_THE_SYSTEM, ": move this to the module `os`");
    let places = ["/src/os/", "/src/os.rs"];
    found.retain(|line| line.contains("/src/") && !places.iter().any(|place| line.contains(place)));
    found
}

/// Only its declaration spells the name of a variable. Messages may mention it.
fn variables_are_declared_once(tree: &Tree) -> Vec<String> {
    let mut files_by_name: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (path, name) in declared_variables(tree) {
        // A node checks these if no extension makes backups. The harness does not depend on the library.
        let is_for_backups = name.starts_with("SLIMCLUSTER_BACKUP") && path.starts_with("crates/slimcluster/");
        if !is_for_backups && !path.starts_with("crates/harness/") {
            files_by_name.entry(name).or_default().push(path);
        }
    }
    files_by_name.retain(|_, files| files.len() > 1);
    files_by_name.iter().map(|(name, files)| format!("{name} is spelled in {files:?}: use its declaration")).collect()
}

/// Each string of a crate's source that is just the name of a variable, with its file.
pub fn declared_variables(tree: &Tree) -> impl Iterator<Item = (&str, &str)> {
    let is_name = |text: &&str| {
        let rest = text.strip_prefix("SLIMCLUSTER_").unwrap_or_default();
        !rest.is_empty() && rest.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_')
    };
    sources(tree).filter(|(path, _)| path.starts_with("crates/") && path.contains("/src/")).flat_map(
        move |(path, text)| {
            let lines = without_tests(text).lines().filter(|line| !line.trim_start().starts_with("//"));
            lines.flat_map(|line| line.split('"')).filter(is_name).map(move |name| (path, name))
        },
    )
}

/// A new service needs no change of the driver, which knows the services only through the traits in `hooks.rs`.
fn driver_names_no_service(tree: &Tree) -> Vec<String> {
    forbidden(tree, DRIVER, SERVICES, ": the driver names no service")
}

/// Another protocol can offer the same services only if `http` has none of their logic.
fn http_only_translates(tree: &Tree) -> Vec<String> {
    forbidden(tree, HTTP, BEHIND_SERVICES, ": http only translates, so move this to services/")
}

/// A line of `tracing` waits for the output, and its thread may be one that the whole cluster needs.
fn libraries_log_without_waiting(tree: &Tree) -> Vec<String> {
    let macros = ["tracing::error!", "tracing::warn!", "tracing::info!", "tracing::debug!", "tracing::trace!"];
    let mut found = forbidden(tree, "crates/", &macros, ": use slimcluster::log!");
    found.retain(|line| line.contains("/src/") && !line.contains("/logging.rs"));
    found
}

/// The methods of `File` fail on some volumes of macOS.
fn syncs_have_a_fallback(tree: &Tree) -> Vec<String> {
    let mut found = forbidden(tree, "crates/", &["sync_all()", "sync_data()"], ": call the function of that name");
    found.retain(|line| line.contains("/src/") && !line.contains("/fsync.rs"));
    found
}

/// Finds the words in the code of a folder. Comments and tests may have them.
fn forbidden(tree: &Tree, folder: &str, words: &[&str], reason: &str) -> Vec<String> {
    let mut found = Vec::new();
    for (path, text) in sources(tree).filter(|(path, _)| path.starts_with(folder)) {
        for (number, line) in (1..).zip(without_tests(text).lines()) {
            let code = line.split("//").next().unwrap_or_default();
            let words = words.iter().filter(|word| begins_a_word(code, word));
            found.extend(words.map(|word| format!("{path}:{number}: `{word}` is forbidden in {folder}{reason}")));
        }
    }
    found
}

fn begins_a_word(code: &str, word: &str) -> bool {
    code.match_indices(word).any(|(at, _)| !code[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_'))
}

/// Dependencies between packages point one way. Cargo refuses most cycles, but not those through dev-dependencies.
fn packages(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    for (folder, allowed) in PACKAGES {
        let path = format!("{folder}/Cargo.toml");
        let is_below = !allowed.contains(&"slimcluster") && *folder != "crates/harness";
        for line in tree.get(&path).into_iter().flat_map(|text| text.lines()) {
            let name = line.split(['.', ' ', '=']).next().unwrap_or_default();
            let is_runtime = RUNTIMES.iter().any(|runtime| name.starts_with(runtime));
            if name.starts_with("slimcluster") && name != HARNESS && !allowed.contains(&name) || is_runtime && is_below
            {
                found.push(format!("{path}: the package must not depend on `{name}`"));
            }
        }
    }
    found
}

/// Each hidden item is listed, with the extensions that may use it.
fn hidden_items(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    for (path, text) in rust(tree).filter(|(path, _)| path.starts_with("crates/") && !path.starts_with("crates/sim/")) {
        if text.matches("doc(hidden)").count() != HIDDEN.iter().filter(|(file, ..)| *file == path).count() {
            found
                .push(format!("{path}: its hidden items differ from the list `HIDDEN`; prefer public or private ones"));
        }
    }
    for name in EXTENSIONS {
        let words: Vec<&str> = HIDDEN.iter().filter(|(.., users)| !users.contains(name)).map(|it| it.1).collect();
        found.extend(forbidden(tree, &format!("crates/{name}/src/"), &words, ": use the public API"));
    }
    found
}

/// Any release may change the hidden items, so a crate works only with those of its own release.
fn pins(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    for (path, text) in tree.iter().filter(|(path, _)| path.ends_with("Cargo.toml")) {
        let ours = text.lines().filter(|line| line.starts_with("slimcluster") && line.contains("version = "));
        let loose = ours.filter(|line| !line.contains("version = \"="));
        found.extend(loose.map(|line| format!("{path}: the version must be exact in `{line}`")));
    }
    found
}

/// Only the table of releases names their commits. The evidence may name any commit.
fn release_numbers(tree: &Tree) -> Vec<String> {
    let page = tree.get(release::PAGE).map(String::as_str).unwrap_or_default();
    let mut found = Vec::new();
    for (number, commit) in page.lines().filter_map(release::row) {
        let names_commit = |line: &str| line.contains(&commit[..7]) && release::row(line).is_none();
        let files = tree.iter().filter(|(path, text)| *path != evidence::PAGE && text.lines().any(names_commit));
        found.extend(files.map(|(path, _)| format!("{path}: write {number} instead of the commit {commit:.8}")));
    }
    found
}

fn sizes(tree: &Tree) -> Vec<String> {
    let lengths = sources(tree).map(|(path, text)| (path, without_tests(text).lines().count()));
    let long = lengths.filter(|(_, lines)| *lines > FILE_LINES_MAX);
    long.map(|(path, lines)| format!("{path}: {lines} lines without tests, at most {FILE_LINES_MAX}")).collect()
}

fn names(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    // This package lists the forbidden names, and the others must name the types of diesel and sea-orm.
    let exempt = ["xtask/", "compatibility/sqlite-programs/", book::RECIPES, "torture/drivers/src/with_diesel.rs"];
    let is_exempt = |path: &str| exempt.iter().any(|start| path.starts_with(start));
    for (path, text) in rust(tree).filter(|(path, _)| !is_exempt(path)) {
        let empty = NAMES.iter().filter(|name| text.contains(**name) || path.contains(&name.to_lowercase()));
        found.extend(empty.map(|name| format!("{path}: {name} says nothing; name the concept")));
    }
    found
}

/// Comments must not be too wide, or contain phrases that are hard to read. CONTRIBUTING.md says how to write instead.
fn comments(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    for (path, text) in rust(tree) {
        for (number, comment) in (1..).zip(text.lines()).filter(|(_, line)| line.trim_start().starts_with("//")) {
            if comment.chars().count() > COMMENT_COLUMNS_MAX {
                found.push(format!("{path}:{number}: a comment has at most {COMMENT_COLUMNS_MAX} columns"));
            }
            let text = comment.to_lowercase() + " ";
            let is_said = |phrase: &str| text.split(phrase).skip(1).any(|rest| !rest.starts_with(char::is_alphabetic));
            let odd = PHRASES.iter().filter(|phrase| is_said(phrase));
            found.extend(odd.map(|phrase| format!("{path}:{number}: {phrase:?} is hard to read")));
        }
    }
    found
}

/// ARCHITECTURE.md names every package under `crates` in backticks. The rule for links checks the files that it names.
fn architecture(tree: &Tree) -> Vec<String> {
    let page = tree.get(ARCHITECTURE).map(String::as_str).unwrap_or_default();
    let is_crate = |name: &&str| name.starts_with("crates/") && name.matches('/').count() == 1;
    let named: BTreeSet<&str> = quoted(page).filter(is_crate).collect();
    let crates = tree.keys().filter_map(|path| path.strip_suffix("/Cargo.toml")).filter(is_crate).collect();
    let wrong = named.symmetric_difference(&crates);
    wrong.map(|name| format!("`{name}` must be both in the repository and in {ARCHITECTURE}")).collect()
}

/// Each `mod.rs` and `lib.rs` of a crate begins with a description. The files that it names exist.
fn module_heads(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    let is_head = |path: &str| path.starts_with("crates/") && (path.ends_with("/mod.rs") || path.ends_with("/lib.rs"));
    let exists = |name: &str| tree.keys().any(|path| path == name || path.ends_with(&format!("/{name}")));
    for (path, text) in sources(tree).filter(|(path, _)| is_head(path)) {
        if !text.starts_with("//!") {
            found.push(format!("{path} must begin with a description of its module"));
        }
        let names = text.lines().filter(|line| line.starts_with("//")).flat_map(quoted);
        let missing = names.filter(|name| name.ends_with(".rs") && !exists(name));
        found.extend(missing.map(|name| format!("{path} names `{name}`, which is missing")));
    }
    found
}

/// The parts of a text that stand in backticks.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

fn program(tree: &Tree) -> Vec<String> {
    let program = tree.get(PROGRAM).map(String::as_str).unwrap_or_default();
    let is_shown = tree.get(README).is_some_and(|readme| with_program(readme, program).as_ref() == Some(readme));
    if is_shown { Vec::new() } else { vec![format!("{README} does not show {PROGRAM}: run `cargo xtask fix`")] }
}

/// Replaces the first ```rust block of the README by `program`. Returns `None` if there is no such block.
pub fn with_program(readme: &str, program: &str) -> Option<String> {
    let (before, rest) = readme.split_once("```rust\n")?;
    let (_, after) = rest.split_once("```")?;
    Some(format!("{before}```rust\n{program}```{after}"))
}

/// A citation such as `rule 8` or `rules 8, 9` names rules that exist.
fn citations(tree: &Tree) -> Vec<String> {
    let page = tree.get(SAFETY).map(String::as_str).unwrap_or_default();
    let rules: BTreeSet<&str> = page.lines().filter_map(|line| Some(line.split_once(". **")?.0)).collect();
    let mut found = Vec::new();
    for (path, text) in rust(tree).filter(|(path, _)| !path.starts_with("xtask/")) {
        for cited in ["rule ", "rules "].iter().flat_map(|word| text.split(word).skip(1)) {
            let numbers = cited.split(", ").map(|text| text.split(|c: char| !c.is_ascii_digit()).next().unwrap_or(""));
            let unknown = numbers.take_while(|number| !number.is_empty()).filter(|number| !rules.contains(number));
            found.extend(unknown.map(|number| format!("{path} cites rule {number}, which {SAFETY} does not have")));
        }
    }
    found
}

fn rust(tree: &Tree) -> impl Iterator<Item = (&str, &str)> {
    tree.iter().filter(|(path, _)| path.ends_with(".rs")).map(|(path, text)| (path.as_str(), text.as_str()))
}

/// The Rust files that contain more than tests.
pub fn sources(tree: &Tree) -> impl Iterator<Item = (&str, &str)> {
    rust(tree).filter(|(path, _)| !path.contains("/tests/") && !path.ends_with("/tests.rs"))
}

/// The tests of a file are its last item.
pub fn without_tests(text: &str) -> &str {
    text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_repository_keeps_its_rules() {
        let found = check(&repository());
        assert!(found.is_empty(), "\n{}", found.join("\n"));
    }

    #[test]
    fn the_pictures_of_the_book_show_the_present_code() {
        for picture in slimcluster_sim::special::pictures::draw().unwrap() {
            let shown = std::fs::read_to_string(Path::new(crate::ROOT).join("docs/pictures").join(&picture.file));
            assert!(shown.is_ok_and(|shown| shown == picture.svg), "{} is old: run `cargo xtask fix`", picture.file);
        }
    }

    /// Counts the violations in a repository that consists of this file.
    fn violations(rule: fn(&Tree) -> Vec<String>, path: &str, text: &str) -> usize {
        rule(&Tree::from([(path.to_owned(), text.to_owned())])).len()
    }

    #[test]
    fn a_service_in_the_driver_is_found() {
        let found = |text| violations(driver_names_no_service, "crates/slimcluster/src/driver/group/a.rs", text);
        assert_eq!(found("use crate::services::keys;"), 1);
        assert_eq!(found("use slimcluster_core::coordination::Observer;"), 1);
        assert_eq!(found("Output::Lock(event) => {}\nOutput::Tenure(_) => {}\npub topics: T,"), 3);
        assert_eq!(found("// A `Hold` ends.\nlet readers: RwLock<()> = queue.lock();\nservices.end();"), 0);
        assert_eq!(violations(driver_names_no_service, "crates/slimcluster/src/services/a.rs", "Output::Lock(_)"), 0);
    }

    #[test]
    fn logic_of_a_service_in_http_is_found() {
        let found = |text| violations(http_only_translates, "crates/slimcluster/src/http/routes/api/a.rs", text);
        assert_eq!(found("cluster.coordination()?.submit(Command::TellTime)"), 3);
        assert_eq!(found("cluster.shared().inbox.push(request);"), 1);
        assert_eq!(found("cluster.services().locks"), 1);
        assert_eq!(found("use crate::services::locks::HeldLock;\ncluster.client_locks()?.held(1)"), 0);
    }

    #[test]
    fn each_rule_finds_its_violations() {
        let leader = "crates/core/src/raft/leader.rs";
        assert_eq!(violations(layers, "crates/core/src/swim/a.rs", "use crate::{NodeId, raft::Role};"), 1);
        assert_eq!(violations(layers, leader, "use std::fs;\nfs::read(path);"), 1);
        assert_eq!(violations(layers, leader, "// See `swim::Member`.\nuse super::my_node::Node;"), 0);
        assert_eq!(violations(layers, leader, "#[cfg(test)]\nmod tests {\n    use crate::wire::Codec;"), 0);
        assert_eq!(violations(layers, "crates/core/src/group/a.rs", "use crate::node::Node;\ncx.links_mut();"), 2);

        let asks = |path| violations(one_module_asks_the_system, path, "#[cfg(unix)]\nrustix::fs::sync();");
        assert_eq!(["crates/a/src/b.rs", "crates/a/src/os.rs", "crates/a/src/os/b.rs"].map(asks), [2, 0, 0]);
        let spells = |text| violations(variables_are_declared_once, "crates/a/src/b.rs", text);
        assert_eq!(spells(r#"("SLIMCLUSTER_A", "set SLIMCLUSTER_A", "SLIMCLUSTER_A is wrong")"#), 0);
        assert_eq!(spells(r#"("SLIMCLUSTER_A", "SLIMCLUSTER_A")"#), 1);

        assert_eq!(violations(packages, "crates/wal/Cargo.toml", "slimcluster-sim.workspace = true"), 1);
        assert_eq!(violations(packages, "crates/wal/Cargo.toml", "tokio-util = \"1\""), 1);
        assert_eq!(violations(packages, "bench/Cargo.toml", "slimcluster = \"1\"\ntokio = \"1\""), 0);

        assert_eq!(violations(packages, "crates/backup/Cargo.toml", "slimcluster-wal.workspace = true"), 1);
        assert_eq!(violations(hidden_items, "crates/slimcluster/src/a.rs", "#[doc(hidden)]\npub fn a() {}"), 1);
        assert_eq!(violations(hidden_items, "crates/quic/src/a.rs", "use slimcluster::internal::keys;"), 1);
        assert_eq!(violations(hidden_items, "crates/queue/src/a.rs", "use slimcluster_vfs::direct::VFS;"), 1);
        assert_eq!(violations(hidden_items, "crates/sqlite/src/a.rs", "use slimcluster_vfs::direct::VFS;"), 0);

        assert_eq!(violations(pins, "Cargo.toml", r#"slimcluster = { path = "a", version = "0.1.0" }"#), 1);
        let page = format!("| 0.1.0 | `{}` |\nSince aaaaaaaa", "a".repeat(40));
        assert_eq!(violations(release_numbers, release::PAGE, &page), 1);
        assert_eq!(violations(sizes, "a.rs", &"\n".repeat(FILE_LINES_MAX + 1)), 1);
        assert_eq!(violations(names, "a.rs", "struct LogManager;"), 1);
        assert_eq!(violations(names, "a/utils.rs", ""), 1);

        assert_eq!(violations(comments, "a.rs", &format!("    // {}", "x".repeat(114))), 1);
        assert_eq!(violations(comments, "a.rs", "/// The link is closed for good."), 1);
        assert_eq!(violations(comments, "a.rs", "/// The reason for every goodbye."), 0);

        assert_eq!(violations(architecture, "crates/a/Cargo.toml", ""), 1);
        assert_eq!(violations(architecture, ARCHITECTURE, "`crates/a`"), 1);
        assert_eq!(violations(module_heads, "crates/a/src/b/mod.rs", "mod c;"), 1);
        assert_eq!(violations(module_heads, "crates/a/src/b/mod.rs", "//! `b/mod.rs`, `c.rs`, `od.rs`"), 2);
        assert_eq!(violations(program, README, "```rust\nfn main() {}\n```"), 1);
        assert_eq!(violations(citations, "a.rs", "// By rules 8, 9: a ruler."), 2);
    }
}
