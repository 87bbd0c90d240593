//! Decides at a place of the log whether the sender of a write or a command still has its lock or its leadership.

use super::command::Fence;
use super::state::Coordination;
use crate::machine::{ApplyContext, Fences, Typed, encode_message_pack, fenced_prefix, read_plain_message_pack};

impl Fence {
    /// The fence as a fenced command holds it.
    pub fn encode(&self) -> Option<Vec<u8>> {
        encode_message_pack(self).ok().map(Vec::from)
    }

    /// The bytes that turn a command of `codec` into a fenced command.
    pub fn prefix(&self, codec: u8) -> Option<Vec<u8>> {
        fenced_prefix(codec, &self.encode()?)
    }
}

impl Coordination {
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
