//! How commands are encoded. Each command in the log names its codec, so a cluster can switch codecs node by node.
//!
//! This file also has the round-trip checks. With attributes such as `#[serde(untagged)]`, serde may decode a value as
//! something else than was encoded, without any error. [`check_command`] finds such a command before it enters the log.

use std::io;

use bytes::Bytes;
use rmp_serde::config::BytesMode;
use rmp_serde::decode::ReadSlice;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

use super::decode_monitor::DecodeFindings;
use super::scan::Summary;
use crate::base::mutants::mutant;

pub const CODEC_MESSAGE_PACK: u8 = 1;
pub const CODEC_JSON: u8 = 2;
/// MessagePack in which each type takes the form that it has in JSON. It needs format version 8.
pub const CODEC_HUMAN_READABLE: u8 = 7;
/// The lowest id for users' own codecs. The library reserves lower ids.
pub const CODEC_USER_MIN: u8 = 128;

/// Encodes commands of type `C` and decodes them.
///
/// A codec must be stateless, because every node decodes what other nodes wrote, even years later. It must also be
/// deterministic: equal commands have equal bytes, because replicas are compared by the hash of these bytes.
///
/// The module `slimcluster::contract::codec` has an example, and the tests that a codec must pass.
pub trait Codec<C>: Send + Sync + 'static {
    /// Identifies the codec in the log. Your own codecs need an id of [`CODEC_USER_MIN`] or above.
    fn id(&self) -> u8;

    /// Encodes `command`.
    fn encode(&self, command: &C) -> Result<Bytes, CodecError>;

    /// Decodes a command that any member of the cluster may have written. If this build does not know the bytes, return
    /// an error. Never panic, guess, or take more memory than the bytes justify.
    fn decode(&self, bytes: &[u8]) -> Result<C, CodecError>;
}

/// Why encoding or decoding failed.
///
/// During `submit`, the command is rejected before it enters the log. While a committed command is applied, this error
/// halts the state machines of the node.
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
        decode(CODEC_MESSAGE_PACK, bytes).map(|decoded| decoded.value)
    }
}

pub(in crate::machine) const OTHER_VARIANT: &str = "it would be read as another variant";

/// Most commands are shorter, so writing them allocates memory once.
pub(in crate::machine) const USUAL_BYTES: usize = 512;

pub(crate) fn encode_message_pack<T: Serialize>(value: &T) -> Result<Bytes, CodecError> {
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    write_message_pack(&mut bytes, value)?;
    Ok(bytes.into())
}

pub(crate) fn write_message_pack<T: Serialize>(out: impl io::Write, value: &T) -> Result<(), CodecError> {
    // Without this mode, each element of a `Vec<u8>` would take up to two bytes.
    let serializer = rmp_serde::Serializer::new(out).with_struct_map();
    value.serialize(&mut serializer.with_bytes(BytesMode::ForceIterables)).map_err(codec_error)
}

pub(in crate::machine) fn write_human_readable<T: Serialize>(out: impl io::Write, value: &T) -> Result<(), CodecError> {
    value.serialize(&mut rmp_serde::Serializer::new(out).with_struct_map().with_human_readable()).map_err(codec_error)
}

/// Writes a value with one of the library's codecs.
#[inline]
pub(in crate::machine) fn write<T: Serialize>(codec: u8, out: impl io::Write, value: &T) -> Result<(), CodecError> {
    match codec {
        CODEC_JSON => serde_json::to_writer(out, value).map_err(codec_error),
        CODEC_HUMAN_READABLE => write_human_readable(out, value),
        _ => write_message_pack(out, value),
    }
}

/// A decoded value, with hints about which round-trip checks it needs.
pub(in crate::machine) struct Decoded<T> {
    pub(in crate::machine) value: T,
    /// The decoder got a byte string where it had asked for no specific type, and may have read it as text. See
    /// [`check_byte_strings`].
    pub(in crate::machine) has_untyped_bytes: bool,
    /// The decoder asked for a value of any type, and may have chosen the wrong variant. See [`check_compact_forms`].
    pub(in crate::machine) has_untyped_values: bool,
}

/// Decodes what [`write()`] has written.
#[inline]
pub(in crate::machine) fn decode<T: DeserializeOwned>(codec: u8, bytes: &[u8]) -> Result<Decoded<T>, CodecError> {
    if codec != CODEC_JSON {
        return read_message_pack(codec, || rmp_serde::Deserializer::from_read_ref(bytes));
    }
    let mut deserializer = serde_json::Deserializer::from_slice(bytes);
    let value = without_unknown_fields(&mut deserializer)?.map_err(codec_error)?;
    deserializer.end().map_err(codec_error)?;
    Ok(Decoded { value, has_untyped_bytes: false, has_untyped_values: false })
}

/// Reads a value and refuses bytes after it. `open` begins to read the bytes, and may be called twice.
#[inline]
pub(in crate::machine) fn read_message_pack<'de, R: ReadSlice<'de>, T: Deserialize<'de>>(
    codec: u8,
    open: impl Fn() -> rmp_serde::Deserializer<R>,
) -> Result<Decoded<T>, CodecError> {
    let findings = DecodeFindings::new(codec == CODEC_HUMAN_READABLE);
    let mut deserializer = open();
    let value = T::deserialize(findings.watch(&mut deserializer));
    if findings.has_skipped.get() {
        // This slow search names the field. It fails at a map whose keys are not text or numbers, such as tuples.
        // The `?` returns only the error about an unknown field. The value of this second decoding is not needed.
        let _ = without_unknown_fields::<_, T>(findings.watch(&mut open()))?;
    }
    let value = value.map_err(codec_error)?;
    check_end(&mut deserializer)?;
    Ok(Decoded {
        value,
        has_untyped_bytes: findings.has_untyped_bytes.get(),
        has_untyped_values: findings.has_untyped_values.get(),
    })
}

/// Fails if a round trip has lost byte strings. `written` counts the byte strings of the original encoding, and `again`
/// those in the encoding of the decoded value. Other changes are legal, because `#[serde(skip)]` and `deserialize_with`
/// make them on purpose.
pub(in crate::machine) fn check_byte_strings(written: Summary, again: Summary) -> Result<(), CodecError> {
    if again.byte_strings < written.byte_strings {
        return Err(CodecError("its bytes would be read as text, or as another variant".to_owned()));
    }
    Ok(())
}

/// Decodes a value, and fails if that has changed its byte strings.
#[inline]
pub(in crate::machine) fn decode_unchanged<T: Serialize + DeserializeOwned>(
    codec: u8,
    bytes: &[u8],
) -> Result<T, CodecError> {
    decode_checked(codec, bytes).map(|decoded| decoded.value)
}

#[inline]
fn decode_checked<T: Serialize + DeserializeOwned>(codec: u8, bytes: &[u8]) -> Result<Decoded<T>, CodecError> {
    let decoded = decode::<T>(codec, bytes)?;
    if decoded.has_untyped_bytes {
        let mut again = Vec::new();
        write(codec, &mut again, &decoded.value)?;
        check_byte_strings(Summary::of(bytes), Summary::of(&again))?;
    }
    Ok(decoded)
}

/// Fails if a round trip has turned `written` into another enum variant, `read`.
///
/// Some types, such as `IpAddr`, have a compact form for binary formats and a human-readable form for JSON. An untagged
/// enum cannot read the compact form, so a later variant such as a `serde_json::Value` takes it. Both values then have
/// the same `bytes`, and only their human-readable forms differ. A deliberate change, as by `deserialize_with`, also
/// changes the bytes, and so passes.
pub(in crate::machine) fn check_compact_forms<T: Serialize>(
    written: &T,
    read: &T,
    bytes: &[u8],
) -> Result<(), CodecError> {
    let digest = |codec: u8, value: &T| {
        let mut encoded = Vec::with_capacity(USUAL_BYTES);
        write(codec, &mut encoded, value).ok().map(|()| Summary::of(&encoded).digest)
    };
    if digest(CODEC_HUMAN_READABLE, written) != digest(CODEC_HUMAN_READABLE, read)
        && digest(CODEC_MESSAGE_PACK, read) == Some(Summary::of(bytes).digest)
    {
        return Err(CodecError(OTHER_VARIANT.to_owned()));
    }
    Ok(())
}

/// Fails if the `json` of `value` has `null` in the place of a number. An `Option` would read that as `None`.
pub(in crate::machine) fn check_floats<T: Serialize>(json: &[u8], value: &T) -> Result<(), CodecError> {
    let has_null = json.windows(4).any(|word| word == b"null");
    if has_null && encode_message_pack(value).is_ok_and(|bytes| Summary::of(&bytes).has_non_finite) {
        return Err(CodecError("JSON has no NaN and no infinity".to_owned()));
    }
    Ok(())
}

/// Fails unless the `bytes` of `command` give it back. In the log, a command that cannot be decoded would halt every
/// replica permanently.
#[inline]
pub fn check_command<C: Serialize + DeserializeOwned>(codec: u8, command: &C, bytes: &[u8]) -> Result<(), CodecError> {
    if codec == CODEC_JSON {
        check_floats(bytes, command)?;
    }
    let decoded = decode_checked::<C>(codec, bytes)?;
    if codec == CODEC_MESSAGE_PACK && decoded.has_untyped_values {
        check_compact_forms(command, &decoded.value, bytes)?;
    }
    Ok(())
}

/// Like [`read_message_pack`], but leaves unknown fields to `T`.
pub(crate) fn read_plain_message_pack<'de, R: ReadSlice<'de>, T: Deserialize<'de>>(
    mut deserializer: rmp_serde::Deserializer<R>,
) -> Result<T, CodecError> {
    let value = T::deserialize(&mut deserializer).map_err(codec_error)?;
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
/// does not work inside types that serde buffers: `#[serde(untagged)]`, `tag` and `flatten`. The outer error is such a
/// field, and the inner one is any other failure of the decoding.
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

pub(in crate::machine) fn codec_error(error: impl std::fmt::Display) -> CodecError {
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
        serde_json::to_vec(command).map(Bytes::from).map_err(codec_error)
    }

    fn decode(&self, bytes: &[u8]) -> Result<C, CodecError> {
        decode(CODEC_JSON, bytes).map(|decoded| decoded.value)
    }
}

/// Decodes a command that release 0.1.0 wrote with one of the library's codecs. That release wrote Postcard where later
/// ones write MessagePack, and it ignored unknown fields of JSON.
pub(in crate::machine) fn decode_release_0_1_0<C: DeserializeOwned>(codec: u8, bytes: &[u8]) -> Result<C, CodecError> {
    if codec == CODEC_JSON {
        // The search for unknown fields fails at some keys that this release read, such as fractions.
        return serde_json::from_slice(bytes).map_err(codec_error);
    }
    match postcard::take_from_bytes(bytes).map_err(codec_error)? {
        (command, []) => Ok(command),
        _ => Err(CodecError("bytes are left over".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::{decode_reply, encode_reply};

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
                assert_eq!(encoded.capacity(), encoded.len().max(crate::log::storage::Reply::inline_size()));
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
        let _planted = crate::base::mutants::plant(Some(crate::base::mutants::Mutant::FieldDropped));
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
