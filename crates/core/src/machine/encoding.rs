//! All uses of serde for one state machine, as a table of functions.
//!
//! The compiler generates serde's code again for each format, each reader and each crate that uses it. With this table,
//! it does so once for each state machine, and only for the formats that the machine needs.

use std::io::{Read, Write};

use bytes::Bytes;

use super::codec::{
    CODEC_JSON, CODEC_MESSAGE_PACK, Codec as _, CodecError, Json, MessagePack, decode_postcard_era, decode_reply,
    encode_reply, read_message_pack, write_json, write_message_pack,
};
use super::snapshot::EncodedState;
use super::state_machine::StateMachine;
use crate::format::LogFormat;
use crate::storage::Reply;

/// A `u8` is the id of the command's codec, which is one of the library's.
#[expect(clippy::type_complexity, reason = "each field is a signature")]
pub struct Encoding<S: StateMachine> {
    pub encode_command: fn(u8, &S::Command) -> Result<Bytes, CodecError>,
    /// Appends the bytes of `encode_command`. After an error, the buffer may end with a part of them.
    pub write_command: fn(u8, &S::Command, &mut Vec<u8>) -> Result<(), CodecError>,
    pub decode_command: fn(LogFormat, u8, &[u8]) -> Result<S::Command, CodecError>,
    pub encode_reply: fn(u8, &S::Reply) -> Result<Reply, CodecError>,
    pub decode_reply: fn(&[u8]) -> Result<S::Reply, CodecError>,
    pub write_state: fn(&S, &mut dyn Write) -> Result<(), CodecError>,
    pub read_state: fn(&dyn EncodedState) -> Result<S, CodecError>,
}

impl<S: StateMachine> Encoding<S> {
    /// The table for the types of a user, who may choose any codec and any attribute of serde.
    pub const ANY: Self = Encoding {
        encode_command: |codec, command| match codec {
            CODEC_JSON => Json.encode(command),
            _ => MessagePack.encode(command),
        },
        write_command: |codec, command, out| match codec {
            CODEC_JSON => write_json(out, command),
            _ => write_message_pack(out, command),
        },
        decode_command: |format, codec, bytes| match (format, codec) {
            (LogFormat::Postcard, _) => decode_postcard_era(codec, bytes),
            (_, CODEC_JSON) => Json.decode(bytes),
            _ => MessagePack.decode(bytes),
        },
        encode_reply,
        decode_reply,
        write_state: |state, out| write_message_pack(out, state),
        read_state: |state| read_message_pack(|| open_state(state)),
    };
}

pub(crate) fn open_state(
    state: &dyn EncodedState,
) -> rmp_serde::Deserializer<rmp_serde::decode::ReadReader<Box<dyn Read + '_>>> {
    rmp_serde::Deserializer::new(state.open())
}

/// Whether the table of a machine handles this codec.
pub(super) fn is_of_the_library(codec: u8) -> bool {
    matches!(codec, CODEC_MESSAGE_PACK | CODEC_JSON)
}
