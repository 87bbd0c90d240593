//! The cluster key, from which a separate key for each purpose is derived, and the [`Keyring`]: the list of keys that a
//! node accepts during a key rotation. To *seal* is to encrypt and authenticate, and to *open* is to verify and
//! decrypt.

use std::fmt;
use std::str::FromStr;

use blake2::Blake2sMac256;
use blake2::digest::{KeyInit, Mac};

/// The secret that all nodes of a cluster share. Only keys that are derived from it are kept.
#[derive(Clone, PartialEq, Eq)]
pub struct Key {
    name: KeyName,
    pub(crate) datagrams: [u8; 32],
    pub(crate) streams: [u8; 32],
    /// The API token of each [`Scope`].
    tokens: [[u8; 32]; 3],
    /// The key of [`Key::sign`].
    claims: [u8; 32],
}

/// The rights of an API token. Each scope includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// Reads the status and the metrics.
    Monitor,
    /// Also reads data.
    Read,
    /// Also changes the data and the cluster.
    Admin,
}

impl Scope {
    pub const ALL: [Scope; 3] = [Scope::Monitor, Scope::Read, Scope::Admin];

    /// The value of `slimcluster token --scope`. The token is derived from it, so it must never change.
    pub fn name(self) -> &'static str {
        match self {
            Scope::Monitor => "monitor",
            Scope::Read => "read",
            Scope::Admin => "admin",
        }
    }
}

/// The name of a key, which is no secret: 8 hexadecimal digits of its hash.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyName(pub [u8; 4]);

/// A text that is no key. The message never shows the text, because it may be a key with a typing error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("it is empty; `slimcluster key` prints a key")]
    Empty,
    #[error(
        "a key has 64 hexadecimal digits, not {0} characters; `slimcluster key` prints one, and commas separate several"
    )]
    Length(usize),
    #[error("a key has only hexadecimal digits, but character {0} is not one; `slimcluster key` prints a key")]
    Digit(usize),
    #[error("key {0} is listed twice: remove one of the two")]
    Duplicate(KeyName),
    #[error("`none` is listed twice: remove one of the two")]
    DuplicateNone,
    #[error("`none` is allowed only beside a key, as in `none,KEY`, while encryption is being switched on or off")]
    OnlyNone,
}

impl Key {
    pub fn new(secret: &[u8; 32]) -> Self {
        let derive = |purpose: &str| -> [u8; 32] {
            let mut mac = Blake2sMac256::new(secret.into());
            mac.update(purpose.as_bytes());
            mac.finalize().into_bytes().into()
        };
        let [a, b, c, d, ..] = derive("slimcluster name");
        Key {
            name: KeyName([a, b, c, d]),
            datagrams: derive("slimcluster datagrams"),
            streams: derive("slimcluster streams"),
            tokens: Scope::ALL.map(|scope| derive(&format!("slimcluster {}", scope.name()))),
            claims: derive("slimcluster claims"),
        }
    }

    pub fn name(&self) -> KeyName {
        self.name
    }

    /// A message authentication code, which proves that a node with this key has made `statement`. For example, a node
    /// vouches for the client address of a request that it forwards.
    pub fn sign(&self, statement: &[u8]) -> u128 {
        let mac = Blake2sMac256::new((&self.claims).into()).chain_update(statement).finalize().into_bytes();
        // The code is the first 16 of the 32 bytes.
        u128::from_le_bytes(std::array::from_fn(|at| mac[at]))
    }

    /// An API token. It reveals neither the key nor the token of another scope.
    pub fn token(&self, scope: Scope) -> String {
        hex::encode(self.tokens[scope as usize])
    }
}

impl FromStr for Key {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        let text = text.trim();
        let length = text.chars().count();
        if length == 0 {
            return Err(KeyError::Empty);
        }
        if length != 64 {
            return Err(KeyError::Length(length));
        }
        // People count characters from 1.
        let wrong_digit = |_| KeyError::Digit(text.chars().take_while(char::is_ascii_hexdigit).count() + 1);
        let secret: [u8; 32] = hex::FromHex::from_hex(text).map_err(wrong_digit)?;
        Ok(Key::new(&secret))
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.name)
    }
}

impl fmt::Display for KeyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for KeyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The keys of a node, as a list such as `KEY`, `OLD,NEW` or `none,KEY`. The first one seals, and all of them open.
/// `none` stands for plaintext.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keyring {
    // Invariant: not empty, and no two entries are equal.
    keys: Vec<Option<Key>>,
}

impl Keyring {
    /// For a node without a key, which sends and accepts plaintext.
    pub fn plaintext() -> Self {
        Keyring { keys: vec![None] }
    }

    /// The key that seals, or `None` for plaintext.
    pub fn sealing(&self) -> Option<&Key> {
        self.keys.first().and_then(Option::as_ref)
    }

    /// The keys that open.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.keys.iter().flatten()
    }

    pub fn find(&self, name: KeyName) -> Option<&Key> {
        self.keys().find(|key| key.name == name)
    }

    /// The names of the keys that open. `None` stands for plaintext.
    pub fn accepted(&self) -> impl Iterator<Item = Option<KeyName>> {
        self.keys.iter().map(|key| key.as_ref().map(Key::name))
    }

    /// Whether this node believes senders that have no key.
    pub fn accepts_plaintext(&self) -> bool {
        self.keys.contains(&None)
    }
}

impl From<Key> for Keyring {
    fn from(key: Key) -> Self {
        Keyring { keys: vec![Some(key)] }
    }
}

impl FromStr for Keyring {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        let mut keys: Vec<Option<Key>> = Vec::new();
        for text in text.split(',') {
            let key = if text.trim() == "none" { None } else { Some(text.parse::<Key>()?) };
            if keys.iter().any(|known| known.as_ref().map(Key::name) == key.as_ref().map(Key::name)) {
                return Err(key.map_or(KeyError::DuplicateNone, |key| KeyError::Duplicate(key.name)));
            }
            keys.push(key);
        }
        if keys == [None] { Err(KeyError::OnlyNone) } else { Ok(Keyring { keys }) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "00112233445566778899aabbccddeeff00112233445566778899AABBCCDDEEFF";
    const TWO: &str = "1111111111111111111111111111111111111111111111111111111111111111";

    #[test]
    fn a_key_never_appears_in_a_text() {
        let ring: Keyring = format!(" {ONE}\n,none, {TWO} ").parse().unwrap();
        assert_eq!(format!("{ring:?}"), "Keyring { keys: [Some(Key(b58913ae)), None, Some(Key(bd31b71e))] }");
        assert_ne!(ring.sealing().unwrap().token(Scope::Admin), ONE.to_lowercase());
    }

    #[test]
    fn the_first_entry_seals_and_all_of_them_open() {
        let ring: Keyring = format!("none,{ONE}").parse().unwrap();
        let key: Key = ONE.parse().unwrap();
        assert!(ring.sealing().is_none() && ring.accepts_plaintext());
        assert_eq!(ring.find(key.name()), Some(&key));
        let ring: Keyring = format!("{TWO},{ONE}").parse().unwrap();
        assert!(ring.sealing() == Some(&TWO.parse().unwrap()) && !ring.accepts_plaintext());
    }

    #[test]
    fn a_text_that_is_no_key_is_refused_without_being_shown() {
        let refused = |text: &str| text.parse::<Keyring>().unwrap_err();
        assert_eq!(refused(""), KeyError::Empty);
        assert_eq!(refused(&format!("{ONE},")), KeyError::Empty);
        assert_eq!(refused(&ONE[1..]), KeyError::Length(63));
        assert_eq!(refused("correct horse battery staple"), KeyError::Length(28));
        assert_eq!(refused(&ONE.replace("33", "3x")), KeyError::Digit(8));
        assert_eq!(
            refused(&format!("{ONE},{}", ONE.to_lowercase())),
            KeyError::Duplicate(KeyName([0xb5, 0x89, 0x13, 0xae]))
        );
        assert_eq!(refused("none"), KeyError::OnlyNone);
        assert_eq!(refused(&format!("none,{ONE},none")), KeyError::DuplicateNone);
    }
}
