//! Checks *fences*. A fence names a lock or a leadership that the sender of a write or a command must still have.
//!
//! The check runs when the command is applied, not when it is sent. So a late write of a former holder is refused, and
//! all nodes decide alike (rule 53).

use super::command::Fence;
use super::state::Coordination;
use crate::machine::{ApplyContext, Fences, Typed, encode_message_pack, fenced_prefix, read_plain_message_pack};

impl Fence {
    /// The bytes of this fence within a fenced command.
    pub fn encode(&self) -> Option<Vec<u8>> {
        encode_message_pack(self).ok().map(Vec::from)
    }

    /// The bytes that turn a command of `codec` into a fenced command.
    pub fn prefix(&self, codec: u8) -> Option<Vec<u8>> {
        fenced_prefix(codec, &self.encode()?)
    }
}

impl Coordination {
    /// Whether the lock or the leadership is still held at this log entry. A lock also needs an unexpired lease.
    pub(super) fn holds(&self, cx: &ApplyContext, fence: &Fence) -> bool {
        match fence {
            Fence::Leader(term) => *term == cx.term(),
            Fence::Lock { owner, waiter, token } => {
                let presence = self.presences.get(owner).filter(|presence| presence.until > cx.log_time());
                presence.and_then(|presence| presence.waiters.get(waiter)?.token) == Some(*token)
            }
            Fence::Named { lock, token } => {
                self.holders(lock).iter().any(|held| held.token == *token && held.until > cx.log_time())
            }
        }
    }
}

impl Fences for Typed<Coordination> {
    fn holds(&self, cx: &ApplyContext, fence: &[u8]) -> bool {
        let fence = read_plain_message_pack(rmp_serde::Deserializer::from_read_ref(fence));
        fence.is_ok_and(|fence| self.read(|state| state.holds(cx, &fence)) == Ok(true))
    }
}
