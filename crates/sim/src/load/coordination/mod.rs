//! The callers that use coordination, and the checks of what they get.
//!
//! Each process has its own [`Callers`]. What all processes together have seen is in [`Records`].
//!
//! * `tenures`: the tasks of the leader; `schedules`: tasks with due times;
//! * `locks`; `rates`: rate limits;
//! * `keys`: writes and reads of keys; `watches`: copies that follow the changes of the keys.

mod keys;
mod locks;
mod rates;
mod schedules;
mod tenures;
mod watches;

use std::collections::{BTreeMap, BTreeSet};

use slimcluster_core::coordination::{Command, Coordination, Limit, Observer, Owner};
use slimcluster_core::machine::{Applied, BUILT_IN, CODEC_MESSAGE_PACK, Host, StateMachine as _};
use slimcluster_core::node::io::{Input, Outcome, RequestId, Submit};
use slimcluster_core::{Generation, Index, Instant, MachineId, NodeId};

use crate::checkers::{Verdict, Violation};
use crate::run::phases::Phase;
use crate::world::World;
use crate::world::network::Endpoint;

/// A check that depends on clocks needs clocks that were right for this time.
const STEADY_FOR: u64 = 10 * crate::world::SECOND;
/// The pause between two looks at the keys when there is no load.
const LOOK: u64 = 100 * crate::world::MILLISECOND;
/// The requests of these callers have numbers from here on. Those of the load are lower.
const REQUESTS: u64 = 1 << 62;

/// The callers of one process.
pub struct Callers {
    observer: Observer,
    machine: Option<MachineId>,
    asked: BTreeMap<u64, Question>,
    last_request: u64,
    /// The callers that want or have a lock, by the number of their waiter.
    waiters: BTreeMap<u64, locks::Caller>,
    last_waiter: u64,
    keys: keys::KeyCopy,
    feed: watches::Feed,
    spenders: rates::Spenders,
}

/// The observations of all processes together.
#[derive(Default)]
pub struct Records {
    /// When the last tenure ended, and whether it ended in order.
    pub tenure_ended: Option<(u64, bool)>,
    /// For each lock: the revisions and tokens of writes through a hold.
    fenced: BTreeMap<String, BTreeMap<Index, Index>>,
    /// The tokens with which each lock was given to somebody.
    tokens: [BTreeSet<Index>; locks::LOCKS.len()],
    due_times: schedules::DueTimes,
    /// When permits of the rate limit were spent.
    spent: Vec<u64>,
    /// The first caller draws the rate limit.
    limit: Option<Limit>,
    changes: watches::Changes,
    watches: Vec<watches::Watch>,
    /// The calls about one key, as their callers saw them.
    pub searched: keys::Searched,
}

/// A command of a caller, and what it needs to judge the outcome.
enum Question {
    Write,
    /// A write through a hold, with the fence and its token.
    Fenced(String, Index),
    /// The note about the progress of a schedule.
    Note(String, schedules::Running),
    Permits {
        asked: Instant,
    },
    /// The call of this number about the searched key.
    Searched(usize),
}

impl Callers {
    pub fn new(host: &mut Host, node: NodeId, generation: Generation) -> Result<Self, String> {
        let observer = Observer::register(host, Owner { node, generation }).map_err(|error| error.to_string())?;
        Ok(Callers {
            observer,
            machine: None,
            asked: BTreeMap::new(),
            last_request: 0,
            waiters: BTreeMap::new(),
            last_waiter: 0,
            keys: keys::KeyCopy::default(),
            feed: watches::Feed::default(),
            spenders: rates::Spenders::default(),
        })
    }

    pub fn rename(&mut self, node: NodeId, generation: Generation) {
        self.observer.change_owner(Owner { node, generation });
    }

    fn begin(&mut self, question: Question) -> RequestId {
        self.last_request += 1;
        self.asked.insert(self.last_request, question);
        RequestId(REQUESTS | self.last_request)
    }

    fn read<T>(&self, read: impl FnOnce(&Coordination) -> T) -> Option<T> {
        self.observer.machine().read(read).ok()
    }
}

impl World {
    fn callers(&mut self, endpoint: Endpoint) -> Option<&mut Callers> {
        self.process(endpoint)?.callers.as_mut()
    }

    /// Lets the callers of a process use coordination as long as there is load, and watch the keys until the end.
    pub(crate) fn use_coordination(&mut self, endpoint: Endpoint) -> Verdict {
        if self.process(endpoint).is_none() {
            return Ok(());
        }
        if self.parameters.has_helpers {
            self.use_watches(endpoint)?;
            if self.phase == Phase::Faults {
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
        let found = applied.machines.iter().find(|(name, _)| name == BUILT_IN);
        callers.machine = found.map(|(_, id)| *id).or(callers.machine);
        if let Some(own_locks) = callers.observer.poll_own_locks() {
            self.deliver(endpoint, Input::OwnLocks(own_locks));
        }
        self.follow_keys(endpoint, applied.through)
    }

    /// Sends a command whose outcome goes to [`World::on_answer`]. Returns false if the process cannot take it yet.
    fn ask(&mut self, endpoint: Endpoint, command: &Command, question: Question) -> bool {
        let Some(callers) = self.callers(endpoint) else { return false };
        let command = (Coordination::ENCODING.encode_command)(CODEC_MESSAGE_PACK, command);
        let (Some(machine), Ok(command)) = (callers.machine, command) else { return false };
        let request = callers.begin(question);
        let submit = Submit { request, machine, codec: CODEC_MESSAGE_PACK, version: 1, command };
        self.deliver(endpoint, Input::Submit(submit));
        true
    }

    /// Returns `None` if the request belongs to the load.
    pub(crate) fn on_answer(&mut self, endpoint: Endpoint, request: RequestId, outcome: &Outcome) -> Option<Verdict> {
        let number = request.0.checked_sub(REQUESTS)?;
        let question = self.callers(endpoint).and_then(|callers| callers.asked.remove(&number));
        let reply = match outcome {
            Outcome::Committed { reply, .. } => match (Coordination::ENCODING.decode_reply)(reply) {
                Ok(reply) => Some(reply),
                Err(error) => return Some(Err(Violation::of("true replies", error.to_string()))),
            },
            Outcome::NotCommitted(_) | Outcome::Unknown { .. } | Outcome::Forgotten { .. } => None,
        };
        Some(match question {
            None | Some(Question::Write) => Ok(()),
            Some(Question::Fenced(name, token)) => self.on_fenced(name, token, reply.as_ref()),
            Some(Question::Note(note, running)) => self.on_noted(endpoint, &note, running, reply.as_ref()),
            Some(Question::Permits { asked }) => self.on_permits(endpoint, asked, reply),
            Some(Question::Searched(call)) => {
                self.records.searched.on_written(self.now, call, outcome, reply);
                Ok(())
            }
        })
    }
}
