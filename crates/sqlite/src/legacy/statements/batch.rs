//! Applies a batch as one transaction, with a savepoint for each command.
//!
//! SQLite undoes the whole transaction after `OR ROLLBACK`, and may do so at a limit. The commands before that one then
//! run a second time, and the batch ends. So each command has the same result in every batch.

use slimcluster::disk::{Batch, DiskError};
use slimcluster::log;

use super::apply;
use super::execution::{Broken, Execution, GROWTH_BYTES_MAX};
use super::writer::Writer;
use crate::SqlError;
use crate::build::SKIP_VARIABLE;
use crate::machine::{Done, Local, Machine, Write};

/// The knowledge from the earlier tries of a batch.
#[derive(Default)]
struct Plan {
    /// This many commands have run before, within all limits. Only they run now.
    proven: Option<usize>,
    /// The reply to the command after them, which must not run again.
    failure: Option<SqlError>,
    /// The first command needs more time to find out whether it exceeds its steps.
    is_patient: bool,
}

/// Why the loop over the commands ends early.
enum Stop {
    /// The next command belongs to the next batch.
    End,
    Again(Plan),
    Node(DiskError),
}

impl From<DiskError> for Stop {
    fn from(error: DiskError) -> Self {
        Stop::Node(error)
    }
}

pub(super) fn apply(writer: &mut Writer, local: &Local, batch: &mut Batch<'_, Machine>) -> Result<(), DiskError> {
    let mut plan = Plan::default();
    loop {
        writer.renew_if_stale()?;
        let Err(stop) = try_batch(writer, local, batch, &plan) else { return Ok(()) };
        writer.roll_back();
        match stop {
            Stop::Again(next) => plan = Plan { is_patient: next.is_patient || plan.is_patient, ..next },
            Stop::Node(error) => return Err(error),
            Stop::End => return Err(DiskError::Failed("a batch has ended before its first command".to_owned())),
        }
        batch.rewind();
    }
}

fn try_batch(writer: &Writer, local: &Local, batch: &mut Batch<'_, Machine>, plan: &Plan) -> Result<(), Stop> {
    writer.begin(batch.is_stopping())?;
    writer.limit_growth(plan.proven.is_none().then_some(GROWTH_BYTES_MAX))?;
    let mut count = 0;
    // Full-text search writes after the end of a command, so the next savepoint or the commit has its errors.
    let after_commands = |count: usize, broken| match (broken, count.checked_sub(1)) {
        (Broken::Node(error), _) => Stop::Node(error),
        // The command itself has kept the limit.
        (Broken::Grown, Some(_)) if plan.proven.is_none() => {
            Stop::Again(Plan { proven: Some(count), ..Plan::default() })
        }
        (broken, Some(last)) if plan.failure.is_none() || plan.proven != Some(last) => {
            Stop::Again(Plan { proven: Some(last), failure: Some(broken.reply()), ..Plan::default() })
        }
        (broken, _) => Stop::Node(DiskError::Failed(format!("SQLite cannot end a batch: {}", broken.reply()))),
    };
    while !writer.is_stale() && plan.proven.is_none_or(|proven| count < proven + usize::from(plan.failure.is_some())) {
        let applied = batch.apply_next(|cx, command, digest| {
            // The machine chooses the engine by the first command of a batch.
            let Write::Sql(body) = command else {
                return if count == 0 { Ok(Ok(Done::OtherEngine)) } else { Err(Stop::End) };
            };
            if local.build.skipped.contains(&cx.index()) {
                log!(WARN, "entry {} is skipped, as {SKIP_VARIABLE} asks", cx.index());
                return Ok(Err(SqlError::invalid("an operator has skipped this write")));
            }
            local.legacy.set_running_entry(Some(cx.index()));
            if let Some(failure) = plan.failure.as_ref().filter(|_| plan.proven == Some(count)) {
                return Ok(Err(failure.clone()));
            }
            if body.is_large() {
                if count > 0 {
                    return Err(Stop::End);
                }
                writer.limit_growth(None)?;
                writer.mark_stale();
            }
            let is_patient = plan.is_patient || plan.proven.is_some();
            let work = Execution::begin(writer, cx, body.is_large(), is_patient);
            let work = work.map_err(|broken| after_commands(count, broken))?;
            apply::command(work, cx, &local.build, body, digest).map_err(|broken| next_try(count, broken))
        });
        match applied {
            Ok(true) => count += 1,
            Ok(false) | Err(Stop::End) => break,
            Err(stop) => return Err(stop),
        }
        if writer.leaks.deferred_keys {
            break;
        }
    }
    writer.commit(batch.bookmark()).map_err(|broken| after_commands(count, broken))
}

/// The command after the first `count` ones has broken the transaction.
fn next_try(count: usize, broken: Broken) -> Stop {
    Stop::Again(match broken {
        Broken::Node(error) => return Stop::Node(error),
        // Only the first command of a batch has all the room for itself.
        Broken::Grown | Broken::Undecided if count > 0 => Plan { proven: Some(count), ..Plan::default() },
        Broken::Undecided => Plan { is_patient: true, ..Plan::default() },
        broken => Plan { proven: Some(count), failure: Some(broken.reply()), ..Plan::default() },
    })
}
