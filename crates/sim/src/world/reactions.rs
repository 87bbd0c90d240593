//! Passes the outputs and the other moments of a process to the faults and the load that they concern.

use std::sync::Arc;

use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::io::{Event, Input, Output, RequestId};
use slimcluster_core::log::storage::Identity;
use slimcluster_core::machine::{Applied, Host, Waiting};

use super::phase::Phase;
use super::{App, Notes, Trial, World};
use crate::checkers::Verdict;
use crate::cluster::clock::MILLISECOND;
use crate::cluster::network::Endpoint;
use crate::cluster::{Moment, Scenario};
use crate::faults::sabotage::Sabotaged;
use crate::load::coordination::Callers;
use crate::load::workload::machine_id;

impl Scenario for Trial {
    type Notes = Notes;
    type App = App;

    fn new_app(world: &mut World, at: Endpoint, host: &mut Host, own: &Identity) -> Result<App, String> {
        if world.is_stranger(at) {
            return world.new_stranger(host, own.node);
        }
        let mut app = App { has_tasks: world.parameters.has_tasks, ..App::default() };
        world.give_orders(at, &app.orders);
        let machine = world.scenario.workload.start(at, world.places[at.place].notes.build);
        let machine = Sabotaged::new(machine, Arc::clone(&app.orders), world.checkers.effects(at));
        host.register(world.scenario.workload.machine_name(), Box::new(machine)).map_err(|error| error.to_string())?;
        app.callers = world.parameters.has_locks.then(|| Callers::new(host, own.node, own.generation)).transpose()?;
        app.on_disk = world.new_copy(at, host)?;
        Ok(app)
    }

    fn on_output(world: &mut World, at: Endpoint, output: &Output) -> Verdict {
        match output {
            _ if world.is_stranger(at) => world.on_output_of_stranger(at, output)?,
            Output::Datagram { to, bytes } => world.check_amplification(at, *to, bytes.len())?,
            Output::Discover => {
                let addresses =
                    world.ours().iter().map(|place| place.address).chain(world.stranger_addresses()).collect();
                world.later(MILLISECOND, move |world| world.deliver(at, Input::Discovered(addresses)));
            }
            Output::Durable(index) => world.copy(at).into_iter().for_each(|copy| copy.backlogs.on_durable(*index)),
            Output::GiveUpDamaged => world.check_given_up(at.place)?,
            Output::Renamed { node, generation } => {
                world.callers(at).into_iter().for_each(|callers| callers.rename(*node, *generation));
            }
            Output::Submitted { request, outcomes } => {
                for (request, outcome) in (request.0..).zip(outcomes) {
                    world.on_submitted(at, RequestId(request), outcome.clone())?;
                }
            }
            Output::ReadReady { request, index } => world.on_read_ready(at, *request, index.clone())?,
            Output::Lock(event) => world.on_lock(at, event.clone())?,
            Output::LockRefused { waiter, .. } => world.on_lock_refused(at, *waiter),
            Output::Tenure(tenure) => world.on_tenure(at, *tenure)?,
            Output::Event(Event::ConsensusStopped(_)) => world.restart_soon(at),
            Output::Event(event) => world.check_seen_across(at, event)?,
            Output::Stopped => world.restart_after(MILLISECOND, at),
            _ => {}
        }
        Ok(())
    }

    fn on_moment(world: &mut World, at: Endpoint, moment: Moment<'_>) -> Verdict {
        match moment {
            Moment::SendsFrame { frame, message, to } => {
                if !world.is_stranger(at) {
                    world.overhear_frame(frame, message);
                }
                message.map_or(Ok(()), |message| world.check_said_across(at, to, message))?;
            }
            _ if world.is_stranger(at) => {}
            Moment::Arrives { arrival, is_from_outside } => {
                if !world.reaches_attacker(at, arrival)? && is_from_outside {
                    world.note_hostile(at, arrival);
                }
            }
            Moment::InputHandled => {
                if world.process(at).is_some_and(|process| process.may_transfer_leadership()) {
                    world.scenario.stability.unsettle();
                }
                world.check_drops(at)?;
            }
            Moment::Elected(node, term) if world.scenario.phase == Phase::Majority => {
                world.scenario.stability.on_leader(node, term)?
            }
            Moment::Stepped => world.watch_clone(None)?,
            Moment::SendsDatagram(bytes) => world.overhear_datagram(world.places[at.place].address, bytes),
            Moment::SendsOpening(bytes) => world.overhear_opening(bytes),
            Moment::Logged(Input::StorageFull(why)) => world.note_space(at.place, why.is_some()),
            Moment::Logged(Input::Verified(Some(damage))) => world.check_found_damage(at.place, &damage.reason)?,
            Moment::Logged(Input::StorageFailed(_)) => world.on_storage_failed(at),
            // The log begins anew with the next write, and few snapshots have several pieces. So other crashes hardly
            // ever come at these moments.
            Moment::SnapshotAhead => world.maybe_restart(at, 1),
            Moment::SnapshotIncomplete => world.maybe_restart(at, 3),
            Moment::Applies => world.poll_disks(at),
            Moment::Applied(applied) => world.on_applied_slice(at, applied)?,
            Moment::Readable(request) => world.finish_read(at, request)?,
            Moment::Ends => world.before_end(at),
            Moment::Crashed => world.plan_start(at.place),
            Moment::Elected(..) | Moment::Logged(_) => {}
        }
        Ok(())
    }
}

impl World {
    fn maybe_restart(&mut self, endpoint: Endpoint, quarters: u64) {
        if self.scenario.phase == Phase::Faults && self.places[endpoint.place].rng.chance(quarters, 4) {
            self.restart_after(0, endpoint);
        }
    }

    fn on_applied_slice(&mut self, endpoint: Endpoint, applied: &Applied) -> Verdict {
        let machine = machine_id(applied, self.scenario.workload.machine_name());
        let Some(process) = self.process(endpoint) else { return Ok(()) };
        process.app.machine = machine.or(process.app.machine);
        process.app.on_disk.iter_mut().for_each(|copy| copy.on_applied(applied));
        if matches!(applied.waiting, Some(Waiting::Halted(_))) && self.is_outdated(endpoint.place) {
            return self.upgrade(endpoint.place);
        }
        self.tell_callers(endpoint, applied)?;
        self.scenario.applied = self.scenario.applied.max(applied.through);
        self.scenario.workload.on_applied(endpoint)
    }

    fn before_end(&mut self, endpoint: Endpoint) {
        self.crash_replica(endpoint);
        let place = &mut self.places[endpoint.place];
        let Some(process) = &mut place.process else { return };
        if self.scenario.phase == Phase::Faults && process.is_in_tenure(&place.clock, self.now) {
            self.scenario.records.tenure_ended = Some((self.now, false));
        }
        let requests = std::mem::take(&mut process.app.requests);
        if process.leads.is_some() && !requests.is_empty() {
            sometimes(Situation::LeaderEndedWithRequests);
        }
        self.forget_requests(requests.into_values());
        self.scenario.workload.end(endpoint);
    }
}
