//! Lets rustdoc describe the libraries as JSON, and finds items across them.
//!
//! `cargo-semver-checks` and `public-api` read one crate at a time, so they miss the items that a crate re-exports from
//! another one. The JSON is read without `rustdoc-types`, which accepts the format of only one compiler.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, ExitCode};

use serde_json::Value;

use super::Result;

/// The libraries with promises.
pub const GUARDED: [&str; 10] = [
    "slimcluster",
    "slimcluster_backup",
    "slimcluster_etcd",
    "slimcluster_options",
    "slimcluster_outbox",
    "slimcluster_queue",
    "slimcluster_quic",
    "slimcluster_sim",
    "slimcluster_sqlite",
    "slimcluster_vfs",
];
/// Their items have promises only where a guarded library offers them.
const INNER: [&str; 4] = ["slimcluster_core", "slimcluster_pages", "slimcluster_seal", "slimcluster_wal"];
/// Holds the folder for the JSON while cargo calls this program in place of rustdoc.
const OUTPUT: &str = "XTASK_RUSTDOC_OUTPUT";

/// Runs rustdoc, if cargo has called this program in its place.
///
/// The JSON needs `RUSTC_BOOTSTRAP`. Only rustdoc may see that variable: otherwise cargo builds `proc-macro2` again,
/// and everything that depends on it.
pub fn run_in_place_of_rustdoc() -> Option<ExitCode> {
    let output = std::env::var(OUTPUT).ok()?;
    let described = describe_crate(std::env::args().skip(1).collect(), output);
    Some(described.inspect_err(|error| eprintln!("{error}")).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS))
}

/// Runs rustdoc with the `words` of cargo, but lets it write JSON into the folder `output`.
fn describe_crate(mut words: Vec<String>, output: String) -> Result<()> {
    let after = |option: &str| Some(words.iter().position(|word| word == option)? + 1);
    let mut pages = None;
    if let (Some(name), Some(folder)) = (after("--crate-name"), after("-o")) {
        pages = Some(Path::new(&words[folder]).join(&words[name]));
        words[folder] = output;
        words.extend(["-Zunstable-options", "--output-format=json"].map(str::to_owned));
    }
    if !Command::new("rustdoc").args(words).env("RUSTC_BOOTSTRAP", "1").status()?.success() {
        return Err("rustdoc has failed".into());
    }
    // Cargo describes a crate again unless this page is newer than its sources.
    if let Some(pages) = pages {
        std::fs::create_dir_all(&pages)?;
        std::fs::write(pages.join("index.html"), "Run `cargo doc` to write this page.")?;
    }
    Ok(())
}

/// The descriptions of our libraries.
pub struct Crates {
    described: BTreeMap<&'static str, Value>,
    /// The ids of items in their own crates, by kind and by the path of the definition.
    ids: BTreeMap<String, (&'static str, String)>,
    /// The output of `cargo metadata`.
    metadata: Value,
}

/// An item, and the description of the crate that defines it.
#[derive(Clone, Copy)]
pub struct Item<'a> {
    pub home: &'a Value,
    pub json: &'a Value,
}

impl Crates {
    /// Fails on each warning about the documentation, too.
    ///
    /// Add here each new feature that has public items and is off by default.
    pub fn describe() -> Result<Self> {
        let metadata = crate::cargo_command(&["metadata", "--no-deps", "--format-version=1"]).output()?;
        let metadata: Value = serde_json::from_slice(&metadata.stdout)?;
        let folder = Path::new(text(&metadata["target_directory"])).join("doc/interface");
        let status = crate::cargo_command(&[
            "doc",
            "--workspace",
            // actix-web gives tokio other locks, with which its types are not `UnwindSafe`.
            "--exclude=servers",
            "--no-deps",
            "--keep-going",
            "--features=slimcluster/contract,slimcluster/testing",
            "--features=slimcluster-sqlite/chrono,slimcluster-sqlite/jiff,slimcluster-sqlite/time,slimcluster-sqlite/uuid",
            "-q",
        ])
        .env("RUSTDOC", std::env::current_exe()?)
        // A private module may define a type that a public signature uses. No plain `cargo doc` has this `cfg`, so
        // cargo never confuses the two results.
        .env("RUSTDOCFLAGS", "-D warnings --document-private-items --cfg=interface")
        .env(OUTPUT, &folder)
        .status()?;
        if !status.success() {
            return Err("`cargo doc` has failed".into());
        }
        let mut crates = Crates { described: BTreeMap::new(), ids: BTreeMap::new(), metadata };
        for name in GUARDED.into_iter().chain(INNER) {
            let path = folder.join(format!("{name}.json"));
            let bytes = std::fs::read(&path).map_err(|error| format!("{}: {error}", path.display()))?;
            let json: Value = serde_json::from_slice(&bytes)?;
            let own = json["paths"].as_object().into_iter().flatten().filter(|(_, path)| path["crate_id"] == 0);
            crates.ids.extend(own.map(|(id, path)| (definition(path), (name, id.clone()))));
            crates.described.insert(name, json);
        }
        Ok(crates)
    }

    pub fn root(&self, name: &str) -> Option<Item<'_>> {
        let home = self.described.get(name)?;
        Some(Item { home, json: home["index"].get(home["root"].to_string())? })
    }

    pub fn features(&self, name: &str) -> impl Iterator<Item = (&String, &Value)> {
        let package = list(&self.metadata["packages"]).find(|package| text(&package["name"]).replace('-', "_") == name);
        package.and_then(|package| package["features"].as_object()).into_iter().flatten()
    }

    /// Finds the item that has `id` in the crate of `user`. Returns `None` for a hidden item, or one of a dependency.
    pub fn find<'a>(&'a self, user: Item<'a>, id: &Value) -> Option<Item<'a>> {
        let id = id.to_string();
        if let Some(json) = user.home["index"].get(&id).filter(|json| json["crate_id"] == 0) {
            return Some(Item { home: user.home, json });
        }
        let (name, id) = self.ids.get(&definition(user.home["paths"].get(&id)?))?;
        let home = &self.described[name];
        Some(Item { home, json: home["index"].get(id)? })
    }
}

impl<'a> Item<'a> {
    pub fn name(self) -> &'a str {
        text(&self.json["name"])
    }

    /// The kind, such as `struct`, and its details.
    pub fn kind(self) -> (&'a str, &'a Value) {
        variant(&self.json["inner"])
    }

    pub fn is_public(self) -> bool {
        // The members of traits and enums have the visibility `default`.
        matches!(text(&self.json["visibility"]), "public" | "default")
    }

    pub fn is_exhaustive(self) -> bool {
        !list(&self.json["attrs"]).any(|attribute| attribute == "non_exhaustive")
    }

    /// Tells items apart during one run.
    pub fn address(self) -> *const Value {
        self.json
    }
}

fn definition(path: &Value) -> String {
    format!("{} {}", path["kind"], path["path"])
}

pub fn text(json: &Value) -> &str {
    json.as_str().unwrap_or_default()
}

pub fn list(json: &Value) -> impl Iterator<Item = &Value> {
    json.as_array().into_iter().flatten()
}

/// The name and the contents of an enum's value.
pub fn variant(json: &Value) -> (&str, &Value) {
    let first = json.as_object().and_then(|object| object.iter().next());
    first.map_or((text(json), &Value::Null), |(name, contents)| (name, contents))
}
