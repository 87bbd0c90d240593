//! Tests of the scripts in `.ci`. Each runs a copy of them in an otherwise empty checkout.

use std::fs;
use std::process::{Command, Output};

use tempfile::TempDir;

use super::Table;
use crate::ROOT;

struct Checkout(TempDir);

impl Checkout {
    fn new() -> Checkout {
        let checkout = Checkout(TempDir::new().unwrap());
        let mut copy = Command::new("cp");
        assert!(
            copy.args(["-R", ".ci", ".cargo"]).arg(checkout.0.path()).current_dir(ROOT).status().unwrap().success()
        );
        checkout
    }

    fn write(&self, file: &str, text: &str) {
        let path = self.0.path().join(file);
        fs::create_dir_all(path.with_file_name("")).unwrap();
        fs::write(path, text).unwrap();
    }

    fn run(&self, lines: &str) -> Output {
        let mut shell = Command::new("bash");
        shell.args(["-ec", lines]).current_dir(&self.0).env_remove("CARGO_TARGET_DIR").output().unwrap()
    }
}

#[test]
fn a_stale_lock_file_is_refused() {
    for script in [".ci/run", ".ci/deep", ".ci/platforms"] {
        let checkout = Checkout::new();
        checkout.write("Cargo.toml", "[package]\nname = 'xtask'\nversion = '0.2.0'\nedition = '2024'\n[workspace]");
        checkout.write("Cargo.lock", "version = 4\n[[package]]\nname = 'xtask'\nversion = '0.1.0'");
        checkout.write("src/main.rs", "fn main() {}");
        let ended = checkout.run(script);
        assert!(!ended.status.success() && String::from_utf8_lossy(&ended.stderr).contains("--locked"), "{ended:?}");
    }
}

#[test]
fn an_interrupted_installation_is_repeated() {
    // The scripts get these functions in place of the programs. Each installer ends after its first folder.
    let mocks = r#"micromamba() { mkdir -p "$5/bin"; echo installs >&2; exit 143; }
        python3() { mkdir -p "$3/bin"; echo installs >&2; exit 143; }
        pkg-config() { true; }; apt-get() { false; }; pip() { false; }
        export -f micromamba python3 pkg-config apt-get pip"#;
    for script in [".ci/etcd-clients patroni", ".ci/sqlite-programs"] {
        let checkout = Checkout::new();
        for _ in 0..2 {
            let ended = checkout.run(&format!("{mocks}\n{script}"));
            assert_eq!(String::from_utf8_lossy(&ended.stderr), "installs\n", "{script}");
        }
    }
}

#[test]
fn an_installed_promtool_needs_no_download() {
    let mocks = "promtool() { echo checks; }; apt-get() { false; }; source .ci/functions";
    let ended = Checkout::new().run(&format!("{mocks}\n{}", Table::read().unwrap().named("alerts").unwrap().run));
    assert!(ended.status.success() && ended.stdout.ends_with(b"checks\n"), "{ended:?}");
}

#[test]
fn only_zero_makes_tools_optional() {
    let passes = |value| {
        Checkout::new()
            .run(&format!("TOOLS_REQUIRED={value}; source .ci/functions; require no-such-tool"))
            .status
            .success()
    };
    assert_eq!(["0", "1", "true", ""].map(passes), [true, false, false, false]);
}
