//! Development mode: the default settings of a single node that a developer starts with `cargo run`, without any
//! variable.
//!
//! Three deployed nodes with these settings would be three separate clusters. So any sign of a deployment turns this
//! mode off: a release build, Kubernetes, or a `SLIMCLUSTER_` variable.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::{env, fs};

use tracing::Level;

use super::known_variables::PREFIX;
use super::variables::{CLUSTER, NAME, NODES, PORT, REQUIRE_TOKEN};
use crate::log;

/// Added to the error about missing variables.
pub(super) const HINT: &str =
    "\nFor a trial, use `slimcluster dev -- PROGRAM`, or `cargo run` without --release and any SLIMCLUSTER variable";
/// The folder beside the program's `Cargo.toml` that has the data.
const FOLDER: &str = ".slimcluster";

/// The data directory of this program, if it runs in development.
pub(super) fn data() -> Option<PathBuf> {
    data_of(cfg!(debug_assertions), &env::current_exe().ok()?, &env::vars_os().collect())
}

fn data_of(is_debug: bool, program: &Path, variables: &BTreeMap<OsString, OsString>) -> Option<PathBuf> {
    // An empty or misspelled variable counts, too.
    let is_of_deployment = |name: String| name.contains(PREFIX) || name == "KUBERNETES_SERVICE_HOST";
    let is_deployed = variables.keys().any(|name| is_of_deployment(name.to_string_lossy().to_uppercase()));
    // Tests, and the programs that they start, must not touch the developer's data. Cargo ends the name of a test
    // program with a hash, and gives it `CARGO_BIN_EXE_` variables.
    let is_hash = |text: &str| text.len() == 16 && text.bytes().all(|it| it.is_ascii_hexdigit());
    let is_test = program.file_stem()?.to_string_lossy().rsplit_once('-').is_some_and(|(_, end)| is_hash(end))
        || variables.keys().any(|name| name.to_string_lossy().starts_with("CARGO_BIN_EXE_"));
    // `cargo run` sets both variables. The second one is the folder of the package.
    let package = variables.get(OsStr::new("CARGO")).and(variables.get(OsStr::new("CARGO_MANIFEST_DIR")))?;
    let data = Path::new(package).join(FOLDER).join(program.file_name()?);
    (is_debug && !is_deployed && !is_test).then_some(data)
}

/// The values that replace the environment variables in development mode.
pub(super) fn variable(name: &str) -> Option<String> {
    let values = [
        (CLUSTER.name, "dev"),
        // The host name of a laptop changes with its network.
        (NAME.name, "n1"),
        (NODES.name, "1"),
        // Any free port, so that two programs can run side by side.
        (PORT.name, "0"),
        // The node has no cluster key, and so no API token.
        (REQUIRE_TOKEN.name, "false"),
    ];
    values.into_iter().find(|(known, _)| *known == name).map(|(_, value)| value.to_owned())
}

/// Tells the developer where the data is, and keeps it out of git.
pub(super) fn announce(data: &Path) {
    if let Some(folder) = data.parent().filter(|folder| folder.ends_with(FOLDER) && !folder.exists()) {
        // The start reports a folder that cannot be written.
        let _ = fs::create_dir(folder).and_then(|()| fs::write(folder.join(".gitignore"), "*\n"));
    }
    let text = format!("no SLIMCLUSTER variable is set, so this node runs alone, with its data in {}", data.display());
    if tracing::enabled!(Level::WARN) {
        log!(WARN, "{text}");
    } else {
        eprintln!("{text}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_sign_of_a_deployment_turns_the_defaults_off() {
        let data = |is_debug, program: &str, names: &[&str]| {
            data_of(is_debug, program.as_ref(), &names.iter().map(|name| (name.into(), "/shop".into())).collect())
        };
        let cargo = ["CARGO", "CARGO_MANIFEST_DIR"];
        assert_eq!(data(true, "debug/web", &cargo), Some("/shop/.slimcluster/web".into()));
        assert_eq!(data(false, "release/web", &cargo), None);
        assert_eq!(data(true, "debug/web-2", &cargo), Some("/shop/.slimcluster/web-2".into()));
        assert_eq!(data(true, env::current_exe().unwrap().to_str().unwrap(), &cargo), None);
        assert_eq!(data(true, "debug/web", &[cargo[0], cargo[1], "CARGO_BIN_EXE_web"]), None);
        assert_eq!(cargo.map(|only| data(true, "debug/web", &[only])), [None, None]);
        for sign in ["KUBERNETES_SERVICE_HOST", "SLIMCLUSTER_KEY", "slimcluster_nodes", "\u{feff}SLIMCLUSTER_NODES"] {
            assert_eq!(data(true, "debug/web", &[cargo[0], cargo[1], sign]), None, "{sign}");
        }
    }
}
