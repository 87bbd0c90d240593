//! Encodes a command for the log, and checks that it can be decoded again.
//!
//! A committed command that cannot be decoded would halt the state machine on every node. So such a command is refused
//! before it is submitted.

use std::cell::Cell;
use std::sync::Arc;

use slimcluster_core::MachineId;
use slimcluster_core::io::CommandKind;
use slimcluster_core::log::format::FORMAT_HUMAN_READABLE;
use slimcluster_core::machine::{CODEC_HUMAN_READABLE, CODEC_JSON, Codec, CodecError, Encoding};

use crate::error::Refused;
use crate::{Replicated, StateMachine};

/// The codec with which a handle submits its commands.
pub(crate) enum CommandCodec<S: StateMachine> {
    /// The id of a built-in codec: MessagePack or JSON.
    Library(u8),
    /// A codec of the application.
    Own(Arc<dyn Codec<S::Command>>),
}

impl<S: StateMachine> Replicated<S> {
    /// Encodes and checks a command, and lends its bytes to `take`. `CommandKind` has its machine, codec and version.
    pub(super) fn encoded<T>(
        &self,
        machine: MachineId,
        command: &S::Command,
        take: impl FnOnce(CommandKind, &mut Vec<u8>) -> T,
    ) -> Result<T, Refused> {
        let version = checked_version(S::since(command), S::VERSION)?;
        let mut bytes = SCRATCH.take();
        let codec = match &self.codec {
            CommandCodec::Library(usual) => {
                // A `HUMAN_READABLE` machine gets another codec, once the log has the format for it.
                let codec = self.machine.codec_for(*usual);
                write_checked::<S>(codec, command, &mut bytes)
                    .map_err(|refused| self.unless_too_early(codec, refused))?;
                codec
            }
            CommandCodec::Own(codec) => {
                bytes = encode_checked(&**codec, command)?;
                codec.id()
            }
        };
        // This checks the size, and adds the proof of the hold if the handle has one.
        let kind = self.attachment.prepare(CommandKind { machine, codec, version }, &mut bytes)?;
        let taken = take(kind, &mut bytes);
        if bytes.capacity() <= SCRATCH_BYTES_MAX {
            bytes.clear();
            SCRATCH.set(bytes);
        }
        Ok(taken)
    }

    /// Improves the error of a command that needs the human-readable codec, before the log has the format for it. Such
    /// a command is not wrong: it only has to wait for the end of the rolling upgrade.
    fn unless_too_early(&self, codec: u8, refused: Refused) -> Refused {
        if !S::HUMAN_READABLE || codec == CODEC_HUMAN_READABLE {
            return refused;
        }
        let shared = self.cluster().shared();
        // The nodes whose builds cannot read that format. Without any, the leader has just not raised the format yet.
        match shared.format().older_than(FORMAT_HUMAN_READABLE) {
            [] => Refused::NoLeader {
                reason: "this command needs a newer log format, which no leader has enabled yet".to_owned(),
            },
            older => Refused::Unreadable { nodes: shared.names_of(older) },
        }
    }
}

/// `since` is the version that a command needs, and `own` that of this build.
#[inline]
pub(crate) fn checked_version(since: u32, own: u32) -> Result<u32, Refused> {
    let too_new = || Refused::Codec(format!("`since` returns {since}, and VERSION is only {own}: raise VERSION"));
    if since > own { Err(too_new()) } else { Ok(since) }
}

impl<S: StateMachine> CommandCodec<S> {
    pub(crate) fn id(&self) -> u8 {
        match self {
            CommandCodec::Library(id) => *id,
            CommandCodec::Own(codec) => codec.id(),
        }
    }
}

/// Encodes with a built-in codec into `bytes`, which must be empty, and checks that the result can be decoded.
#[inline]
fn write_checked<S: StateMachine>(codec: u8, command: &S::Command, bytes: &mut Vec<u8>) -> Result<(), Refused> {
    // JSON also refuses values that MessagePack takes, such as a map whose keys are tuples.
    let remedy = if codec == CODEC_JSON { Encoding::<S>::REMEDY } else { "change the type of the command" };
    (S::ENCODING.write_command)(codec, command, bytes).map_err(|error| Refused::Codec(format!("{error}; {remedy}")))?;
    (S::ENCODING.check_command)(codec, command, bytes).map_err(|error| unreadable(&error, Encoding::<S>::REMEDY))
}

/// The same for a codec of the application.
fn encode_checked<C: 'static>(codec: &dyn Codec<C>, command: &C) -> Result<Vec<u8>, Refused> {
    let bytes = codec.encode(command).map_err(|error| Refused::Codec(error.to_string()))?;
    let remedy = "decode of the codec must read whatever its encode writes";
    codec.decode(&bytes).map_err(|error| unreadable(&error, remedy))?;
    Ok(bytes.into())
}

fn unreadable(error: &CodecError, remedy: &str) -> Refused {
    Refused::Codec(format!("it was written and cannot be read back ({error}); {remedy}"))
}

impl<S: StateMachine> Clone for CommandCodec<S> {
    fn clone(&self) -> Self {
        match self {
            CommandCodec::Library(id) => CommandCodec::Library(*id),
            CommandCodec::Own(codec) => CommandCodec::Own(Arc::clone(codec)),
        }
    }
}

thread_local! {
    /// The memory in which this thread encodes commands. It is empty between two uses.
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// A larger buffer is freed, so that one large command does not occupy memory forever.
const SCRATCH_BYTES_MAX: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ApplyContext, Serialization};

    /// Apply refuses a field that the type cannot read, so such a command must never reach the log.
    #[test]
    fn a_command_with_a_field_that_is_only_written_is_refused() {
        #[derive(serde::Serialize, serde::Deserialize)]
        struct OnlyWritten {
            #[serde(skip_deserializing)]
            note: u8,
        }
        #[derive(Default, serde::Serialize, serde::Deserialize)]
        struct Notes;
        impl StateMachine for Notes {
            type Command = OnlyWritten;
            type Reply = ();
            fn apply(&mut self, _: &ApplyContext, _: OnlyWritten) {}
        }
        for serialization in [Serialization::Protobuf, Serialization::Json] {
            let refused =
                write_checked::<Notes>(serialization.command_codec(), &OnlyWritten { note: 1 }, &mut Vec::new());
            assert!(matches!(refused, Err(Refused::Codec(_))), "{refused:?}");
        }
    }
}
