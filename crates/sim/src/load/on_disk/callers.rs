//! The callers of the machine on disk. A command waits for the answer of the replica, and so does a read.

use std::collections::BTreeMap;

use slimcluster_core::io::{Input, Outcome, RequestId};
use slimcluster_core::log::storage::Reply;
use slimcluster_core::machine::disk::{Answer, is_deferred};
use slimcluster_core::{Index, LogId};

use super::copy::Users;
use super::notebook::{Line, Seen};
use super::watched::Shared;
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::MILLISECOND;
use crate::cluster::network::Endpoint;
use crate::load::caller_kind::CallerKind;
use crate::world::World;
use crate::world::phase::Phase;

/// The longest pause between two operations of a process.
const THINK_MAX: u64 = 300 * MILLISECOND;
/// A process begins no operation while this many have no outcome.
const ASKED_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Callers {
    pub seen: Shared<Seen>,
    last_request: u64,
    /// The operations that wait for the node, each with the time of its beginning.
    asked: BTreeMap<u64, (u64, Question)>,
    /// The operations that wait until the replica has reached a command.
    waiting: Vec<(u64, Wait)>,
    /// An answer may come before the outcome of its command.
    answers: BTreeMap<Index, Option<Reply>>,
    /// When the last command and the last read began that have succeeded.
    served: [Option<u64>; 2],
}

#[derive(Clone, Copy)]
enum Question {
    Line(u64),
    /// The read must find this many lines, and the command at this index.
    Read((usize, Index)),
}

enum Wait {
    Line(Line),
    Read((usize, Index), LogId),
}

impl World {
    /// Lets a process use its machine as long as there is load, and look after images and bookmarks until the end.
    pub(crate) fn use_disk_machine(&mut self, endpoint: Endpoint) {
        let has_load = self.has_load_on_disk(endpoint);
        let Some(copy) = self.copy(endpoint) else { return };
        let has_room =
            copy.callers().is_some_and(|callers| callers.asked.len() < ASKED_MAX) && !copy.backlog.is_crowded();
        let pause = copy.rng.below(THINK_MAX);
        let is_read = copy.rng.chance(1, 4);
        let count = 1 + copy.rng.below(2);
        if has_load && has_room {
            (0..count).for_each(|_| self.begin_on_disk(endpoint, is_read));
        }
        self.maybe_fetch(endpoint);
        self.send_bookmark(endpoint);
        self.try_later(pause, move |world| {
            world.use_disk_machine(endpoint);
            world.run_program(endpoint)
        });
    }

    /// The clients of the load pause at the same times.
    pub(crate) fn has_load_on_disk(&self, endpoint: Endpoint) -> bool {
        match self.scenario.phase {
            Phase::Majority => self.scenario.cut_from_leader.is_empty() && self.scenario.is_core[endpoint.place],
            phase => matches!(phase, Phase::Faults | Phase::Healed),
        }
    }

    fn begin_on_disk(&mut self, endpoint: Endpoint, is_read: bool) {
        self.scenario.notebook.begun += 1;
        let now = self.now;
        let id = self.scenario.notebook.begun;
        let floor = (self.scenario.notebook.floor, self.scenario.notebook.acknowledged_through);
        let process = self.process(endpoint).filter(|process| !process.stopped);
        let Some(copy) = process.and_then(|process| process.app.on_disk.as_mut()) else { return };
        let Some((commands, callers)) = copy.command(id).zip(copy.callers()) else { return };
        callers.last_request += 1;
        let request = CallerKind::OnDisk.request(callers.last_request);
        callers.asked.insert(request.0, (now, if is_read { Question::Read(floor) } else { Question::Line(id) }));
        let by_lease = self.parameters.is_by_lease(request);
        let input = if is_read { Input::Read { request, by_lease } } else { Input::Submit { request, commands } };
        self.deliver(endpoint, input);
    }

    /// Returns `None` if the request belongs to other callers.
    pub(crate) fn on_line_outcome(&mut self, at: Endpoint, request: RequestId, outcome: &Outcome) -> Option<Verdict> {
        let callers = self.copy(at)?.callers()?;
        let (began, Question::Line(id)) = callers.asked.remove(&request.0)? else { return None };
        Some(match outcome {
            Outcome::Committed { index, reply, .. } if is_deferred(reply) => {
                let line = Line { index: *index, id };
                callers.waiting.push((began, Wait::Line(line)));
                self.scenario.notebook.on_committed(line);
                self.answer_on_disk(at, Vec::new())
            }
            Outcome::Committed { reply, .. } => Err(Violation::of("true replies", format!("line {id}: {reply:?}"))),
            Outcome::NotCommitted(_) => self.scenario.notebook.on_refused(id),
            Outcome::Unknown { .. } | Outcome::Forgotten { .. } => Ok(()),
        })
    }

    /// The host has reached the index of a read. Returns `None` if the request belongs to other callers.
    pub(crate) fn read_on_disk(&mut self, endpoint: Endpoint, request: RequestId) -> Option<Verdict> {
        let copy = self.copy(endpoint)?;
        let last = copy.backlog.last();
        let Some(callers) = copy.callers() else { return self.on_round(endpoint, request, true).map(Ok) };
        let (began, Question::Read(floor)) = callers.asked.remove(&request.0)? else { return None };
        callers.waiting.push((began, Wait::Read(floor, last)));
        Some(self.answer_on_disk(endpoint, Vec::new()))
    }

    pub(crate) fn give_up_read_on_disk(&mut self, endpoint: Endpoint, request: RequestId) {
        self.on_round(endpoint, request, false);
        if let Some(callers) = self.copy(endpoint).and_then(|copy| copy.callers()) {
            callers.asked.remove(&request.0);
        }
    }

    /// Ends the operations that the replica has reached.
    pub(super) fn answer_on_disk(&mut self, endpoint: Endpoint, answers: Vec<Answer>) -> Verdict {
        let process = self.places[endpoint.place].process.as_mut();
        let Some(copy) = process.and_then(|process| process.app.on_disk.as_mut()) else { return Ok(()) };
        let Users::Notebook(callers) = &mut copy.users else { return Ok(()) };
        callers.answers.extend(answers.into_iter().map(|Answer { index, reply }| (index, reply)));
        let Some(bookmark) = copy.replica.readable() else { return Ok(()) };
        let is_reached = |(_, wait): &mut (u64, Wait)| match wait {
            Wait::Line(line) => line.index <= bookmark.index(),
            Wait::Read(_, last) => *last <= bookmark.last(),
        };
        for (began, wait) in callers.waiting.extract_if(.., is_reached) {
            let served = &mut callers.served[usize::from(matches!(wait, Wait::Read(..)))];
            *served = Some(began).max(*served);
            match wait {
                // A snapshot from the leader brings outcomes whose commands never reach the replica.
                Wait::Line(line) => {
                    let reply = callers.answers.remove(&line.index).flatten();
                    if reply.is_none() && !callers.seen.lock().has_skipped(line) {
                        return Err(Violation::of("true replies", format!("{line:?} was applied without an answer")));
                    }
                    self.scenario.notebook.on_answer(line, reply.as_deref())?;
                }
                Wait::Read(floor, _) => self.scenario.notebook.on_read(floor, &callers.seen.lock().lines)?,
            }
        }
        Ok(())
    }

    /// Asks each process for a command and then a read, unless it has already served them in this phase.
    pub(crate) fn ask_on_disk(&mut self) {
        for place in 0..self.parameters.nodes {
            let Some(process) = &self.places[place].process else { continue };
            let Callers { asked, waiting, served, .. } = match process.app.on_disk.as_ref().map(|copy| &copy.users) {
                Some(Users::Notebook(callers)) => callers,
                Some(Users::Pages(program)) => {
                    program.ask(self.scenario.phase_began);
                    continue;
                }
                None => continue,
            };
            let unserved = served.iter().position(|began| *began < Some(self.scenario.phase_began));
            if let Some(kind) = unserved.filter(|_| asked.is_empty() && waiting.is_empty()) {
                self.begin_on_disk(process.endpoint, kind == 1);
            }
        }
    }

    /// Returns what some process still lacks after the faults. In the end, all have the same bookmark and digest.
    pub(crate) fn missing_on_disk(&self) -> Option<String> {
        let mut first = None;
        self.processes().find_map(|process| {
            let name = process.endpoint.place + 1;
            let copy = process.app.on_disk.as_ref()?;
            let (is_busy, served) = match &copy.users {
                Users::Notebook(callers) => (!callers.asked.is_empty() || !callers.waiting.is_empty(), callers.served),
                Users::Pages(program) => (program.is_busy(), program.served()),
            };
            let bookmark = copy.replica.readable();
            if !copy.is_current() || *first.get_or_insert(bookmark) != bookmark {
                let trouble = copy.replica.trouble();
                let wanted = copy.backlog.wanted();
                Some(format!("n{name} has {bookmark:?} on disk, others {first:?}; {trouble:?}, it wants {wanted:?}"))
            } else if is_busy {
                Some(format!("n{name} owes an answer of its machine on disk"))
            } else {
                let is_unserved = served.iter().any(|began| *began < Some(self.scenario.phase_began));
                is_unserved.then(|| format!("n{name} has served no fresh command and read on disk"))
            }
        })
    }

    pub(crate) fn audit_on_disk(&self) -> Verdict {
        let mut copies =
            self.processes().filter_map(|process| Some((process.endpoint.place, process.app.on_disk.as_ref()?)));
        copies.try_for_each(|(place, copy)| match &copy.users {
            Users::Notebook(callers) => self.scenario.notebook.audit(place, &callers.seen.lock().lines),
            Users::Pages(_) => Ok(()),
        })
    }
}
