//! Fenced commands: a command that is applied only if its sender still has a lock or the leadership. The *fence* is the
//! encoded description of that lock or leadership.
//!
//! Such a command has the codec [`CODEC_FENCED`], and wraps an ordinary one:
//!
//! ```text
//! codec u8 | fence length u16, little-endian | fence | command
//! ```
//!
//! The host (the apply loop) asks [`Fences`] at the command's place in the log, so all replicas decide alike. A refusal
//! is kept like a reply in the sender's session, which deduplicates its commands, so that every copy of the command and
//! every snapshot gives the same answer.

use super::state_machine::ApplyContext;
use super::typed::Command;
use crate::log::storage::Reply;

/// Earlier releases halt at this codec. So a node that reads it says so in its announcements.
pub const CODEC_FENCED: u8 = 3;

/// Decides whether the sender of a fenced command still has its lock or leadership. The host does not know how fences
/// are encoded.
pub trait Fences: Send + Sync {
    /// Must depend only on the replicated state and on the arguments.
    fn holds(&self, cx: &ApplyContext, fence: &[u8]) -> bool;
}

/// The bytes before a command of `codec`. Returns `None` if the fence is too long.
pub fn fenced_prefix(codec: u8, fence: &[u8]) -> Option<Vec<u8>> {
    let length = u16::try_from(fence.len()).ok()?;
    Some([&[codec][..], &length.to_le_bytes(), fence].concat())
}

/// The fence and the command within a fenced command. `None` if the bytes are too short.
pub(crate) fn unwrap(bytes: &[u8]) -> Option<(&[u8], Command<'_>)> {
    let ([codec, low, high], rest) = bytes.split_first_chunk()?;
    let (fence, bytes) = rest.split_at_checked(u16::from_le_bytes([*low, *high]).into())?;
    Some((fence, Command { codec: *codec, bytes }))
}

/// The reply to a command whose fence no longer holds. No reply of a machine looks like this, because each one begins
/// with another codec.
pub(in crate::machine) fn refusal() -> Reply {
    Reply::from(&[CODEC_FENCED])
}

pub(crate) fn is_refusal(reply: &[u8]) -> bool {
    reply == [CODEC_FENCED]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_layout_is_pinned_and_a_cut_one_is_no_command() {
        let bytes = [fenced_prefix(2, b"fence").unwrap(), b"{}".to_vec()].concat();
        assert_eq!(bytes, b"\x02\x05\x00fence{}");
        let (fence, command) = unwrap(&bytes).unwrap();
        assert_eq!((fence, command.codec, command.bytes), (&b"fence"[..], 2, &b"{}"[..]));
        assert!((0..8).all(|length| unwrap(&bytes[..length]).is_none()));
        assert_eq!(fenced_prefix(1, &[0; 65_536]), None);
    }
}
