//! The callers that write and read keys. Three checks: replicas make the same changes, no write counts after its writer
//! has lost the hold that it depends on, and one order explains all answers about a key.

use std::time::Duration;

use bytes::Bytes;
use slimcluster_core::Index;
use slimcluster_core::base::random::Random;
use slimcluster_core::coordination::{Command, Condition, Fence, Holder, KeyEvent, KeyWrite, Lifetime, Reply};
use slimcluster_core::io::{Input, RequestId};

use super::callers::{Callers, Question};
use super::records::Searched;
use super::watchers::apply;
use crate::checkers::linearizability::{KeyAnswer, KeyCall, Record};
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::SECOND;
use crate::cluster::network::Endpoint;
use crate::load::caller_kind::CallerKind;
use crate::world::World;
use crate::world::phase::Phase;

/// A writer may notice the end of its hold after up to this time, for example because its process stood still.
const NOTICES_WITHIN: u64 = 3 * SECOND;
/// The key whose history is searched. It never expires.
const SEARCHED: &str = "searched";

pub fn write(key: String, value: Option<Bytes>, lifetime: Lifetime) -> KeyWrite {
    KeyWrite { key, value, condition: None, lifetime }
}

impl World {
    /// Brings the copy of a process up to date, and compares it with its state and with the changes elsewhere.
    pub(super) fn follow_keys(&mut self, endpoint: Endpoint, through: Index) -> Verdict {
        let is_lost = self.scenario.budget.exceeded_at().is_some();
        let (places, records) = (&mut self.places, &mut self.scenario.records);
        let callers = places[endpoint.place].process.as_mut().and_then(|process| process.app.callers.as_mut());
        let Some(Callers { observer, keys: copy, feed, .. }) = callers else { return Ok(()) };
        let Ok(keys) = observer.machine().read(|state| state.keys().clone()) else { return Ok(()) };
        for (position, change) in keys.kept_changes(copy.position, through) {
            copy.position = *position;
            if let KeyEvent::Put(value) = &change.event
                && change.key == SEARCHED
            {
                let value = String::from_utf8_lossy(value).into_owned();
                records.searched.revisions.insert(value, position.revision.0);
            }
            let first = records.changes.entry(*position).or_insert_with(|| change.clone());
            if first != change && !is_lost {
                let detail = format!("at {position:?}: {change:?} here and {first:?} elsewhere");
                return Err(Violation::of("equal replicas", detail));
            }
            let value = if let KeyEvent::Put(value) = &change.event { Some(value) } else { None };
            if value.is_none() && !copy.values.contains_key(&change.key) {
                let detail = format!("{:?} was deleted at {position:?}, and did not exist", change.key);
                return Err(Violation::of("each change once", detail));
            }
            apply(&mut copy.values, &change.key, value);
        }
        feed.publish(&keys, through);
        // A deadline may have passed before an entry that this replica cannot apply yet.
        let is_whole = keys.kept_changes(copy.position, Index(u64::MAX)).next().is_none();
        let is_equal = || keys.list("").map(|(key, entry)| (key, &entry.value)).eq(&copy.values);
        if is_whole && !is_equal() {
            return Err(Violation::of("the changes tell everything", format!("{:?}", copy.position)));
        }
        Ok(())
    }

    /// Writes or deletes random keys.
    pub(super) fn use_keys(&mut self, endpoint: Endpoint) {
        if self.scenario.phase != Phase::Faults {
            return;
        }
        let own = self.own_key(endpoint);
        let rng = &mut self.places[endpoint.place].rng;
        let draw = |rng: &mut Random| {
            let key = format!("k{}", rng.below(4));
            let value = Bytes::from(rng.next().to_le_bytes().to_vec());
            let condition = rng.chance(1, 4).then_some(Condition::Absent);
            let lifetime = match rng.below(4) {
                0 => Lifetime::Time(Duration::from_secs(1 + rng.below(3))),
                _ => Lifetime::Unlimited,
            };
            KeyWrite { condition, ..write(key, rng.chance(3, 4).then_some(value), lifetime) }
        };
        let mut writes: Vec<KeyWrite> = (0..1 + rng.below(3)).map(|_| draw(rng)).collect();
        if rng.chance(1, 4) {
            writes.extend(own);
        }
        // This command follows a recovery. Here, it makes all watchers begin anew.
        let rebase = rng.chance(1, 50).then_some(Command::Rebase { base: self.now });
        self.ask(endpoint, &rebase.unwrap_or(Command::Write { writes, fence: None }), Question::Write);
    }

    /// A key that lives as long as the process.
    fn own_key(&mut self, endpoint: Endpoint) -> Option<KeyWrite> {
        let owner = self.callers(endpoint)?.observer.owner();
        let name = format!("n{}", endpoint.place + 1);
        Some(write(name, Some(Bytes::new()), Lifetime::Process { owner, lasts: Holder::lasts(ELECTION_TIMEOUT) }))
    }

    /// Ends the presence of a process that has no locks any more.
    pub(super) fn delete_own_key(&mut self, endpoint: Endpoint) {
        let writes = vec![write(format!("n{}", endpoint.place + 1), None, Lifetime::Unlimited)];
        self.ask(endpoint, &Command::Write { writes, fence: None }, Question::Write);
    }

    /// Writes and submits through a hold, now and once more when it may be lost.
    pub(super) fn write_fenced(&mut self, endpoint: Endpoint, name: &str, token: Index, fence: Fence) {
        if self.scenario.phase != Phase::Faults {
            return;
        }
        let writes = vec![write(format!("of {name}"), Some(Bytes::new()), Lifetime::Unlimited)];
        let command = Command::Write { writes, fence: Some(fence.clone()) };
        self.ask(endpoint, &command, Question::Fenced(name.to_owned(), token));
        self.submit_fenced(endpoint, name, token, &fence);
        let delay = self.places[endpoint.place].rng.below(NOTICES_WITHIN);
        let name = name.to_owned();
        self.later(delay, move |world| {
            world.submit_fenced(endpoint, &name, token, &fence);
            world.ask(endpoint, &command, Question::Fenced(name, token));
        });
    }

    pub(super) fn on_fenced(&mut self, name: String, token: Index, reply: Option<&Reply>) -> Verdict {
        let Some(Reply::Written(revision)) = reply else { return Ok(()) };
        let writes = self.scenario.records.fenced.entry(name.clone()).or_default();
        writes.insert(*revision, token);
        let is_in_order = writes.values().is_sorted();
        let detail = || format!("{name}: a write with token {token} at {revision}, beside {writes:?}");
        if is_in_order { Ok(()) } else { Err(Violation::of("no write after the hold", detail())) }
    }

    /// Reads the searched key or writes it, perhaps only if it has not changed.
    pub(super) fn use_searched_key(&mut self, endpoint: Endpoint) {
        let is_searched = |question: &Question| matches!(question, Question::Searched(_));
        // With many calls at the same time, the search would have too many orders to try.
        if self.callers(endpoint).is_none_or(|callers| callers.asked.values().any(is_searched)) {
            return;
        }
        let rng = &mut self.places[endpoint.place].rng;
        let reads = rng.chance(1, 2);
        let depends = rng.chance(1, 3);
        let Searched { records, latest, .. } = &self.scenario.records.searched;
        let number = records.len();
        let condition = depends.then_some(*latest);
        let value = number.to_string();
        let question = Question::Searched(number);
        let (call, is_sent) = if reads {
            let Some(callers) = self.callers(endpoint) else { return };
            let request = callers.begin(question);
            self.deliver(endpoint, Input::Read { request, by_lease: false });
            (KeyCall::Get, true)
        } else {
            let condition =
                condition.map(|present| present.map_or(Condition::Absent, |at| Condition::Revision(Index(at))));
            let put = write(SEARCHED.to_owned(), Some(value.clone().into()), Lifetime::Unlimited);
            let command = Command::Write { writes: vec![KeyWrite { condition, ..put }], fence: None };
            (KeyCall::Put { value, condition: depends.then_some(*latest) }, self.ask(endpoint, &command, question))
        };
        let record = Record { client: endpoint.place as u64, call, invoked: self.now, answer: None };
        self.scenario.records.searched.records.push(is_sent.then_some(record));
    }

    /// A read was refused, and has no effect.
    pub(crate) fn give_up_search(&mut self, endpoint: Endpoint, request: RequestId) {
        let number = CallerKind::Coordination.number_of(request);
        let asked = self.callers(endpoint).zip(number).and_then(|(callers, number)| callers.asked.remove(&number));
        if let Some(Question::Searched(call)) = asked {
            self.scenario.records.searched.records[call] = None;
        }
    }

    /// The replica of the process may be read now. Returns false if the request belongs to the load.
    pub(crate) fn read_searched_key(&mut self, endpoint: Endpoint, request: RequestId) -> bool {
        let Some(number) = CallerKind::Coordination.number_of(request) else { return false };
        let Some(callers) = self.callers(endpoint) else { return true };
        let Some(Question::Searched(call)) = callers.asked.remove(&number) else { return true };
        let found = callers.read(|state| {
            let entry = state.keys().get(SEARCHED)?;
            Some((entry.revision.0, String::from_utf8_lossy(&entry.value).into_owned()))
        });
        if let Some(found) = found {
            self.scenario.records.searched.answer(self.now, call, KeyAnswer::Found(found));
        }
        true
    }
}

const ELECTION_TIMEOUT: Duration = Duration::from_millis(400);
