//! Describes which commands a build can read, so that old and new builds can share one log during a rolling upgrade.
//!
//! Every node announces in the log which commands of a state machine its build can read. A command is applied only if
//! all nodes can read it at this point of the log. Otherwise every replica refuses it, without decoding it.
//!
//! The announcement has only three fields, and earlier releases would drop further ones from their snapshots. So later
//! facts are encoded as special variant names and codec ids. One is the *engine*: the version of a library that
//! executes the commands of an on-disk state machine, such as SQLite (rule 56).

use serde::de::{DeserializeOwned, Deserializer, Error as _, Visitor, value::Error};
use serde::forward_to_deserialize_any;
use xxhash_rust::xxh3::xxh3_64;

use crate::machine::disk::CODEC_DISK;
use crate::machine::encoding::codec::{CODEC_HUMAN_READABLE, CODEC_JSON, CODEC_MESSAGE_PACK, CODEC_USER_MIN};

/// The most variants that a build announces. An enum with more variants is announced like a type that is no enum.
const VARIANTS_MAX: usize = 1_000;
/// The most bytes of the name of a variant.
const VARIANT_BYTES_MAX: usize = 255;
/// An announced "variant" that begins with this character names the engine. It sorts before all real variants.
const ENGINE: char = '\0';
/// A variant whose name begins with this byte is *engine-free*: it has the same effect with every engine.
const ENGINE_FREE: u8 = 1;

/// A codec id that no command has. In an announcement, it says that the build reads data format 6
/// (`FORMAT_RAISED` in `format.rs`), the first one to which an entry can raise the format of the log.
pub(in crate::machine) const MARK_RAISED: u8 = 5;
/// A codec id that no command has. It marks a *stand-in*: an announcement that the leader wrote on behalf of a node
/// with an incompatible build (see `builds.rs`).
const MARK_STAND_IN: u8 = 6;

/// A codec id that no command has. In an announcement, it says that the build reads data format 10.
pub(in crate::machine) const MARK_CATALOG: u8 = 8;

/// The commands that one build can read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadableCommands {
    /// The `StateMachine::VERSION` of the build.
    pub version: u32,
    /// The variants of the command's enum, sorted. Empty if the names are unknown: then only the version counts.
    pub variants: Vec<String>,
    /// The application's own codecs, and those of fenced commands and of machines on disk. Every build can read
    /// MessagePack and JSON. A machine lists [`CODEC_HUMAN_READABLE`] if it wants to write that. The built-in machine
    /// lists it to say that the build reads format 8.
    pub codecs: Vec<u8>,
}

impl ReadableCommands {
    /// Asks the `Deserialize` of `C` for the names of its variants.
    pub fn of<C: DeserializeOwned>(version: u32) -> Self {
        let mut names: &[&str] = &[];
        // This always fails, because there is no value. Only the question matters.
        let _ = C::deserialize(VariantRecorder(&mut names));
        let mut variants: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        variants.sort_unstable();
        variants.dedup();
        let readable = ReadableCommands { version, variants, codecs: Vec::new() };
        if readable.is_allowed() { readable } else { ReadableCommands { variants: Vec::new(), ..readable } }
    }

    /// Whether the announcement keeps the limits for log entries.
    pub fn is_allowed(&self) -> bool {
        self.variants.len() <= VARIANTS_MAX
            && self.variants.iter().all(|name| name.len() <= VARIANT_BYTES_MAX)
            && self.codecs.len() <= usize::from(u8::MAX)
    }

    /// Names the version of the code that decides what the commands of a machine on disk do, such as a database.
    pub(in crate::machine) fn set_engine(&mut self, engine: &str) {
        if engine.is_empty() {
            return;
        }
        // The leader ignores an announcement beyond the limits. So if the engine does not fit, announce no real
        // variants.
        if self.variants.len() == VARIANTS_MAX {
            self.variants.clear();
        }
        // A name that is too long is replaced by its hash.
        self.variants.push(match engine.len() {
            ..VARIANT_BYTES_MAX => format!("{ENGINE}{engine}"),
            _ => format!("{ENGINE}{:016x}", xxh3_64(engine.as_bytes())),
        });
        self.variants.sort_unstable();
    }

    /// The engine that `set_engine` has recorded. Only a machine on disk has one.
    pub(in crate::machine) fn engine(&self) -> Option<&str> {
        let is_on_disk = self.codecs.contains(&CODEC_DISK);
        if is_on_disk { self.variants.first()?.strip_prefix(ENGINE) } else { None }
    }

    /// A copy that the leader writes on behalf of a node with an incompatible build. It admits the same commands as the
    /// original.
    pub(in crate::machine) fn to_stand_in(&self) -> Self {
        ReadableCommands { codecs: [&self.codecs[..], &[MARK_STAND_IN]].concat(), ..self.clone() }
    }

    pub(in crate::machine) fn is_stand_in(&self) -> bool {
        self.codecs.contains(&MARK_STAND_IN)
    }

    /// Whether the announcement lists real variants, besides the engine.
    pub(in crate::machine) fn names_variants(&self) -> bool {
        // The engine, if there is one, takes one place in the list.
        self.variants.len() > usize::from(self.engine().is_some())
    }

    /// Whether the machine is of the kind that this announcement of the catalog lists: it has that engine, and only
    /// commands that do not depend on it.
    pub(in crate::machine) fn is_listed_by(&self, catalog: &Self) -> bool {
        let is_engine_free = |variant: &String| variant.as_bytes().starts_with(&[ENGINE_FREE]);
        self.engine().is_some() && self.engine() == catalog.engine() && self.variants[1..].iter().all(is_engine_free)
    }

    /// Whether this build can read a command with this codec, version and variant.
    pub(in crate::machine) fn reads(&self, codec: u8, version: u32, variant: Option<&str>) -> bool {
        let knows = |name: &str| self.variants.binary_search_by(|known| known.as_str().cmp(name)).is_ok();
        version <= self.version
            && (codec < CODEC_USER_MIN || self.codecs.contains(&codec))
            // The build must agree on whether the machine is on disk or in memory.
            && (codec == CODEC_DISK) == self.codecs.contains(&CODEC_DISK)
            && (!self.names_variants() || variant.is_none_or(knows))
    }
}

/// Whether this is a command for a machine on disk whose effect does not depend on the engine.
pub(crate) fn is_engine_free(codec: u8, bytes: &[u8]) -> bool {
    codec == CODEC_DISK && variant_of(codec, bytes).is_some_and(|name| name.as_bytes().starts_with(&[ENGINE_FREE]))
}

/// The name of the variant in an encoded enum; `None` if the codec of the command does not show it.
pub(in crate::machine) fn variant_of(codec: u8, bytes: &[u8]) -> Option<&str> {
    name_of_variant(variant_bytes_of(codec, bytes)?)
}

/// Returns `None` for a name with an escape sequence of JSON, which would not equal the announced name.
pub(in crate::machine) fn name_of_variant(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok().filter(|name| !name.contains('\\'))
}

/// The bytes that alone decide what [`variant_of`] returns.
#[inline]
pub(in crate::machine) fn variant_bytes_of(codec: u8, bytes: &[u8]) -> Option<&[u8]> {
    // In MessagePack, 0xd9 begins a text whose length is in the next byte.
    let name = match codec {
        CODEC_MESSAGE_PACK | CODEC_HUMAN_READABLE | CODEC_DISK => {
            // A variant with data is a map with one entry. 0x81 begins such a map, and 0xa0 to 0xbf a short text.
            match bytes.strip_prefix(b"\x81").unwrap_or(bytes) {
                [0xd9, length, text @ ..] => text.get(..usize::from(*length))?,
                // The low five bits of the marker are the length.
                [length @ 0xa0..=0xbf, text @ ..] => text.get(..usize::from(length & 0x1f))?,
                _ => return None,
            }
        }
        CODEC_JSON => {
            let text = bytes.strip_prefix(b"{").unwrap_or(bytes).strip_prefix(b"\"")?;
            text.split(|byte| *byte == b'"').next()?
        }
        _ => return None,
    };
    Some(name)
}

/// A deserializer without a value. It notes the names of the variants if it is asked for an enum.
struct VariantRecorder<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for VariantRecorder<'_> {
    type Error = Error;

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        _: V,
    ) -> Result<V::Value, Error> {
        *self.0 = variants;
        Err(no_value())
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        // A newtype has the encoding of its content, so look for an enum inside it.
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(no_value())
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct seq
        tuple tuple_struct map struct identifier ignored_any
    }
}

fn no_value() -> Error {
    Error::custom("there is no value")
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::machine::{Codec, Json, MessagePack};

    #[derive(Debug, Serialize, Deserialize)]
    enum Command {
        Set {
            flag: String,
        },
        Delete(String),
        #[serde(rename = "Clear everything, in every room of the house")]
        Reset,
        Swap(u8, u8),
    }

    #[derive(Serialize, Deserialize)]
    struct Wrapped(Command);

    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Add(u64),
    }

    const NAMES: [&str; 4] = ["Clear everything, in every room of the house", "Delete", "Set", "Swap"];

    #[test]
    fn a_type_names_its_variants_if_it_is_a_plain_enum() {
        let variants = NAMES.map(str::to_owned).to_vec();
        assert_eq!(ReadableCommands::of::<Command>(3), ReadableCommands { version: 3, variants, codecs: Vec::new() });
        assert_eq!(ReadableCommands::of::<Wrapped>(3).variants, NAMES);
        let unknown = ReadableCommands { version: 1, ..ReadableCommands::default() };
        assert_eq!(ReadableCommands::of::<Untagged>(1), unknown);
        assert_eq!(ReadableCommands::of::<u64>(1), unknown);
        assert_eq!(ReadableCommands::of::<Option<Command>>(1), unknown);
    }

    #[test]
    fn an_encoded_command_shows_its_variant() {
        let flag = || "dark".to_owned();
        let commands = [Command::Reset, Command::Delete(flag()), Command::Set { flag: flag() }, Command::Swap(1, 2)];
        for (command, name) in commands.iter().zip(NAMES) {
            for codec in [&MessagePack as &dyn Codec<Command>, &Json] {
                assert_eq!(variant_of(codec.id(), &codec.encode(command).unwrap()), Some(name), "{command:?}");
            }
        }
        for bytes in [&b""[..], b"\x81", b"\xa5ab", b"\xd9", b"\xd9\x05ab", b"\xa1\xff", b"\x07"] {
            assert_eq!(variant_of(CODEC_MESSAGE_PACK, bytes), None, "{bytes:?}");
        }
        assert_eq!(variant_of(CODEC_JSON, b"7"), None);
        assert_eq!(variant_of(128, b"\xa1a"), None, "a codec of the user");
    }

    #[test]
    fn a_build_reads_its_variants_up_to_its_version() {
        let readable = ReadableCommands::of::<Command>(2);
        assert!(readable.reads(1, 2, Some("Set")) && readable.reads(1, 1, None));
        assert!(!readable.reads(1, 3, Some("Set")) && !readable.reads(1, 1, Some("Toggle")));
        assert!(ReadableCommands::of::<u64>(1).reads(1, 1, Some("Toggle")), "its names are unknown");
        assert!(
            !readable.reads(200, 1, None) && ReadableCommands { codecs: vec![200], ..readable }.reads(200, 1, None)
        );
    }
}
