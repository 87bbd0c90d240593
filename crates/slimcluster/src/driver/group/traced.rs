//! Gives each command a span, so that the log lines of `apply` carry its id on every node.

use std::io;
use std::sync::Arc;

use slimcluster_core::LogTime;
use slimcluster_core::machine::{
    ApplyContext, Command, EncodedState, Machine, MachineError, ReadableCommands, ToApply, Typed,
};
use slimcluster_core::storage::Reply;

use crate::StateMachine;

pub(crate) struct Traced<S: StateMachine> {
    name: String,
    machine: Typed<S>,
}

impl<S: StateMachine> Traced<S> {
    pub fn new(name: &str, machine: Typed<S>) -> Self {
        Traced { name: name.to_owned(), machine }
    }

    fn span(&self, cx: &ApplyContext) -> tracing::Span {
        tracing::debug_span!("apply", machine = self.name, command = %cx.command())
    }
}

impl<S: StateMachine> Machine for Traced<S> {
    fn apply(&self, cx: &ApplyContext, command: Command<'_>) -> Result<Reply, MachineError> {
        let _span = self.span(cx).entered();
        self.machine.apply(cx, command)
    }

    fn apply_run(&self, commands: &mut ToApply<'_>) -> Result<(), MachineError> {
        // If the span of the first command is disabled, the other commands of the run do not ask again.
        let mut is_enabled = true;
        self.machine.apply_run_within(commands, |cx| {
            let span = is_enabled.then(|| self.span(cx))?;
            is_enabled = !span.is_disabled();
            Some(span.entered())
        })
    }

    fn inline(&self) -> bool {
        self.machine.inline()
    }

    fn readable(&self) -> ReadableCommands {
        self.machine.readable()
    }

    fn deadline(&self, cx: &ApplyContext) -> Result<Option<LogTime>, MachineError> {
        self.machine.deadline(cx)
    }

    fn on_deadline(&self, cx: &ApplyContext) -> Result<(), MachineError> {
        self.machine.on_deadline(cx)
    }

    fn frozen(&self) -> Result<Option<Arc<dyn Machine>>, MachineError> {
        self.machine.frozen()
    }

    fn write_state(&self, out: &mut dyn io::Write) -> Result<(), MachineError> {
        self.machine.write_state(out)
    }

    fn restore(&self, state: Option<&dyn EncodedState>) -> Result<(), MachineError> {
        self.machine.restore(state)
    }
}
