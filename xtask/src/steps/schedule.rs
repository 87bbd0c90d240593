//! Runs steps in their order: one in the foreground, and beside it one in the background.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use super::execution::Execution;
use super::record::{Outcome, Record, Records};
use super::table::Step;
use crate::Result;

const LOOK_INTERVAL: Duration = Duration::from_millis(50);

pub struct Schedule<'a> {
    pub records: &'a Records,
    /// The run goes on after a failure, and may leave steps to the next run.
    pub resumes: bool,
    pub limit: Option<Duration>,
    pub variables: &'a [(&'a str, &'a str)],
}

/// Steps that run one after the other.
struct Lane<'a> {
    waiting: VecDeque<&'a Step>,
    running: Option<Execution<'a>>,
    /// No step has ended or waited for another run yet, so the running one has had all the time.
    is_at_first: bool,
    /// Another run has the next step.
    is_blocked: bool,
}

type Results<'a> = BTreeMap<&'a str, Record>;

impl Schedule<'_> {
    /// Each step must stand behind the one that it needs. Returns whether the run has passed.
    pub fn run(&self, steps: &[&Step]) -> Result<bool> {
        let began = Instant::now();
        let mut results = Results::new();
        let mut lanes = [false, true].map(|background| Lane {
            waiting: steps.iter().copied().filter(|step| step.background == background).collect(),
            running: None,
            is_at_first: true,
            is_blocked: false,
        });
        let is_late = || self.limit.is_some_and(|limit| began.elapsed() >= limit);
        while results.len() < steps.len() && !is_late() {
            if !self.resumes && results.values().any(|record| record.outcome.is_failure()) {
                break;
            }
            lanes.iter_mut().try_for_each(|lane| self.advance(lane, &mut results))?;
            std::thread::sleep(LOOK_INTERVAL);
        }
        for lane in &mut lanes {
            // Otherwise a step that never fits would stay the stalest, and no other would run.
            let never_fits = self.resumes && lane.is_at_first;
            self.end(lane, if never_fits { Outcome::TooLong } else { Outcome::Interrupted }, &mut results)?;
        }
        self.print_times(steps, &results, began.elapsed());
        Ok(self.judge(steps, &results))
    }

    fn advance<'s>(&self, lane: &mut Lane<'s>, results: &mut Results<'s>) -> Result<()> {
        if let Some(running) = &mut lane.running {
            return running.outcome(self.records)?.map_or(Ok(()), |outcome| self.end(lane, outcome, results));
        }
        let Some(&step) = lane.waiting.front() else { return Ok(()) };
        match step.after.as_deref().map(|needed| results.get(needed)) {
            Some(None) => return Ok(()),
            Some(Some(needed)) if !matches!(needed.outcome, Outcome::Passed | Outcome::LeftOut) => {
                let skipped = Record { outcome: Outcome::Interrupted, seconds: 0, processor_seconds: None, ..*needed };
                results.insert(&step.name, skipped);
            }
            _ => {
                let Some(running) = Execution::start(step, self.records, self.variables)? else {
                    if !std::mem::replace(&mut lane.is_blocked, true) {
                        println!("== {} waits, because another run has this step", step.name);
                    }
                    lane.is_at_first = false;
                    return Ok(());
                };
                println!("== {0} begins, and writes to target/steps/{0}.log", step.name);
                lane.running = Some(running);
                lane.is_blocked = false;
            }
        }
        lane.waiting.pop_front();
        Ok(())
    }

    fn end<'s>(&self, lane: &mut Lane<'s>, outcome: Outcome, results: &mut Results<'s>) -> Result<()> {
        let Some(running) = lane.running.take() else { return Ok(()) };
        let Step { name, run, .. } = running.step;
        let record = running.end(outcome)?;
        if outcome != Outcome::Interrupted {
            // A step that was left out has not shown that its failure is fixed.
            if outcome != Outcome::LeftOut || !self.records.last(name).is_some_and(|it| it.outcome.is_failure()) {
                self.records.save(name, &record)?;
            }
            println!(
                "\n== {name}: {}\n{}\n== {name}: {}\n",
                run.trim(),
                self.records.output(name).trim_end(),
                outcome.text()
            );
        }
        lane.is_at_first = false;
        results.insert(name, record);
        Ok(())
    }

    fn print_times(&self, steps: &[&Step], results: &Results<'_>, elapsed: Duration) {
        let row = |name: &str, times: [Option<u64>; 2], result: &str| {
            let [elapsed, processor] = times.map(|time| time.map_or("-".to_owned(), |seconds| format!("{seconds} s")));
            println!("{name:24} {elapsed:>8} {processor:>10}  {result}");
        };
        println!("{:24} {:>8} {:>10}  result", "step", "elapsed", "processor");
        for Step { name, .. } in steps {
            match results.get(name.as_str()) {
                Some(record) => row(name, [Some(record.seconds), record.processor_seconds], record.outcome.text()),
                None => row(name, [None; 2], &format!("not reached ({})", self.records.history(name))),
            }
        }
        let processor = results.values().filter_map(|record| record.processor_seconds).sum();
        row("all", [Some(elapsed.as_secs()), Some(processor)], "");
    }

    /// In a run that resumes, an earlier failure counts until its step has passed.
    fn judge(&self, steps: &[&Step], results: &Results<'_>) -> bool {
        let outcome = |name: &str| results.get(name).map(|it| it.outcome).filter(|it| *it != Outcome::Interrupted);
        let earlier = |name: &str| self.records.last(name).map(|it| it.outcome).filter(|_| self.resumes);
        let names = steps.iter().map(|step| step.name.as_str());
        let remaining = names.clone().filter(|name| outcome(name).is_none()).count();
        let failed: Vec<_> =
            names.filter(|name| outcome(name).or(earlier(name)).is_some_and(Outcome::is_failure)).collect();
        match (&failed[..], remaining) {
            ([], 0) => println!("\nno step has failed"),
            ([], _) => println!("\nthe time is up, and {remaining} of {} steps remain", steps.len()),
            _ => println!("\nFAILED: {}. Their output is in target/steps", failed.join(", ")),
        }
        failed.is_empty() && (remaining == 0 || self.resumes)
    }
}

#[cfg(test)]
mod tests {
    use slimcluster_harness::until;
    use tempfile::TempDir;

    use super::Outcome::*;
    use super::*;

    const ENDLESS: &str = "sleep 1000";

    fn step(name: &str, run: &str) -> Step {
        Step { name: name.to_owned(), run: run.to_owned(), ..Step::default() }
    }

    /// Returns the verdict and the saved outcomes.
    fn run(folder: &TempDir, resumes: bool, limit: Option<Duration>, steps: &[Step]) -> (bool, Vec<Option<Outcome>>) {
        let records = Records(folder.path().to_owned());
        let variables = [("HERE", folder.path().to_str().unwrap()), ("TOOLS_REQUIRED", "0")];
        let mut order = Vec::from_iter(steps);
        records.put_stalest_first(&mut order);
        let has_passed = Schedule { records: &records, resumes, limit, variables: &variables }.run(&order).unwrap();
        (has_passed, steps.iter().map(|step| Some(records.last(&step.name)?.outcome)).collect())
    }

    #[test]
    fn only_the_deep_run_goes_on_after_a_failure() {
        let needy = Step { after: Some("a".to_owned()), background: true, ..step("b", "true") };
        let steps =
            [step("a", "false | true\ntrue"), needy, step("c", "true"), step("d", "require no-such-tool\nfalse")];
        let run = |resumes| run(&TempDir::new().unwrap(), resumes, None, &steps);
        assert_eq!(run(false), (false, vec![Some(Failed), None, None, None]));
        assert_eq!(run(true), (false, vec![Some(Failed), None, Some(Passed), Some(LeftOut)]));
    }

    #[test]
    fn a_missing_tool_does_not_erase_a_failure() {
        let folder = TempDir::new().unwrap();
        run(&folder, true, None, &[step("a", "false")]);
        assert_eq!(run(&folder, true, None, &[step("a", "require no-such-tool")]).1, [Some(Failed)]);
    }

    #[test]
    fn a_step_that_never_fits_gives_way_and_stays_a_failure() {
        let folder = TempDir::new().unwrap();
        let steps = [step("a", ENDLESS), step("b", ENDLESS)];
        let limit = Some(Duration::from_secs(1));
        assert_eq!(run(&folder, false, limit, &steps), (false, vec![None, None]));
        assert_eq!(run(&folder, true, Some(Duration::ZERO), &steps), (true, vec![None, None]));
        assert_eq!(run(&folder, true, limit, &steps), (false, vec![Some(TooLong), None]));
        assert_eq!(run(&folder, true, limit, &steps), (false, vec![Some(TooLong); 2]));
        assert!(!run(&folder, true, Some(Duration::ZERO), &steps).0);
    }

    #[test]
    fn a_step_that_has_waited_for_another_run_is_not_too_long() {
        let folder = TempDir::new().unwrap();
        let records = Records(folder.path().to_owned());
        let step = step("a", ENDLESS);
        let schedule = Schedule { records: &records, resumes: true, limit: None, variables: &[] };
        let mut lane = Lane { waiting: [&step].into(), running: None, is_at_first: true, is_blocked: false };
        let _other_run = records.claim("a").unwrap().unwrap();
        schedule.advance(&mut lane, &mut Results::new()).unwrap();
        assert!(lane.running.is_none() && !lane.is_at_first);
    }

    #[test]
    fn a_failure_ends_the_processes_of_the_other_lane() {
        let folder = TempDir::new().unwrap();
        let child = r#"(trap 'touch "$HERE/ended"' TERM; touch "$HERE/begun"; sleep 1000 & wait) & wait"#;
        let failure = r#"until [ -e "$HERE/begun" ]; do sleep 0.1; done; false"#;
        let steps = [step("a", child), Step { background: true, ..step("b", failure) }];
        assert_eq!(run(&folder, false, None, &steps), (false, vec![None, Some(Failed)]));
        until(Duration::from_secs(60), "the end of the child", || folder.path().join("ended").exists());
    }
}
