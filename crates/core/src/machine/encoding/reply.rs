//! How replies are encoded: one byte that names the codec, then the value.

use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::codec::{
    CODEC_HUMAN_READABLE, CODEC_JSON, CODEC_MESSAGE_PACK, CodecError, Decoded, OTHER_VARIANT, USUAL_BYTES,
    check_compact_forms, check_floats, codec_error, decode, decode_unchanged, write, write_message_pack,
};
use super::nesting::{Limited, count_compact_forms};
use crate::log::storage::Reply;
use crate::machine::typed::typed::catch_panic;

/// The first byte of a reply that could not be encoded. The reason follows. Earlier releases call it an unknown codec.
const FAILED: u8 = 0;
/// The reason is cut to this length. It may quote a large value, and every node stores replies for answering retries.
const REASON_CHARS_MAX: usize = 300;

/// Encodes the reply to a command. Replies to JSON commands are JSON too, because their types may need text. Those to
/// the commands of a user's codec are MessagePack.
#[inline]
pub fn encode_reply<R: Serialize + DeserializeOwned>(command_codec: u8, reply: &R) -> Result<Reply, CodecError> {
    let codec =
        if matches!(command_codec, CODEC_JSON | CODEC_HUMAN_READABLE) { command_codec } else { CODEC_MESSAGE_PACK };
    if codec == CODEC_MESSAGE_PACK {
        let (encoded, compact_forms) = count_compact_forms(|| encode_message_pack_reply(&Limited(reply)));
        return if compact_forms == 0 { encoded } else { with_same_variants(reply, encoded?) };
    }
    let encoded = reply_of(codec, |bytes| write(codec, bytes, reply))?;
    if codec == CODEC_JSON {
        check_floats(&encoded, reply)?;
    }
    Ok(encoded)
}

/// Only the node that has the original can tell that its variant would change. Its caller finds all other failures.
fn with_same_variants<R: Serialize + DeserializeOwned>(reply: &R, encoded: Reply) -> Result<Reply, CodecError> {
    let bytes = &encoded[1..];
    if let Ok(Decoded { value, has_untyped_values: true, .. }) = decode::<R>(CODEC_MESSAGE_PACK, bytes) {
        check_compact_forms(reply, &value, bytes)?;
    }
    Ok(encoded)
}

pub(crate) fn encode_message_pack_reply<R: Serialize>(reply: &R) -> Result<Reply, CodecError> {
    reply_of(CODEC_MESSAGE_PACK, |bytes| write_message_pack(bytes, reply))
}

/// Turns an error or a panic of `encode` into a reply that [`decode_reply`] reports. The command has changed the state
/// on all nodes alike, so the mistake concerns only its caller.
#[inline]
pub fn reply_or_failure(encode: impl FnOnce() -> Result<Reply, CodecError>) -> Reply {
    catch_panic(|| Ok(encode())).map_err(codec_error).flatten().unwrap_or_else(failure)
}

#[cold]
fn failure(CodecError(reason): CodecError) -> Reply {
    let reason: String = reason.chars().take(REASON_CHARS_MAX).collect();
    Reply::from_vec([&[FAILED], reason.as_bytes()].concat())
}

/// The reason why this reply could not be encoded, with the remedy.
pub fn failure_of_reply(reply: &[u8]) -> Option<CodecError> {
    let reason = String::from_utf8_lossy(reply.strip_prefix(&[FAILED])?);
    let or_else = if reason == OTHER_VARIANT { ", or set `HUMAN_READABLE` on a state machine in memory" } else { "" };
    Some(CodecError(format!("it could not be written ({reason}): change the type of the reply{or_else}")))
}

/// Decodes what [`encode_reply`] returned.
pub fn decode_reply<R: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<R, CodecError> {
    match *bytes {
        [codec @ (CODEC_MESSAGE_PACK | CODEC_JSON | CODEC_HUMAN_READABLE), ref rest @ ..] => {
            decode_unchanged(codec, rest)
        }
        [codec, ..] => Err(failure_of_reply(bytes)
            .unwrap_or_else(|| CodecError(format!("reply codec {codec} is not known: upgrade this node")))),
        [] => Err(CodecError("an empty reply".to_owned())),
    }
}

/// Builds a reply from the byte `codec` and the output of `write`.
fn reply_of(codec: u8, write: impl FnOnce(&mut ReplyWriter) -> Result<(), CodecError>) -> Result<Reply, CodecError> {
    // The length begins at 1, for the byte of the codec.
    let mut writer = ReplyWriter { short: Default::default(), length: 1, long: Vec::new() };
    writer.short[0] = codec;
    write(&mut writer)?;
    if writer.long.is_empty() {
        return Ok(Reply::inline_with_length(writer.short, writer.length));
    }
    // Every node stores replies for answering retries, and the limit on them counts only their lengths.
    writer.long.shrink_to_fit();
    Ok(Reply::from_vec(writer.long))
}

/// Collects a reply, without an allocation if it is short. Writing to a [`Reply`] directly is slower, because it calls
/// `memmove` and `memcpy` even for one byte.
struct ReplyWriter {
    /// As large as the inline buffer of a [`Reply`].
    short: [u8; 24],
    length: usize,
    /// All bytes, once they no longer fit into `short`.
    long: Vec<u8>,
}

impl ReplyWriter {
    fn write_long(&mut self, bytes: &[u8]) {
        if self.long.is_empty() {
            self.long.reserve(USUAL_BYTES.max(self.length + bytes.len()));
            self.long.extend_from_slice(&self.short[..self.length]);
        }
        self.long.extend_from_slice(bytes);
    }
}

impl io::Write for ReplyWriter {
    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        // Once a write has not fitted, `length` is beyond `short`, so all later writes go to `long`, too.
        match self.short.get_mut(self.length..self.length + bytes.len()) {
            Some(room) => room.copy_from_slice(bytes),
            None => self.write_long(bytes),
        }
        self.length += bytes.len();
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
