//! The bytes of everything that nodes send: framing, versions, and the encodings of messages.
//!
//! Envelopes and frames are encoded by hand. Lengths are checked before memory is reserved, and a body is decoded only
//! if cluster, length and checksum are correct. Bodies are Protobuf or JSON; a byte in the envelope says which
//! ([`Codec`]). Each message type has a mirror struct for encoding, so the protocols' own types know no encoding.
//! Golden vectors in `testvectors/` pin every encoding. `UPDATE_GOLDEN=1 cargo test -p slimcluster-core` rewrites them.
//!
//! SWIM uses datagrams: `datagram` has the envelope, and `swim` the body. All other messages are in [`message`], and
//! use *links*, the connections between nodes: `stream` and `frame` have the framing, and `peer`, `bootstrap`, `report`
//! and `echo` the bodies. `lists` limits the memory for decoding.
//!
//! A *generation* counts the starts of a node's process. Counters above `COUNTER_MAX` (2^48) are malformed, so that no
//! message can exhaust one. `mutant!` marks a deliberate bug for mutation tests, and is off in normal builds.

mod bootstrap;
mod codec;
mod datagram;
mod echo;
mod frame;
mod hex;
mod lists;
pub mod message;
mod peer;
mod report;
mod stream;
mod swim;

pub use codec::Codec;
pub use datagram::{
    Announcement, Drop, Envelope, cluster_tag, decode_announcement, decode_datagram, encode_announcement,
    encode_datagram, sizer,
};
pub use frame::{Assembled, Assembler, FRAME_BYTES_MAX, FrameError, HANDSHAKE_BYTES_MAX, MESSAGE_BYTES_MAX};
pub use peer::{decode_peer_message, encode_peer_message};
pub use stream::{LENGTH_BYTES, put_frame, take_frame};
