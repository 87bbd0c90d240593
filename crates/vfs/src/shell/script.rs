//! Runs the statements of one `slimcluster sql` request, up to the first error: each by itself, or all as one
//! transaction.
//!
//! A large transaction holds up the writers of the whole cluster. So its duration is projected from its first seconds,
//! and it is refused early if other writers wait and would have to wait too long.
//!
//! `hold_max` is the time for which a transaction may hold up other writers. A *step* is one line of the request: a
//! statement, or the options.

use std::cell::Cell;
use std::ops::Range;
use std::time::{Duration, Instant};

use libsqlite3_sys::SQLITE_ERROR;
use slimcluster_script::{Kind, Origin, Script, begins_with, is_among, words};
use tokio::sync::mpsc::Sender;

use super::error::{LET_WRITERS_WAIT, REFUSED, ShellError};
use super::memory_budget::MemoryBudget;
use super::output::Output;
use super::runner::Runner;
use super::steps::{RequestOptions, Step, Steps};
use super::tally::Tally;
use crate::ffi::{Handle, OperatorConnection, is_harmless_pragma};
use crate::replica::Replica;
use crate::session::Journal;

/// A forgotten query must not keep a core and an old version forever.
const TIME_MAX: Duration = Duration::from_secs(3_600);
/// A transaction of this size is refused soon, or keeps the write lock to its end.
const LARGE_BYTES: u64 = 4 << 20;
/// The time after its start in which a large transaction can be refused. Its speed is known by then, and the waiting
/// writers have not failed yet.
const PROJECTED_WITHIN: Range<Duration> = Duration::from_secs(1)..Duration::from_secs(4);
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
    pub options: RequestOptions,
    /// The steps, in a buffer that spills to a temporary file.
    pub body: &'a Journal,
    /// Queries of this crate that run at the start of a transaction, so that no other write comes between them and its
    /// statements. A row of their result is the reason to refuse the request.
    pub objections: &'a [String],
    pub budget: &'a MemoryBudget,
    pub answer: &'a Sender<Vec<u8>>,
    pub began: Instant,
}

impl Request<'_> {
    /// Runs the request on this connection. `tally` counts the changed rows.
    pub fn run(&self, handle: &Handle, tally: &mut Tally) -> Result<(), ShellError> {
        // With `whole`, all statements are one transaction. With `hold_writers`, other writers wait as long as it
        // takes.
        let RequestOptions { whole, hold_writers, no_triggers, .. } = self.options;
        let step_began = Cell::new(None);
        // One statement has run for longer than `hold_max`, and another writer waits.
        let is_stuck = Cell::new(false);
        let should_cancel = || {
            // The size of a body does not foretell a slow statement.
            let is_slow = step_began.get().is_some_and(|at: Instant| at.elapsed() > self.replica.options().hold_max);
            is_stuck.set(is_slow && self.replica.pages.figures().is_lock_awaited);
            is_stuck.get() || self.should_cancel()
        };
        let connection = OperatorConnection::new(handle, self.budget.value_bytes_max(), Some(&should_cancel));
        connection.enforce_foreign_keys(true)?;
        connection.fire_triggers(!no_triggers)?;
        let is_large = whole && !hold_writers && self.body.bytes >= LARGE_BYTES;
        if self.mode != Mode::Read {
            // Zero leaves the usual `hold_max`. A large transaction gets more, because its projection limits it
            // instead.
            connection.queue_writes(if hold_writers || is_large { TIME_MAX } else { Duration::ZERO });
        }
        let client_wait = if is_large { self.replica.options().hold_max } else { TIME_MAX };
        let rows = if self.mode == Mode::Import { None } else { Some(self.answer) };
        let mut runner = Runner::new(&connection, Output::new(self.replica, rows, client_wait), tally);
        if whole {
            let result = self.run_as_one(&mut runner, is_large.then_some(&step_began));
            result
                .map_err(|error| if is_stuck.get() { ShellError::too_slow() } else { error }.with_effect(NO_CHANGE))?;
        } else {
            self.check(&connection).map_err(|error| error.with_effect(NO_CHANGE))?;
            self.run_each(&mut runner)?;
        }
        if runner.wants_vacuum {
            runner.run(Some("VACUUM"), &[]).map_err(|error| error.with_effect("All but VACUUM is committed"))?;
        }
        Ok(())
    }

    /// Runs all statements as one transaction. For a large request, `step_began` gets the start of each statement.
    fn run_as_one(
        &self,
        runner: &mut Runner<'_>,
        step_began: Option<&Cell<Option<Instant>>>,
    ) -> Result<(), ShellError> {
        // `Script` emulates the statements that cannot run within a transaction, such as the input's own `BEGIN`.
        let mut script = Script::new(if self.mode == Mode::Import { Origin::Import } else { Origin::Typed });
        runner.run(Some("BEGIN IMMEDIATE"), &[])?;
        let locked = Instant::now();
        self.check_objections(runner.connection)?;
        self.for_each(|step, share| {
            if let Some(began) = step_began {
                began.set(Some(Instant::now()));
                self.check_projected_hold(locked.elapsed(), share)?;
            }
            match (step.sql.as_deref(), step.params()) {
                (Some(sql), params) if params.is_empty() => {
                    runner.check_deferred_keys(&Kind::of(sql))?;
                    script.execute(runner, sql)?;
                }
                // A statement with parameters, or a repetition of the last one, needs no emulation.
                (sql, params) => runner.run(sql, &params)?,
            }
            if runner.output.has_lost_client {
                Err(ShellError::new("the shell has disconnected, or reads the rows too slowly"))
            } else {
                Ok(())
            }
        })?;
        step_began.inspect(|began| began.set(None));
        // A dry run changes nothing.
        if self.options.trial {
            runner.wants_vacuum = false;
            return runner.run(Some("ROLLBACK"), &[]);
        }
        // These fail if the script lacks its own `COMMIT`, or if a check that it has put off fails.
        script.check_whole::<Runner<'_>>()?;
        script.finish(runner)?;
        runner.run(Some("COMMIT"), &[])
    }

    /// Runs the statements as they are, so each commits by itself unless the script has a `BEGIN`.
    fn run_each(&self, runner: &mut Runner<'_>) -> Result<(), ShellError> {
        self.for_each(|step, _| {
            let was_in_transaction = runner.connection.is_in_transaction();
            match runner.run(step.sql.as_deref(), &step.params()) {
                Err(error) if was_in_transaction => Err(error.with_effect("The transaction is rolled back")),
                // The statement may have committed, but the client has missed its result.
                Ok(()) if runner.output.has_lost_client => {
                    Err(ShellError { is_unknown: self.mode != Mode::Read, ..ShellError::cancelled() })
                }
                Ok(()) if !was_in_transaction && runner.connection.is_in_transaction() => {
                    self.check_objections(runner.connection).map_err(|error| error.with_effect(NO_CHANGE))
                }
                result => result,
            }
        })?;
        let is_open = runner.connection.is_in_transaction();
        if is_open { Err(ShellError::new("the transaction has no COMMIT, so it is rolled back")) } else { Ok(()) }
    }

    fn check_objections(&self, connection: &OperatorConnection<'_>) -> Result<(), ShellError> {
        for query in self.objections {
            if let Some(reason) = connection.own(query, 1)?.pop() {
                return Err(ShellError::new(reason));
            }
        }
        Ok(())
    }

    /// Compiles all statements before the first one commits, so that a typing error changes nothing.
    fn check(&self, connection: &OperatorConnection<'_>) -> Result<(), ShellError> {
        // Reads change nothing, and an import is one transaction.
        if self.mode != Mode::Write {
            return Ok(());
        }
        let mut knows_schema = true;
        // The script may switch foreign keys off, and then needs no parent tables.
        connection.enforce_foreign_keys(false)?;
        self.for_each(|step, _| {
            let Some(sql) = step.sql.as_deref() else { return Ok(()) };
            match Kind::of(sql) {
                // Pragmas that tune a local file are never run.
                Kind::Tuning => return Ok(()),
                // A pragma has its effect when it is compiled.
                Kind::Pragma(pragma) if is_harmless_pragma(&pragma.name) => return Ok(()),
                _ if begins_with(sql, &["vacuum"]) && words(sql).any(|word| is_among(word, "into")) => {
                    return Err(ShellError::new(REFUSED));
                }
                _ => {}
            }
            if let Err(error) = connection.prepare(sql).and_then(|mut statement| statement.bind(&step.params())) {
                // After a statement that changes the schema, only errors count that no schema can cure.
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
    fn check_projected_hold(&self, time: Duration, share: f64) -> Result<(), ShellError> {
        let seconds = time.as_secs_f64() / share;
        let is_too_long = PROJECTED_WITHIN.contains(&time) && seconds > self.replica.options().hold_max.as_secs_f64();
        if is_too_long && self.replica.pages.figures().is_lock_awaited {
            return Err(ShellError::new(format!(
                "this would hold up other writers for about {seconds:.0} s: {LET_WRITERS_WAIT}"
            )));
        }
        Ok(())
    }

    /// `take` also gets the share of the body that was read.
    fn for_each(&self, mut take: impl FnMut(&Step, f64) -> Result<(), ShellError>) -> Result<(), ShellError> {
        let mut steps = Steps::new(self.body, self.budget.step_bytes_max());
        while let Some(step) = steps.read()? {
            if self.should_cancel() {
                return Err(ShellError::cancelled());
            }
            // The line with the options has no statement.
            if step.shell.is_none() {
                take(&step, steps.share()).map_err(|error| error.at(&step))?;
            }
        }
        Ok(())
    }

    fn should_cancel(&self) -> bool {
        self.answer.is_closed() || self.began.elapsed() > TIME_MAX || self.budget.is_exceeded()
    }
}
