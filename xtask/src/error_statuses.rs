//! Each variant of a public error must stand in the test of HTTP responses, or a new one could get a wrong status
//! unnoticed.

use std::collections::BTreeSet;

use crate::rules::{self, Tree};

const TEST: &str = include_str!("../../crates/cli/tests/cli/errors.rs");
/// The errors of these files and folders can reach a request.
const SOURCES: &[&str] = &[
    "crates/core/src/wire/message.rs",
    "crates/queue/src/",
    "crates/slimcluster/src/error/operations.rs",
    "crates/slimcluster/src/replicated/",
    "crates/slimcluster/src/services/",
    "crates/sqlite/src/",
    "crates/vfs/src/",
];
/// These occur only during the start.
const EXEMPT: &[&str] = &["ReplicateError", "StartError"];

fn untested(tree: &Tree, test: &str) -> BTreeSet<String> {
    let texts = tree.iter().filter(|(path, _)| SOURCES.iter().any(|source| path.starts_with(source)));
    let items = texts.flat_map(|(_, text)| text.split("thiserror::Error)]").skip(1));
    let enums = items.filter_map(|item| item.split("\n}").next()?.split_once("\npub enum ")?.1.split_once(" {"));
    let variants = enums.filter(|(name, _)| !EXEMPT.contains(name)).flat_map(|(name, body)| {
        let words = body.lines().filter_map(|line| line.strip_prefix("    ")?.split([' ', '(', ',']).next());
        words.filter(|word| word.starts_with(char::is_uppercase)).map(move |variant| format!("{name}::{variant}"))
    });
    variants.filter(|variant| !test.contains(variant)).collect()
}

#[test]
fn the_response_of_each_variant_is_tested() {
    let tree = rules::repository();
    assert_eq!(untested(&tree, TEST), BTreeSet::new());

    let without_one = TEST.replace("WriteError::Full", "");
    assert_eq!(untested(&tree, &without_one), BTreeSet::from(["WriteError::Full".to_owned()]));
}
