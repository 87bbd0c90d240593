//! Invariants that must hold after every input. Tests and the simulator check them.
//!
//! A member's *key* is the latest opinion about it, whose `rank` is alive, suspect, dead or left. Its *record* is the
//! data that it publishes. The *probe order* lists the members that this node pings in turn.

use super::{MemberState, Swim};
use crate::NodeId;
use crate::base::sorted::VecSet;

impl Swim {
    /// Returns the first violated invariant. Walks over the whole table.
    pub fn check(&self) -> Result<(), String> {
        self.table.check()?;
        self.queue.check()?;
        let present: VecSet<NodeId> =
            self.table.iter().filter(|(_, entry)| entry.is_present()).map(|(id, _)| id).collect();
        let order: VecSet<NodeId> = self.probe.order.members().iter().copied().collect();
        if present != order || order.len() != self.probe.order.members().len() {
            return Err(format!(
                "the live members are {present:?}, but the probe order has {:?}",
                self.probe.order.members()
            ));
        }
        if self.table.get(self.own.id).is_some() {
            return Err("this node is listed in its own member table".into());
        }
        if !matches!(self.own.key.rank, MemberState::Alive | MemberState::Left) {
            return Err(format!("this node considers itself {:?}", self.own.key.rank));
        }
        // The `+ 1` is this node, which is not in its own table.
        if self.table.len() + 1 > self.options.members_max {
            return Err(format!(
                "the member table has {} members, which is more than members_max",
                self.table.len() + 1
            ));
        }
        if self.own.record.generation != self.own.key.generation {
            return Err("this node's record and its key have different generations".into());
        }
        Ok(())
    }
}
