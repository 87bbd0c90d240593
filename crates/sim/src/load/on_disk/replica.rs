//! The thread of the replica. As in production, it takes a step when its backlog wakes it, or when its time has come.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use slimcluster_core::io::Input;
use slimcluster_core::machine::Host;
use slimcluster_core::machine::disk::Trouble;
use slimcluster_core::{Index, Instant};

use super::copy::{DiskCopy, Users};
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::SECOND;
use crate::cluster::network::Endpoint;
use crate::faults::states::Harm;
use crate::load::pages::Program;
use crate::run::plan::{Concern, stream};
use crate::run::trace::TraceEvent;
use crate::world::{Notes, Place, World};

/// A step makes about this many disk calls. A crash during a step comes before one of them.
const CALLS_OF_A_STEP: u64 = 4;
/// The same for a page store that opens, imports or finishes a checkpoint.
const CALLS_OF_A_LONG_STEP: u64 = 64;

impl World {
    /// `None` in a world without a machine on disk.
    pub(crate) fn new_copy(&self, endpoint: Endpoint, host: &mut Host) -> Result<Option<DiskCopy>, String> {
        let mut rng = stream(self.seed, Concern::OnDisk, (endpoint.place as u64) << 32 | endpoint.start);
        let disk = &self.places[endpoint.place].state_disk;
        if self.parameters.has_pages() {
            let disk = disk.mount_resizable();
            let program =
                Program::new(Arc::clone(&disk), Rc::clone(&self.scenario.page_model), &self.parameters, rng.fork(0));
            let machine = program.machine();
            let users = Users::Pages(Box::new(program));
            return DiskCopy::register(host, disk, &self.parameters, rng, machine, users).map(Some);
        }
        self.parameters.has_disk_machine.then(|| DiskCopy::new(host, disk, &self.parameters, rng)).transpose()
    }

    pub(crate) fn copy(&mut self, endpoint: Endpoint) -> Option<&mut DiskCopy> {
        self.process(endpoint)?.app.on_disk.as_mut()
    }

    /// The threads of the machine measure virtual time, as the log thread does.
    pub(super) fn time_on_disk(&mut self, endpoint: Endpoint) -> Instant {
        let now = self.now;
        Instant::from_micros(self.process(endpoint).map_or(0, |process| now - process.began))
    }

    /// Plans a step for each replica that its backlog has woken during the last event.
    pub(crate) fn wake_replicas(&mut self) {
        for place in 0..self.parameters.nodes {
            if let Some(process) = &self.places[place].process
                && process.app.on_disk.as_ref().is_some_and(|copy| copy.is_woken.swap(false, Ordering::Relaxed))
            {
                self.plan_replica(process.endpoint, self.now);
            }
        }
    }

    /// Ends a slow step or a pause.
    pub(crate) fn thaw_replica(&mut self, endpoint: Endpoint) {
        let now = self.now;
        let Some(copy) = self.copy(endpoint) else { return };
        copy.busy_until = now;
        self.plan_replica(endpoint, now);
    }

    fn plan_replica(&mut self, endpoint: Endpoint, at: u64) {
        let Some(copy) = self.copy(endpoint) else { return };
        let at = at.max(copy.busy_until);
        if copy.step_at.is_none_or(|planned| at < planned) {
            copy.step_at = Some(at);
            self.try_later(at.saturating_sub(self.now), move |world| world.step_replica(endpoint, at));
        }
    }

    fn step_replica(&mut self, endpoint: Endpoint, at: u64) -> Verdict {
        let now = self.now;
        let time = self.time_on_disk(endpoint);
        // This sets the clock of a page store.
        self.program(endpoint);
        let (low, span) = self.parameters.write_latency;
        let is_slow = self.places[endpoint.place].trouble.slow_replica_until > now;
        let Some(process) = self.process(endpoint) else { return Ok(()) };
        let began = process.began;
        let frozen_until = process.frozen_until;
        let Some(copy) = process.app.on_disk.as_mut().filter(|copy| copy.step_at == Some(at)) else { return Ok(()) };
        copy.step_at = None;
        if frozen_until > now {
            self.plan_replica(endpoint, frozen_until);
            return Ok(());
        }
        let Some(step) = copy.replica.step(time) else {
            let due = began + copy.replica.poll_timeout().as_micros();
            self.plan_replica(endpoint, due);
            return Ok(());
        };
        copy.busy_until = now + low + copy.rng.below(if is_slow { 3 * SECOND } else { span + 1 });
        copy.concerns_host |= step.concerns_host;
        let readable = copy.replica.readable();
        let trouble = copy.replica.trouble().cloned();
        let index = readable.map_or(0, |bookmark| bookmark.index().0);
        self.trace.event(now, TraceEvent::DiskMachineStep, [endpoint.place as u64, index], || {
            format!("n{} replica: {readable:?}, {trouble:?}, {step:?}", endpoint.place + 1)
        });
        self.check_state(endpoint)?;
        self.check_trouble(endpoint, trouble)?;
        if step.concerns_host {
            self.start_applying(endpoint);
        }
        self.plan_replica(endpoint, now);
        self.on_store_step(endpoint)?;
        self.answer_on_disk(endpoint, step.answers)
    }

    /// The apply thread passes on the snapshots that no longer wait for the replica.
    pub(crate) fn poll_disks(&mut self, endpoint: Endpoint) {
        let Some(process) = self.process(endpoint) else { return };
        if process.app.on_disk.as_mut().is_some_and(|copy| std::mem::take(&mut copy.concerns_host)) {
            let inputs: Vec<Input> = std::iter::from_fn(|| process.host.poll_disks()).map(Input::from).collect();
            inputs.into_iter().for_each(|input| self.deliver(endpoint, input));
        }
    }

    /// A process that crashes may be in the middle of a step.
    pub(crate) fn crash_replica(&mut self, endpoint: Endpoint) {
        let time = self.time_on_disk(endpoint);
        let disk = self.places[endpoint.place].state_disk.clone();
        let Some(copy) = self.copy(endpoint) else { return };
        let calls = if copy.program().is_some() { CALLS_OF_A_LONG_STEP } else { CALLS_OF_A_STEP };
        disk.crash_after(copy.rng.below(calls));
        if let Some(program) = copy.program() {
            program.hurry_checkpoint();
            // An import and the open after it are two steps.
            copy.replica.step(time);
        }
        copy.replica.step(time);
    }

    fn check_state(&mut self, endpoint: Endpoint) -> Verdict {
        let Place { process, notes: Notes { harm, .. }, state_disk, .. } = &mut self.places[endpoint.place];
        let Some(process) = process else { return Ok(()) };
        let Some(copy) = &mut process.app.on_disk else { return Ok(()) };
        let name = endpoint.place + 1;
        let readable = copy.replica.readable();
        let mut calls = copy.calls.lock();
        if let Users::Notebook(callers) = &copy.users {
            self.scenario.notebook.on_lines(endpoint.place, &mut callers.seen.lock())?;
        }
        let durable = self.checkers.stores[endpoint.place].durable_log().last().0;
        if let Some(applied) = calls.applied.take()
            && (applied > durable || applied.index > durable.index)
        {
            let detail = format!("n{name} has applied {applied}, and its log is durable through {durable}");
            return Err(Violation::of("no state ahead of the log", detail));
        }
        let Some(bookmark) = readable else { return Ok(()) };
        if std::mem::take(&mut calls.has_imported) {
            let image = copy.fetched.take().unwrap_or_default();
            if bookmark.index() < image && harm.is_none() {
                let detail = format!("n{name} has fetched an image with entry {image}, and opens {bookmark:?}");
                return Err(Violation::of("whole images", detail));
            }
            *harm = harm.map(|_| Harm::Replaced);
            state_disk.heal();
        }
        // Only a host that has restored its snapshot knows which commands the state needs.
        if *harm == Some(Harm::Replaced) && process.host.applied() > Index(0) && copy.is_current() {
            *harm = None;
        }
        Ok(())
    }

    /// A state needs a repair only after damage, and a replica stops only after a failure of its disk.
    fn check_trouble(&mut self, endpoint: Endpoint, trouble: Option<Trouble>) -> Verdict {
        let name = endpoint.place + 1;
        let place = &self.places[endpoint.place];
        match trouble {
            Some(Trouble::Unusable(reason)) if place.notes.harm.is_none() => {
                Err(Violation::of("the log reaches back to the state", format!("n{name}: {reason}")))
            }
            Some(Trouble::Failed(reason)) if !place.state_disk.has_failed() => {
                Err(Violation::of("a replica goes on", format!("n{name}: {reason}")))
            }
            Some(Trouble::Failed(_)) => {
                self.checkers.expect_lone_halt(endpoint);
                self.restart_soon(endpoint);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
