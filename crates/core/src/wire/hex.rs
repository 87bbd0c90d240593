//! Writes ids as hex text in JSON, because people may read them.

use serde::Deserializer;

pub use ::hex::serialize;

pub fn deserialize<'de, D: Deserializer<'de>, B: From<Vec<u8>>>(deserializer: D) -> Result<B, D::Error> {
    ::hex::deserialize::<D, Vec<u8>>(deserializer).map(B::from)
}
