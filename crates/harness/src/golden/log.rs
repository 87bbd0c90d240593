//! The log of a golden script: one state machine, and the time.

use std::time::Duration;

use slimcluster_core::machine::{ApplyContext, StateMachine};
use slimcluster_core::{LogTime, WallTime};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::script::{Args, Time};

/// The date at which each script begins.
pub const START: WallTime = WallTime(1_800_000_000_000_000);

#[derive(Default)]
pub struct Log<M> {
    pub machine: M,
    pub now: Duration,
    index: u64,
    recovery_base: Option<u64>,
    digest: u64,
}

impl<M: StateMachine> Log<M> {
    pub fn apply(&mut self, command: M::Command) -> M::Reply {
        self.index += 1;
        self.machine.apply(&self.context(), command)
    }

    /// The commands that all scripts have.
    pub fn run(&mut self, name: &str, args: &mut Args) -> String {
        match name {
            "wait" => return self.wait(args.word::<Time>().0),
            // recover BASE: also raises the log to format 6.
            "recover" => self.recovery_base = Some(args.word()),
            "restart" => self.machine = rmp_serde::from_slice(&self.snapshot()).unwrap(),
            // Old and new builds apply the same log side by side. So the states of a script must never change.
            "digest" => return format!("{:016x}", self.digest),
            _ => panic!("there is no command {name}"),
        }
        "ok".to_owned()
    }

    /// Adds the state and its deadline to the digest.
    pub fn note_state(&mut self) {
        let deadline = self.deadline().map_or(u64::MAX, |time| time.as_micros() as u64);
        self.digest = xxh3_64_with_seed(&self.snapshot(), self.digest ^ deadline);
    }

    fn wait(&mut self, time: Duration) -> String {
        let end = self.now + time;
        let mut steps = 0;
        while let Some(deadline) = self.deadline().filter(|deadline| *deadline <= end) {
            steps += 1;
            assert!(steps < 1_000, "the deadline does not move");
            self.now = self.now.max(deadline);
            self.index += 1;
            self.machine.on_deadline(&self.context());
            self.note_state();
        }
        self.now = end;
        format!(
            "now={end:?} steps={steps}{}",
            self.deadline().map(|next| format!(" next={next:?}")).unwrap_or_default()
        )
    }

    fn deadline(&self) -> Option<Duration> {
        self.machine.deadline(&self.context()).map(|deadline| deadline.since(LogTime(0)))
    }

    fn snapshot(&self) -> Vec<u8> {
        rmp_serde::to_vec_named(&self.machine.frozen().unwrap()).unwrap()
    }

    fn context(&self) -> ApplyContext {
        ApplyContext::for_script(self.index, LogTime(0) + self.now, START + self.now, self.recovery_base)
    }
}
