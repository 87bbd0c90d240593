//! Settings as people type them.

use slimcluster::{Cluster, internal, settings};
use slimcluster_backup::Backups;

use crate::seeds::Seed;

const NODE: &str = "NAME=n1\nCLUSTER=shop\nNODES=3\nDATA=/var/lib/shop\n";
const SAMPLES: &[&str] = &[
    "BIND=[::1]\nPORT=60001\nHTTP=localhost:8081\nADVERTISE=n1.example\nSEEDS=a:1, [::1]:2\nMULTICAST=239.1.1.1:5",
    "SNAPSHOT_BYTES=1.5 MiB\nMEMORY_LIMIT=2Gi\nLEASES=10%\nREPLACE_AFTER=1m30s\nJOIN=\"yes\"\r\nNO_VOTE=0",
    "EPHEMERAL=on\nSERIALIZATION=JSON\nTRANSPORT=tcp\nREQUIRE_TOKEN=1\nBUILD=1.4.2",
    "BACKUP=file:///mnt\nBACKUP_KEEP=7\nBACKUP_RESTORE_AFTER=60s\nBACKUP_SCHEDULE=5/8 3 * JAN MON-FRI Europe/Berlin\n\
     BACKUP_KEY=1111111111111111111111111111111122222222222222222222222222222222",
    "A=@daily\nB=CRON_TZ=UTC 0 0 L * *\nC=@every 90s",
];

/// Each line is a variable without its prefix. Every parser also gets every value.
pub fn variables(bytes: &[u8]) {
    let text = format!("{}\n{NODE}", String::from_utf8_lossy(bytes));
    let given = || text.split('\n').filter_map(|line| line.split_once('='));
    let variable = |name: &str| {
        // The input must not choose a file of this machine.
        let name = name.strip_prefix("SLIMCLUSTER_").filter(|name| !name.ends_with("_FILE"))?;
        given().find(|(other, _)| *other == name).map(|(_, value)| value.to_owned())
    };
    for error in [Cluster::from_variables(variable).err(), Backups::from_variables(variable).err()].iter().flatten() {
        assert!(error.to_string().contains("SLIMCLUSTER_"), "the error names no variable: {error}");
    }
    for (_, value) in given() {
        let _ = (Cluster::check_cron(value), internal::keys(value), settings::list(value));
        assert_stable(value, settings::bytes, u64::to_string);
        assert_stable(value, internal::memory, u64::to_string);
        assert_stable(value, settings::port, u16::to_string);
        assert_stable(value, settings::flag, bool::to_string);
        assert_stable(value, settings::share, f64::to_string);
        assert_stable(value, settings::address, ToString::to_string);
        assert_eq!(settings::duration(value).ok(), settings::duration(&format!(" {value}\r\n")).ok());
    }
}

pub fn seeds() -> Vec<Seed> {
    Seed::numbered("settings", SAMPLES)
}

fn assert_stable<T: PartialEq>(text: &str, parse: fn(&str) -> Result<T, String>, print: fn(&T) -> String) {
    if let Ok(value) = parse(text) {
        assert!(parse(&print(&value)) == Ok(value), "{text:?} changes when it is printed and read again");
    }
}
