//! Agents whose place belongs to another cluster, or has lost its backups.

use std::fs;
use std::path::Path;

use slimcluster_harness::until;

use super::backups::{KEY, cli_with};
use super::single::Single;
use super::{PATIENCE, assert_says};

fn start(agent: &mut Single, place: &Path, more: &[(&str, &str)]) {
    let usual = [
        ("BACKUP", place.to_str().unwrap()),
        ("BACKUP_KEY", KEY),
        ("BACKUP_RESTORE_AFTER", "20s"),
        ("BACKUP_SCHEDULE", "@yearly"),
    ];
    agent.start(&[&usual, more].concat()).unwrap();
}

fn ask(agent: &Single, line: &str) -> Result<String, String> {
    cli_with(KEY, agent.folder.path(), &format!("{line} --url {}", agent.http))
}

/// Leaves the heartbeat out, because it has a second file while it is written.
fn count(folder: &Path) -> usize {
    let names = folder.read_dir().into_iter().flatten().map(|entry| entry.unwrap().file_name());
    names.filter(|name| !name.to_string_lossy().starts_with("heartbeat")).count()
}

#[test]
fn a_trial_and_a_copy_write_nothing_until_the_owner_is_gone_and_an_operator_asks() {
    let place = tempfile::tempdir().unwrap();
    let place = place.path();
    let [mut shop, mut trial, mut staging] = [(); 3].map(|()| Single::new());
    start(&mut shop, place, &[]);
    ask(&shop, "kv put colour red").unwrap();
    assert_says(ask(&shop, "backup --now").unwrap(), "is written and checked");
    let content = || [count(place), count(&place.join("backups")), count(&place.join("chunks"))];
    let before = content();
    for (copy, option, name, reason) in
        [(&mut trial, "--force", "c", "has had heartbeats"), (&mut staging, "--as staging", "staging", "named \"c\"")]
    {
        cli_with(KEY, copy.folder.path(), &format!("restore {} data {option}", place.display())).unwrap();
        start(copy, place, &[("CLUSTER", name), ("BACKUP_KEEP", "1"), ("BACKUP_LOG", "1d")]);
        assert_eq!(ask(copy, "kv get colour").unwrap().trim(), "red");
        until(PATIENCE, reason, || copy.ask("GET /cluster", &[], "").body().replace('\\', "").contains(reason));
    }

    shop.kill();
    let heartbeat = place.join("heartbeat");
    fs::remove_file(&heartbeat).unwrap();
    start(&mut trial, place, &[]);
    assert_says(ask(&trial, "backup --now").unwrap_err(), "has had heartbeats");
    assert_eq!((content(), heartbeat.exists()), (before, false), "{}", trial.log());
    ask(&trial, "run slimcluster/backup").unwrap();
    until(PATIENCE, "a backup", || content()[1] > before[1]);
}

#[test]
fn an_emptied_place_stays_a_problem_until_an_operator_asks_and_an_import_gets_a_backup() {
    let mut agent = Single::new();
    let [place, volume] = ["place", "volume"].map(|name| agent.folder.path().join(name));
    fs::create_dir(&place).unwrap();
    start(&mut agent, &place, &[]);
    ask(&agent, "backup --now").unwrap();
    fs::rename(&place, volume).and_then(|()| fs::create_dir(&place)).unwrap();
    assert_says(ask(&agent, "backup --now").unwrap_err(), "lacks the last backup");
    assert_eq!(count(&place.join("chunks")), 0);

    ask(&agent, "run slimcluster/backup").unwrap();
    let has_kept =
        |count| agent.ask("GET /metrics", &[], "").body().contains(&format!("kept{{backup={place:?}}} {count}"));
    until(PATIENCE, "a new beginning", || count(&place.join("backups")) == 1 && has_kept(1));
    ask(&agent, &format!("kv put imported {}", "x".repeat(50_000))).unwrap();
    until(3 * PATIENCE, "a backup of the import", || has_kept(2));
}
