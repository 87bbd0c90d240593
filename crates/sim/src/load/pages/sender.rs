//! The task that carries the commands of a page store to the log. It runs only when it is woken or its time has come.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use slimcluster_core::Instant;
use slimcluster_core::io::{Input, Outcome, RequestId};
use slimcluster_core::machine::disk::is_deferred;
use slimcluster_pages::{Command, Host as _, PageError};

use super::Program;
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::{MILLISECOND, SECOND};
use crate::cluster::network::Endpoint;
use crate::run::parameters::log_uniform;
use crate::run::trace::{TraceEvent, digest};
use crate::world::World;

#[derive(Default)]
pub(super) struct Sender {
    pub timeout: Option<Instant>,
    submitted: BTreeMap<RequestId, Submitted>,
    /// A command that is given up, and still on its way to the log.
    late: Option<Input>,
}

struct Submitted {
    serial: u64,
    is_repeated: bool,
}

impl Sender {
    pub fn is_busy(&self) -> bool {
        self.timeout.is_some() || !self.submitted.is_empty()
    }
}

impl World {
    pub(super) fn run_sender(&mut self, endpoint: Endpoint) -> Verdict {
        let Some(Program { application, sender, .. }) = self.program(endpoint) else { return Ok(()) };
        let is_due = sender.timeout.is_some_and(|timeout| timeout <= application.host.now());
        if !application.host.sender.swap(false, Ordering::Relaxed) && !is_due {
            return Ok(());
        }
        let command = application.pages.poll_command();
        sender.timeout = application.pages.poll_timeout();
        command.map_or(Ok(()), |command| self.send_page_command(endpoint, &command))
    }

    fn send_page_command(&mut self, endpoint: Endpoint, command: &Command) -> Verdict {
        let bytes = rmp_serde::to_vec_named(command).map_err(|error| Violation::of("encoding", error.to_string()))?;
        self.trace.event(self.now, TraceEvent::PagesSent, [endpoint.place as u64, digest(&bytes)], || {
            format!("n{} sends {:.260}", endpoint.place + 1, format!("{command:?}").as_str())
        });
        let serial = command.serial;
        let rate = if self.has_faults() { self.parameters.pages.given_up } else { 0 };
        let commands = self.copy(endpoint).and_then(|copy| copy.commands(&bytes));
        let Some(program) = self.program(endpoint) else { return Ok(()) };
        let Some(commands) = commands else {
            program.application.pages.on_failure(serial, &PageError::Unavailable("no machine yet".to_owned()));
            return Ok(());
        };
        // This stands for a lost fence.
        if rate > 0 && command.mark.is_some_and(|mark| mark.is_multiple_of(4)) {
            program.application.pages.on_failure(serial, &PageError::Displaced);
            return Ok(());
        }
        let request = program.next_request();
        program.sender.submitted.insert(request, Submitted { serial, is_repeated: false });
        let Program { application, sender, rng, .. } = program;
        // Chance alone would hardly ever lose a commit for which a transaction waits.
        let rate = if rate > 0 && application.settling.get() > 0 { rate.max(50) } else { rate };
        let input = Input::Submit { request, commands };
        if sender.late.is_none() && rng.chance(rate, 100) {
            sender.late = Some(input);
            let patience = rng.below(10 * MILLISECOND);
            let delay = log_uniform(rng, 100 * MILLISECOND, 3 * SECOND);
            let error = PageError::Unknown("given up".to_owned());
            self.try_later(patience, move |world| world.fail_page_command(endpoint, serial, &error));
            self.later(delay, move |world| world.send_late_command(endpoint));
            return Ok(());
        }
        // Right after another command, the process probably holds the token.
        let is_followed = rng.chance(1, 3);
        self.deliver(endpoint, input);
        if is_followed {
            self.send_late_command(endpoint);
        }
        Ok(())
    }

    fn send_late_command(&mut self, endpoint: Endpoint) {
        if let Some(input) = self.program(endpoint).and_then(|program| program.sender.late.take()) {
            self.deliver(endpoint, input);
        }
    }

    /// Returns `None` if the request belongs to other callers.
    pub(crate) fn on_page_outcome(&mut self, at: Endpoint, request: RequestId, outcome: &Outcome) -> Option<Verdict> {
        let program = self.program(at)?;
        let Submitted { serial, is_repeated } = program.sender.submitted.remove(&request)?;
        let error = match outcome {
            Outcome::Committed { reply, .. } if is_deferred(reply) => return Some(Ok(())),
            Outcome::Committed { reply, .. } => return Some(Err(Violation::of("true replies", format!("{reply:?}")))),
            Outcome::Unknown { id } if program.rng.chance(1, 2) => {
                let request = program.next_request();
                program.sender.submitted.insert(request, Submitted { serial, is_repeated: true });
                self.deliver(at, Input::Resubmit { request, id: *id });
                return Some(Ok(()));
            }
            Outcome::NotCommitted(refused) if !is_repeated => PageError::Unavailable(format!("{refused:?}")),
            other => PageError::Unknown(format!("{other:?}")),
        };
        Some(self.fail_page_command(at, serial, &error))
    }

    fn fail_page_command(&mut self, endpoint: Endpoint, serial: u64, error: &PageError) -> Verdict {
        let Some(program) = self.program(endpoint) else { return Ok(()) };
        program.application.pages.on_failure(serial, error);
        self.trace.event(self.now, TraceEvent::PagesGivenUp, [endpoint.place as u64, serial], || {
            format!("n{} gives up its command {serial}: {error:?}", endpoint.place + 1)
        });
        self.run_program(endpoint)
    }
}
