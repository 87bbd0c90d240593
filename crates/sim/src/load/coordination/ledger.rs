//! A state machine of the application that takes fenced commands, and emits numbered events.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use slimcluster_core::LogTime;
use slimcluster_core::machine::{ApplyContext, StateEvent, StateMachine};

pub const LEDGER: &str = "slimcluster-sim/ledger";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Ledger {
    /// How many events there were.
    pub events: u64,
    /// The token of the latest command through each lock.
    tokens: BTreeMap<String, u64>,
    /// The first command whose token was lower than that of the command before it.
    pub late: Option<Line>,
    reminder: Option<LogTime>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Line {
    pub id: u64,
    pub lock: String,
    pub token: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Noted {
    /// The first event has the number 1.
    pub number: u64,
    /// The id of the command. `None` for an event of a deadline.
    pub line: Option<u64>,
}

impl StateEvent for Noted {}

/// Subscribers must skip events of this type.
#[derive(Serialize)]
struct Other;

impl StateEvent for Other {}

impl Ledger {
    fn note(&mut self, cx: &ApplyContext, line: Option<u64>) {
        self.events += 1;
        cx.emit(Noted { number: self.events, line });
    }
}

impl StateMachine for Ledger {
    type Command = Line;
    type Reply = ();

    fn frozen(&self) -> Option<Self> {
        Some(self.clone())
    }

    fn apply(&mut self, cx: &ApplyContext, line: Line) {
        self.note(cx, Some(line.id));
        cx.emit(Other);
        self.reminder.get_or_insert(cx.log_time() + Duration::from_millis(line.id % 500));
        if self.tokens.insert(line.lock.clone(), line.token).is_some_and(|before| before > line.token) {
            self.late.get_or_insert(line);
        }
    }

    fn deadline(&self, _: &ApplyContext) -> Option<LogTime> {
        self.reminder
    }

    fn on_deadline(&mut self, cx: &ApplyContext) {
        self.reminder = None;
        self.note(cx, None);
        self.note(cx, None);
    }
}
