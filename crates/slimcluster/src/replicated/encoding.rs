//! Turns a command into the bytes of the log, and refuses one that a replica could not apply.

use std::cell::Cell;
use std::sync::Arc;

use slimcluster_core::MachineId;
use slimcluster_core::format::LogFormat;
use slimcluster_core::io::CommandKind;
use slimcluster_core::machine::{CODEC_JSON, Codec};

use crate::error::Refused;
use crate::{Replicated, StateMachine};

/// The codec with which a handle submits its commands.
pub(crate) enum CommandCodec<S: StateMachine> {
    Library(u8),
    Own(Arc<dyn Codec<S::Command>>),
}

impl<S: StateMachine> Replicated<S> {
    /// Encodes and checks a command, and lends its bytes to `take`.
    pub(super) fn encoded<T>(
        &self,
        machine: MachineId,
        command: &S::Command,
        take: impl FnOnce(CommandKind, &mut Vec<u8>) -> T,
    ) -> Result<T, Refused> {
        let version = checked_version(S::since(command), S::VERSION)?;
        let mut bytes = SCRATCH.take();
        self.codec.encode(command, &mut bytes)?;
        let kind = self.attachment.prepare(CommandKind { machine, codec: self.codec.id(), version }, &mut bytes)?;
        let taken = take(kind, &mut bytes);
        if bytes.capacity() <= SCRATCH_BYTES_MAX {
            bytes.clear();
            SCRATCH.set(bytes);
        }
        Ok(taken)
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

    /// `bytes` must be empty.
    fn encode(&self, command: &S::Command, bytes: &mut Vec<u8>) -> Result<(), Refused> {
        let written = match self {
            CommandCodec::Library(id) => (S::ENCODING.write_command)(*id, command, bytes),
            CommandCodec::Own(codec) => codec.encode(command).map(|encoded| *bytes = encoded.into()),
        };
        written.map_err(|error| Refused::Codec(error.to_string()))?;
        // Check this before the commit. A committed command that cannot be decoded would halt every replica
        // permanently.
        let (decoded, remedy) = match self {
            CommandCodec::Library(id) => (
                (S::ENCODING.decode_command)(LogFormat::MessagePack, *id, bytes),
                if *id == CODEC_JSON { JSON_REMEDY } else { MESSAGE_PACK_REMEDY },
            ),
            CommandCodec::Own(codec) => {
                (codec.decode(bytes), "decode of the codec must read whatever its encode writes")
            }
        };
        match decoded {
            Ok(_) => Ok(()),
            Err(error) => Err(Refused::Codec(format!("it was written and cannot be read back ({error}); {remedy}"))),
        }
    }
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

const SCRATCH_BYTES_MAX: usize = 64 << 10;

const JSON_REMEDY: &str = "its Deserialize must read whatever its Serialize writes";
const MESSAGE_PACK_REMEDY: &str = "the usual cause is a Vec<u8> within #[serde(untagged)], tag or flatten: leave them off the \
                                   command, or choose .serialization(Json) or a codec of your own";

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
            let refused = CommandCodec::<Notes>::Library(serialization.command_codec())
                .encode(&OnlyWritten { note: 1 }, &mut Vec::new());
            assert!(matches!(refused, Err(Refused::Codec(_))), "{refused:?}");
        }
    }
}
