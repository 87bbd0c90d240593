//! The order of the modules in the crates `slimcluster` and `vfs`: each one imports only those before it.

use std::collections::{BTreeMap, BTreeSet};

use crate::rules::{Tree, sources, without_tests};

struct Layers {
    source: &'static str,
    /// The head of the crate shows the same map.
    order: &'static [&'static str],
    /// A file, the later module that it imports, and the reason.
    exceptions: &'static [(&'static str, &'static str, &'static str)],
    /// A name in the root that no `pub use` explains, and the module behind it.
    aliases: &'static [(&'static str, &'static str)],
}

const SLIMCLUSTER: Layers = Layers {
    source: "crates/slimcluster/src/",
    order: &[
        "os/",
        "base/",
        "error/",
        "status/",
        "memory/",
        "discovery.rs",
        "transport/",
        "storage/",
        "settings/",
        "driver/",
        "cluster/",
        "metrics/",
        "replicated/",
        "services/",
        "disk/",
        "http/",
        "start.rs",
        "prelude.rs",
        "internal.rs",
        "testing/",
        "contract/",
    ],
    exceptions: &[
        ("error/any.rs", "replicated", "the public `Error` wraps the errors of all layers"),
        ("error/any.rs", "services", "the public `Error` wraps the errors of all layers"),
        ("base/logging.rs", "internal", "the macro `log!` expands to a public path"),
        ("settings/extension.rs", "cluster", "the builder keeps the extensions, whose public methods get the node"),
        ("cluster/cluster.rs", "services", "all clones of a handle share the state of the services"),
        ("cluster/cluster.rs", "http", "all clones of a handle share the API tokens and the probes"),
        ("replicated/handle.rs", "services", "a public method submits a command through a `Hold`"),
        ("replicated/attachment.rs", "services", "a handle keeps the `Hold` that fences its commands"),
    ],
    aliases: &[("logging", "base"), ("log", "base")],
};

const CORE: Layers = Layers {
    source: "crates/core/src/",
    order: &[
        "base/",
        "log/",
        "raft/",
        "swim/",
        "machine/",
        "coordination/",
        "bootstrap/",
        "health/",
        "wire/",
        "io/",
        "peers/",
        "members/",
        "context.rs",
        "group/",
        "node/",
    ],
    exceptions: &[],
    aliases: &[],
};

const VFS: Layers = Layers {
    source: "crates/vfs/src/",
    order: &[
        "os.rs",
        "mutants.rs",
        "base/",
        "replica/",
        "session/",
        "ffi/",
        "transfer/",
        "handle/",
        "shell/",
        "libsql/",
        "direct.rs",
        "interleavings/",
    ],
    exceptions: &[
        ("replica/replica.rs", "session", "all sessions of a database share its migration lock, schema and predictor"),
        ("replica/replica.rs", "ffi", "the first replica registers the VFS with SQLite"),
        ("replica/replica.rs", "direct", "a replica keeps the `Database` around it, for the shell"),
        ("replica/replica.rs", "shell", "a replica keeps the connections of its shells"),
        ("replica/metrics.rs", "shell", "the shell's requests arrive as actions on the replica's row of metrics"),
        ("replica/metrics.rs", "session", "the number of the last migration is read through a direct file"),
        ("replica/metrics.rs", "ffi", "the number of the last migration is read with SQL"),
        ("replica/rewrite.rs", "session", "SQLite's header has the size that a `VACUUM` will write"),
        ("handle/sqlx.rs", "direct", "the macro expands in the program, so it names the public path of its hooks"),
        ("session/same_schema.rs", "ffi", "the schema is read with SQL"),
    ],
    aliases: &[],
};

pub fn check(tree: &Tree) -> Vec<String> {
    [CORE, SLIMCLUSTER, VFS].iter().flat_map(|layers| violations(tree, layers)).collect()
}

fn violations(tree: &Tree, layers: &Layers) -> Vec<String> {
    let Layers { source, order, exceptions, aliases } = *layers;
    let files: BTreeMap<&str, &str> =
        sources(tree).filter_map(|(path, text)| Some((path.strip_prefix(source)?, without_tests(text)))).collect();
    let mut homes = homes_of_exports(files.get("lib.rs").unwrap_or(&""));
    homes.extend(aliases.iter().copied());
    let mut found = Vec::new();
    for layer in order.iter().filter(|layer| !files.keys().any(|file| file.starts_with(**layer))) {
        found.push(format!("{source}{layer} is missing: correct the order of the layers"));
    }
    let mut upward = BTreeSet::new();
    for (file, text) in files.iter().filter(|(file, _)| **file != "lib.rs") {
        let Some(own) = order.iter().position(|layer| file.starts_with(layer)) else {
            found.push(format!("{source}{file} belongs to no layer: move it into a folder"));
            continue;
        };
        let code: String = text.lines().filter_map(|line| line.split("//").next()).collect();
        // In these files, `super` is the root of the crate.
        let is_top = !file.trim_end_matches("/mod.rs").contains('/');
        let code = if is_top { code.replace("super::", "crate::") } else { code };
        let modules = code.split("crate::").skip(1).flat_map(first_segments).map(|it| *homes.get(it).unwrap_or(&it));
        let later = modules.filter_map(|module| order[own + 1..].iter().map(module_of).find(|it| *it == module));
        upward.extend(later.map(|module| (*file, module)));
    }
    for (file, module, _) in exceptions {
        if !upward.remove(&(*file, *module)) {
            found.push(format!("{source}{file} no longer imports `{module}`: remove that exception"));
        }
    }
    found.extend(upward.iter().map(|(file, module)| format!("{source}{file} imports the later layer `{module}`")));
    found
}

fn module_of(layer: &&'static str) -> &'static str {
    layer.trim_end_matches('/').trim_end_matches(".rs")
}

/// The module behind each name that the root exports.
fn homes_of_exports(root: &str) -> BTreeMap<&str, &str> {
    let mut homes = BTreeMap::new();
    for export in root.split("\npub use ").skip(1).filter_map(|rest| rest.split(';').next()) {
        if let (Some((module, _)), Some((_, names))) = (export.split_once("::"), export.rsplit_once("::")) {
            homes.extend(first_segments(names).into_iter().map(|name| (name, module)));
        }
    }
    homes
}

/// The first name of a path, or that of each path in a group such as `{a::{b, c}, d}`.
fn first_segments(path: &str) -> Vec<&str> {
    let name_at = |at: usize| path[at..].trim_start().split(|c: char| !c.is_alphanumeric() && c != '_').next();
    if !path.starts_with('{') {
        return name_at(0).into_iter().collect();
    }
    let (mut names, mut depth) = (Vec::new(), 0);
    for (at, character) in path.char_indices() {
        depth += i32::from(character == '{') - i32::from(character == '}');
        match (depth, character) {
            (0, _) => break,
            (1, '{' | ',') => names.extend(name_at(at + 1)),
            _ => {}
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_way_to_break_the_order_is_found() {
        let repository = crate::rules::repository();
        let with = |file: &str, text: &str| {
            let mut tree = repository.clone();
            tree.insert(format!("crates/{file}"), text.to_owned());
            check(&tree).len()
        };
        assert_eq!(with("slimcluster/src/storage/new.rs", "use crate::error::StartError; // crate::driver"), 0);
        assert_eq!(with("slimcluster/src/storage/new.rs", "use crate::driver::Shared;"), 1);
        assert_eq!(
            with("slimcluster/src/storage/new.rs", "use crate::{log, status::{Cluster, Kv},\n Cluster, Kv};"),
            2
        );
        assert_eq!(with("slimcluster/src/storage/mod.rs", "use super::http::input;"), 1);
        assert_eq!(with("slimcluster/src/loose.rs", ""), 1);
        assert_eq!(with("slimcluster/src/settings/extension.rs", ""), 1);

        assert_eq!(with("vfs/src/session/new.rs", "use crate::{Failure, replica::Replica};"), 0);
        assert_eq!(with("vfs/src/session/new.rs", "use crate::{DatabaseFile, ffi::Handle};"), 2);
        assert_eq!(with("vfs/src/loose.rs", ""), 1);
        assert_eq!(with("vfs/src/replica/rewrite.rs", ""), 1);

        assert_eq!(with("core/src/raft/new.rs", "use crate::{Index, log::storage::Write};"), 0);
        assert_eq!(with("core/src/raft/new.rs", "use crate::{WriteQueue, node::Node};"), 2);
        assert_eq!(with("core/src/loose.rs", ""), 1);

        let mut tree = repository.clone();
        tree.retain(|path, _| !path.starts_with("crates/slimcluster/src/os/"));
        assert_eq!(check(&tree).len(), 1);
    }
}
