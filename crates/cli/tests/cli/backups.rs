//! The scheduled backups of agents in a folder, and the commands that list, verify and restore them.

use std::fs;
use std::path::Path;
use std::process::Command;

use slimcluster_harness::{Client, Node, Nodes, until};

use super::single::Single;
use super::{AGENT, PATIENCE, assert_says, output_of, start_with};

pub const KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

pub fn cli_with(key: &str, folder: &Path, line: &str) -> Result<String, String> {
    output_of(Command::new(AGENT).args(line.split(' ')).current_dir(folder).env("SLIMCLUSTER_BACKUP_KEY", key))
}

/// Waits until each of these nodes answers with this text.
fn sees(nodes: &Nodes, names: &str, path: &str, text: &str) {
    for node in nodes.iter().filter(|node| names.contains(node.name())) {
        let answer = || Client::new(node.http(), PATIENCE).call("GET", path);
        until(2 * PATIENCE, text, || answer().is_ok_and(|answer| answer.body.contains(text)));
    }
}

/// Agents with backups in the folder `place`.
pub fn start(options: &[(&str, &str)]) -> Nodes {
    start_with(|nodes| {
        let nodes = options.iter().fold(nodes, |nodes, (name, value)| nodes.with_option(name, value));
        let [place, key] = ["place", "key"].map(|name| nodes.dir().join(name).display().to_string());
        fs::create_dir(&place).and_then(|()| fs::write(&key, KEY)).unwrap();
        let nodes = nodes.with_option("--backup", &place).with_option("--backup-key-file", &key);
        nodes.with_option("--backup-restore-after", "4s").with_option("--backup-schedule", "@yearly")
    })
}

#[test]
fn agents_back_up_report_their_trouble_and_come_back() {
    let mut nodes = start(&[]);
    let folder = nodes.dir().to_owned();
    let url = format!("--url={}", nodes.named("n1").unwrap().http());
    let cli = |line: &str| cli_with(KEY, &folder, line);
    let kept = |count| format!("slimcluster_backup_kept{{backup={:?}}} {count}", folder.join("place"));
    sees(&nodes, "n1", "/metrics", &kept(1));
    cli(&format!("kv put colour confidential {url}")).unwrap();

    fs::rename(folder.join("place"), folder.join("unmounted")).unwrap();
    cli(&format!("run slimcluster/backup {url}")).unwrap();
    sees(&nodes, "n1 n2 n3", "/cluster", "create the folder of the backups, or mount it");
    fs::rename(folder.join("unmounted"), folder.join("place")).unwrap();
    sees(&nodes, "n1", "/metrics", &kept(2));
    sees(&nodes, "n1 n2 n3", "/cluster", r#""problems":[]"#);
    assert_says(cli(&format!("status {url}")).unwrap(), "s old, 0.0 MiB, 2 kept in ");
    assert_eq!(cli("backup --verify place").unwrap().matches(" good\n").count(), 2);
    assert_says(cli("restore place new").unwrap_err(), "the cluster lives: its address");

    cli(&format!("transfer n3 {url}")).unwrap();
    fs::rename(folder.join("place/backups"), folder.join("hidden")).unwrap();
    let complains = |node: &Node| node.view().is_some_and(|view| view.to_string().contains("lacks the last backup"));
    until(2 * PATIENCE, "a complaint of the leader", || nodes.iter().any(complains));
    fs::rename(folder.join("hidden"), folder.join("place/backups")).unwrap();

    // A survivor has more than the backup. The empty nodes may meet it while it still leads, and get no data.
    nodes.iter_mut().take(2).try_for_each(Node::kill).unwrap();
    ["n1", "n2"].iter().for_each(|name| fs::remove_dir_all(folder.join(name)).unwrap());
    nodes.iter_mut().take(2).try_for_each(Node::start).unwrap();
    sees(&nodes, "n1 n2", "/cluster", "n3 does not wait for a restore");
    sees(&nodes, "n1 n2", "/livez", "ok");

    nodes.kill_all();
    assert_says(cli("restore place n3 --force").unwrap_err(), "holds data of a node");
    fs::remove_dir_all(folder.join("n3")).unwrap();
    nodes.iter_mut().try_for_each(Node::start).unwrap();
    sees(&nodes, "n1 n2 n3", "/v1/kv/colour", "confidential");
    nodes.kill_all();
    nodes.remove_data();
}

/// `place-1` has two backups in version 1 of the format. Never change it.
#[test]
fn stored_backups_open_and_a_damaged_one_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/place-1");
    output_of(Command::new("cp").args(["-R", archive, "place"]).current_dir(&folder)).unwrap();
    let cli = |line: &str| cli_with(KEY, folder.path(), line);
    let has_secret = |path: &Path| fs::read(path).unwrap().windows(12).any(|bytes| bytes == b"confidential");
    assert_says(cli("restore place whole").unwrap(), "holds the backup 000002-");
    cli("log verify whole").unwrap();
    cli("backup plain --from place").unwrap();
    assert_says(cli("backup --verify plain").unwrap(), "is good");
    let newest = fs::read_dir(folder.path().join("place/chunks")).unwrap().map(|it| it.unwrap().path()).max().unwrap();
    let chunk = newest.join("0");
    assert!(has_secret(&folder.path().join("plain")) && !has_secret(&chunk));

    let wrong_key = cli_with(&KEY.replace('0', "1"), folder.path(), "restore place new");
    assert_says(wrong_key.unwrap_err(), "correct SLIMCLUSTER_BACKUP_KEY");
    let mut bytes = fs::read(&chunk).unwrap();
    bytes[9] ^= 1;
    for (damaged, is_listed_as_whole) in [(&bytes[..], true), (&bytes[..90], false)] {
        fs::write(&chunk, damaged).unwrap();
        assert_eq!(cli("backup --list place").is_ok(), is_listed_as_whole);
        assert_says(cli("backup --verify place").unwrap_err(), "1 of 2 backups cannot be restored");
        assert_says(cli("restore place new").unwrap_err(), "find a good backup");
        assert!(cli("backup half --from place").is_err() && !folder.path().join("half").exists());
    }
    assert_says(cli("restore place new --name 1").unwrap(), "holds the backup 000001-");
}

#[test]
fn a_drill_from_a_file_leaves_the_original_cluster_alone() {
    let (mut original, mut spare) = (Single::new(), Single::new());
    original.start(&[]).unwrap();
    assert_eq!(original.ask("PUT /v1/kv/colour", &[], "red").status, 200);
    let folder = spare.folder.path().to_owned();
    let cli = |line: &str| cli_with(KEY, &folder, line).unwrap();
    cli(&format!("backup file --url={}", original.http));
    let seeds = format!("127.0.0.1:{}", original.port);

    assert_says(cli("restore file data"), "first asks its seeds");
    assert_says(spare.start(&[("SEEDS", &seeds)]).unwrap_err(), "the original cluster still works");
    // Without seeds, the node cannot see the original any more.
    assert_says(spare.start(&[]).unwrap_err(), "restore.refused, and start this node again");
    let refusal = spare.data().join("restore.refused");
    fs::remove_file(&refusal).unwrap();
    spare.start(&[]).unwrap();
    spare.kill();
    // An older release leaves the file behind when it puts the node into service.
    fs::write(&refusal, "").unwrap();
    spare.start(&[]).unwrap();
    spare.kill();
    assert_says(cli("restore file data --replace --as staging"), "Start a node of the cluster \"staging\"");
    assert!(!refusal.exists());
    spare.start(&[("CLUSTER", "staging"), ("SEEDS", &seeds)]).unwrap();
    [&original, &spare].into_iter().for_each(|node| assert_eq!(node.ask("GET /v1/kv/colour", &[], "").body(), "red"));

    spare.kill();
    cli("restore file data --replace --force");
    spare.start(&[("SEEDS", &seeds)]).unwrap();
    until(PATIENCE, "the end of the original", || original.log().contains("restored without this node"));
}

#[test]
fn a_node_that_only_joins_warns_that_it_never_restores() {
    let mut node = Single::new();
    node.start(&[]).unwrap();
    let own = format!("127.0.0.1:{}", node.port);
    let backups = [("BACKUP", "."), ("BACKUP_KEY", KEY), ("BACKUP_RESTORE_AFTER", "60s"), ("SEEDS", &own)];
    for joins in ["false", "true"] {
        node.start(&[&backups[..], &[("JOIN", joins)]].concat()).unwrap();
        assert_eq!(node.log().contains("no automatic restore can happen"), joins == "true", "{}", node.log());
    }
}
