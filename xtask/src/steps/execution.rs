//! One step as a group of processes.

use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::{Instant, SystemTime};

use super::record::{Outcome, Record, Records};
use super::table::Step;
use crate::{CARGO_RUN_VARIABLES, ROOT, Result, remove_variables};

/// Ends the whole group when its input closes. So the group does not outlive its step, even if this program is killed.
const WARDEN: &str = "trap '' TERM; read -r _; kill -TERM 0; sleep 5; kill -KILL 0";
/// Runs a command, and prints only its processor time to the standard error. After SIGTERM, it waits for the command.
const TIMED: &str = r#"trap : TERM; TIMEFORMAT='%0U %0S'; time "$@" 2>&1"#;
/// These variables would select other programs, or less work. A result must mean the whole step.
const SWITCHES: &str = "AGENT CATALOG_SEEDS CONTROL DIFFERENTIAL_ EXAMPLES MANIFEST NEW_PROGRAMS ORDER_SEEDS PACKAGES \
    QUEUE_SEEDS TENANT_SEEDS \
    RELEASE SERIALIZATIONS SIM_ SLIMCLUSTER_ SQL_SEEDS SQLITE_PROGRAMS STORE_SEEDS TORTURE_ UPDATE_GOLDEN \
    WRITE_ARCHIVE";

pub struct Execution<'a> {
    pub step: &'a Step,
    began: Instant,
    warden: Child,
    shell: Child,
    claim: File,
}

impl<'a> Execution<'a> {
    /// Returns `None` while another run has this step.
    pub fn start(step: &'a Step, records: &Records, variables: &[(&str, &str)]) -> Result<Option<Self>> {
        let Some(claim) = records.claim(&step.name)? else { return Ok(None) };
        let mut warden = Command::new("sh");
        warden.args(["-c", WARDEN]).process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let warden = warden.spawn()?;

        let mut shell = Command::new("bash");
        shell.args(["-c", TIMED, "step", "nice", "-n", if step.background { "19" } else { "0" }]);
        shell.args(["bash", "-c", &format!("set -euo pipefail; source .ci/functions\n{}", step.run), &step.name]);
        remove_variables(&mut shell, &SWITCHES.split(' ').chain(CARGO_RUN_VARIABLES).collect::<Vec<_>>());
        shell.envs(variables.iter().copied()).current_dir(ROOT).process_group(warden.id().try_into()?);
        shell.stdin(Stdio::null()).stdout(File::create(records.log(&step.name))?).stderr(Stdio::piped());
        Ok(Some(Execution { step, began: Instant::now(), warden, shell: shell.spawn()?, claim }))
    }

    /// Returns `None` while the step runs.
    pub fn outcome(&mut self, records: &Records) -> Result<Option<Outcome>> {
        Ok(self.shell.try_wait()?.map(|status| match status.success() {
            true if has_lacked_something(&records.output(&self.step.name)) => Outcome::LeftOut,
            true => Outcome::Passed,
            false => Outcome::Failed,
        }))
    }

    /// Ends all processes of the step.
    pub fn end(mut self, outcome: Outcome) -> Result<Record> {
        let is_whole = self.shell.try_wait()?.is_some();
        // This call closes the input first.
        std::thread::spawn(move || self.warden.wait());
        self.shell.wait()?;
        // Closing is not enough: a child that another thread is starting has a copy of the file.
        self.claim.unlock()?;
        let times = self.shell.stderr.filter(|_| is_whole).map(io::read_to_string).transpose()?.unwrap_or_default();
        let processor_seconds =
            times.lines().last().and_then(|line| line.split(' ').map(|it| it.parse::<u64>().ok()).sum());
        Ok(Record { outcome, ended: SystemTime::now(), seconds: self.began.elapsed().as_secs(), processor_seconds })
    }
}

/// A test that its platform always ignores does not count, because no tool or right would let it run.
fn has_lacked_something(output: &str) -> bool {
    output.lines().any(|line| line.contains("LEFT OUT: ") && !line.contains(" ignored, LEFT OUT: "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_tool_makes_a_step_incomplete() {
        assert!(has_lacked_something("test a ... LEFT OUT: the part of a that needs etcd\nok"));
        assert!(!has_lacked_something("test a ... ignored, LEFT OUT: needs Unix, for SIGTERM"));
    }

    #[test]
    fn no_variable_of_the_caller_chooses_the_seeds_of_a_test() {
        for (path, text) in crate::rules::repository() {
            let names = text.split("env::var(\"").skip(1).filter_map(|rest| Some(rest.split_once('"')?.0));
            for name in names.filter(|name| name.starts_with("SIM_") || name.ends_with("_SEEDS")) {
                assert!(SWITCHES.split(' ').any(|prefix| name.starts_with(prefix)), "{path} reads {name}");
            }
        }
    }
}
