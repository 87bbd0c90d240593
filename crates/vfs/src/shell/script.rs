//! Runs the statements of one request, up to the first error: each by itself, or all as one transaction.

use std::cell::Cell;
use std::ops::Range;
use std::time::{Duration, Instant};

use libsqlite3_sys::SQLITE_ERROR;
use slimcluster_script::{Kind, Origin, Script, begins_with, is_among, words};
use tokio::sync::mpsc::Sender;

use super::output::Output;
use super::room::Room;
use super::runner::Runner;
use super::steps::{Step, Steps, Wishes};
use super::stop::{LET_WRITERS_WAIT, REFUSED, Stop};
use super::tally::Tally;
use crate::ffi::{Handle, OperatorConnection, is_harmless_pragma};
use crate::replica::Replica;
use crate::session::Journal;

/// A forgotten query must not keep a core and an old version forever.
const TIME_MAX: Duration = Duration::from_secs(3_600);
/// A transaction of this size is refused soon, or keeps the write lock to its end.
const LARGE_BYTES: u64 = 4 << 20;
/// By now, its speed is known, and the waiting writers have not failed yet.
const JUDGED_WITHIN: Range<Duration> = Duration::from_secs(1)..Duration::from_secs(4);
const NO_CHANGE: &str = "Nothing has changed";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Read,
    Write,
    /// Writes, and returns no rows.
    Import,
}

pub(super) struct Request<'a> {
    pub replica: &'a Replica,
    pub mode: Mode,
    pub wishes: Option<Wishes>,
    pub body: &'a Journal,
    pub room: &'a Room,
    pub answer: &'a Sender<Vec<u8>>,
    pub began: Instant,
}

impl Request<'_> {
    pub fn run(&self, handle: &Handle, tally: &mut Tally) -> Result<(), Stop> {
        let Wishes { whole, hold_writers, no_triggers, .. } = self.wishes.clone().unwrap_or_default();
        let (step_began, is_stuck) = (Cell::new(None), Cell::new(false));
        let is_unwanted = || {
            // The size of a body does not foretell a slow statement.
            let is_slow = step_began.get().is_some_and(|at: Instant| at.elapsed() > self.replica.options().hold_max);
            is_stuck.set(is_slow && self.replica.pages.figures().is_lock_awaited);
            is_stuck.get() || self.is_unwanted()
        };
        let connection = OperatorConnection::new(handle, self.room.value_bytes_max(), &is_unwanted);
        connection.enforce_foreign_keys(true)?;
        connection.fire_triggers(!no_triggers)?;
        let is_large = whole && !hold_writers && self.body.bytes >= LARGE_BYTES;
        if self.mode != Mode::Read {
            connection.take_turns(if hold_writers || is_large { TIME_MAX } else { Duration::ZERO });
        }
        let wait = if is_large { self.replica.options().hold_max } else { TIME_MAX };
        let rows = (self.mode != Mode::Import).then_some(self.answer);
        let mut runner = Runner::new(&connection, Output::new(self.replica, rows, wait, self.wishes.is_some()), tally);
        if whole {
            let result = self.run_as_one(&mut runner, is_large.then_some(&step_began));
            result.map_err(|stop| if is_stuck.get() { Stop::too_slow() } else { stop }.with_effect(NO_CHANGE))?;
        } else {
            self.check(&connection).map_err(|stop| stop.with_effect(NO_CHANGE))?;
            self.run_each(&mut runner)?;
        }
        if runner.wants_vacuum {
            runner.run(Some("VACUUM"), &[]).map_err(|stop| stop.with_effect("All but VACUUM is committed"))?;
        }
        Ok(())
    }

    /// A large request notes the beginning of each step.
    fn run_as_one(&self, runner: &mut Runner<'_>, step_began: Option<&Cell<Option<Instant>>>) -> Result<(), Stop> {
        let mut script = Script::new(if self.mode == Mode::Import { Origin::Import } else { Origin::Typed });
        runner.run(Some("BEGIN IMMEDIATE"), &[])?;
        let locked = Instant::now();
        self.for_each(|step, share| {
            if let Some(began) = step_began {
                began.set(Some(Instant::now()));
                self.spare_writers(locked.elapsed(), share)?;
            }
            match (step.sql.as_deref(), step.params()) {
                (Some(sql), params) if params.is_empty() => {
                    runner.settle_keys(&Kind::of(sql))?;
                    script.execute(runner, sql)?;
                }
                (sql, params) => runner.run(sql, &params)?,
            }
            if runner.output.is_cut { Err(Stop::new("the shell does not take the rows")) } else { Ok(()) }
        })?;
        step_began.inspect(|began| began.set(None));
        if self.wishes.as_ref().is_some_and(|wishes| wishes.trial) {
            runner.wants_vacuum = false;
            return runner.run(Some("ROLLBACK"), &[]);
        }
        script.check_whole::<Runner<'_>>()?;
        script.finish(runner)?;
        runner.run(Some("COMMIT"), &[])
    }

    fn run_each(&self, runner: &mut Runner<'_>) -> Result<(), Stop> {
        self.for_each(|step, _| {
            let was_in_transaction = runner.connection.is_in_transaction();
            match runner.run(step.sql.as_deref(), &step.params()) {
                Err(stop) if was_in_transaction => Err(stop.with_effect("The transaction is rolled back")),
                Ok(()) if runner.output.is_cut => Err(Stop { is_unknown: self.mode != Mode::Read, ..Stop::unwanted() }),
                result => result,
            }
        })?;
        let is_open = runner.connection.is_in_transaction();
        if is_open { Err(Stop::new("the transaction has no COMMIT, so it is rolled back")) } else { Ok(()) }
    }

    /// Compiles all statements before the first one commits.
    fn check(&self, connection: &OperatorConnection<'_>) -> Result<(), Stop> {
        if self.mode != Mode::Write || self.wishes.is_none() {
            return Ok(());
        }
        let mut knows_schema = true;
        // The script may switch them off, and then needs no parent tables.
        connection.enforce_foreign_keys(false)?;
        self.for_each(|step, _| {
            let Some(sql) = step.sql.as_deref() else { return Ok(()) };
            match Kind::of(sql) {
                Kind::Tuning => return Ok(()),
                // A pragma has its effect when it is compiled.
                Kind::Pragma(pragma) if is_harmless_pragma(&pragma.name) => return Ok(()),
                _ if begins_with(sql, &["vacuum"]) && words(sql).any(|word| is_among(word, "into")) => {
                    return Err(Stop::new(REFUSED));
                }
                _ => {}
            }
            if let Err(error) = connection.prepare(sql).and_then(|mut statement| statement.bind(&step.params())) {
                let lasting =
                    ["syntax error", "incomplete input", "unrecognized token", "no such function", "not authorized"];
                let is_lasting = |text: &&str| error.message.contains(text);
                if knows_schema || error.code != SQLITE_ERROR || lasting.iter().any(is_lasting) {
                    return Err(error.into());
                }
            }
            knows_schema &= !begins_with(sql, &["create alter drop analyze attach"]);
            Ok(())
        })?;
        Ok(connection.enforce_foreign_keys(true)?)
    }

    /// Refuses a transaction that would hold up other writers for too long. It has done `share` of its work in `time`.
    fn spare_writers(&self, time: Duration, share: f64) -> Result<(), Stop> {
        let seconds = time.as_secs_f64() / share;
        let is_too_long = JUDGED_WITHIN.contains(&time) && seconds > self.replica.options().hold_max.as_secs_f64();
        if is_too_long && self.replica.pages.figures().is_lock_awaited {
            return Err(Stop::new(format!(
                "this would hold up other writers for about {seconds:.0} s: {LET_WRITERS_WAIT}"
            )));
        }
        Ok(())
    }

    /// `take` also gets the share of the body that was read.
    fn for_each(&self, mut take: impl FnMut(&Step, f64) -> Result<(), Stop>) -> Result<(), Stop> {
        let mut steps = Steps::new(self.body, self.room.step_bytes_max());
        while let Some(step) = steps.read()? {
            if self.is_unwanted() {
                return Err(Stop::unwanted());
            }
            if step.shell.is_none() {
                take(&step, steps.share()).map_err(|stop| stop.at(&step))?;
            }
        }
        Ok(())
    }

    fn is_unwanted(&self) -> bool {
        self.answer.is_closed() || self.began.elapsed() > TIME_MAX || self.room.is_exceeded()
    }
}
