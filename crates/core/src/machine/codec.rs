//! How commands are encoded. Each command in the log names its codec, so a cluster can switch codecs node by node.

use std::io;

use bytes::Bytes;
use rmp_serde::config::BytesMode;
use rmp_serde::decode::ReadSlice;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

use super::skipped::decode_unless_skipped;
use crate::mutants::mutant;
use crate::storage::Reply;

pub const CODEC_MESSAGE_PACK: u8 = 1;
pub const CODEC_JSON: u8 = 2;
/// The lowest id for users' own codecs. The library reserves lower ids.
pub const CODEC_USER_MIN: u8 = 128;

/// Encodes commands of type `C` and decodes them.
///
/// A codec must be stateless, because every node decodes what other nodes wrote, even years later. It must also be
/// deterministic: equal commands have equal bytes, because replicas are compared by the hash of these bytes.
pub trait Codec<C>: Send + Sync + 'static {
    /// Identifies the codec in the log. Your own codecs need an id of [`CODEC_USER_MIN`] or above.
    fn id(&self) -> u8;

    /// Encodes `command`.
    fn encode(&self, command: &C) -> Result<Bytes, CodecError>;

    /// Decodes a command that any member of the cluster may have written. If this build does not know the bytes, return
    /// an error. Never panic, guess, or take more memory than the bytes justify.
    fn decode(&self, bytes: &[u8]) -> Result<C, CodecError>;
}

/// Why encoding or decoding failed. If `submit` gets this error, it proposes nothing. If apply gets it, apply halts.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CodecError(pub String);

/// The default codec: MessagePack with the names of variants and fields. So their order has no meaning, and a field
/// with `#[serde(default)]` may be missing.
#[derive(Clone, Copy, Debug, Default)]
pub struct MessagePack;

impl<C: Serialize + DeserializeOwned> Codec<C> for MessagePack {
    fn id(&self) -> u8 {
        CODEC_MESSAGE_PACK
    }

    fn encode(&self, command: &C) -> Result<Bytes, CodecError> {
        encode_message_pack(command)
    }

    fn decode(&self, bytes: &[u8]) -> Result<C, CodecError> {
        let open = || rmp_serde::Deserializer::from_read_ref(bytes);
        let mut deserializer = open();
        match decode_unless_skipped(&mut deserializer) {
            Some(command) => check_end(&mut deserializer).map(|()| command),
            // The slow way decides, and it names the unknown field.
            None => read_message_pack(open),
        }
    }
}

/// Most commands are shorter, so writing them allocates memory once.
const USUAL_BYTES: usize = 512;

pub(crate) fn encode_message_pack<T: Serialize>(value: &T) -> Result<Bytes, CodecError> {
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    write_message_pack(&mut bytes, value)?;
    Ok(bytes.into())
}

pub(crate) fn write_message_pack<T: Serialize>(out: impl io::Write, value: &T) -> Result<(), CodecError> {
    // Without this mode, each element of a `Vec<u8>` would take up to two bytes.
    let serializer = rmp_serde::Serializer::new(out).with_struct_map();
    value.serialize(&mut serializer.with_bytes(BytesMode::ForceIterables)).map_err(describe)
}

/// Reads a value and refuses bytes after it. `open` begins to read the bytes, and may be called twice.
#[cold]
pub(super) fn read_message_pack<'de, R: ReadSlice<'de>, T: Deserialize<'de>>(
    open: impl Fn() -> rmp_serde::Deserializer<R>,
) -> Result<T, CodecError> {
    let mut deserializer = open();
    match without_unknown_fields(&mut deserializer)? {
        Ok(value) => check_end(&mut deserializer).map(|()| value),
        // The search for unknown fields fails at a map whose keys are not text or numbers, such as tuples.
        Err(_) => read_plain_message_pack(open()),
    }
}

/// Like [`read_message_pack`], but leaves unknown fields to `T`.
pub(crate) fn read_plain_message_pack<'de, R: ReadSlice<'de>, T: Deserialize<'de>>(
    mut deserializer: rmp_serde::Deserializer<R>,
) -> Result<T, CodecError> {
    let value = T::deserialize(&mut deserializer).map_err(describe)?;
    check_end(&mut deserializer).map(|()| value)
}

fn check_end<'de, R: ReadSlice<'de>>(deserializer: &mut rmp_serde::Deserializer<R>) -> Result<(), CodecError> {
    // Only the end of the bytes makes it impossible to read the marker of another value.
    match <()>::deserialize(deserializer) {
        Err(rmp_serde::decode::Error::InvalidMarkerRead(_)) => Ok(()),
        _ => Err(CodecError("bytes are left over".to_owned())),
    }
}

/// Refuses a field that `T` does not have. A newer build has written it, and serde alone would drop it silently. This
/// does not work inside types that serde buffers: `#[serde(untagged)]`, `tag` and `flatten`.
fn without_unknown_fields<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Result<T, D::Error>, CodecError> {
    let mut unknown = None;
    let value = serde_ignored::deserialize(deserializer, |field| {
        unknown.get_or_insert_with(|| field.to_string());
    });
    match unknown {
        Some(field) if !mutant!(FieldDropped) => {
            Err(CodecError(format!("this build does not know the field {field:?}")))
        }
        _ => Ok(value),
    }
}

fn describe(error: impl std::fmt::Display) -> CodecError {
    CodecError(error.to_string())
}

/// A codec whose bytes people can read.
#[derive(Clone, Copy, Debug, Default)]
pub struct Json;

impl<C: Serialize + DeserializeOwned> Codec<C> for Json {
    fn id(&self) -> u8 {
        CODEC_JSON
    }

    fn encode(&self, command: &C) -> Result<Bytes, CodecError> {
        serde_json::to_vec(command).map(Bytes::from).map_err(describe)
    }

    fn decode(&self, bytes: &[u8]) -> Result<C, CodecError> {
        let mut deserializer = serde_json::Deserializer::from_slice(bytes);
        let value = without_unknown_fields(&mut deserializer)?.map_err(describe)?;
        deserializer.end().map_err(describe)?;
        Ok(value)
    }
}

pub(super) fn write_json<T: Serialize>(out: impl io::Write, value: &T) -> Result<(), CodecError> {
    serde_json::to_writer(out, value).map_err(describe)
}

/// Decodes a command of release 0.1.0 with one of the library's codecs. That release wrote Postcard where later ones
/// write MessagePack, and it ignored unknown fields of JSON.
pub(super) fn decode_postcard_era<C: DeserializeOwned>(codec: u8, bytes: &[u8]) -> Result<C, CodecError> {
    if codec == CODEC_JSON {
        // The search for unknown fields fails at some keys that this release read, such as fractions.
        return serde_json::from_slice(bytes).map_err(describe);
    }
    match postcard::take_from_bytes(bytes).map_err(describe)? {
        (command, []) => Ok(command),
        _ => Err(CodecError("bytes are left over".to_owned())),
    }
}

/// Encodes a reply: one byte that names the codec, then the value. Replies to JSON commands are JSON too, because their
/// types may need text. All other replies are MessagePack.
///
/// Replies are part of the replicated state, so their encoding depends only on the command.
pub fn encode_reply<R: Serialize>(command_codec: u8, reply: &R) -> Result<Reply, CodecError> {
    if command_codec != CODEC_JSON {
        return encode_message_pack_reply(reply);
    }
    reply_of(CODEC_JSON, |bytes| write_json(bytes, reply))
}

pub(crate) fn encode_message_pack_reply<R: Serialize>(reply: &R) -> Result<Reply, CodecError> {
    reply_of(CODEC_MESSAGE_PACK, |bytes| write_message_pack(bytes, reply))
}

fn reply_of(codec: u8, write: impl FnOnce(&mut ReplyWriter) -> Result<(), CodecError>) -> Result<Reply, CodecError> {
    let mut writer = ReplyWriter { short: Default::default(), length: 1, long: Vec::new() };
    writer.short[0] = codec;
    write(&mut writer)?;
    if writer.long.is_empty() {
        return Ok(Reply::from_buf_and_len(writer.short, writer.length));
    }
    // Sessions keep replies, and their limit counts only the lengths.
    writer.long.shrink_to_fit();
    Ok(Reply::from_vec(writer.long))
}

/// Gathers a reply, without an allocation if it is short. The writer of [`Reply`] itself calls `memmove` and `memcpy`
/// even for one byte.
struct ReplyWriter {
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

/// Decodes what [`encode_reply`] returned.
pub fn decode_reply<R: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<R, CodecError> {
    match bytes {
        [CODEC_MESSAGE_PACK, rest @ ..] => MessagePack.decode(rest),
        [CODEC_JSON, rest @ ..] => Json.decode(rest),
        [codec, ..] => Err(CodecError(format!("reply codec {codec} is not known"))),
        [] => Err(CodecError("an empty reply".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_and_replies_survive_both_codecs() {
        let command = (7u64, String::from("add"));
        for codec in [&MessagePack as &dyn Codec<(u64, String)>, &Json] {
            let bytes = codec.encode(&command).unwrap();
            assert_eq!(codec.decode(&bytes).unwrap(), command);
            let longer = [&bytes[..], &[1]].concat();
            assert!(codec.decode(&longer).is_err(), "left-over bytes are refused");
            let reply = encode_reply(codec.id(), &command).unwrap();
            assert_eq!(reply[0], codec.id());
            assert_eq!(decode_reply::<(u64, String)>(&reply).unwrap(), command);
        }
        assert_eq!(&encode_reply(200, &5u8).unwrap()[..], [CODEC_MESSAGE_PACK, 5]);
        assert!(decode_reply::<u8>(&[]).is_err());
        assert!(decode_reply::<u8>(&[9, 9]).is_err());
    }

    #[test]
    fn a_reply_of_any_length_has_the_bytes_of_its_codec() {
        for length in (0..40).chain([600]) {
            let reply = (300u64, "x".repeat(length), 70_000u64);
            for codec in [&MessagePack as &dyn Codec<(u64, String, u64)>, &Json] {
                let encoded = encode_reply(codec.id(), &reply).unwrap();
                assert_eq!(encoded[..], [&[codec.id()], &codec.encode(&reply).unwrap()[..]].concat());
                assert_eq!(encoded.capacity(), encoded.len().max(encoded.inline_size()));
            }
        }
    }

    #[test]
    fn an_unknown_field_is_found_at_any_depth() {
        #[derive(Debug, Serialize, Deserialize)]
        struct Wrapped<T>(T);
        #[derive(Debug, Serialize, Deserialize)]
        enum Nested<T> {
            Pair(u8, T),
            Named { inner: T },
        }
        type Deep<T> = Vec<Option<Wrapped<Result<std::collections::BTreeMap<u8, Nested<Nested<T>>>, ()>>>>;
        let decode = |by: Option<&str>| {
            let inner = New::Set { by: by.map(str::to_owned), flag: String::new() };
            let deep: Deep<New> = vec![Some(Wrapped(Ok([(1, Nested::Pair(2, Nested::Named { inner }))].into())))];
            Codec::<Deep<Old>>::decode(&MessagePack, &MessagePack.encode(&deep).unwrap())
        };
        assert!(decode(None).is_ok());
        assert!(decode(Some("eve")).unwrap_err().0.ends_with("inner.by\""));
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Old {
        Set { flag: String },
        Reset,
    }

    /// `Old` after some releases: with another order, a new variant and a new field.
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum New {
        Toggle(String),
        Reset,
        Set {
            #[serde(default, skip_serializing_if = "Option::is_none")]
            by: Option<String>,
            flag: String,
        },
    }

    #[test]
    fn a_changed_type_reads_the_bytes_of_the_old_one_and_the_other_way_round() {
        fn check(name: &str, old: &dyn Codec<Old>, new: &dyn Codec<New>) {
            let flag = || "dark".to_owned();
            for (before, after) in
                [(Old::Reset, New::Reset), (Old::Set { flag: flag() }, New::Set { by: None, flag: flag() })]
            {
                assert_eq!(new.decode(&old.encode(&before).unwrap()), Ok(after), "{name}");
                let after = new.decode(&old.encode(&before).unwrap()).unwrap();
                assert_eq!(old.decode(&new.encode(&after).unwrap()), Ok(before), "{name}");
            }
            let by = New::Set { by: Some("eve".to_owned()), flag: flag() };
            let error = old.decode(&new.encode(&by).unwrap()).unwrap_err().0;
            assert!(error.contains("the field \"by\""), "{name}: {error}");
            assert!(old.decode(&new.encode(&New::Toggle(flag())).unwrap()).unwrap_err().0.contains("Toggle"), "{name}");
        }
        check("MessagePack", &MessagePack, &MessagePack);
        check("JSON", &Json, &Json);
    }

    #[cfg(feature = "mutants")]
    #[test]
    #[should_panic = "unwrap_err"]
    fn the_mutant_drops_a_field() {
        let _planted = crate::mutants::plant(Some(crate::mutants::Mutant::FieldDropped));
        a_changed_type_reads_the_bytes_of_the_old_one_and_the_other_way_round();
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Add(u64),
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Tagged {
        Add { by: u64 },
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        inner: Inner,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Inner {
        by: u64,
    }

    /// Checks what the documentation of `StateMachine::Command` says about serde.
    #[test]
    fn both_codecs_handle_every_attribute_of_serde() {
        fn check<C: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug + 'static>(command: C) {
            for codec in [&MessagePack as &dyn Codec<C>, &Json] {
                assert_eq!(codec.decode(&codec.encode(&command).unwrap()).as_ref(), Ok(&command));
            }
        }
        check(Untagged::Add(1));
        check(Tagged::Add { by: 1 });
        check(Flat { inner: Inner { by: 1 } });
        check(serde_json::json!({ "by": 1 }));
        check((Some(Inner { by: 1 }), None::<Inner>, u128::MAX, -1.5f32, 'é', ()));
    }

    #[test]
    fn message_pack_reads_maps_with_any_keys() {
        let command = std::collections::BTreeMap::from([((1u64, 2u64), "a".to_owned()), ((3, 4), "b".to_owned())]);
        assert_eq!(MessagePack.decode(&MessagePack.encode(&command).unwrap()), Ok(command));
    }

    #[test]
    fn a_byte_of_a_byte_string_takes_one_byte() {
        fn check<C: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug + 'static>(command: C, payload: usize) {
            let bytes = MessagePack.encode(&command).unwrap();
            assert!(bytes.len() <= payload + 8, "{} bytes for {payload}", bytes.len());
            assert_eq!(MessagePack.decode(&bytes), Ok(command));
        }
        check(vec![200u8; 1 << 20], 1 << 20);
        check((String::from("key"), vec![200u8; 256]), 259);
        // Other lists of bytes take up to two bytes each.
        check([200u8; 32], 64);
        check(std::collections::VecDeque::from([200u8; 32]), 64);
    }
}
