//! The state machines of all replicas: equal effects, one effect per command, and a halt before a command that fails.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use slimcluster_core::log::configuration::Configuration;
use slimcluster_core::machine::{ApplyContext, SessionEntry, Waiting};
use slimcluster_core::{CommandId, Generation, Index, NodeId, Run, RunKind, SessionId};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{Verdict, Violation};
use crate::cluster::network::Endpoint;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Effect {
    pub index: Index,
    pub command: CommandId,
    /// The hash of the command's bytes.
    pub bytes: u64,
    /// The hash of the reply in its replicated form.
    pub reply: u64,
}

impl Effect {
    pub fn of(cx: &ApplyContext, command: &[u8], reply: &[u8]) -> Self {
        // The version in force is part of the effect, because the machine may act on it.
        let bytes = digest(command) ^ u64::from(cx.version());
        Effect { index: cx.index(), command: cx.command(), bytes, reply: digest(reply) }
    }

    /// The hash of this effect and, through `before`, of all effects before it.
    pub fn chain(&self, before: u64) -> u64 {
        let Effect { index, command, bytes, reply } = self;
        let mut words = [0; 40];
        let fields = [index.0, command.session.0, command.number, *bytes, *reply];
        for (slot, field) in words.as_chunks_mut().0.iter_mut().zip(fields) {
            *slot = field.to_le_bytes();
        }
        xxh3_64_with_seed(&words, before)
    }
}

pub fn digest(reply: &[u8]) -> u64 {
    xxh3_64(reply)
}

/// The effects that no checker has seen yet. These are at most the effects of one apply step.
pub type Effects = Arc<Mutex<Vec<Effect>>>;

pub fn take(effects: &Effects) -> Vec<Effect> {
    std::mem::take(&mut *effects.lock().unwrap_or_else(PoisonError::into_inner))
}

/// Equal replicas: up to the same index, all replicas have applied the same commands with the same replies. Each
/// replica has one rolling hash, which is compared at every command.
#[derive(Debug, Default)]
pub struct Replicas {
    /// For each effect: its index, and the hash of all effects so far, as the first replica reported them.
    effects: Vec<(Index, u64)>,
    /// The highest index that any replica has applied. `effects` is complete up to there.
    applied: Index,
    replicas: BTreeMap<Endpoint, Replica>,
}

/// The progress of a replica: the number of its effects and their hash.
#[derive(Clone, Copy, Debug, Default)]
struct Replica {
    effects: usize,
    chain: u64,
}

impl Replicas {
    /// A replica has applied everything up to `through`. Returns how many effects at the end of `effects` are new.
    pub fn on_applied(&mut self, endpoint: Endpoint, through: Index, effects: &[Effect]) -> Result<usize, Violation> {
        let replica = self.replicas.entry(endpoint).or_default();
        let differs = |detail: String| {
            Err(Violation::of("equal replicas", format!("n{}, start {}: {detail}", endpoint.place + 1, endpoint.start)))
        };
        let mut new = 0;
        for effect in effects {
            replica.chain = effect.chain(replica.chain);
            let own = (effect.index, replica.chain);
            match self.effects.get(replica.effects) {
                Some(first) if *first == own => {}
                Some(first) => return differs(format!("{effect:?} makes {own:x?}, elsewhere it is {first:x?}")),
                None if effect.index <= self.applied => return differs(format!("{effect:?} happened nowhere else")),
                None => {
                    self.effects.push(own);
                    new += 1;
                }
            }
            replica.effects += 1;
        }
        if let Some((index, _)) = self.effects.get(replica.effects).filter(|(index, _)| *index <= through) {
            return differs(format!("applied through {through}, without what happened elsewhere at {index}"));
        }
        self.applied = self.applied.max(through);
        Ok(new)
    }

    /// A replica begins with the state after `index`. Somebody must have applied the entries before.
    pub fn on_restored(&mut self, endpoint: Endpoint, index: Index) -> Verdict {
        if index > self.applied {
            let detail = format!("n{}: a snapshot at {index}, and nobody applied that far", endpoint.place + 1);
            return Err(Violation::of("equal replicas", detail));
        }
        let effects = self.effects.partition_point(|(at, _)| *at <= index);
        let chain = effects.checked_sub(1).map_or(0, |last| self.effects[last].1);
        self.replicas.insert(endpoint, Replica { effects, chain });
        Ok(())
    }

    pub fn on_ended(&mut self, endpoint: Endpoint) {
        self.replicas.remove(&endpoint);
    }
}

#[derive(Clone, Copy, Debug)]
struct Session {
    node: NodeId,
    generation: Generation,
    closed: Option<Index>,
}

/// Exactly once: a command has at most one effect. Every answer to its client reports this effect, even if the client
/// asks again. A command of a closed or unknown session has no effect.
#[derive(Debug, Default)]
pub struct ExactlyOnce {
    /// By the index of the entry that has opened them.
    sessions: BTreeMap<u64, Session>,
    /// The latest committed configuration, if it has changed.
    configuration: Option<Configuration>,
    /// By command: its index, and the hash of its reply.
    effects: BTreeMap<CommandId, (Index, u64)>,
    /// The id of a session is the index of its entry plus this number, which a recovery raises.
    pub base: u64,
}

impl ExactlyOnce {
    /// `run` is committed, and this checker sees it for the first time.
    pub fn on_committed(&mut self, run: &Run) -> Verdict {
        let index = run.first();
        if let (RunKind::Configuration, Ok(configuration)) = (run.kind(), Configuration::decode(&run.payload())) {
            for session in self.sessions.values_mut().filter(|session| !configuration.contains(session.node)) {
                session.closed.get_or_insert(index);
            }
            self.configuration = Some(configuration);
        }
        if run.kind() != RunKind::Session {
            return Ok(());
        }
        match SessionEntry::decode(&run.payload()) {
            // An entry of a node that was removed in the meantime has no effect.
            Ok(SessionEntry::Open { node, .. }) if self.configuration.as_ref().is_some_and(|c| !c.contains(node)) => {}
            Ok(SessionEntry::Open { node, generation }) => {
                let mut older = self.sessions.values_mut().filter(|session| session.node == node);
                let open = older.find(|session| session.closed.is_none());
                if open.as_ref().is_some_and(|open| generation <= open.generation) {
                    return Ok(());
                }
                if let Some(open) = open {
                    open.closed = Some(index);
                }
                self.sessions.insert(index.0, Session { node, generation, closed: None });
            }
            Ok(SessionEntry::Close { session }) => {
                if let Some(session) = self.sessions.get_mut(&session.0.wrapping_sub(self.base)) {
                    session.closed.get_or_insert(index);
                }
            }
            Err(error) => return Err(Violation::of("readable entries", format!("{run:?}: {error}"))),
        }
        Ok(())
    }

    /// A command is applied, or a deadline has passed, and no other replica has come so far before.
    pub fn on_effect(&mut self, effect: &Effect) -> Verdict {
        let Effect { index, command, reply, .. } = *effect;
        if command.session == SessionId(0) {
            // A deadline has no sender, so it cannot be sent twice.
            return Ok(());
        }
        let opened = command.session.0.wrapping_sub(self.base);
        let session = self.sessions.get(&opened);
        let is_open =
            session.is_some_and(|session| opened < index.0 && session.closed.is_none_or(|closed| index < closed));
        if !is_open {
            let detail = format!("{command:?} was applied at {index}, its session is {session:?}");
            return Err(Violation::of("no effect without a session", detail));
        }
        match self.effects.insert(command, (index, reply)) {
            None => Ok(()),
            Some((first, _)) => {
                let detail = format!("{command:?} was applied at {first} and at {index}");
                Err(Violation::of("exactly once", detail))
            }
        }
    }

    pub fn on_reply(&self, command: CommandId, index: Index, reply: &[u8]) -> Verdict {
        let effect = self.effects.get(&command);
        if effect == Some(&(index, digest(reply))) {
            return Ok(());
        }
        let detail = format!("{command:?} is said to be applied at {index}, its effect is {effect:x?}");
        Err(Violation::of("true replies", detail))
    }
}

/// If a command makes the state machine fail, every replica halts before this command and never skips it.
#[derive(Debug, Default)]
pub struct Poison {
    is_expected: bool,
    /// The entry before which apply halts, with the first reason that was reported.
    entry: Option<(Index, String)>,
    /// The highest index that any replica has applied.
    applied: Index,
}

impl Poison {
    /// From now on, the state machine may fail, so a halt is no violation.
    pub fn expect(&mut self) {
        self.is_expected = true;
    }

    /// A replica has applied everything up to `through`. If it cannot continue, `waiting` is the reason.
    pub fn on_applied(&mut self, through: Index, waiting: Option<&Waiting>) -> Verdict {
        self.applied = self.applied.max(through);
        if let Some(Waiting::Halted(reason)) = waiting.filter(|_| self.is_expected) {
            let (entry, first) = self.entry.get_or_insert((through.next(), reason.clone()));
            if *entry != through.next() {
                let detail = format!("here before {} ({reason}), elsewhere before {entry} ({first})", through.next());
                return Err(Violation::of("halts at the same entry", detail));
            }
        } else if let Some(waiting) = waiting {
            return Err(Violation::of("apply goes on", format!("it waits after {through}: {waiting:?}")));
        }
        match &self.entry {
            Some((entry, reason)) if *entry <= self.applied => {
                let detail = format!("{} was applied, entry {entry} halts apply: {reason}", self.applied);
                Err(Violation::of("nothing is skipped", detail))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::sample::session;
    use super::*;

    const fn effect(index: u64, reply: u64) -> Effect {
        let command = CommandId { session: SessionId(2), number: index };
        Effect { index: Index(index), command, bytes: 0, reply }
    }

    fn endpoint(place: usize) -> Endpoint {
        Endpoint { place, start: 1 }
    }

    #[test]
    fn equal_replicas_pass_however_they_slice() {
        let mut replicas = Replicas::default();
        assert_eq!(replicas.on_applied(endpoint(0), Index(4), &[effect(3, 1), effect(4, 2)]), Ok(2));
        assert_eq!(replicas.on_applied(endpoint(1), Index(3), &[effect(3, 1)]), Ok(0));
        assert_eq!(replicas.on_applied(endpoint(1), Index(6), &[effect(4, 2), effect(6, 3)]), Ok(1));
        replicas.on_ended(endpoint(0));
        assert_eq!(replicas.on_applied(endpoint(0), Index(3), &[effect(3, 1)]), Ok(0));
    }

    #[test]
    fn each_difference_is_found() {
        for (through, effects) in [
            (4, &[effect(3, 1), effect(4, 9)][..]),
            (4, &[effect(4, 2)]),
            (4, &[effect(3, 1)]),
            (5, &[effect(3, 1), effect(4, 2), effect(5, 1)]),
        ] {
            let mut replicas = Replicas::default();
            replicas.on_applied(endpoint(0), Index(5), &[effect(3, 1), effect(4, 2)]).unwrap();
            assert!(replicas.on_applied(endpoint(1), Index(through), effects).is_err(), "{effects:?}");
        }
    }

    const fn effect_of(session: u64, number: u64, index: u64) -> Effect {
        Effect { index: Index(index), command: command(session, number), bytes: 0, reply: 0 }
    }

    const fn command(session: u64, number: u64) -> CommandId {
        CommandId { session: SessionId(session), number }
    }

    fn opened() -> ExactlyOnce {
        let mut once = ExactlyOnce::default();
        once.on_committed(&session(2, NodeId(1), 1)).unwrap();
        once
    }

    #[test]
    fn a_second_effect_is_found() {
        let mut once = opened();
        once.on_effect(&effect_of(2, 1, 3)).unwrap();
        once.on_effect(&effect_of(2, 2, 4)).unwrap();
        assert!(once.on_effect(&effect_of(2, 1, 5)).is_err());
    }

    #[test]
    fn an_effect_without_an_open_session_is_found() {
        let mut once = opened();
        assert!(once.on_effect(&effect_of(3, 1, 4)).is_err(), "never opened");
        once.on_committed(&session(5, NodeId(1), 1)).unwrap();
        once.on_effect(&effect_of(2, 1, 6)).unwrap();
        once.on_committed(&session(7, NodeId(1), 2)).unwrap();
        assert!(once.on_effect(&effect_of(2, 2, 8)).is_err(), "closed by a restart");
        once.on_effect(&effect_of(7, 1, 9)).unwrap();
        assert!(once.on_effect(&effect_of(5, 1, 10)).is_err(), "a second session of one start");
    }

    #[test]
    fn another_reply_than_that_of_the_effect_is_found() {
        let mut once = opened();
        once.on_effect(&Effect { reply: digest(b"yes"), ..effect_of(2, 1, 3) }).unwrap();
        once.on_reply(command(2, 1), Index(3), b"yes").unwrap();
        assert!(once.on_reply(command(2, 1), Index(3), b"no").is_err());
        assert!(once.on_reply(command(2, 1), Index(4), b"yes").is_err());
        assert!(once.on_reply(command(2, 2), Index(4), b"yes").is_err());
    }

    fn halted() -> Option<Waiting> {
        Some(Waiting::Halted("it panicked".to_owned()))
    }

    #[test]
    fn an_unexpected_halt_is_found() {
        assert!(Poison::default().on_applied(Index(3), halted().as_ref()).is_err());
        let unregistered = Waiting::Unregistered("x".to_owned());
        assert!(Poison::default().on_applied(Index(3), Some(&unregistered)).is_err());
        Poison::default().on_applied(Index(3), None).unwrap();
    }

    #[test]
    fn a_replica_that_halts_elsewhere_or_goes_on_is_found() {
        let poisoned = || {
            let mut poison = Poison::default();
            poison.expect();
            poison.on_applied(Index(3), halted().as_ref()).unwrap();
            poison.on_applied(Index(2), None).unwrap();
            poison.on_applied(Index(3), halted().as_ref()).unwrap();
            poison
        };
        assert!(poisoned().on_applied(Index(2), halted().as_ref()).is_err());
        assert!(poisoned().on_applied(Index(4), None).is_err());
    }
}
