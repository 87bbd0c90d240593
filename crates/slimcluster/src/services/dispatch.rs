//! Connects the services to the driver, which knows them only through its hook traits. Each hook call is passed on to
//! the service that it concerns.
//!
//! * [`ServicesOnLoop`] runs in the event loop. It turns the requests of the application's handles into inputs of the
//!   core, and the core's outputs into replies.
//! * [`ServicesOnApply`] runs after each batch of log entries is applied. It wakes the tasks that wait for a change of
//!   locks or keys.

use std::any::Any;
use std::sync::Arc;

use slimcluster_core::coordination::{Observer, Owner, Position};
use slimcluster_core::io::{Input, Output};
use slimcluster_core::machine::{BUILT_IN, Finding, Host, MachineError, Sample};
use slimcluster_core::node::Node;
use slimcluster_core::{Generation, Index, Instant, NodeId};

use super::keys::KeysOnLoop;
use super::locks::LocksOnLoop;
use super::messages::MessagesOnLoop;
use super::state::Services;
use super::{replicas, tasks};
use crate::base::spawn::spawn_local;
use crate::driver::{ApplyObserver, Arrivals, Hooks, LoopHooks, Shared};
use crate::status::Problem;

impl Hooks for Services {
    type Observer = ServicesOnApply;
    type Loop = ServicesOnLoop;

    fn observer(
        self: Arc<Self>,
        shared: &Arc<Shared>,
        host: &mut Host,
        node: NodeId,
        generation: Generation,
    ) -> Result<ServicesOnApply, MachineError> {
        // This process owns locks under its node id and its generation, which counts the starts of the node.
        let owner = Owner { node, generation };
        // Register the built-in state machine (locks, keys, rate limits) with `host`, which runs all state machines.
        let observer = Observer::register(host, owner)?;
        // Record the machine under its name, so that `Cluster::coordination` returns this same instance.
        shared.attach(BUILT_IN, observer.machine());
        self.owner.change(owner);
        // Start comparing the digests of this node's states with those of its peers.
        replicas::start(&self, shared, host);
        let services = Arc::clone(&self);
        let shared = Arc::clone(shared);
        let machine = observer.machine();
        // This task broadcasts the changes of keys to the watches of this node.
        spawn_local(async move { services.keys.watchers.run(&shared, machine).await });
        Ok(ServicesOnApply { services: self, keys_before: observer.keys(), observer })
    }

    fn on_loop(self: Arc<Self>, arrivals: Arrivals) -> ServicesOnLoop {
        let services = Arc::clone(&self);
        // This task copies messages to the subscriptions of topics that have very many.
        spawn_local(async move { services.topics.distribute().await });
        ServicesOnLoop {
            services: self,
            arrivals,
            locks: Default::default(),
            keys: Default::default(),
            near_limits: Vec::new(),
            messages: Default::default(),
        }
    }

    fn close(&self) {
        self.tasks.close();
        self.budgets.close();
        self.keys.watchers.close();
        self.topics.close();
    }
}

/// The parts of all services that run in the event loop.
pub(crate) struct ServicesOnLoop {
    services: Arc<Services>,
    /// Lets background tasks pass inputs to the event loop, such as the answer of a message handler.
    arrivals: Arrivals,
    locks: LocksOnLoop,
    keys: KeysOnLoop,
    /// The `near_limit` problems as of the last published status, which is at most half a second old.
    near_limits: Vec<Problem>,
    messages: MessagesOnLoop,
}

impl LoopHooks for ServicesOnLoop {
    fn on_request(&mut self, request: Box<dyn Any + Send>) -> Option<Input> {
        // Each service has one type of request. Try them in turn: a failed downcast returns the request for the next
        // one.
        let input = (request.downcast().map(|request| Some(self.messages.on_request(*request))))
            .or_else(|other| other.downcast().map(|request| self.locks.on_request(*request)))
            .or_else(|other| other.downcast().map(|request| Some(tasks::on_request(*request))));
        debug_assert!(input.is_ok(), "no service takes this request");
        input.ok()?
    }

    fn on_output(&mut self, output: Output) {
        let services = &*self.services;
        let shared = self.arrivals.shared();
        let clock = shared.clock();
        let inbox = shared.inbox();
        match output {
            Output::Lock(event) => {
                // A lock event proves that the program has waited for the log. Attaching a state machine after that
                // gets a warning, because it would deadlock at the next start: the log then has commands for that
                // machine, so nothing is applied until it is attached, while the program waits for its lock.
                shared.late_attach().on_waited();
                self.locks.on_event(event, &services.owner, clock, inbox);
            }
            Output::LockRefused { waiter, refused } => self.locks.on_refused(waiter, refused),
            // A tenure is the time for which this node, as the leader, may run leader tasks.
            Output::Tenure(tenure) => tasks::on_tenure(tenure, &services.tasks, clock, inbox),
            Output::Message(output) => self.messages.on_output(output, &services.topics, &self.arrivals),
            _ => {}
        }
    }

    fn add_problems(&mut self, now: Instant, problems: &mut Vec<Problem>) {
        self.keys.add_problems(now, &self.services.keys, problems);
        problems.extend_from_slice(&self.near_limits);
        self.services.reported.add_to(problems);
    }

    /// Runs before the event loop publishes a new status.
    fn before_view(&mut self, node: &Node) {
        // The base is the offset that keeps the revisions of keys increasing after a disaster recovery.
        self.services.keys.set_revision_base(node.revision_base());
        self.near_limits = self.services.limits.problems(node);
    }

    fn end(&mut self) {
        self.locks.end();
    }
}

/// Finds the changes of the built-in state machine that concern this process.
pub(crate) struct ServicesOnApply {
    services: Arc<Services>,
    observer: Observer,
    /// The latest change of a key, and the entry that made it, as of `before_publish`.
    keys_before: (Position, Index),
}

impl ApplyObserver for ServicesOnApply {
    fn change_owner(&mut self, node: NodeId, generation: Generation) {
        let owner = Owner { node, generation };
        self.observer.change_owner(owner);
        self.services.owner.change(owner);
    }

    /// Runs after a batch is applied, and before readers learn the new applied index.
    fn before_publish(&mut self, shared: &Shared) {
        self.keys_before = self.observer.keys();
        // Tell the core which locks this process now holds or awaits. It turns the changes into lock events.
        if let Some(own_locks) = self.observer.poll_own_locks() {
            shared.inbox().report(Input::OwnLocks(own_locks));
        }
        self.services.limits.record_usage(self.observer.usage());
        // These two wake the HTTP clients that wait for a lock, and the loops that follow the owners of shards.
        self.services.locks.wake_clients(self.observer.woken_clients());
        self.services.locks.record_shard_changes(self.observer.shard_changes());
    }

    /// Runs after readers have learned the new applied index. `previous` is the old one.
    fn after_publish(&mut self, previous: Index) {
        // Wake the watchers for a new change. Also wake them if the last change belongs to an entry that is published
        // only now. Keys expire just before an entry is applied, and their change belongs to that entry. But the entry
        // may then wait for the application to attach its state machine, and the watchers hold the change back until
        // then.
        let (_, changed_by) = self.keys_before;
        if self.observer.keys() != self.keys_before || changed_by > previous {
            self.services.keys.watchers.wake();
        }
    }

    /// The node has tested whether the state of `machine` can be saved and loaded again.
    fn on_checked(&mut self, shared: &Shared, finding: &Finding) {
        replicas::on_checked(&self.services, shared, finding);
    }

    /// The node has taken digests of its states, to compare them with those of its peers.
    fn on_sample(&mut self, sample: Sample, is_requested: bool) {
        self.services.replicas.on_sample(sample, is_requested);
    }
}
