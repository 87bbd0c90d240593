//! Parses backup keys. They have the same text form and the same short names as cluster keys, so `slimcluster key`
//! generates both.

use std::fmt;

use blake2::Blake2sMac256;
use blake2::digest::{KeyInit as _, Mac as _};
use slimcluster::settings;

/// A backup key. It holds only two values that are derived from the user's key: its fingerprint, and the secret for
/// encryption.
#[derive(Clone)]
pub(crate) struct Key {
    pub(super) name: KeyName,
    pub(super) secret: [u8; 32],
}

/// A short fingerprint that identifies a key in objects and messages. It is not secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeyName(pub [u8; 4]);

impl Key {
    /// Reads a list such as `NEW,OLD`. No error shows the text, because it may be a key with a typing error.
    pub fn list(text: &str) -> Result<Vec<Key>, String> {
        if text.contains('#') {
            return Err("it contains a comment; give only the key".to_owned());
        }
        let mut keys: Vec<Key> = Vec::new();
        for text in settings::list(text) {
            let key = Key::parse(text)?;
            if keys.iter().any(|known| known.name == key.name) {
                return Err(format!("key {} is listed twice", key.name));
            }
            keys.push(key);
        }
        if keys.is_empty() { Err("it is empty; `slimcluster key` prints a key".to_owned()) } else { Ok(keys) }
    }

    fn parse(text: &str) -> Result<Key, String> {
        if let Ok(key) = hex::FromHex::from_hex(text) {
            return Ok(Key::new(&key));
        }
        let problem = match (text.chars().count(), text.chars().take_while(char::is_ascii_hexdigit).count()) {
            _ if text.eq_ignore_ascii_case("none") => "backups are always encrypted, so remove `none`".to_owned(),
            (64, valid) => format!("a key has only hexadecimal digits, but character {} is not one", valid + 1),
            (length, _) => format!("a key has 64 hexadecimal digits, not {length} characters"),
        };
        Err(format!("{problem}; `slimcluster key` prints a key"))
    }

    pub(super) fn new(key: &[u8; 32]) -> Key {
        // A keyed hash for each purpose, so that the public name tells nothing about the secret.
        let derive = |purpose: &str| Blake2sMac256::new(key.into()).chain_update(purpose).finalize().into_bytes();
        let [a, b, c, d, ..]: [u8; 32] = derive("slimcluster name").into();
        Key { name: KeyName([a, b, c, d]), secret: derive("slimcluster backups").into() }
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.name)
    }
}

impl fmt::Display for KeyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", u32::from_be_bytes(self.0))
    }
}
