//! The last result and the output of each step, in `target/steps`.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use super::table::Step;
use crate::{ROOT, Result};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Passed,
    /// A tool was missing, and `TOOLS_REQUIRED` is 0.
    LeftOut,
    Failed,
    /// The step had the whole time of a run, and did not end.
    TooLong,
    /// The run ended first. This outcome is not saved, so the step stays as stale as it was.
    Interrupted,
}

impl Outcome {
    pub fn is_failure(self) -> bool {
        matches!(self, Outcome::Failed | Outcome::TooLong)
    }

    pub fn text(self) -> &'static str {
        match self {
            Outcome::Passed => "passed",
            Outcome::LeftOut => "LEFT OUT, at least in part",
            Outcome::Failed => "FAILED",
            Outcome::TooLong => "FAILED: it needs more --minutes",
            Outcome::Interrupted => "interrupted",
        }
    }
}

#[derive(Serialize, Deserialize)]
pub struct Record {
    pub outcome: Outcome,
    pub ended: SystemTime,
    pub seconds: u64,
    pub processor_seconds: Option<u64>,
}

pub struct Records(pub PathBuf);

impl Records {
    pub fn of_checkout() -> Records {
        Records(Path::new(ROOT).join("target/steps"))
    }

    pub fn log(&self, name: &str) -> PathBuf {
        self.0.join(format!("{name}.log"))
    }

    pub fn output(&self, name: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.log(name)).unwrap_or_default()).into_owned()
    }

    /// Two runs of one step would share their files and ports. Returns `None` while another run has the step.
    pub fn claim(&self, name: &str) -> Result<Option<File>> {
        fs::create_dir_all(&self.0)?;
        let file = File::create(self.0.join(format!("{name}.lock")))?;
        match file.try_lock() {
            Err(fs::TryLockError::WouldBlock) => Ok(None),
            locked => Ok(locked.map(|()| Some(file))?),
        }
    }

    /// A damaged record counts as none, so its step runs again.
    pub fn last(&self, name: &str) -> Option<Record> {
        serde_json::from_slice(&fs::read(self.0.join(format!("{name}.json"))).ok()?).ok()
    }

    pub fn save(&self, name: &str, record: &Record) -> Result<()> {
        Ok(fs::write(self.0.join(format!("{name}.json")), serde_json::to_vec(record)?)?)
    }

    /// A record from the future counts as none, so that a wrong clock does not keep its step from running.
    pub fn put_stalest_first(&self, steps: &mut [&Step]) {
        let now = SystemTime::now();
        steps.sort_by_cached_key(|step| self.last(&step.name).map(|it| it.ended).filter(|ended| *ended <= now));
    }

    pub fn history(&self, name: &str) -> String {
        let Some(Record { outcome, ended, seconds, .. }) = self.last(name) else { return "no result yet".to_owned() };
        let hours = ended.elapsed().unwrap_or_default().as_secs_f64() / 3_600.0;
        format!("{hours:.1} h ago, in {seconds} s: {}", outcome.text())
    }

    pub fn print<'a>(&self, title: &str, steps: impl IntoIterator<Item = &'a Step>) {
        println!("{title}:");
        steps.into_iter().for_each(|Step { name, .. }| println!("  {name:24} {}", self.history(name)));
    }
}
