//! Wraps a state machine of the application, and adds two things to it.
//!
//! * Each command runs in a `tracing` span, so that the log lines of `apply` carry the command's id on every node.
//! * Each change wakes the callers that wait for the state or for its events.
//!
//! The *journal* is the bounded buffer of the events that the machine has emitted. A *run* is a batch of log entries.
//!
//! `Typed` holds the application's state, and adapts it to the untyped trait `Machine`. All other methods only delegate
//! to it; the trait explains them.

use std::io;
use std::sync::Arc;

use slimcluster_core::log::format::Era;
use slimcluster_core::log::storage::Reply;
use slimcluster_core::machine::{
    ApplyContext, Command, EncodedState, Machine, MachineError, ReadableCommands, ToApply, Typed,
};
use slimcluster_core::{Index, LogTime};

use super::wakers::Wakers;
use crate::StateMachine;

/// Subscribers are also woken within a run, at every 64th log index. A long run could otherwise overflow the journal
/// before they read it.
const WAKE_EVERY: u64 = 64;

pub(crate) struct Traced<S: StateMachine> {
    name: String,
    machine: Typed<S>,
    wakers: Arc<Wakers>,
}

impl<S: StateMachine> Traced<S> {
    pub fn new(name: &str, machine: Typed<S>, wakers: Arc<Wakers>) -> Self {
        Traced { name: name.to_owned(), machine, wakers }
    }

    /// Runs `change`, and then wakes the callers. If `change` panics, the apply thread halts, and wakes them instead.
    fn change_and_wake<R>(&self, change: impl FnOnce() -> R) -> R {
        // The end of the journal moves if `change` emits an event. Only then are the subscribers woken.
        let before = self.machine.journal().end();
        let result = change();
        self.wakers.state.notify_waiters();
        if self.machine.journal().end() != before {
            self.wakers.events.notify_waiters();
        }
        result
    }

    fn span(&self, cx: &ApplyContext) -> tracing::Span {
        tracing::debug_span!("apply", machine = self.name, command = %cx.command())
    }
}

impl<S: StateMachine> Machine for Traced<S> {
    fn apply(&self, cx: &ApplyContext, command: Command<'_>) -> Result<Reply, MachineError> {
        let _span = self.span(cx).entered();
        self.change_and_wake(|| self.machine.apply(cx, command))
    }

    fn apply_run(&self, commands: &mut ToApply<'_>) -> Result<(), MachineError> {
        // Creating a span costs time. If the span of the first command is disabled, skip it for the rest of the run.
        let mut is_enabled = true;
        // The end of the journal at the last check. Subscribers are woken only if it has moved.
        let mut notified_end = None;
        // This runs before each command, and returns the guard of its span.
        let enter = |cx: &ApplyContext| {
            if cx.index().0.is_multiple_of(WAKE_EVERY) {
                let end = self.machine.journal().end();
                if notified_end.replace(end).is_some_and(|notified_end| notified_end != end) {
                    self.wakers.events.notify_waiters();
                }
            }
            let span = is_enabled.then(|| self.span(cx))?;
            is_enabled = !span.is_disabled();
            Some(span.entered())
        };
        self.change_and_wake(|| self.machine.apply_run_within(commands, enter))
    }

    fn inline(&self) -> bool {
        self.machine.inline()
    }

    fn readable(&self) -> ReadableCommands {
        self.machine.readable()
    }

    fn type_name(&self) -> &'static str {
        self.machine.type_name()
    }

    // An `Era` has the format version of the log, which decides the encodings that the machine may write.
    fn follow_era(&self, era: Era) {
        self.machine.follow_era(era);
    }

    fn deadline(&self, cx: &ApplyContext) -> Result<Option<LogTime>, MachineError> {
        self.machine.deadline(cx)
    }

    fn on_deadline(&self, cx: &ApplyContext) -> Result<(), MachineError> {
        self.change_and_wake(|| self.machine.on_deadline(cx))
    }

    fn frozen(&self) -> Result<Option<Arc<dyn Machine>>, MachineError> {
        self.machine.frozen()
    }

    fn write_state(&self, out: &mut dyn io::Write) -> Result<(), MachineError> {
        self.machine.write_state(out)
    }

    fn check_state(&self, state: &dyn EncodedState) -> Result<(), MachineError> {
        self.machine.check_state(state)
    }

    fn rewrite_state(&self, state: &dyn EncodedState, out: &mut dyn io::Write) -> bool {
        self.machine.rewrite_state(state, out)
    }

    fn has_background_checks(&self) -> bool {
        self.machine.has_background_checks()
    }

    fn restore(&self, state: Option<&dyn EncodedState>) -> Result<(), MachineError> {
        self.change_and_wake(|| self.machine.restore(state))
    }

    // The state was restored from a snapshot at `index`. Wake the subscribers, because they may have missed events.
    fn continue_after(&self, index: Index) {
        self.change_and_wake(|| self.machine.continue_after(index));
    }
}
