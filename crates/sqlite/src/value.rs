//! The values of SQLite, and the Rust types that become parameters.

use std::fmt;

use rusqlite::types::ValueRef;
use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{SqlError, SqlErrorKind};

/// A value of SQLite. Serde sees the bare value. It also reads a `bool` as 0 or 1, and a list of bytes as a blob.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub enum Value {
    /// `NULL`.
    #[default]
    Null,
    /// `INTEGER`.
    Integer(i64),
    /// `REAL`.
    Real(f64),
    /// `TEXT`.
    Text(String),
    /// `BLOB`.
    Blob(Vec<u8>),
}

impl Value {
    pub(crate) fn read(value: ValueRef<'_>) -> Result<Self, SqlError> {
        let no_text = |_| SqlError::invalid("a text is not UTF-8: read it with CAST(.. AS BLOB)");
        Ok(match value {
            ValueRef::Null => Value::Null,
            ValueRef::Integer(number) => Value::Integer(number),
            ValueRef::Real(number) => Value::Real(number),
            ValueRef::Text(text) => Value::Text(str::from_utf8(text).map_err(no_text)?.to_owned()),
            ValueRef::Blob(bytes) => Value::Blob(bytes.to_vec()),
        })
    }

    pub(crate) fn borrowed(&self) -> ValueRef<'_> {
        match self {
            Value::Null => ValueRef::Null,
            Value::Integer(number) => ValueRef::Integer(*number),
            Value::Real(number) => ValueRef::Real(*number),
            Value::Text(text) => ValueRef::Text(text.as_bytes()),
            Value::Blob(bytes) => ValueRef::Blob(bytes),
        }
    }

    /// The size that counts for the limits of results. It is the same on every platform.
    pub(crate) fn size(&self) -> usize {
        // A fixed overhead for each value, plus the length of a text or a blob.
        16 + self.borrowed().as_bytes().map_or(0, <[u8]>::len)
    }
}

/// A Rust value that can be the parameter of a statement.
///
/// The features `chrono`, `jiff` and `time` add the dates and times of these crates. They are written like
/// `CURRENT_TIMESTAMP`, with a fraction if they have one: `2024-12-31 23:59:00.250`. An instant is written in UTC and
/// loses its offset, so that the texts sort by time.
///
/// sqlx writes timestamps with a `T` between date and time, where `Database` writes a space. The two formats do not
/// sort correctly together, so compare them through SQLite's `datetime()`. rusqlite cannot read a timestamp that
/// `Database` wrote as a `jiff::Timestamp` or `DateTime<FixedOffset>`, because the text has no UTC offset.
///
/// The feature `uuid` adds `Uuid` as a blob of 16 bytes. Pass `id.hyphenated()` for a column that has texts.
pub trait Param {
    /// The value for SQLite.
    ///
    /// # Errors
    /// SQLite has no such value.
    fn to_value(&self) -> Result<Value, SqlError>;
}

/// Implements [`Param`] for each listed type, by the expression that converts it.
macro_rules! impl_param {
    ($($type:ty: $value:ident => $converted:expr,)*) => {$(
        impl Param for $type {
            fn to_value(&self) -> Result<Value, SqlError> {
                let $value = self;
                Ok($converted)
            }
        }
    )*};
}

#[cfg(any(feature = "chrono", feature = "jiff", feature = "time", feature = "uuid"))]
pub(crate) use impl_param;

macro_rules! params_of_integers {
    ($($type:ty)*) => {
        impl_param! { $($type: number => Value::Integer(integer(*number)?),)* }
    };
}

params_of_integers!(i8 i16 i32 i64 isize u8 u16 u32 u64 usize);
impl_param! {
    Value: value => value.clone(),
    bool: flag => Value::Integer(i64::from(*flag)),
    f32: number => Value::Real(f64::from(*number)),
    f64: number => Value::Real(*number),
    str: text => Value::Text(text.to_owned()),
    String: text => Value::Text(text.clone()),
    [u8]: bytes => Value::Blob(bytes.to_vec()),
    Vec<u8>: bytes => Value::Blob(bytes.clone()),
    serde_json::Value: json => Value::Text(json.to_string()),
}

fn integer<N: TryInto<i64> + fmt::Display + Copy>(number: N) -> Result<i64, SqlError> {
    let too_large = format_args!("is larger than the largest INTEGER, {}: store it as text", i64::MAX);
    number.try_into().map_err(|_| SqlError::new(SqlErrorKind::Invalid, format!("{number} {too_large}")))
}

impl<const N: usize> Param for [u8; N] {
    fn to_value(&self) -> Result<Value, SqlError> {
        self[..].to_value()
    }
}

impl<T: Param> Param for Option<T> {
    fn to_value(&self) -> Result<Value, SqlError> {
        self.as_ref().map_or(Ok(Value::Null), T::to_value)
    }
}

impl<T: Param + ?Sized> Param for &T {
    fn to_value(&self) -> Result<Value, SqlError> {
        T::to_value(self)
    }
}

/// The parameters of a statement, in order: `()`, a tuple of up to 16 [`Param`]s, or an array, slice or `Vec` of one
/// type. A named parameter such as `:id` takes the place of its first use.
pub trait Params {
    /// The values for SQLite.
    ///
    /// # Errors
    /// SQLite has no such value.
    fn to_values(&self) -> Result<Vec<Value>, SqlError>;
}

impl<T: Param> Params for &[T] {
    fn to_values(&self) -> Result<Vec<Value>, SqlError> {
        self.iter().map(T::to_value).collect()
    }
}

impl<T: Param> Params for Vec<T> {
    fn to_values(&self) -> Result<Vec<Value>, SqlError> {
        self.as_slice().to_values()
    }
}

impl<T: Param, const N: usize> Params for [T; N] {
    fn to_values(&self) -> Result<Vec<Value>, SqlError> {
        self.as_slice().to_values()
    }
}

/// Implements [`Params`] for the tuple of these types, and recursively for all shorter ones.
macro_rules! params_of_tuples {
    ($($first:ident $($rest:ident)*)?) => {
        impl<$($first: Param, $($rest: Param),*)?> Params for ($($first, $($rest),*)?) {
            #[allow(non_snake_case, reason = "each name is a type and its value")]
            fn to_values(&self) -> Result<Vec<Value>, SqlError> {
                let ($($first, $($rest),*)?) = self;
                Ok(vec![$($first.to_value()?, $($rest.to_value()?),*)?])
            }
        }
        $(params_of_tuples!($($rest)*);)?
    };
}

params_of_tuples!(A B C D E F G H I J K L M N O P);

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Value::Null => serializer.serialize_unit(),
            Value::Integer(number) => serializer.serialize_i64(*number),
            Value::Real(number) => serializer.serialize_f64(*number),
            Value::Text(text) => serializer.serialize_str(text),
            Value::Blob(bytes) => serializer.serialize_bytes(bytes),
        }
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor)
    }
}

struct ValueVisitor;

macro_rules! visit_params {
    ($($method:ident($type:ty))*) => {$(
        fn $method<E: de::Error>(self, value: $type) -> Result<Value, E> {
            value.to_value().map_err(E::custom)
        }
    )*};
}

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("null, a number, a text, or a list of bytes")
    }

    visit_params! {
        visit_bool(bool) visit_i64(i64) visit_u64(u64) visit_f64(f64) visit_str(&str) visit_bytes(&[u8])
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Value, A::Error> {
        Vec::deserialize(de::value::SeqAccessDeserializer::new(items)).map(Value::Blob)
    }
}
