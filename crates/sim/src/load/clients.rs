//! The load: the operations that clients send to the nodes, and the answers.

use slimcluster_core::Index;
use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::io::{CommandKind, Input, Outcome, Refused, RequestId};

use super::workload::{Operation, Request, Wanted};
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::MILLISECOND;
use crate::cluster::network::Endpoint;
use crate::run::trace::TraceEvent;
use crate::world::Process;
use crate::world::phase::Phase;
use crate::world::{Trial, World};

/// A client that finds no running process tries again after this time.
const RETRY: u64 = 50 * MILLISECOND;

impl World {
    pub(crate) fn wake_client(&mut self, delay: u64, client: usize) {
        self.later(delay, move |world| world.on_client(client));
    }

    fn on_client(&mut self, client: usize) {
        self.scenario.clients[client].is_early = false;
        let idle = client < self.parameters.clients && !self.scenario.clients[client].busy;
        if !idle || !matches!(self.scenario.phase, Phase::Faults | Phase::Majority | Phase::Healed) {
            return;
        }
        if self.scenario.phase == Phase::Majority && !self.scenario.cut_from_leader.is_empty() {
            self.wake_client(RETRY, client);
            return;
        }
        if self.resubmit(client) {
            return;
        }
        let place = self.scenario.clients[client].rng.below(self.parameters.nodes as u64) as usize;
        // While some nodes are permanently broken, the clients use the others.
        let place = if self.scenario.phase == Phase::Majority && !self.scenario.is_core[place] {
            (0..self.parameters.nodes).cycle().skip(place).find(|place| self.scenario.is_core[*place]).unwrap_or(place)
        } else {
            place
        };
        if self.submit(client, place, Wanted::Anything) {
            self.submit_with_companions(client, place);
        } else {
            self.wake_client(RETRY, client);
        }
    }

    /// Lets a client begin an operation at `place`. Returns false if no process there can take it.
    pub(crate) fn submit(&mut self, client: usize, place: usize, wanted: Wanted) -> bool {
        let World { places, scenario: Trial { clients, workload, .. }, stats, now, .. } = self;
        let Some(process) = places[place].process.as_mut() else { return false };
        let Some(machine) = process.app.machine.filter(|_| !process.stopped) else { return false };
        let client_state = &mut clients[client];
        let (id, asked) = workload.begin(*now, client, wanted, &mut client_state.rng);
        let command = matches!(asked, Request::Command { .. });
        let request = process.app.begin(Operation { id, client, echo: false, follows: false, began: *now });
        let endpoint = process.endpoint;
        client_state.busy = true;
        stats.operations += 1;
        self.trace.event(self.now, TraceEvent::Operation, [place as u64, request.0], || {
            let kind = if command { "a command" } else { "a read" };
            format!("n{} client {client}: {kind}, {id:?}, as request {}", place + 1, request.0)
        });
        if self.is_succeeded(place) {
            sometimes(if command { Situation::FormerLeaderAskedToWrite } else { Situation::FormerLeaderAskedToRead });
        }
        match asked {
            Request::Command { codec, version, bytes } => {
                self.deliver_command(endpoint, request, CommandKind { machine, codec, version }, &bytes);
            }
            Request::Read => {
                self.deliver(endpoint, Input::Read { request, by_lease: self.parameters.is_by_lease(request) });
            }
        }
        true
    }

    /// Half of the time, a client asks again for an outcome that is unknown. Otherwise it gives the command up.
    fn resubmit(&mut self, client: usize) -> bool {
        let Some((endpoint, id, operation)) = self.scenario.clients[client].unknown.take() else { return false };
        let again = self.scenario.clients[client].rng.chance(1, 2);
        let twice = self.scenario.clients[client].rng.chance(1, 4);
        let Some(process) = self.process(endpoint).filter(|process| again && !process.stopped) else { return false };
        let request = process.app.begin(operation);
        let echo = twice.then(|| process.app.begin(Operation { echo: true, ..operation }));
        self.scenario.clients[client].busy = true;
        self.deliver(endpoint, Input::Resubmit { request, id });
        if let Some(request) = echo {
            sometimes(Situation::AskedTwiceAtOnce);
            self.deliver(endpoint, Input::Resubmit { request, id });
        }
        true
    }

    pub(crate) fn on_submitted(&mut self, endpoint: Endpoint, request: RequestId, outcome: Outcome) -> Verdict {
        let on_disk = self.on_line_outcome(endpoint, request, &outcome);
        let on_disk = on_disk.or_else(|| self.on_page_outcome(endpoint, request, &outcome));
        if let Some(verdict) = on_disk.or_else(|| self.on_answer(endpoint, request, &outcome)) {
            return verdict;
        }
        let Some(operation) = self.process(endpoint).and_then(|process| process.app.requests.remove(&request)) else {
            return Err(Violation::of("one outcome", format!("a second or unasked outcome of request {}", request.0)));
        };
        if operation.echo {
            return match outcome {
                Outcome::Committed { id, index, reply } => self.check_acknowledged(endpoint, (id, index), &reply),
                Outcome::Unknown { .. } | Outcome::Forgotten { .. } => Ok(()),
                Outcome::NotCommitted(refused) => {
                    let detail = format!("request {} was refused ({refused:?}) when it was asked for twice", request.0);
                    Err(Violation::of("one outcome", detail))
                }
            };
        }
        match outcome {
            Outcome::Committed { id, index, reply } => {
                self.check_quorum_is_left(operation.began)?;
                if operation.follows {
                    self.check_order_in_batch(endpoint, request)?;
                }
                self.check_acknowledged(endpoint, (id, index), &reply)?;
                self.scenario.workload.on_committed(self.now, operation.id, index, &reply)?;
                self.stats.acknowledged += 1;
                self.stats.acknowledged_in_faults += u64::from(self.scenario.phase == Phase::Faults);
                if self.is_fresh(operation.began) {
                    self.scenario.served[endpoint.place].write = true;
                }
            }
            Outcome::NotCommitted(refused) => {
                self.stats.refused += 1;
                let is_halted = |process: &mut Process| process.app.has_failed_machine();
                let is_expected = self.is_hurt(endpoint.place) || self.process(endpoint).is_some_and(is_halted);
                if refused == Refused::Failed && !is_expected {
                    let detail = format!("n{} refused as failed", endpoint.place + 1);
                    return Err(Violation::of("no broken invariant", detail));
                }
                self.scenario.workload.on_refused(operation.id, refused)?;
            }
            Outcome::Unknown { id } | Outcome::Forgotten { id } => {
                self.stats.unknown += 1;
                self.scenario.clients[operation.client].unknown =
                    Some((endpoint, id, Operation { follows: false, ..operation }));
            }
        }
        self.finish(operation);
        Ok(())
    }

    /// An operation that began after a quorum was destroyed must never be acknowledged.
    fn check_quorum_is_left(&self, began: u64) -> Verdict {
        match self.scenario.budget.exceeded_at() {
            Some(at) if began > at => Err(Violation::of("quorum durability", "an acknowledgement without a quorum")),
            _ => Ok(()),
        }
    }

    pub(crate) fn on_read_ready(
        &mut self,
        endpoint: Endpoint,
        request: RequestId,
        index: Result<Index, Refused>,
    ) -> Verdict {
        let began =
            self.process(endpoint).and_then(|process| process.app.requests.get(&request)).map(|read| read.began);
        if let (Some(began), &Ok(index)) = (began, &index) {
            self.check_read_index(endpoint.place, began, index, self.parameters.is_by_lease(request))?;
        }
        let Some(process) = self.process(endpoint) else { return Ok(()) };
        match index {
            Ok(index) if index > process.host.applied() => {
                process.reads.push((index, request));
                Ok(())
            }
            Ok(_) => self.finish_read(endpoint, request),
            Err(_) => {
                self.give_up_search(endpoint, request);
                self.give_up_read_on_disk(endpoint, request);
                let Some(process) = self.process(endpoint) else { return Ok(()) };
                if let Some(operation) = process.app.requests.remove(&request) {
                    self.scenario.workload.on_read_refused(operation.id);
                    self.finish(operation);
                }
                Ok(())
            }
        }
    }

    /// Reads the state of a replica that has reached the index of the read.
    pub(crate) fn finish_read(&mut self, endpoint: Endpoint, request: RequestId) -> Verdict {
        if let Some(verdict) = self.read_on_disk(endpoint, request) {
            return verdict;
        }
        if self.read_searched_key(endpoint, request) {
            return Ok(());
        }
        let Some(process) = self.process(endpoint) else { return Ok(()) };
        let Some(operation) = process.app.requests.remove(&request) else {
            return Err(Violation::of("one outcome", format!("a second or unasked answer to read {}", request.0)));
        };
        let applied = process.host.applied();
        self.checkers.on_read(self.now, endpoint.place, applied)?;
        self.scenario.workload.on_read(self.now, operation.id, endpoint)?;
        self.stats.reads += 1;
        if self.is_fresh(operation.began) {
            self.scenario.served[endpoint.place].read = true;
        }
        self.finish(operation);
        Ok(())
    }

    fn finish(&mut self, operation: Operation) {
        if let Some(client) = self.scenario.clients.get_mut(operation.client) {
            client.busy = false;
            if !client.is_early {
                let pause = client.rng.below(2 * self.parameters.think);
                self.wake_client(pause, operation.client);
            }
        }
    }

    /// Ends the operations of a process that has died. Their clients never learn the outcome.
    pub(crate) fn forget_requests(&mut self, requests: impl Iterator<Item = Operation>) {
        for operation in requests.filter(|operation| !operation.echo) {
            self.stats.unknown += 1;
            self.finish(operation);
        }
    }
}
