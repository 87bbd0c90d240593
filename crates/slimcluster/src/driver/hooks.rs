//! The three traits through which the driver calls the built-in services (locks, keys, tasks, messages), without
//! depending on them. `services/dispatch.rs` implements them.
//!
//! The *driver* is the event loop with its threads, and the *core* is the pure Raft and SWIM logic that it runs. The
//! driver is generic over these traits, so a command costs no dynamic call.

use std::any::Any;
use std::sync::Arc;

use slimcluster_core::io::{Input, Output};
use slimcluster_core::machine::{Finding, Host, MachineError, Sample};
use slimcluster_core::node::Node;
use slimcluster_core::{Generation, Index, Instant, NodeId};

use super::arrivals::Arrivals;
use super::shared::Shared;
use crate::status::Problem;

/// Callbacks for the start and the end of a node. All calls are on the event loop's thread.
pub(crate) trait Hooks: Send + Sync + 'static {
    type Observer: ApplyObserver;
    type Loop: LoopHooks;

    /// Registers the built-in state machines, before any entry is applied. A node without consensus does not call this.
    /// `host` owns the node's state machines, and `generation` counts its process starts.
    fn observer(
        self: Arc<Self>,
        shared: &Arc<Shared>,
        host: &mut Host,
        node: NodeId,
        generation: Generation,
    ) -> Result<Self::Observer, MachineError>;

    /// Creates the part of the services that runs in the event loop. `arrivals` is the queue through which its tasks
    /// give input to the core.
    fn on_loop(self: Arc<Self>, arrivals: Arrivals) -> Self::Loop;

    /// The node has ended, perhaps by a panic. The inbox is closed, and no caller has heard of the end yet.
    fn close(&self);
}

/// Callbacks from the event loop. If the loop panics, this value is dropped without a call of [`LoopHooks::end`].
pub(crate) trait LoopHooks: 'static {
    /// Takes a [`ServiceRequest`](super::inbox::ServiceRequest), and returns the input for the core.
    fn on_request(&mut self, request: Box<dyn Any + Send>) -> Option<Input>;

    /// Takes each output that the driver does not carry out itself.
    fn on_output(&mut self, output: Output);

    /// Adds the health problems that the core cannot see. The loop calls this in every iteration, so it must be quick.
    fn add_problems(&mut self, now: Instant, problems: &mut Vec<Problem>);

    /// The loop is about to publish the new status and members of `node`.
    fn before_view(&mut self, node: &Node);

    /// The loop has finished its last iteration. The node still holds its storage.
    fn end(&mut self);
}

/// Callbacks around the applying of log entries. The calls come from the apply thread, the snapshot thread or the event
/// loop, never at the same time.
pub(crate) trait ApplyObserver: Send + 'static {
    /// The node has taken a new id.
    fn change_owner(&mut self, node: NodeId, generation: Generation);

    /// A batch of entries is applied. Readers and the core do not know that yet.
    fn before_publish(&mut self, shared: &Shared);

    /// Readers can see that batch now. Until then, they saw the entries up to `previous`.
    fn after_publish(&mut self, previous: Index);

    /// The node has found out whether a state can be saved and loaded again.
    fn on_checked(&mut self, shared: &Shared, finding: &Finding);

    /// The node has computed the digests of its states (a *sample*), for the comparison with other replicas.
    /// `is_requested` is true if an operator has asked for it.
    fn on_sample(&mut self, sample: Sample, is_requested: bool);
}
