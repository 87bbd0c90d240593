//! Data directories that are damaged, rolled back or lost.

use std::fs;
use std::path::{Path, PathBuf};

use slimcluster_harness::{Node, Nodes, until};

use super::commands::User;
use super::{PATIENCE, start_with};

/// Three nodes with the key `a`.
fn cluster() -> (Nodes, User) {
    let nodes = start_with(|nodes| nodes.with_option("--replace-after", "1"));
    let user = User::new(&nodes);
    user.prints(0, "kv put a 1");
    (nodes, user)
}

/// Waits until all three processes vote and have the key.
fn assert_whole(nodes: &Nodes, user: &User, value: &str) {
    for (at, node) in nodes.iter().enumerate() {
        let votes = |view: serde_json::Value| view["leader"].is_string() && view["role"] != "learner";
        until(3 * PATIENCE, "a vote", || node.view().is_some_and(votes));
        assert_eq!(user.prints(at, "kv get a").trim(), value);
    }
}

fn log_of(nodes: &Nodes, name: &str) -> String {
    fs::read_to_string(nodes.dir().join(format!("{name}.log"))).unwrap()
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| file.is_file());
    files.sort();
    files
}

#[test]
fn a_node_repairs_a_changed_byte_in_any_file() {
    let (mut nodes, user) = cluster();
    let data = nodes.dir().join("n3");
    for (kind, given_up) in [("peers", None), ("snapshot-", None), ("log-", Some(1)), ("identity", Some(2))] {
        user.prints(2, "snapshot");
        nodes.named("n3").unwrap().kill().unwrap();
        let file = files(&data).into_iter().find(|file| file.to_string_lossy().contains(kind)).unwrap();
        let mut bytes = fs::read(&file).unwrap();
        bytes[30] ^= 1;
        fs::write(&file, &bytes).unwrap();
        nodes.named("n3").unwrap().start().unwrap();

        assert_whole(&nodes, &user, "1");
        let damage = || nodes.iter().last().and_then(|node| node.view()).unwrap()["damage"].to_string();
        let file = file.to_str().unwrap();
        assert!(damage().contains(file) && log_of(&nodes, "n3").contains(file), "{kind}: {}", damage());
        if let Some(folder) = given_up.map(|number| format!("given-up-{number}")) {
            until(3 * PATIENCE, &folder, || damage().contains(&folder));
            assert!(files(&data.join(folder)).iter().any(|kept| fs::read(kept).unwrap() == bytes));
        }
    }

    // In the middle of a repair, `recover` counts the store beside the damaged one.
    nodes.kill_all();
    for file in files(&data.join("given-up-1")) {
        fs::rename(&file, data.join(file.file_name().unwrap())).unwrap();
    }
    fs::remove_dir(data.join("given-up-1")).unwrap();
    let both = format!("recover {} {}", nodes.dir().join("n2").display(), data.display());
    assert!(user.fails(0, &both).contains("can still form a quorum"));
    nodes.remove_data();
}

fn copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    fs::create_dir(to).unwrap();
    for file in files(from) {
        fs::copy(&file, to.join(file.file_name().unwrap())).unwrap();
    }
}

#[test]
fn a_node_that_was_rolled_back_replaces_its_old_self() {
    let (mut nodes, user) = cluster();
    let (data, old) = (nodes.dir().join("n3"), nodes.dir().join("old"));
    for (from, to) in [(&data, &old), (&old, &data)] {
        user.prints(0, "transfer n1");
        nodes.named("n3").unwrap().kill().unwrap();
        copy(from, to);
        user.prints(0, "kv put a 2");
        nodes.named("n3").unwrap().start().unwrap();
        assert_whole(&nodes, &user, "2");
    }
    assert!(log_of(&nodes, "n3").contains("copied or restored"));
    assert!((log_of(&nodes, "n1") + &log_of(&nodes, "n2")).contains("copied or restored"));
    user.prints(2, "kv put a 3");
    nodes.remove_data();
}

#[test]
fn a_cluster_is_recovered_from_its_last_directory_and_refuses_the_dead() {
    let (mut nodes, user) = cluster();
    let [n1, n2, n3, old] = ["n1", "n2", "n3", "old"].map(|name| nodes.dir().join(name));
    let recover = |directories: &[&Path]| {
        directories.iter().fold("recover".to_owned(), |line, one| format!("{line} {}", one.display()))
    };
    assert!(user.fails(0, &recover(&[&n3])).contains("in use"));
    assert_whole(&nodes, &user, "1");
    nodes.terminate_all(PATIENCE).unwrap();
    let contents = || files(&n3).iter().map(|file| fs::read(file).unwrap()).collect::<Vec<_>>();
    let before = contents();
    assert!(user.fails(0, &recover(&[&n2, &n3])).contains("n2, n3 can still form a quorum"));
    assert!(user.prints(0, &(recover(&[&n3]) + " --dry-run")).contains("if n1, n2 had any"));
    assert!(contents() == before);

    // The empty nodes meet the survivor before the operator comes.
    fs::rename(&n1, &old).unwrap();
    fs::remove_dir_all(&n2).unwrap();
    nodes.iter_mut().try_for_each(Node::start).unwrap();
    until(3 * PATIENCE, "a node that waits", || log_of(&nodes, "n1").contains("To use this node for another cluster"));
    nodes.named("n3").unwrap().kill().unwrap();
    user.prints(0, &recover(&[&n3]));
    assert!(user.fails(0, &recover(&[&old, &n3])).contains("two clusters"));
    nodes.named("n3").unwrap().start().unwrap();
    assert_whole(&nodes, &user, "1");

    user.prints(0, "transfer n3");
    nodes.named("n1").unwrap().kill().unwrap();
    copy(&old, &n1);
    nodes.named("n1").unwrap().start().unwrap();
    until(3 * PATIENCE, "a refusal", || log_of(&nodes, "n1").contains("recovered or restored without this node"));
    user.prints(1, "kv put a 2");
    nodes.remove_data();
}

#[test]
fn a_cluster_is_restored_from_a_backup() {
    let (mut nodes, user) = cluster();
    let [file, half, n2] = ["backup", "half", "n2"].map(|name| nodes.dir().join(name).display().to_string());
    // The snapshot must have several pieces.
    for key in 0..6 {
        user.prints(0, &format!("kv put long{key} {}", "x".repeat(60_000)));
    }
    // The restored node will run under another name than this one.
    user.prints(2, &format!("backup {file}"));
    user.prints(0, "kv put a 2");
    nodes.kill_all();
    assert!(user.fails(0, &format!("restore {file} {n2}")).contains("holds data"));
    nodes.iter().for_each(|node| fs::remove_dir_all(nodes.dir().join(node.name())).unwrap());
    let bytes = fs::read(&file).unwrap();
    let last_piece = bytes.windows(8).rposition(|magic| magic == b"slimpart").unwrap();
    for length in [0, 30, last_piece, bytes.len() - 1] {
        fs::write(&half, &bytes[..length]).unwrap();
        assert!(user.fails(0, &format!("restore {half} {n2}")).contains("half is no complete backup"));
        assert!(!Path::new(&n2).exists());
    }

    user.prints(0, &format!("restore {file} {n2}"));
    nodes.iter_mut().try_for_each(Node::start).unwrap();
    assert_whole(&nodes, &user, "1");
    user.prints(2, "kv put a 3");
    nodes.remove_data();
}
