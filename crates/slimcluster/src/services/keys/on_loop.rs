//! The part of the key-value store that runs in the event loop. It reports the health problem `keys_full` after a write
//! was refused for lack of space. The core cannot do that, because it does not read the replies of the state machine.

use std::sync::atomic::Ordering;
use std::time::Duration;

use slimcluster_core::Instant;

use super::state::KeyState;
use crate::status::{Problem, ProblemKind};

/// How long the problem lasts after a refused write. The core reports a refused command for equally long.
const FULL_FOR: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(in crate::services) struct KeysOnLoop {
    full_until: Option<Instant>,
}

impl KeysOnLoop {
    pub fn add_problems(&mut self, now: Instant, state: &KeyState, problems: &mut Vec<Problem>) {
        if state.has_refused_a_key.load(Ordering::Relaxed) {
            state.has_refused_a_key.store(false, Ordering::Relaxed);
            self.full_until = Some(now + FULL_FOR);
        }
        if self.full_until.is_some_and(|until| now < until) {
            problems.push(Problem::new(ProblemKind::KeysFull, "new keys are refused, because the limit is reached"));
        }
    }
}
