//! Starts the callers of a process, sends their commands, and passes each outcome to the caller that waits for it.

use slimcluster_core::coordination::{Command, Coordination};
use slimcluster_core::io::{CommandKind, Commands, Input, Outcome, RequestId};
use slimcluster_core::machine::{Applied, BUILT_IN, CODEC_MESSAGE_PACK, StateMachine as _};

use super::callers::{Callers, Question};
use super::ledger::LEDGER;
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::MILLISECOND;
use crate::cluster::network::Endpoint;
use crate::load::caller_kind::CallerKind;
use crate::load::workload::machine_id;
use crate::world::World;
use crate::world::phase::Phase;

/// The pause between two looks at the keys when there is no load.
const LOOK: u64 = 100 * MILLISECOND;

impl World {
    pub(crate) fn callers(&mut self, endpoint: Endpoint) -> Option<&mut Callers> {
        self.process(endpoint)?.app.callers.as_mut()
    }

    /// Lets the callers of a process use coordination as long as there is load, and watch the keys until the end.
    pub(crate) fn use_coordination(&mut self, endpoint: Endpoint) -> Verdict {
        if self.process(endpoint).is_none() {
            return Ok(());
        }
        if self.parameters.has_helpers {
            self.use_watches(endpoint)?;
            if self.scenario.phase == Phase::Faults {
                self.use_rate(endpoint)?;
                self.use_searched_key(endpoint);
            }
        }
        let pause = self.use_locks(endpoint).or(self.parameters.has_helpers.then_some(LOOK));
        if let Some(pause) = pause {
            self.try_later(pause, move |world| world.use_coordination(endpoint));
        }
        Ok(())
    }

    /// Returns what some process still lacks after the faults.
    pub(crate) fn missing_coordination(&self) -> Option<String> {
        let missing = self.missing_lock().or_else(|| self.missing_due_time());
        missing.or_else(|| self.missing_permit()).or_else(|| self.missing_change())
    }

    pub(crate) fn ask_for_coordination(&mut self) -> Verdict {
        self.ask_for_locks();
        self.ask_for_permits()
    }

    /// Tells the callers of a process what it has applied, before the node gets `applied`.
    pub(crate) fn tell_callers(&mut self, endpoint: Endpoint, applied: &Applied) -> Verdict {
        let Some(callers) = self.callers(endpoint) else { return Ok(()) };
        callers.machine = machine_id(applied, BUILT_IN).or(callers.machine);
        callers.ledger_id = machine_id(applied, LEDGER).or(callers.ledger_id);
        if let Some(own_locks) = callers.observer.poll_own_locks() {
            self.deliver(endpoint, Input::OwnLocks(own_locks));
        }
        self.use_shards(endpoint)?;
        self.check_fences(endpoint)?;
        self.serve_subscribers(endpoint)?;
        self.follow_keys(endpoint, applied.through)
    }

    /// Sends a command whose outcome goes to [`World::on_answer`]. Returns false if the process cannot take it yet.
    pub(super) fn ask(&mut self, endpoint: Endpoint, command: &Command, question: Question) -> bool {
        let Some(callers) = self.callers(endpoint) else { return false };
        let command = (Coordination::ENCODING.encode_command)(CODEC_MESSAGE_PACK, command);
        let (Some(machine), Ok(command)) = (callers.machine, command) else { return false };
        let request = callers.begin(question);
        let commands = Commands::one(CommandKind { machine, codec: CODEC_MESSAGE_PACK, version: 1 }, &command);
        self.deliver(endpoint, Input::Submit { request, commands });
        true
    }

    /// Returns `None` if the request belongs to the load.
    pub(crate) fn on_answer(&mut self, endpoint: Endpoint, request: RequestId, outcome: &Outcome) -> Option<Verdict> {
        let number = CallerKind::Coordination.number_of(request)?;
        let question = self.callers(endpoint).and_then(|callers| callers.asked.remove(&number));
        let reply = match outcome {
            Outcome::Committed { .. } if matches!(question, Some(Question::Line(_))) => None,
            Outcome::Committed { reply, .. } => match (Coordination::ENCODING.decode_reply)(reply) {
                Ok(reply) => Some(reply),
                Err(error) => return Some(Err(Violation::of("true replies", error.to_string()))),
            },
            Outcome::NotCommitted(_) | Outcome::Unknown { .. } | Outcome::Forgotten { .. } => None,
        };
        Some(match question {
            None | Some(Question::Write) => Ok(()),
            Some(Question::Fenced(name, token)) => self.on_fenced(name, token, reply.as_ref()),
            Some(Question::Line(id)) => self.on_line(id, outcome),
            Some(Question::Note(note, running)) => self.on_noted(endpoint, &note, running, reply.as_ref()),
            Some(Question::Permits { asked }) => self.on_permits(endpoint, asked, reply),
            Some(Question::Searched(call)) => {
                self.scenario.records.searched.on_written(self.now, call, outcome, reply);
                Ok(())
            }
        })
    }
}
