//! A table of function pointers that holds all serde code of one state machine: for its commands, its replies and its
//! state. The table exists to keep compile times short.
//!
//! The compiler generates serde's code again for each format, each reader and each crate that uses it. With this table,
//! it does so once for each state machine, and only for the formats that the machine needs.

use std::io::{self, Read, Write};

use bytes::Bytes;

use super::codec::{
    self, CODEC_HUMAN_READABLE, CODEC_JSON, CODEC_MESSAGE_PACK, CodecError, Decoded, OTHER_VARIANT, check_byte_strings,
    check_command, codec_error, decode_release_0_1_0, read_message_pack, write_human_readable, write_message_pack,
};
use super::nesting::{Limited, count_compact_forms};
use super::reply::{decode_reply, encode_reply};
use super::scan::Scanner;
use crate::log::format::LogFormat;
use crate::log::storage::Reply;
use crate::machine::host::snapshot::EncodedState;
use crate::machine::typed::state_machine::StateMachine;

/// A state in [`CODEC_HUMAN_READABLE`] begins with these bytes. MessagePack never uses the first one.
const HUMAN_READABLE_STATE: [u8; 2] = [0xc1, CODEC_HUMAN_READABLE];
/// A large state is scanned in pieces of this size.
const SCANNED_BYTES: usize = 64 << 10;

/// The serde functions of the state machine `S`. Each `u8` argument is the id of one of the library's codecs. A state
/// is never JSON.
#[expect(clippy::type_complexity, reason = "each field is a signature")]
pub struct Encoding<S: StateMachine> {
    pub encode_command: fn(u8, &S::Command) -> Result<Bytes, CodecError>,
    /// Appends the bytes of `encode_command`. After an error, the buffer may end with a part of them.
    pub write_command: fn(u8, &S::Command, &mut Vec<u8>) -> Result<(), CodecError>,
    /// Fails unless the bytes give the command back.
    pub check_command: fn(u8, &S::Command, &[u8]) -> Result<(), CodecError>,
    pub decode_command: fn(LogFormat, u8, &[u8]) -> Result<S::Command, CodecError>,
    pub encode_reply: fn(u8, &S::Reply) -> Result<Reply, CodecError>,
    pub decode_reply: fn(&[u8]) -> Result<S::Reply, CodecError>,
    pub write_state: fn(u8, &S, &mut dyn Write) -> Result<(), CodecError>,
    /// Fails unless the bytes give the state back. `read_state` accepts more, because stored data must open.
    pub check_state: fn(&dyn EncodedState) -> Result<(), CodecError>,
    pub read_state: fn(&dyn EncodedState) -> Result<S, CodecError>,
}

impl<S: StateMachine> Encoding<S> {
    /// The table for the types of a user, who may choose any codec and any attribute of serde.
    pub const ANY: Self = Encoding {
        encode_command: |codec, command| {
            let mut bytes = Vec::new();
            codec::write(codec, &mut bytes, command).map(|()| bytes.into())
        },
        write_command: |codec, command, out| codec::write(codec, out, command),
        check_command,
        decode_command: |format, codec, bytes| match format {
            // Release 0.1.0 wrote this part of the log, in another encoding.
            LogFormat::Postcard => decode_release_0_1_0(codec, bytes),
            _ => codec::decode(codec, bytes).map(|decoded| decoded.value),
        },
        encode_reply,
        decode_reply,
        write_state,
        check_state: check_state::<S>,
        read_state: |state| read_state(state).map(|decoded| decoded.value),
    };

    /// The codec that the machine asks for. The human-readable one is used only once the log has format version 8.
    pub const CODEC: u8 = if S::HUMAN_READABLE { CODEC_HUMAN_READABLE } else { CODEC_MESSAGE_PACK };

    /// The remedy for a value that was written, and does not come back.
    pub const REMEDY: &str = if S::HUMAN_READABLE {
        "use a type that also survives serde_json, such as a `String`"
    } else {
        "add `const HUMAN_READABLE: bool = true;` to the state machine"
    };
}

fn write_state<S: StateMachine>(codec: u8, state: &S, out: &mut dyn Write) -> Result<(), CodecError> {
    if codec != CODEC_HUMAN_READABLE {
        return write_message_pack(out, &Limited(state));
    }
    out.write_all(&HUMAN_READABLE_STATE).map_err(codec_error)?;
    write_human_readable(out, &Limited(state))
}

fn read_state<S: StateMachine>(state: &dyn EncodedState) -> Result<Decoded<S>, CodecError> {
    let codec = codec_of_state(state);
    read_message_pack(codec, || {
        let mut deserializer = open_state(state);
        if codec == CODEC_HUMAN_READABLE {
            // Skip the marker. If this fails, so does the next read.
            let _ = deserializer.get_mut().read_exact(&mut HUMAN_READABLE_STATE.clone());
        }
        deserializer
    })
}

/// Decodes the state. If serde may have read a byte string as text, or a compact form as another variant, this also
/// encodes the state again. It fails if the second encoding has fewer byte strings, or has the same content with
/// another number of compact forms. A deliberate change, as by `deserialize_with`, changes the content.
fn check_state<S: StateMachine>(state: &dyn EncodedState) -> Result<(), CodecError> {
    let Decoded { value, has_untyped_bytes, has_untyped_values } = read_state::<S>(state)?;
    let compact_forms = state.compact_forms().filter(|count| *count > 0 && has_untyped_values);
    if !has_untyped_bytes && compact_forms.is_none() {
        return Ok(());
    }
    let [mut written, mut again] = [SCANNED_BYTES; 2].map(Scanner::new);
    io::copy(&mut state.open(), &mut written).map_err(codec_error)?;
    let (result, compact_forms_again) = count_compact_forms(|| write_state(codec_of_state(state), &value, &mut again));
    result?;
    let [(written, _), (again, _)] = [written, again].map(Scanner::finish);
    if has_untyped_bytes {
        check_byte_strings(written, again)?;
    }
    if compact_forms.is_some_and(|count| count != compact_forms_again) && written.digest == again.digest {
        return Err(CodecError(OTHER_VARIANT.to_owned()));
    }
    Ok(())
}

pub(in crate::machine) fn codec_of_state(state: &dyn EncodedState) -> u8 {
    let mut first = [0; HUMAN_READABLE_STATE.len()];
    let is_marked = state.open().read_exact(&mut first).is_ok() && first == HUMAN_READABLE_STATE;
    if is_marked { CODEC_HUMAN_READABLE } else { CODEC_MESSAGE_PACK }
}

pub(crate) fn open_state(
    state: &dyn EncodedState,
) -> rmp_serde::Deserializer<rmp_serde::decode::ReadReader<Box<dyn Read + '_>>> {
    rmp_serde::Deserializer::new(state.open())
}

/// Whether the table of a machine handles this codec.
pub(in crate::machine) fn is_library_codec(codec: u8) -> bool {
    matches!(codec, CODEC_MESSAGE_PACK | CODEC_JSON | CODEC_HUMAN_READABLE)
}
