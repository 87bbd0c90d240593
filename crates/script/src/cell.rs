//! A value of SQL in the JSON between `slimcluster sql` and a node.

use std::fmt;

use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

/// A parameter, or a value in a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Cell {
    /// SQL's `NULL`.
    Null,
    /// An integer.
    Integer(i64),
    /// A text in UTF-8.
    Text(String),
    /// A float.
    Real {
        /// It travels as text, because parsers of JSON may round it, and JSON has no infinity.
        real: String,
    },
    /// A blob.
    Blob {
        /// Its bytes, in hexadecimal.
        hex: String,
    },
    /// A text that is no UTF-8.
    Bytes {
        /// Its bytes, in hexadecimal.
        text: String,
    },
}

#[derive(Deserialize)]
#[serde(field_identifier, rename_all = "lowercase")]
enum Field {
    Real,
    Hex,
    Text,
}

struct CellVisitor;

/// The derived code for an untagged enum would copy the value, try each variant, and format an error for each wrong
/// one.
impl<'de> Deserialize<'de> for Cell {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Cell, D::Error> {
        deserializer.deserialize_any(CellVisitor)
    }
}

impl<'de> Visitor<'de> for CellVisitor {
    type Value = Cell;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("null, an integer, a text, or an object with one of the fields real, hex and text")
    }

    fn visit_unit<E>(self) -> Result<Cell, E> {
        Ok(Cell::Null)
    }

    fn visit_i64<E>(self, number: i64) -> Result<Cell, E> {
        Ok(Cell::Integer(number))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Cell, E> {
        number.try_into().map(Cell::Integer).map_err(E::custom)
    }

    fn visit_str<E>(self, text: &str) -> Result<Cell, E> {
        Ok(Cell::Text(text.to_owned()))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Cell, A::Error> {
        match fields.next_entry()? {
            Some((Field::Real, real)) => Ok(Cell::Real { real }),
            Some((Field::Hex, hex)) => Ok(Cell::Blob { hex }),
            Some((Field::Text, text)) => Ok(Cell::Bytes { text }),
            None => Err(Error::invalid_length(0, &self)),
        }
    }
}
