//! The JSON encoding of messages for the gateway, which is etcd's HTTP API for clients without gRPC.
//!
//! It follows protobuf's JSON mapping: 64-bit numbers are strings, bytes are base64, and default values are left out.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use serde_json::Value;

/// A message or field that has a JSON encoding. `names` has the names of the variants if the value is an enum, and is
/// empty otherwise.
pub trait Json: Default + PartialEq {
    fn write(&self, names: &[&str], out: &mut String);

    fn read(value: &Value, names: &[&str]) -> Result<Self, String>;
}

/// Appends `"name":value` to the object that is open in `out`, unless the value is the default.
pub(super) fn write_field<T: Json>(name: &str, value: &T, names: &[&str], out: &mut String) {
    if *value != T::default() {
        // Each field but the first needs a comma before it.
        out.extend([if out.ends_with('{') { "\"" } else { ",\"" }, name, "\":"]);
        value.write(names, out);
    }
}

/// The fields of a JSON object. A field that is `null` counts as missing.
pub(super) fn fields(value: &Value) -> Result<impl Iterator<Item = (&String, &Value)>, String> {
    Ok(expect(value.as_object(), "an object", value)?.iter().filter(|(_, value)| !value.is_null()))
}

/// Compares field names without case and underscores, because clients write `range_end` or `rangeEnd`.
pub(super) fn is_same_name(given: &str, name: &str) -> bool {
    let letters = |text| str::bytes(text).filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase());
    letters(given).eq(letters(name))
}

/// Turns a failed conversion of `value` into an error that says which type was `wanted`.
fn expect<T>(read: Option<T>, wanted: &str, value: &Value) -> Result<T, String> {
    read.ok_or_else(|| format!("give {wanted}, not {:.60}", value.to_string()))
}

/// A 64-bit integer is written as a string, and read from a string or a number.
macro_rules! json_for_64_bit_integer {
    ($type:ty, $as_number:ident) => {
        impl Json for $type {
            fn write(&self, _: &[&str], out: &mut String) {
                out.extend(["\"", &self.to_string(), "\""]);
            }

            fn read(value: &Value, _: &[&str]) -> Result<Self, String> {
                expect(value.$as_number().or_else(|| value.as_str()?.parse().ok()), "an integer of 64 bits", value)
            }
        }
    };
}

json_for_64_bit_integer!(i64, as_i64);
json_for_64_bit_integer!(u64, as_u64);

/// Only enum fields have this type. They are written by name, and read by name or by number.
impl Json for i32 {
    fn write(&self, names: &[&str], out: &mut String) {
        match names.get(*self as usize) {
            Some(name) => out.extend(["\"", name, "\""]),
            None => out.push_str(&self.to_string()),
        }
    }

    fn read(value: &Value, names: &[&str]) -> Result<Self, String> {
        let named = names.iter().position(|name| value == name).map(|at| at as i32);
        expect(named.or_else(|| value.as_i64()?.try_into().ok()), &names.join(" or "), value)
    }
}

impl Json for bool {
    fn write(&self, _: &[&str], out: &mut String) {
        out.push_str(&self.to_string());
    }

    fn read(value: &Value, _: &[&str]) -> Result<Self, String> {
        expect(value.as_bool(), "true or false", value)
    }
}

impl Json for String {
    fn write(&self, _: &[&str], out: &mut String) {
        out.push_str(&Value::from(self.as_str()).to_string());
    }

    fn read(value: &Value, _: &[&str]) -> Result<Self, String> {
        expect(value.as_str().map(str::to_owned), "a string", value)
    }
}

impl Json for Bytes {
    fn write(&self, _: &[&str], out: &mut String) {
        out.push('"');
        STANDARD.encode_string(self, out);
        out.push('"');
    }

    fn read(value: &Value, _: &[&str]) -> Result<Self, String> {
        // Line breaks are removed, because the program `base64` wraps long lines. Padding is required, so that most
        // plain words, which a user forgot to encode, are refused.
        let text = value.as_str().map(|text| text.replace(['\r', '\n'], "")).filter(|text| text.len() % 4 == 0);
        // Protobuf's JSON mapping allows both the standard and the URL-safe alphabet.
        let decode =
            |text: String| STANDARD.decode(&text).or_else(|_| URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')));
        expect(text.and_then(|text| decode(text).ok()).map(Bytes::from), "base64", value)
    }
}

impl<T: Json> Json for Vec<T> {
    fn write(&self, names: &[&str], out: &mut String) {
        out.push('[');
        for item in self {
            if !out.ends_with('[') {
                out.push(',');
            }
            item.write(names, out);
        }
        out.push(']');
    }

    fn read(value: &Value, names: &[&str]) -> Result<Self, String> {
        expect(value.as_array(), "a list", value)?.iter().map(|item| T::read(item, names)).collect()
    }
}

impl<T: Json> Json for Option<T> {
    fn write(&self, names: &[&str], out: &mut String) {
        self.iter().for_each(|value| value.write(names, out));
    }

    fn read(value: &Value, names: &[&str]) -> Result<Self, String> {
        T::read(value, names).map(Some)
    }
}

impl<T: Json> Json for Box<T> {
    fn write(&self, names: &[&str], out: &mut String) {
        T::write(self, names, out);
    }

    fn read(value: &Value, names: &[&str]) -> Result<Self, String> {
        T::read(value, names).map(Box::new)
    }
}
