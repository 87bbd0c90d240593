//! A wrapper around a serde `Deserializer`. It records what a type does while it is decoded, and it can switch on
//! serde's human-readable mode.
//!
//! The wrapper passes every call on and tracks no path, so the compiler removes nearly all of it. Its
//! [`DecodeFindings`] say which of the slow checks in `codec.rs` a value needs: the search for an unknown field, or a
//! round trip. The mode is a value and not a type, so that a user's build compiles each `Deserialize` only once for
//! both kinds of MessagePack.

use std::cell::Cell;
use std::fmt;

use serde::de::value::SeqDeserializer;
use serde::de::{DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor};

/// The observations during one decoding. They are flags, because the `Deserialize` of a user could swallow an error.
pub(super) struct DecodeFindings {
    is_human_readable: bool,
    /// The type has skipped a value, as serde does with an unknown field.
    pub(super) has_skipped: Cell<bool>,
    /// The type has got a byte string without asking for one. Serde reads like that within `tag`, `untagged` and
    /// `flatten`, and may then take the bytes for text.
    pub(super) has_untyped_bytes: Cell<bool>,
    /// The type has asked for a value of any kind, as serde does within those attributes.
    pub(super) has_untyped_values: Cell<bool>,
}

impl DecodeFindings {
    #[inline]
    pub(super) fn new(is_human_readable: bool) -> Self {
        let (has_skipped, has_untyped_bytes, has_untyped_values) = Default::default();
        DecodeFindings { is_human_readable, has_skipped, has_untyped_bytes, has_untyped_values }
    }

    #[inline]
    pub(super) fn watch<'de, D: Deserializer<'de>>(&self, deserializer: D) -> impl Deserializer<'de, Error = D::Error> {
        Watched(deserializer, self)
    }
}

/// Any part of serde's decoding, with the findings that it adds to. It wraps the parts that it hands out, so that it
/// sees nested values, too.
struct Watched<'a, X>(X, &'a DecodeFindings);

/// `IS_UNTYPED`: the visitor has not said which type it expects.
struct WatchedVisitor<'a, X, const IS_UNTYPED: bool>(X, &'a DecodeFindings);

/// Forwards `deserialize_*` methods, and wraps their visitor.
macro_rules! pass_requests {
    ($($method:ident($($argument:ident: $type:ty),*))*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, $($argument: $type,)* visitor: V) -> Result<V::Value, Self::Error> {
            self.0.$method($($argument,)* WatchedVisitor::<_, false>(visitor, self.1))
        }
    )*};
}

/// Forwards `visit_*` methods unchanged.
macro_rules! pass_values {
    ($($method:ident($($value:ident: $type:ty)?))*) => {$(
        #[inline]
        fn $method<E: Error>(self, $($value: $type)?) -> Result<Self::Value, E> {
            self.0.$method($($value)?)
        }
    )*};
}

/// Forwards the `visit_*` methods for byte strings, and records those that the visitor had not asked for.
macro_rules! pass_bytes {
    ($($method:ident($type:ty))*) => {$(
        #[inline]
        fn $method<E: Error>(self, bytes: $type) -> Result<Self::Value, E> {
            if IS_UNTYPED {
                self.1.has_untyped_bytes.set(true);
                // JSON shows bytes as a list of numbers, which no `String` accepts.
                if self.1.is_human_readable {
                    return self.0.visit_seq(SeqDeserializer::new(bytes.iter().copied()));
                }
            }
            self.0.$method(bytes)
        }
    )*};
}

impl<'de, X: Deserializer<'de>> Deserializer<'de> for Watched<'_, X> {
    type Error = X::Error;

    #[inline]
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, X::Error> {
        self.1.has_untyped_values.set(true);
        self.0.deserialize_any(WatchedVisitor::<_, true>(visitor, self.1))
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, X::Error> {
        self.1.has_skipped.set(true);
        self.0.deserialize_ignored_any(visitor)
    }

    fn is_human_readable(&self) -> bool {
        self.1.is_human_readable
    }

    pass_requests! {
        deserialize_bool() deserialize_char() deserialize_f32() deserialize_f64()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_str() deserialize_string() deserialize_bytes() deserialize_byte_buf() deserialize_identifier()
        deserialize_option() deserialize_unit() deserialize_seq() deserialize_map()
        deserialize_tuple(length: usize)
        deserialize_unit_struct(name: &'static str)
        deserialize_newtype_struct(name: &'static str)
        deserialize_tuple_struct(name: &'static str, length: usize)
        deserialize_struct(name: &'static str, fields: &'static [&'static str])
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }
}

impl<'de, X: Visitor<'de>, const IS_UNTYPED: bool> Visitor<'de> for WatchedVisitor<'_, X, IS_UNTYPED> {
    type Value = X::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    pass_values! {
        visit_none() visit_unit() visit_bool(value: bool) visit_char(value: char)
        visit_i8(value: i8) visit_i16(value: i16) visit_i32(value: i32) visit_i64(value: i64) visit_i128(value: i128)
        visit_u8(value: u8) visit_u16(value: u16) visit_u32(value: u32) visit_u64(value: u64) visit_u128(value: u128)
        visit_f32(value: f32) visit_f64(value: f64)
        visit_str(value: &str) visit_borrowed_str(value: &'de str) visit_string(value: String)
    }

    pass_bytes! { visit_bytes(&[u8]) visit_borrowed_bytes(&'de [u8]) visit_byte_buf(Vec<u8>) }

    #[inline]
    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<X::Value, D::Error> {
        self.0.visit_some(Watched(inner, self.1))
    }

    #[inline]
    fn visit_newtype_struct<D: Deserializer<'de>>(self, inner: D) -> Result<X::Value, D::Error> {
        self.0.visit_newtype_struct(Watched(inner, self.1))
    }

    #[inline]
    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<X::Value, A::Error> {
        self.0.visit_seq(Watched(items, self.1))
    }

    #[inline]
    fn visit_map<A: MapAccess<'de>>(self, items: A) -> Result<X::Value, A::Error> {
        self.0.visit_map(Watched(items, self.1))
    }

    #[inline]
    fn visit_enum<A: EnumAccess<'de>>(self, variant: A) -> Result<X::Value, A::Error> {
        self.0.visit_enum(Watched(variant, self.1))
    }
}

impl<'de, X: DeserializeSeed<'de>> DeserializeSeed<'de> for Watched<'_, X> {
    type Value = X::Value;

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<X::Value, D::Error> {
        self.0.deserialize(Watched(deserializer, self.1))
    }
}

impl<'de, X: SeqAccess<'de>> SeqAccess<'de> for Watched<'_, X> {
    type Error = X::Error;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, X::Error> {
        self.0.next_element_seed(Watched(seed, self.1))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, X: MapAccess<'de>> MapAccess<'de> for Watched<'_, X> {
    type Error = X::Error;

    #[inline]
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, X::Error> {
        self.0.next_key_seed(Watched(seed, self.1))
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, X::Error> {
        self.0.next_value_seed(Watched(seed, self.1))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'a, 'de, X: EnumAccess<'de>> EnumAccess<'de> for Watched<'a, X> {
    type Error = X::Error;
    type Variant = Watched<'a, X::Variant>;

    #[inline]
    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), X::Error> {
        // The name of a variant has no nested values, so only its content is watched.
        let (name, content) = self.0.variant_seed(seed)?;
        Ok((name, Watched(content, self.1)))
    }
}

impl<'de, X: VariantAccess<'de>> VariantAccess<'de> for Watched<'_, X> {
    type Error = X::Error;

    fn unit_variant(self) -> Result<(), X::Error> {
        self.0.unit_variant()
    }

    #[inline]
    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, X::Error> {
        self.0.newtype_variant_seed(Watched(seed, self.1))
    }

    pass_requests! {
        tuple_variant(length: usize)
        struct_variant(fields: &'static [&'static str])
    }
}
