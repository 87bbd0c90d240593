//! The packages and files of the repository.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::{ROOT, Result, cargo_command, output_of};

/// Tools write these folders.
const GENERATED: [&str; 3] = ["target", ".git", "node_modules"];

pub struct Package {
    pub name: String,
    /// The path from the root.
    pub folder: PathBuf,
    /// Plain `cargo test` tests it.
    pub is_default: bool,
    pub needs: BTreeSet<String>,
    pub tests_need: BTreeSet<String>,
}

#[derive(Deserialize)]
struct Metadata {
    workspace_root: PathBuf,
    workspace_default_members: Vec<String>,
    packages: Vec<Manifest>,
}

#[derive(Deserialize)]
struct Manifest {
    id: String,
    name: String,
    manifest_path: PathBuf,
    dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
    kind: Option<String>,
}

/// The members of the main workspace.
pub fn packages() -> Result<Vec<Package>> {
    let text = output_of(&mut cargo_command(&["metadata", "--no-deps", "--format-version=1"]))?;
    let Metadata { workspace_root, workspace_default_members, packages } = serde_json::from_str(&text)?;
    let package = |Manifest { id, name, manifest_path, dependencies }| {
        let [needs, tests_need] = [false, true].map(|for_tests| {
            let of_kind = dependencies.iter().filter(|it| (it.kind.as_deref() == Some("dev")) == for_tests);
            of_kind.map(|it| it.name.clone()).collect()
        });
        let folder = manifest_path.strip_prefix(&workspace_root)?.with_file_name("");
        Ok(Package { name, folder, is_default: workspace_default_members.contains(&id), needs, tests_need })
    };
    packages.into_iter().map(package).collect()
}

/// All files and symbolic links, by their paths from the root. It also works without git.
pub fn files() -> Result<BTreeSet<String>> {
    let mut files = BTreeSet::new();
    let mut folders = vec![String::new()];
    while let Some(folder) = folders.pop() {
        for entry in Path::new(ROOT).join(&folder).read_dir()? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if !entry.file_type()?.is_dir() {
                files.insert(format!("{folder}{name}"));
            } else if !GENERATED.contains(&name.as_str()) {
                folders.push(format!("{folder}{name}/"));
            }
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// Each thing that `cargo test` builds, beside each of its dependencies with its features. `cargo tree` would not
    /// do, because it confuses the build of a package for macros with that for programs.
    fn edges(selection: &[&str]) -> BTreeSet<(String, String)> {
        let mut cargo = cargo_command(&["test", "--locked", "--unit-graph", "-Zunstable-options"]);
        let graph = output_of(cargo.args(selection).env("RUSTC_BOOTSTRAP", "1")).unwrap();
        let graph: Value = serde_json::from_str(&graph).unwrap();
        let units = graph["units"].as_array().unwrap();
        let mut edges = BTreeSet::new();
        for unit in units {
            for dependency in unit["dependencies"].as_array().unwrap() {
                let used = &units[dependency["index"].as_u64().unwrap() as usize];
                edges.insert((format!("{} uses {}", unit["pkg_id"], used["pkg_id"]), used["features"].to_string()));
            }
        }
        edges
    }

    #[test]
    fn the_default_members_have_the_features_of_the_workspace() {
        let all = edges(&["--workspace"]);
        if let Some((edge, features)) = edges(&[]).difference(&all).next() {
            let wanted: String = all.iter().filter(|(other, _)| other == edge).map(|(_, it)| it.as_str()).collect();
            panic!("{edge} with {features}: ask for {wanted} in xtask/features/Cargo.toml");
        }
    }

    /// `test = false` saves an empty program, but would hide a test that is added later.
    #[test]
    fn a_package_has_a_program_for_unit_tests_exactly_if_it_has_some() {
        let tree = crate::rules::repository();
        let metadata = output_of(&mut cargo_command(&["metadata", "--no-deps", "--format-version=1"])).unwrap();
        let metadata: Value = serde_json::from_str(&metadata).unwrap();
        let root = format!("{}/", metadata["workspace_root"].as_str().unwrap());
        let path = |value: &Value| value.as_str().unwrap().strip_prefix(&root).unwrap().to_owned();
        let has_test = |text: &str| text.contains("#[test]") || text.contains("#[tokio::test");
        for package in metadata["packages"].as_array().unwrap() {
            let folder = path(&package["manifest_path"]).replace("Cargo.toml", "src/");
            let mut has_program = false;
            for target in package["targets"].as_array().unwrap() {
                let file = path(&target["src_path"]);
                has_program |= file.starts_with(&folder) && target["test"] == true;
                assert!(target["test"] == true || !has_test(&tree[&file]), "{file}: remove `test = false`");
            }
            let has_tests = tree.iter().any(|(file, text)| file.starts_with(&folder) && has_test(text));
            assert_eq!(has_program, has_tests, "{folder}: correct `test` in its manifest");
        }
    }
}
