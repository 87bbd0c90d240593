//! The rules that let a checkout work on Windows, where Git creates no symbolic links by default.
//!
//! A published package may read only its own files. So it has a copy of each shared one that it needs to build or
//! test itself.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use crate::workspace::files;
use crate::{ROOT, Result};

/// Each copy, and its original.
const COPIES: &[(&str, &str)] = &[
    ("crates/cli/src/kubernetes/deployment.yaml", "examples/kubernetes/deployment.yaml"),
    ("crates/cli/src/kubernetes/statefulset.yaml", "examples/kubernetes/statefulset.yaml"),
    ("crates/cli/tests/cli/0.1.2.tar.gz", "crates/slimcluster/tests/archives/0.1.2-protobuf.tar.gz"),
    ("crates/cli/tests/cli/alerts.yml", "examples/prometheus/alerts.yml"),
    // These two use `slimcluster`, whose tests use `harness`. There, they would make a cycle that cannot be published.
    ("crates/cli/tests/cli/notes.rs", "crates/slimcluster/tests/cluster/archives/notes.rs"),
    ("crates/cli/tests/cli/shop.rs", "crates/slimcluster/tests/cluster/archives/shop.rs"),
];
/// Each package in `crates` has them.
const LICENSES: [&str; 2] = ["LICENSE-APACHE", "LICENSE-MIT"];
/// Git for Windows refuses paths of more than 260 characters. The rest is for the folder of the checkout.
const PATH_BYTES_MAX: usize = 160;
const DEVICES: [&str; 6] = ["con", "prn", "aux", "nul", "com", "lpt"];

/// The original of each copy.
pub fn copies() -> Result<BTreeMap<String, String>> {
    let mut all: BTreeMap<_, _> =
        COPIES.iter().map(|(copy, original)| (copy.to_string(), original.to_string())).collect();
    for package in fs::read_dir(Path::new(ROOT).join("crates"))? {
        let package = package?.file_name();
        all.extend(LICENSES.map(|name| (format!("crates/{}/{name}", package.display()), name.to_owned())));
    }
    Ok(all)
}

pub fn write_copies() -> Result<()> {
    let root = Path::new(ROOT);
    // Writing an equal file would make Cargo build its package again.
    for (copy, original) in outdated(root, copies()?)? {
        root.join(&copy).parent().map(fs::create_dir_all).transpose()?;
        fs::copy(root.join(original), root.join(copy))?;
    }
    Ok(())
}

/// Returns a line for each violation.
pub fn check() -> Result<Vec<String>> {
    let (root, files) = (Path::new(ROOT), files()?);
    let mut found = unportable_names(&files);
    let links = files.iter().filter(|file| root.join(file).is_symlink());
    found.extend(links.map(|link| format!("{link} is a symbolic link: list a copy in xtask/src/checkout.rs instead")));
    for (copy, original) in outdated(root, copies()?)? {
        found.push(format!("{copy} differs from {original}: change only the latter, and run `cargo xtask copy`"));
    }
    Ok(found)
}

fn outdated(root: &Path, copies: BTreeMap<String, String>) -> Result<Vec<(String, String)>> {
    let mut found = Vec::new();
    for (copy, original) in copies {
        let bytes = fs::read(root.join(&original)).map_err(|error| format!("{original}: {error}"))?;
        if fs::read(root.join(&copy)).ok() != Some(bytes) {
            found.push((copy, original));
        }
    }
    Ok(found)
}

fn unportable_names(files: &BTreeSet<String>) -> Vec<String> {
    let is_refused = |name: &str| {
        let stem = name.split('.').next().unwrap_or_default().trim_end_matches(|c: char| c.is_ascii_digit());
        DEVICES.contains(&stem)
            || name.ends_with([' ', '.'])
            || name.contains(['<', '>', ':', '"', '\\', '|', '?', '*'])
    };
    let mut seen = BTreeSet::new();
    let is_unportable = |file: &&String| {
        let lower = file.to_lowercase();
        file.len() > PATH_BYTES_MAX || lower.split('/').any(is_refused) || !seen.insert(lower)
    };
    files
        .iter()
        .filter(is_unportable)
        .map(|file| format!("{file} cannot be checked out on Windows: rename it"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_repository_works_without_symbolic_links() {
        let found = check().unwrap();
        assert!(found.is_empty(), "\n{}", found.join("\n"));
    }

    #[test]
    fn a_changed_or_missing_copy_is_found() {
        let copies = ["LICENSE-APACHE", "LICENSE-MIT", "missing"].map(|copy| (copy.into(), "LICENSE-MIT".into()));
        let found = outdated(Path::new(ROOT), copies.into()).unwrap();
        assert_eq!(Vec::from_iter(found.iter().map(|(copy, _)| copy)), ["LICENSE-APACHE", "missing"]);
    }

    #[test]
    fn names_that_windows_refuses_are_found() {
        let count = |names: &[&str]| unportable_names(&names.iter().map(|name| name.to_string()).collect()).len();
        assert_eq!(count(&["src/aux.rs", "COM1/a", "a:b", "a.", "Read.md", "read.md", &"a".repeat(161)]), 6);
        assert_eq!(count(&["src/console.rs", ".ci/run"]), 0);
    }
}
