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
    pub needs: BTreeSet<String>,
    pub tests_need: BTreeSet<String>,
}

#[derive(Deserialize)]
struct Metadata {
    workspace_root: PathBuf,
    packages: Vec<Manifest>,
}

#[derive(Deserialize)]
struct Manifest {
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
    let Metadata { workspace_root, packages } = serde_json::from_str(&text)?;
    let package = |Manifest { name, manifest_path, dependencies }| {
        let [needs, tests_need] = [false, true].map(|for_tests| {
            let of_kind = dependencies.iter().filter(|it| (it.kind.as_deref() == Some("dev")) == for_tests);
            of_kind.map(|it| it.name.clone()).collect()
        });
        Ok(Package { name, folder: manifest_path.strip_prefix(&workspace_root)?.with_file_name(""), needs, tests_need })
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
