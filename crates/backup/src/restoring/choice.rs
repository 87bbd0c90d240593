//! Chooses which of several empty nodes performs an automatic restore.
//!
//! The nodes have no consensus yet. So each announces in a member tag which backup it sees, and all apply the same
//! rule: if enough nodes see the same backup, the one with the smallest name restores.

/// The member tag of each node that waits for a restore. Its value identifies the newest backup that the node can open.
pub(super) const TAG: &str = "slimcluster.restore";
/// The tag value of a node that only joins. It never bootstraps or restores a cluster, so it is no candidate.
pub(super) const ONLY_JOINS: &str = "joins";
/// The tag value of a node that has not opened a backup.
pub(super) const UNKNOWN: &str = "unknown";

/// A member that is alive or suspected, with the value of its tag.
pub(super) struct PresentMember<'a> {
    pub name: &'a str,
    pub tag: Option<&'a str>,
}

/// Returns why the node `own`, which sees `backup`, must wait, or `None` if it may restore. `needed` is the required
/// number of empty nodes.
pub(super) fn reason_to_wait(own: &str, backup: &str, others: &[PresentMember<'_>], needed: usize) -> Option<String> {
    if let Some(PresentMember { name, .. }) = others.iter().find(|member| member.tag.is_none()) {
        return Some(format!(
            "{name} does not wait for a restore. If it has data but no majority, use `slimcluster recover`, which \
             loses less. Otherwise give it the same settings and the same target, or stop it"
        ));
    }
    let candidates = || others.iter().filter(|member| member.tag != Some(ONLY_JOINS));
    if let Some(PresentMember { name, .. }) = candidates().find(|member| member.tag != Some(backup)) {
        return Some(format!("{name} does not see the same newest backup: all nodes need the same target and key"));
    }
    let mut names: Vec<&str> = candidates().map(|member| member.name).chain([own]).collect();
    names.sort_unstable();
    names.dedup();
    if names.len() < needed {
        return Some(format!("a restore needs {needed} empty nodes, and only these are here: {}", names.join(", ")));
    }
    // An equal name also makes this node wait, so that two nodes with one name never both restore.
    let first = candidates().map(|member| member.name).min().filter(|first| *first <= own)?;
    Some(format!("it is the turn of {first} to restore the cluster"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_of_enough_empty_nodes_restores() {
        for (others, expected) in [
            ("n3=b n4=b", None),
            ("n1=joins n3=b n4=b n5=b", None),
            ("n1=b n3=b", Some("the turn of n1")),
            ("n2=b n3=b n4=b", Some("the turn of n2")),
            ("n3=b", Some("needs 3 empty nodes")),
            ("n3=b n3=b", Some("needs 3 empty nodes")),
            ("n3=b n4=joins", Some("needs 3 empty nodes")),
            ("n3=b n4=b n5", Some("n5 does not wait")),
            ("n3=b n4=b n5=c", Some("n5 does not see")),
            ("n3=b n4=unknown", Some("n4 does not see")),
        ] {
            let present: Vec<_> =
                others.split(' ').map(|it| PresentMember { name: &it[..2], tag: it.get(3..) }).collect();
            match (reason_to_wait("n2", "b", &present, 3), expected) {
                (Some(found), Some(expected)) => assert!(found.contains(expected), "{others}: {found}"),
                (found, expected) => assert_eq!(found.as_deref(), expected, "{others}"),
            }
        }
    }
}
