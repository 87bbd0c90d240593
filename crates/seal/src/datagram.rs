//! Encrypts (*seals*) and decrypts (*opens*) UDP datagrams with XChaCha20-Poly1305, and rejects replays.
//!
//! The nonce consists of a random id of the sending process and a counter. For each process, the receiver remembers
//! which of the last 128 counters it has seen, as in the anti-replay window of IPsec.

use std::collections::{BTreeMap, VecDeque};

use bytes::{BufMut, Bytes, BytesMut};
use chacha20poly1305::XChaCha20Poly1305;
use chacha20poly1305::aead::{AeadInOut, KeyInit};

use crate::mutants::mutant;
use crate::{KeyName, Keyring, Refused};

/// The first bytes of every datagram, sealed or not.
const MAGIC: [u8; 4] = *b"SLIM";
/// The next four bytes of the envelope: format version 1, kind 3 (sealed), 1 for "a key is used", and 0 in the place of
/// the codec.
const KIND: [u8; 4] = [1, 3, 1, 0];
/// The magic, [`KIND`], and the name (a short hash) of the key. The head is authenticated, but not encrypted.
const HEAD_BYTES: usize = 12;
const NONCE_BYTES: usize = 24;
const TAG_BYTES: usize = 16;
/// A sealed datagram is this much longer than the plain one.
pub const DATAGRAM_OVERHEAD: usize = HEAD_BYTES + NONCE_BYTES + TAG_BYTES;
/// A receiver remembers this many processes, about 2 MiB. If there are more, it forgets the one it met first.
const PROCESSES_MAX: usize = 16_384;

/// Seals the datagrams of one process.
pub struct DatagramSealer {
    key: Option<(KeyName, XChaCha20Poly1305)>,
    process: [u8; 16],
    sent: u64,
}

impl DatagramSealer {
    /// `process` must be random, because no two processes may use the same nonces.
    pub fn new(ring: &Keyring, process: [u8; 16]) -> Self {
        let key = ring.sealing().map(|key| (key.name(), XChaCha20Poly1305::new((&key.datagrams).into())));
        DatagramSealer { key, process, sent: 0 }
    }

    pub fn seal(&mut self, plain: Bytes) -> Bytes {
        let Some((name, cipher)) = &self.key else { return plain };
        let mut sealed = BytesMut::with_capacity(plain.len() + DATAGRAM_OVERHEAD);
        sealed.put(&MAGIC[..]);
        sealed.put(&KIND[..]);
        sealed.put(&name.0[..]);
        sealed.put(&self.process[..]);
        sealed.put_u64_le(self.sent);
        // Each datagram gets a new counter, and so a new nonce.
        self.sent += u64::from(!mutant!(NonceRepeated));
        sealed.put(plain);
        let (head, rest) = sealed.split_at_mut(HEAD_BYTES);
        let (nonce, body) = rest.split_at_mut(NONCE_BYTES);
        // This fails only for more than 256 GiB. Then nothing may leave unencrypted.
        let tag = nonce
            .as_ref()
            .try_into()
            .ok()
            .and_then(|nonce| cipher.encrypt_inout_detached(nonce, head, body.into()).ok());
        let Some(tag) = tag else { return Bytes::new() };
        sealed.put(&tag[..]);
        sealed.freeze()
    }
}

/// Opens the datagrams that a process receives.
pub struct DatagramOpener {
    keys: Vec<(KeyName, XChaCha20Poly1305)>,
    accepts_plaintext: bool,
    /// The replay window of each sending process.
    windows: BTreeMap<[u8; 16], ReplayWindow>,
    /// The processes in `windows`, in the order in which this one met them.
    first_seen_order: VecDeque<[u8; 16]>,
}

impl DatagramOpener {
    pub fn new(ring: &Keyring) -> Self {
        let keys = ring.keys().map(|key| (key.name(), XChaCha20Poly1305::new((&key.datagrams).into()))).collect();
        let accepts_plaintext = ring.accepts_plaintext();
        DatagramOpener { keys, accepts_plaintext, windows: BTreeMap::new(), first_seen_order: VecDeque::new() }
    }

    /// Returns the plain datagram, and the key with which it was sealed. `None` means that it was not sealed.
    pub fn open(&mut self, datagram: &[u8]) -> Result<(Bytes, Option<KeyName>), Refused> {
        let Some(Sealed { key, nonce, body, tag }) = parts(datagram) else {
            let plain = Bytes::copy_from_slice(datagram);
            return if self.accepts_plaintext || mutant!(PlaintextAccepted) {
                Ok((plain, None))
            } else if datagram.starts_with(&MAGIC) {
                Err(Refused::Plaintext)
            } else {
                // The datagram is of another protocol, such as QUIC. It must not be reported as a node without a key.
                Err(Refused::Forged)
            };
        };
        let (_, cipher) = self.keys.iter().find(|(known, _)| *known == key).ok_or(Refused::UnknownKey(key))?;
        let mut plain = BytesMut::from(body);
        let opened =
            cipher.decrypt_inout_detached(nonce.into(), &datagram[..HEAD_BYTES], plain.as_mut().into(), tag.into());
        if opened.is_err() && mutant!(TagNotChecked) {
            plain = BytesMut::from(body);
        } else {
            opened.map_err(|_| Refused::Forged)?;
        }
        // Check this only after the tag, so that a forged datagram cannot move the window.
        if self.is_repeated(nonce) && !mutant!(RepeatAccepted) {
            return Err(Refused::Repeated);
        }
        Ok((plain.freeze(), Some(key)))
    }

    fn is_repeated(&mut self, nonce: &[u8; NONCE_BYTES]) -> bool {
        let mut process = [0; 16];
        let mut number = [0; 8];
        process.copy_from_slice(&nonce[..16]);
        number.copy_from_slice(&nonce[16..]);
        let number = u64::from_le_bytes(number);
        if let Some(window) = self.windows.get_mut(&process) {
            return !window.admits(number);
        }
        if self.first_seen_order.len() >= PROCESSES_MAX
            && let Some(oldest) = self.first_seen_order.pop_front()
        {
            self.windows.remove(&oldest);
        }
        self.first_seen_order.push_back(process);
        // The first datagram of this process. Bit 0 marks its number as seen.
        self.windows.insert(process, ReplayWindow { highest: number, seen: 1 });
        false
    }
}

struct Sealed<'a> {
    key: KeyName,
    nonce: &'a [u8; NONCE_BYTES],
    body: &'a [u8],
    tag: &'a [u8; TAG_BYTES],
}

/// Returns `None` if the datagram is not sealed.
fn parts(datagram: &[u8]) -> Option<Sealed<'_>> {
    let rest = datagram.strip_prefix(&MAGIC)?.strip_prefix(&KIND)?;
    let (name, rest) = rest.split_first_chunk()?;
    let (nonce, rest) = rest.split_first_chunk()?;
    let (body, tag) = rest.split_last_chunk()?;
    Some(Sealed { key: KeyName(*name), nonce, body, tag })
}

/// The numbers of the latest datagrams of one process.
struct ReplayWindow {
    highest: u64,
    /// Bit n stands for the number `highest - n`.
    seen: u128,
}

impl ReplayWindow {
    /// Returns false if the number was seen before, or is too old to tell.
    fn admits(&mut self, number: u64) -> bool {
        if let Some(ahead) = number.checked_sub(self.highest).filter(|ahead| *ahead > 0) {
            // Move the window forward. A jump of 128 or more forgets all earlier numbers.
            let kept = u32::try_from(ahead).ok().and_then(|ahead| self.seen.checked_shl(ahead)).unwrap_or_default();
            self.highest = number;
            self.seen = kept | 1;
            return true;
        }
        let behind = u32::try_from(self.highest - number).unwrap_or(u32::MAX);
        // The bit is 0 for a number that is too old for the window.
        let bit = 1_u128.checked_shl(behind).unwrap_or_default();
        let is_new = bit != 0 && self.seen & bit == 0;
        self.seen |= bit;
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Key;

    fn ring(secret: u8) -> Keyring {
        Key::new(&[secret; 32]).into()
    }

    fn sealed(ring: &Keyring, text: &'static str) -> Bytes {
        DatagramSealer::new(ring, [7; 16]).seal(Bytes::from_static(text.as_bytes()))
    }

    #[test]
    fn the_format_is_pinned() {
        let datagram = sealed(&ring(1), "hello");
        let hex: String = hex::encode(&datagram);
        assert_eq!(
            hex,
            "534c494d01030100de812dac07070707070707070707070707070707\
             0000000000000000639ce348dfbe88ff19edc4db097b28b22b5ad19515"
        );
        assert_eq!(datagram.len(), "hello".len() + DATAGRAM_OVERHEAD);
    }

    #[test]
    fn only_the_unchanged_datagram_opens_and_only_once() {
        let datagram = sealed(&ring(1), "hello");
        let mut opener = DatagramOpener::new(&ring(1));
        for bit in 0..datagram.len() * 8 {
            let mut changed = datagram.to_vec();
            changed[bit / 8] ^= 1 << (bit % 8);
            opener.open(&changed).unwrap_err();
        }
        (0..datagram.len()).for_each(|length| assert!(opener.open(&datagram[..length]).is_err()));
        let name = Key::new(&[1; 32]).name();
        assert_eq!(opener.open(&datagram), Ok((Bytes::from_static(b"hello"), Some(name))));
        assert_eq!(opener.open(&datagram), Err(Refused::Repeated));
    }

    #[test]
    fn a_node_accepts_what_its_list_of_keys_says() {
        let both: Keyring = format!("none,{}", "01".repeat(32)).parse().unwrap();
        let plain = Bytes::from_static(b"SLIM, but not sealed");
        let open =
            |ring: &Keyring, datagram: &[u8]| DatagramOpener::new(ring).open(datagram).map(|(_, key)| key.is_some());
        assert_eq!(open(&both, &plain), Ok(false));
        assert_eq!(open(&both, &sealed(&ring(1), "hello")), Ok(true));
        assert_eq!(open(&ring(1), &plain), Err(Refused::Plaintext));
        assert_eq!(open(&ring(1), b"another protocol"), Err(Refused::Forged));
        assert_eq!(open(&ring(1), &sealed(&ring(2), "hello")), Err(Refused::UnknownKey(Key::new(&[2; 32]).name())));
        assert_eq!(
            open(&Keyring::plaintext(), &sealed(&ring(1), "hello")),
            Err(Refused::UnknownKey(Key::new(&[1; 32]).name()))
        );
        assert_eq!(DatagramSealer::new(&both, [7; 16]).seal(plain.clone()), plain);
    }

    #[test]
    fn a_window_admits_each_number_once_in_any_order() {
        let mut window = ReplayWindow { highest: 1_000, seen: 1 };
        let admitted = [1_000, 1_001, 873, 874, 874, 1_001, 900, 5_000, 4_999, 1_002, u64::MAX, 0, u64::MAX]
            .map(|number| window.admits(number));
        assert_eq!(admitted, [false, true, false, true, false, false, true, true, true, false, true, false, false]);
    }

    #[test]
    fn a_receiver_remembers_a_limited_number_of_processes() {
        let ring = ring(1);
        let mut opener = DatagramOpener::new(&ring);
        for process in 0..=PROCESSES_MAX as u128 {
            let datagram = DatagramSealer::new(&ring, process.to_le_bytes()).seal(Bytes::new());
            opener.open(&datagram).unwrap();
        }
        assert_eq!((opener.windows.len(), opener.first_seen_order.len()), (PROCESSES_MAX, PROCESSES_MAX));
    }
}
