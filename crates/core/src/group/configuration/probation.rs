//! Keeps a node in a crash loop from becoming a voter. The leader tracks the uptime and the crashes of each node.
//!
//! Such a node looks healthy between its crashes. As a voter, it would cost the cluster its fault tolerance with each
//! of them. So a learner is *on probation*: it must run for 3 s before it replaces a working voter, and for four times
//! as long after its second crash and each further one. The limit is `replace_after`, the time that it would take to
//! replace it again.
//!
//! Each end of a process counts as a crash, and so does silence. A graceful stop is no exception: a node whose storage
//! fails, or which a platform restarts because of its liveness probe, stops gracefully each time.

use std::time::Duration;

use super::view::{Stability, View};
use crate::base::sorted::VecMap;
use crate::base::timeouts::Timeouts;
use crate::{Generation, Instant, NodeId};

/// The shortest probation. Two swaps of voters and a leadership transfer each wait this long, and should together take
/// less than 10 s.
pub(super) const PROBATION: Duration = Duration::from_secs(3);
const CRASHES_COUNT_FOR: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(super) struct Probations {
    uptimes: VecMap<NodeId, Uptime>,
    /// The number of crashes, and the time of the last one. The key is the name, because a node that loses its disk
    /// returns with a new id.
    crashes: VecMap<String, (u32, Instant)>,
}

/// A time in which one process has worked without a break.
#[derive(Debug)]
struct Uptime {
    /// The count of the node's starts, which identifies the process.
    generation: Option<Generation>,
    since: Instant,
    /// Under load, a sound node is often a moment behind. That is no break.
    last_caught_up: Instant,
}

impl Probations {
    /// Notes the state of the nodes, and writes their stability into the view.
    pub(super) fn judge(&mut self, now: Instant, timeouts: &Timeouts, view: &mut View<'_>) {
        self.uptimes.retain(|id, _| view.configuration.contains(*id));
        self.crashes.retain(|_, (_, last)| now.since(*last) < CRASHES_COUNT_FOR);
        for node in view.configuration.nodes() {
            // The node answers the leader, and has announced no stop.
            let is_running = view.answers_and_stays(node.id);
            let is_caught_up = view.is_caught_up(node.id);
            let Some(known) = view.known.get_mut(&node.id) else { continue };
            if let Some(uptime) = self.uptimes.get(&node.id) {
                let has_ended = !is_running || uptime.generation != known.generation;
                if has_ended {
                    let crashes = self.crashes.get_or_default(node.name.clone());
                    *crashes = (crashes.0.saturating_add(1), now);
                }
                // A node that lags for long begins its probation again, but that counts as no crash.
                if has_ended || !is_caught_up && now.since(uptime.last_caught_up) > timeouts.lag() {
                    self.uptimes.remove(&node.id);
                }
            }
            if is_running && is_caught_up {
                let new = || Uptime { generation: known.generation, since: now, last_caught_up: now };
                self.uptimes.get_or_insert_with(node.id, new).last_caught_up = now;
            }
            // A voter already has its vote, so its crashes must not hold up other swaps for long.
            let is_voter = view.configuration.is_voter(node.id);
            let crashes = if is_voter { None } else { self.crashes.get(&node.name) };
            // The first crash leaves the factor at 1. The second makes it 4, the third 16, and so on.
            let factor = 4_u32.saturating_pow(crashes.map_or(0, |(count, _)| count - 1));
            let probation = PROBATION.saturating_mul(factor).min(view.replace_after.max(PROBATION));
            known.stability = match self.uptimes.get(&node.id) {
                None => Stability::Unstable,
                Some(uptime) if now.since(uptime.since) < probation => Stability::OnProbation,
                Some(_) => Stability::Stable,
            };
        }
    }

    /// The probation of this node begins again. For the leader, that is the pause before its next swap.
    pub(super) fn restart(&mut self, node: NodeId) {
        self.uptimes.remove(&node);
    }

    /// Only a leader sees whether the others work.
    pub(super) fn on_leader_changed(&mut self) {
        self.uptimes.clear();
    }
}
