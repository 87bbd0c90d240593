//! Encrypts one object with ChaCha20-Poly1305.
//!
//! ```text
//! ciphertext | tag 16 | salt 32 | key name 4 | version u32 | "slimbkup" | crc32c of the last three fields u32
//! ```
//!
//! The sizes are in bytes. `key name` identifies the backup key. `version` is 1 under `backups/` and `chunks/`, and 2
//! elsewhere.
//!
//! HKDF-SHA256 derives the key of an object from the backup key, the object's random salt and its path. So the nonce
//! may be zero, and no object can be swapped for another. The last four fields are the *label*. Its checksum
//! distinguishes a damaged object from one that has another backup key or a newer format version.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SecureRandom as _, SystemRandom};

use super::key::{Key, KeyName};
use crate::error::{BackupError, Result};

/// The newest format version of a backup target, which manifests and heartbeats state in their contents. Labels may
/// have a lower one; see [`version_of`].
pub(super) const VERSION_MAX: u32 = 3;
const MAGIC: &[u8; 8] = b"slimbkup";
const TAG_BYTES: usize = 16;
const SALT_BYTES: usize = 32;
const LABEL_BYTES: usize = 20;
/// An object is this much larger than its content.
pub(super) const OVERHEAD_BYTES: usize = TAG_BYTES + SALT_BYTES + LABEL_BYTES;

pub(super) fn encrypt(key: &Key, path: &str, mut bytes: Vec<u8>) -> Result<Vec<u8>> {
    let salt = random()?;
    bytes.reserve_exact(OVERHEAD_BYTES);
    derive(key, &salt, path)?
        .seal_in_place_append_tag(nonce(), Aad::empty(), &mut bytes)
        .map_err(BackupError::local)?;
    bytes.extend(salt);
    bytes.extend(label(key.name, version_of(path)));
    Ok(bytes)
}

/// Returns the content, and the name (short fingerprint) of the backup key that has decrypted it.
pub(super) fn decrypt(keys: &[Key], path: &str, mut bytes: Vec<u8>) -> Result<(Vec<u8>, KeyName)> {
    let damaged = || BackupError::damaged(path, "is cut off or damaged");
    let (rest, found) = bytes.split_last_chunk_mut::<LABEL_BYTES>().ok_or_else(damaged)?;
    let (sealed, salt) = rest.split_last_chunk_mut::<SALT_BYTES>().ok_or_else(damaged)?;
    let (words, _) = found.as_chunks::<4>();
    let name = KeyName(words[0]);
    let version = u32::from_le_bytes(words[1]);
    // Rebuilding the label checks both the magic and the checksum.
    if *found != *label(name, version) {
        return Err(damaged());
    }
    if version != version_of(path) {
        return Err(BackupError::Refused(format!("{path} has the format version {version}: use a newer build")));
    }
    let Some(key) = keys.iter().find(|key| key.name == name) else {
        let known: Vec<String> = keys.iter().map(|key| key.name.to_string()).collect();
        return Err(BackupError::Key(format!(
            "{path} needs the key {name}, not {}: correct SLIMCLUSTER_BACKUP_KEY, or list both as NEW,OLD",
            known.join(" or ")
        )));
    };
    let length = derive(key, salt, path)?.open_in_place(nonce(), Aad::empty(), sealed).map_err(|_| damaged())?.len();
    bytes.truncate(length);
    Ok((bytes, name))
}

/// The SHA-256 of `bytes`, in Base64.
pub(super) fn digest(bytes: &[u8]) -> String {
    STANDARD_NO_PAD.encode(ring::digest::digest(&ring::digest::SHA256, bytes))
}

pub(super) fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| BackupError::local("the system gives no random numbers"))?;
    Ok(bytes)
}

/// The version in the label of an object. It is the lowest possible one, because release 0.1.3 must still read the
/// backups, and release 0.1.4 all other encrypted objects: the shipped log, and the base backups from which it is
/// replayed.
fn version_of(path: &str) -> u32 {
    if path.starts_with("backups/") || path.starts_with("chunks/") { 1 } else { 2 }
}

fn derive(key: &Key, salt: &[u8; SALT_BYTES], path: &str) -> Result<LessSafeKey> {
    let secret = Salt::new(HKDF_SHA256, salt).extract(&key.secret);
    Ok(LessSafeKey::new(secret.expand(&[path.as_bytes()], &CHACHA20_POLY1305).map_err(BackupError::local)?.into()))
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

fn label(key: KeyName, version: u32) -> Vec<u8> {
    let mut label = [&key.0[..], &version.to_le_bytes(), MAGIC].concat();
    label.extend(crc32c::crc32c(&label).to_le_bytes());
    label
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_is_damage_and_differs_from_a_wrong_key_or_a_newer_version() {
        let keys = [1, 2].map(|byte| Key::new(&[byte; 32]));
        let sealed = encrypt(&keys[1], "a", b"secret".to_vec()).unwrap();
        assert!(!sealed.windows(6).any(|bytes| bytes == b"secret"));
        assert_eq!(decrypt(&keys, "a", sealed.clone()), Ok((b"secret".to_vec(), keys[1].name)));
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            for (path, bytes) in [("a", changed), ("a", sealed[..at].to_vec()), ("b", sealed.clone())] {
                assert!(matches!(decrypt(&keys, path, bytes), Err(BackupError::Damaged(_))), "{at}");
            }
        }
        assert!(matches!(decrypt(&keys[..1], "a", sealed.clone()), Err(BackupError::Key(_))));
        let newer = [sealed, label(keys[1].name, 3)].concat();
        assert!(matches!(decrypt(&keys, "a", newer), Err(BackupError::Refused(_))));
    }
}
