//! Decides whether a snapshot may replace the log, from the attempts to load its states.
//!
//! Samples and snapshots both try whether a state loads from its own bytes. A snapshot that does not load would lose
//! the data, so it is discarded. A state that is too large to try is judged by its last attempt:
//!
//! | Attempt | Last attempt with a result | Decision | Health problem |
//! |---|---|---|---|
//! | `Loaded` | any | `Keep` | ends |
//! | `Failed` | any | `Discard` | begins |
//! | `NoRoom` | none, or `Loaded` | `KeepUnchecked` | none |
//! | `NoRoom` | `Failed` | `Discard` | stays |
//!
//! The host of the node only says how much memory is free, and shows the [`Finding`]s.

use std::collections::BTreeMap;

use super::sample::Sampled;
use crate::machine::host::snapshot::Written;
use crate::machine::typed::typed::MachineError;

/// An attempt to load a second copy of one state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::machine) enum Load {
    Loaded,
    Failed(MachineError),
    /// A second state of this encoded size did not fit into memory.
    NoRoom {
        bytes: u64,
    },
}

impl From<Result<(), MachineError>> for Load {
    fn from(result: Result<(), MachineError>) -> Self {
        result.map_or_else(Load::Failed, |()| Load::Loaded)
    }
}

/// The decision about a snapshot, as far as one of its states is concerned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    Keep,
    /// The state was too large to check. `bytes` is its encoded size.
    KeepUnchecked {
        bytes: u64,
    },
    Discard(MachineError),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub machine: String,
    pub decision: Decision,
}

impl Finding {
    /// The health problem that the machine has now.
    pub fn problem(&self) -> Option<String> {
        let Decision::Discard(error) = &self.decision else { return None };
        Some(format!("no snapshot of {:?} can replace the log: {error}", self.machine))
    }
}

/// Remembers, for each machine of one process, whether its state loads.
#[derive(Debug, Default)]
pub struct Loadability {
    /// The machines whose last attempt with a result has failed.
    failures: BTreeMap<String, MachineError>,
}

impl Loadability {
    pub fn on_sample(&mut self, sampled: &Sampled) -> Vec<Finding> {
        sampled.checks.iter().map(|(machine, load)| self.decide(machine.clone(), load.clone())).collect()
    }

    /// Loads each state from the storage, as the next start would. A discarded snapshot does not count, and so frees no
    /// log. `has_room` gets the name and the encoded size of a state, and says whether the memory allows its loading to
    /// go on. It is asked before the state is loaded, and again for each 64 KiB.
    ///
    /// The host may apply commands meanwhile. [`Host::end_snapshot`](crate::machine::Host::end_snapshot) comes next.
    pub fn check_snapshot(
        &mut self,
        written: &mut Written,
        has_room: &mut dyn FnMut(&str, u64) -> bool,
    ) -> Vec<Finding> {
        let loads = written.read_back(has_room).into_iter();
        let findings: Vec<Finding> = loads.map(|(machine, load)| self.decide(machine, load)).collect();
        for finding in &findings {
            if let Decision::Discard(error) = &finding.decision {
                written.bytes = Err(error.clone());
            }
        }
        findings
    }

    fn decide(&mut self, machine: String, load: Load) -> Finding {
        let decision = match (load, self.failures.remove(&machine)) {
            (Load::Loaded, _) => Decision::Keep,
            (Load::NoRoom { bytes }, None) => Decision::KeepUnchecked { bytes },
            (Load::Failed(error), _) | (Load::NoRoom { .. }, Some(error)) => {
                self.failures.insert(machine.clone(), error.clone());
                Decision::Discard(error)
            }
        };
        Finding { machine, decision }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_without_room_is_judged_by_its_own_last_attempt() {
        let error = MachineError::Malformed("a test");
        let (no_room, unchecked) = (Load::NoRoom { bytes: 9 }, Decision::KeepUnchecked { bytes: 9 });
        let mut loadability = Loadability::default();
        for (machine, load, decision) in [
            ("a", no_room.clone(), unchecked.clone()),
            ("a", Load::Failed(error.clone()), Decision::Discard(error.clone())),
            ("b", no_room.clone(), unchecked.clone()),
            ("a", no_room.clone(), Decision::Discard(error.clone())),
            ("a", no_room.clone(), Decision::Discard(error)),
            ("a", Load::Loaded, Decision::Keep),
            ("a", no_room, unchecked),
        ] {
            let finding = loadability.decide(machine.to_owned(), load);
            assert_eq!(finding.problem().is_some(), matches!(decision, Decision::Discard(_)));
            assert_eq!(finding.decision, decision);
        }
    }
}
