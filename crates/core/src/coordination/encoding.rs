//! The encoding of the built-in state machine, which holds the locks and keys: only MessagePack, with the same bytes as
//! for the machine of a user.
//!
//! Its types refuse unknown fields by `deny_unknown_fields`. The machines of users get a generic check for such fields
//! instead, which would triple the generated code of these types and slow the build. These functions are not generic,
//! so only this crate compiles them.

use std::io::Write;

use bytes::Bytes;

use super::command::{Command, Reply};
use super::state::Coordination;
use crate::log::format::LogFormat;
use crate::log::storage;
use crate::machine::{
    CODEC_MESSAGE_PACK, CodecError, EncodedState, Encoding, encode_message_pack, encode_message_pack_reply, open_state,
    read_plain_message_pack, write_message_pack,
};

/// The table of serde functions. Each `u8` argument is the id of a codec.
pub(super) const ENCODING: Encoding<Coordination> = Encoding {
    encode_command,
    write_command,
    check_command: |codec, _, bytes| decode_command(LogFormat::default(), codec, bytes).map(drop),
    decode_command,
    encode_reply,
    decode_reply,
    write_state,
    check_state: |state| read_state(state).map(drop),
    read_state,
};

fn encode_command(codec: u8, command: &Command) -> Result<Bytes, CodecError> {
    check(codec)?;
    encode_message_pack(command)
}

fn write_command(codec: u8, command: &Command, out: &mut Vec<u8>) -> Result<(), CodecError> {
    check(codec)?;
    write_message_pack(out, command)
}

fn decode_command(_: LogFormat, codec: u8, bytes: &[u8]) -> Result<Command, CodecError> {
    check(codec)?;
    read_plain_message_pack(rmp_serde::Deserializer::from_read_ref(bytes))
}

fn encode_reply(_: u8, reply: &Reply) -> Result<storage::Reply, CodecError> {
    encode_message_pack_reply(reply)
}

fn decode_reply(bytes: &[u8]) -> Result<Reply, CodecError> {
    let (codec, bytes) = bytes.split_first().ok_or_else(|| CodecError("an empty reply".to_owned()))?;
    check(*codec)?;
    read_plain_message_pack(rmp_serde::Deserializer::from_read_ref(bytes))
}

fn write_state(_: u8, state: &Coordination, out: &mut dyn Write) -> Result<(), CodecError> {
    write_message_pack(out, state)
}

fn read_state(state: &dyn EncodedState) -> Result<Coordination, CodecError> {
    read_plain_message_pack(open_state(state))
}

fn check(codec: u8) -> Result<(), CodecError> {
    if codec == CODEC_MESSAGE_PACK { Ok(()) } else { Err(CodecError(format!("codec {codec} is not MessagePack"))) }
}
