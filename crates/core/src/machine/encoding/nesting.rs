//! Keeps a deeply nested state from overflowing the stack, which would abort the process.
//!
//! Serde recurses once for each level of a value. The MessagePack decoder refuses more than [`DEPTH_MAX`] levels, so
//! [`Limited`] refuses to encode them. A number of levels does not bound the stack, though: the size of a frame depends
//! on the user's types, and the decoder does not count wrappers such as `Not(Box<Rule>)`. So the encoding and the
//! checks also stop near the end of a stack whose size was declared. Restoring stored data has no such limit.
//!
//! The depth is counted per thread, and not in the wrappers. rmp-serde recognises a `Vec<u8>` by the sizes of its
//! iterator and its items, so a wrapper with a field would change the encoding.

use std::cell::Cell;

use serde::ser::{self, Error, Serialize, Serializer};

/// The most structs, maps, sequences and tuples around a value. This is the limit of rmp-serde's decoder.
const DEPTH_MAX: usize = 1_023;
/// This part of a stack stays free for the frames between two checks.
const RESERVE_DIVISOR: usize = 16;

pub(in crate::machine) const TOO_DEEP: &str = "it is nested more than 1,023 levels deep: keep its items in a `Vec` or a map, and let \
                                   them refer to each other by index or key";
pub(in crate::machine) const STACK_FULL: &str = "it is nested too deeply for the stack of its thread: keep its items in a `Vec` or a \
                                     map, or raise the stack size with RUST_MIN_STACK, in bytes";

thread_local! {
    static DEPTH: Cell<usize> = const { Cell::new(0) };
    static COMPACT_FORMS: Cell<u64> = const { Cell::new(0) };
    /// The lowest address and the size of the stack's reserve. It is empty in the simulator.
    static RESERVE: Cell<(usize, usize)> = const { Cell::new((0, 0)) };
}

/// Declares that the calling thread has just started with a stack of this size.
pub fn declare_stack(bytes: usize) {
    // Stacks grow downwards on all supported platforms.
    RESERVE.set((stack_address().saturating_sub(bytes), bytes / RESERVE_DIVISOR));
}

/// Also returns how many values have chosen their compact form, as an `IpAddr` does, while `write` encoded them through
/// [`Limited`]. Only such a value can come back as another variant than in JSON.
#[inline]
pub fn count_compact_forms<R>(write: impl FnOnce() -> R) -> (R, u64) {
    let before = COMPACT_FORMS.get();
    (write(), COMPACT_FORMS.get() - before)
}

/// An address outside the declared stack does not count, because a `Serialize` may switch to a stack of its own.
#[inline]
pub(in crate::machine) fn is_stack_full() -> bool {
    let (lowest, bytes) = RESERVE.get();
    stack_address().wrapping_sub(lowest) < bytes
}

#[inline]
fn stack_address() -> usize {
    let local = 0u8;
    (&raw const local).addr()
}

#[inline]
fn check_stack<E: Error>() -> Result<(), E> {
    if is_stack_full() { Err(E::custom(STACK_FULL)) } else { Ok(()) }
}

/// Counts one level for as long as it lives.
pub(in crate::machine) struct Level;

impl Level {
    #[inline]
    fn enter(depth_max: usize) -> Result<Level, &'static str> {
        let depth = DEPTH.get() + 1;
        if depth > depth_max {
            return Err(TOO_DEEP);
        }
        if is_stack_full() {
            return Err(STACK_FULL);
        }
        DEPTH.set(depth);
        Ok(Level)
    }
}

impl Drop for Level {
    #[inline]
    fn drop(&mut self) {
        DEPTH.set(DEPTH.get() - 1);
    }
}

/// Wraps a value or a serializer. The encoding stays the same, but fails where it is nested too deeply.
pub(in crate::machine) struct Limited<X>(pub(in crate::machine) X);

/// A container whose items are being written.
pub(in crate::machine) struct Container<X> {
    items: X,
    _level: Level,
}

impl<X: Serialize> Serialize for Limited<X> {
    #[inline]
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(Limited(serializer))
    }
}

type Name = &'static str;

macro_rules! pass_scalars {
    ($($method:ident($($argument:ident: $type:ty),*))*) => {$(
        #[inline]
        fn $method(self, $($argument: $type),*) -> Result<X::Ok, X::Error> {
            self.0.$method($($argument),*)
        }
    )*};
}

macro_rules! pass_wrappers {
    ($($method:ident($($argument:ident: $type:ty),*))*) => {$(
        #[inline]
        fn $method<T: Serialize + ?Sized>(self, $($argument: $type,)* value: &T) -> Result<X::Ok, X::Error> {
            check_stack()?;
            self.0.$method($($argument,)* &Limited(value))
        }
    )*};
}

macro_rules! open_containers {
    ($($method:ident($($argument:ident: $type:ty),*) -> $kind:ident)*) => {$(
        type $kind = Container<X::$kind>;

        #[inline]
        fn $method(self, $($argument: $type),*) -> Result<Self::$kind, X::Error> {
            let level = Level::enter(DEPTH_MAX).map_err(Error::custom)?;
            Ok(Container { items: self.0.$method($($argument),*)?, _level: level })
        }
    )*};
}

impl<X: Serializer> Serializer for Limited<X> {
    type Ok = X::Ok;
    type Error = X::Error;

    pass_scalars! {
        serialize_bool(value: bool) serialize_char(value: char) serialize_f32(value: f32) serialize_f64(value: f64)
        serialize_i8(value: i8) serialize_i16(value: i16) serialize_i32(value: i32) serialize_i64(value: i64)
        serialize_u8(value: u8) serialize_u16(value: u16) serialize_u32(value: u32) serialize_u64(value: u64)
        serialize_i128(value: i128) serialize_u128(value: u128) serialize_str(value: &str) serialize_bytes(value: &[u8])
        serialize_none() serialize_unit() serialize_unit_struct(name: Name)
        serialize_unit_variant(name: Name, index: u32, variant: Name)
    }

    pass_wrappers! {
        serialize_some()
        serialize_newtype_struct(name: Name)
        serialize_newtype_variant(name: Name, index: u32, variant: Name)
    }

    open_containers! {
        serialize_seq(length: Option<usize>) -> SerializeSeq
        serialize_map(length: Option<usize>) -> SerializeMap
        serialize_tuple(length: usize) -> SerializeTuple
        serialize_struct(name: Name, length: usize) -> SerializeStruct
        serialize_tuple_struct(name: Name, length: usize) -> SerializeTupleStruct
        serialize_tuple_variant(name: Name, index: u32, variant: Name, length: usize) -> SerializeTupleVariant
        serialize_struct_variant(name: Name, index: u32, variant: Name, length: usize) -> SerializeStructVariant
    }

    #[inline]
    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result<X::Ok, X::Error> {
        // The sequence may become a byte string, which is no level for the decoder.
        let _level = Level::enter(DEPTH_MAX + 1).map_err(Error::custom)?;
        let items = items.into_iter();
        crate::machine::checks::reproduction::on_sequence(std::any::type_name::<I>(), items.size_hint().0);
        self.0.collect_seq(items.map(Limited))
    }

    fn is_human_readable(&self) -> bool {
        let is_human_readable = self.0.is_human_readable();
        COMPACT_FORMS.set(COMPACT_FORMS.get() + u64::from(!is_human_readable));
        is_human_readable
    }
}

macro_rules! pass_items {
    ($($kind:ident: $($method:ident($($key:ident)?))*;)*) => {$(
        impl<X: ser::$kind> ser::$kind for Container<X> {
            type Ok = X::Ok;
            type Error = X::Error;

            $(
                #[inline]
                fn $method<T: Serialize + ?Sized>(&mut self, $($key: Name,)? value: &T) -> Result<(), X::Error> {
                    self.items.$method($($key,)? &Limited(value))
                }
            )*

            #[inline]
            fn end(self) -> Result<X::Ok, X::Error> {
                self.items.end()
            }
        }
    )*};
}

pass_items! {
    SerializeSeq: serialize_element();
    SerializeMap: serialize_key() serialize_value();
    SerializeTuple: serialize_element();
    SerializeStruct: serialize_field(key);
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeStructVariant: serialize_field(key);
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet, VecDeque};
    use std::net::IpAddr;

    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::machine::{ApplyContext, Machine as _, StateMachine, Typed, encode_message_pack};

    #[derive(Default, Serialize, Deserialize)]
    enum Deep {
        #[default]
        End,
        Bytes(Vec<u8>),
        Wrapper(Box<Deep>),
        List(Vec<Deep>),
        Pair(u8, Box<Deep>),
        Named {
            inner: Option<Box<Deep>>,
        },
        Flat {
            #[serde(flatten)]
            rest: BTreeMap<String, Deep>,
        },
    }

    impl StateMachine for Deep {
        type Command = ();
        type Reply = ();

        fn apply(&mut self, _: &ApplyContext, (): ()) {}
    }

    const WRAPPER: fn(Deep) -> Deep = |inner| Deep::Wrapper(inner.into());
    const FLAT: fn(Deep) -> Deep = |inner| Deep::Flat { rest: [(String::new(), inner)].into() };
    const LEVELS: [fn(Deep) -> Deep; 3] = [
        |inner| Deep::List(vec![inner]),
        |inner| Deep::Pair(0, inner.into()),
        |inner| Deep::Named { inner: Some(inner.into()) },
    ];

    /// The errors of the encoding and of the check, if the thread declares this much of its stack.
    fn errors(stack_kib: usize, depth: usize, level: fn(Deep) -> Deep) -> [String; 2] {
        let run = move || {
            declare_stack(stack_kib << 10);
            let state = (0..depth).fold(Deep::Bytes(vec![1]), |inner, _| level(inner));
            let checked = Typed::<Deep>::new().check_state(&encode_message_pack(&state).unwrap());
            let written = encode_message_pack(&Limited(&state));
            assert_eq!(DEPTH.get(), 0);
            [written.err().map(|error| error.0), checked.err().map(|error| error.to_string())]
        };
        let errors = std::thread::Builder::new().stack_size(64 << 20).spawn(run).unwrap().join().unwrap();
        errors.map(Option::unwrap_or_default)
    }

    #[test]
    fn each_depth_that_can_be_loaded_can_be_written() {
        for level in LEVELS {
            assert_eq!(errors(60_000, DEPTH_MAX, level), ["", ""]);
            assert!(errors(60_000, DEPTH_MAX + 1, level)[1].ends_with(TOO_DEEP));
            assert_eq!(errors(60_000, DEPTH_MAX + 2, level)[0], TOO_DEEP);
        }
        assert_eq!(errors(60_000, DEPTH_MAX + 1, FLAT)[0], TOO_DEEP);
        assert_eq!(errors(60_000, 5_000, WRAPPER), ["", ""]);
    }

    #[test]
    fn the_end_of_the_stack_is_an_error() {
        for error in errors(256, 20_000, WRAPPER) {
            assert!(error.ends_with(STACK_FULL), "{error:?}");
        }
    }

    #[test]
    fn the_limit_changes_no_byte() {
        let bytes = (vec![200u8; 9], [200u8; 9], VecDeque::from([200u8]), BTreeSet::from([200u8]), Vec::<u8>::new());
        let value = (bytes, LEVELS.map(|level| FLAT(level(Deep::End))), IpAddr::from([1; 4]), u128::MAX, 'é', ());
        assert_eq!(encode_message_pack(&Limited(&value)), encode_message_pack(&value));
    }
}
