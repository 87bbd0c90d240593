//! Each variant of a public error must stand in the test of HTTP responses, or a new one could get a wrong status
//! unnoticed. The variants come from the listings in `compatibility/interface`.

use std::collections::BTreeSet;

use crate::reference::listings;

const TEST: &str = include_str!("../../crates/cli/tests/cli/errors.rs");
/// The variants that begin so have no status of their own. They wrap another error, are never returned, or do not occur
/// in a request.
const EXEMPT: &[&str] = &[
    "slimcluster::Error::",
    "slimcluster::LeaveError::Voter",
    "slimcluster::ReplicateError::",
    "slimcluster::StartError::",
    "slimcluster::disk::",
    "slimcluster::storage::",
    "slimcluster::testing::",
    "slimcluster_backup::",
    "slimcluster_etcd::",
    "slimcluster_sim::",
    // No crate exports these types.
    "_::",
];

fn untested<'a>(listings: &'a str, test: &str) -> BTreeSet<&'a str> {
    let errors: Vec<&str> = listings.lines().filter_map(|line| line.strip_suffix(" has impl error::Error")).collect();
    let items = listings.lines().filter_map(|line| Some(line.split_once(" has ")?.0));
    let lacks_test = |item: &&str| {
        let Some((error, variant)) = item.rsplit_once("::") else { return false };
        let name = error.rsplit("::").next().unwrap_or(error);
        errors.contains(&error) && !test.contains(&format!("{name}::{variant}"))
    };
    items.filter(|item| !EXEMPT.iter().any(|start| item.starts_with(start))).filter(lacks_test).collect()
}

#[test]
fn the_response_of_each_variant_is_tested() {
    let listings = listings();
    assert_eq!(untested(&listings, TEST), BTreeSet::new());

    let without_one = TEST.replace("WriteError::Full", "");
    assert_eq!(untested(&listings, &without_one), BTreeSet::from(["slimcluster::WriteError::Full"]));
}
