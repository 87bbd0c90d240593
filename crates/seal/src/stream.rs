//! Encrypted connections: a Noise handshake with the cluster key as its pre-shared key, and then length-prefixed
//! encrypted records.
//!
//! The *dialler* is the node that connects, and the *acceptor* the other one. To *seal* is to encrypt and authenticate,
//! and to *open* is to verify and decrypt. The nonce of a record is its number, so records cannot be replayed or
//! reordered.

use std::sync::Arc;

use bytes::{Buf, BufMut, BytesMut};
use snow::params::{CipherChoice, DHChoice, HashChoice, NoiseParams};
use snow::resolvers::{CryptoResolver, DefaultResolver};
use snow::types::{Cipher, Dh, Hash, Random};
use snow::{Builder, HandshakeState, StatelessTransportState};

use crate::mutants::mutant;
use crate::{Key, KeyName, Keyring, Refused};

/// The first bytes of a sealed stream. A plain one never begins like this: it begins with the length of a frame, whose
/// fourth byte is 0.
const MAGIC: [u8; 4] = *b"SEAL";
const VERSION: u8 = 1;
/// The magic, the version, the purpose, and the name (a short hash) of the key.
const HEAD_BYTES: usize = 10;
/// An ephemeral public key of 32 bytes, and a tag.
const HANDSHAKE_BYTES: usize = 48;
/// The length of the dialler's first message.
pub const OPENING_BYTES: usize = HEAD_BYTES + HANDSHAKE_BYTES;
/// The length of the acceptor's answer.
pub const ANSWER_BYTES: usize = HANDSHAKE_BYTES;
const LENGTH_BYTES: usize = 2;
const TAG_BYTES: usize = 16;
/// The longest record, with its tag, is as long as its length can say.
const RECORD_BYTES_MAX: usize = u16::MAX as usize;

/// Both implementations of ChaCha20-Poly1305 give the same bytes, so the nodes of a cluster may differ.
#[cfg(feature = "ring")]
const CIPHERS: snow::resolvers::RingResolver = snow::resolvers::RingResolver;
#[cfg(not(feature = "ring"))]
const CIPHERS: DefaultResolver = DefaultResolver;

/// The kind of traffic on a stream. The handshake covers it, so nobody can turn one kind into the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The messages of Raft and of the other protocols between nodes.
    Link = 1,
    /// Forwarded requests.
    Http = 2,
}

impl Purpose {
    /// The purpose that a complete first message names. Only [`accept`] proves it.
    pub fn claimed_by(opening: &[u8]) -> Option<Purpose> {
        let head = opening.first_chunk::<OPENING_BYTES>()?;
        [Purpose::Link, Purpose::Http]
            .into_iter()
            .find(|purpose| head[..4] == MAGIC && head[4..6] == [VERSION, *purpose as u8])
    }
}

/// The handshake of the node that dials.
pub struct Dialling(HandshakeState, Purpose);

impl Dialling {
    /// Returns the message with which the stream begins. `ephemeral` must be random and new for each connection.
    pub fn new(key: &Key, purpose: Purpose, ephemeral: [u8; 32]) -> Result<(Self, [u8; OPENING_BYTES]), Refused> {
        let mut opening = [0; OPENING_BYTES];
        opening[..4].copy_from_slice(&MAGIC);
        opening[4..6].copy_from_slice(&[VERSION, purpose as u8]);
        opening[6..HEAD_BYTES].copy_from_slice(&key.name().0);
        let (head, handshake) = opening.split_at_mut(HEAD_BYTES);
        let mut state = builder(key, head, ephemeral).and_then(Builder::build_initiator).map_err(failed)?;
        // The handshake messages have no payload.
        state.write_message(&[], handshake).map_err(failed)?;
        Ok((Dialling(state, purpose), opening))
    }

    pub fn finish(mut self, answer: &[u8; ANSWER_BYTES]) -> Result<Session, Refused> {
        self.0.read_message(answer, &mut []).map_err(failed)?;
        Session::new(self.0, self.1)
    }
}

/// How an accepted stream begins.
pub enum Accepted {
    /// More bytes must arrive first.
    NotYet,
    /// The stream is not sealed, and this node accepts that.
    Plain,
    /// The dialler has the key. It must get this answer.
    ///
    /// This may still be a recording of an earlier handshake. The dialler proves itself with the first record.
    Sealed(Session, [u8; ANSWER_BYTES], KeyName),
}

/// Judges the first bytes of an accepted stream, at most [`OPENING_BYTES`]. `ephemeral` must be random and new for each
/// connection.
pub fn accept(ring: &Keyring, opening: &[u8], ephemeral: [u8; 32]) -> Result<Accepted, Refused> {
    // Compare only the bytes that have arrived, so that a plain stream is recognised at its first different byte.
    let compared = opening.len().min(MAGIC.len());
    if opening[..compared] != MAGIC[..compared] {
        return if ring.accepts_plaintext() || mutant!(PlaintextAccepted) {
            Ok(Accepted::Plain)
        } else {
            Err(Refused::Plaintext)
        };
    }
    let Some((opening, _)) = opening.split_first_chunk::<OPENING_BYTES>() else { return Ok(Accepted::NotYet) };
    let (head, handshake) = opening.split_at(HEAD_BYTES);
    let purpose = Purpose::claimed_by(opening).ok_or(Refused::Forged)?;
    let name = KeyName([head[6], head[7], head[8], head[9]]);
    let key = ring.find(name).ok_or(Refused::UnknownKey(name))?;
    let mut state = builder(key, head, ephemeral).and_then(Builder::build_responder).map_err(failed)?;
    state.read_message(handshake, &mut []).map_err(failed)?;
    let mut answer = [0; ANSWER_BYTES];
    state.write_message(&[], &mut answer).map_err(failed)?;
    Ok(Accepted::Sealed(Session::new(state, purpose)?, answer, name))
}

fn builder<'a>(key: &'a Key, head: &'a [u8], ephemeral: [u8; 32]) -> Result<Builder<'a>, snow::Error> {
    let suite: NoiseParams = "Noise_NNpsk0_25519_ChaChaPoly_BLAKE2s".parse()?;
    // The head is the prologue, so the handshake also authenticates the version, the purpose and the key's name.
    Builder::with_resolver(suite, Box::new(Resolver(ephemeral))).prologue(head)?.psk(0, &key.streams)
}

fn failed(_: snow::Error) -> Refused {
    Refused::Forged
}

/// Gives Noise the caller's random bytes for its ephemeral key. This crate draws no random numbers, so that the
/// simulator stays deterministic.
struct Resolver([u8; 32]);

struct Ephemeral(Option<[u8; 32]>);

impl CryptoResolver for Resolver {
    fn resolve_rng(&self) -> Option<Box<dyn Random>> {
        Some(Box::new(Ephemeral(Some(self.0))))
    }

    fn resolve_dh(&self, choice: &DHChoice) -> Option<Box<dyn Dh>> {
        DefaultResolver.resolve_dh(choice)
    }

    fn resolve_hash(&self, choice: &HashChoice) -> Option<Box<dyn Hash>> {
        DefaultResolver.resolve_hash(choice)
    }

    fn resolve_cipher(&self, choice: &CipherChoice) -> Option<Box<dyn Cipher>> {
        CIPHERS.resolve_cipher(choice)
    }
}

impl Random for Ephemeral {
    /// Fails when asked twice, because no secret may be used twice.
    fn try_fill_bytes(&mut self, to: &mut [u8]) -> Result<(), snow::Error> {
        let secret = self.0.take().filter(|secret| secret.len() == to.len()).ok_or(snow::Error::Rng)?;
        to.copy_from_slice(&secret);
        Ok(())
    }
}

/// The two directions of a stream after the handshake.
pub struct Session {
    pub purpose: Purpose,
    pub sealer: Sealer,
    pub opener: Opener,
}

impl Session {
    fn new(state: HandshakeState, purpose: Purpose) -> Result<Self, Refused> {
        let state = Arc::new(state.into_stateless_transport_mode().map_err(failed)?);
        let sealer = Sealer { state: Arc::clone(&state), records: 0 };
        Ok(Session { purpose, sealer, opener: Opener { state, records: 0 } })
    }
}

/// Seals the bytes that a node writes to a stream.
pub struct Sealer {
    state: Arc<StatelessTransportState>,
    records: u64,
}

impl Sealer {
    /// Returns `plain` as records, each of which can be opened as soon as it has arrived.
    pub fn seal(&mut self, plain: &[u8]) -> Result<BytesMut, Refused> {
        let room = RECORD_BYTES_MAX - TAG_BYTES;
        let records = plain.len().div_ceil(room);
        let mut sealed = BytesMut::with_capacity(plain.len() + records * (LENGTH_BYTES + TAG_BYTES));
        for part in plain.chunks(room) {
            let length = part.len() + TAG_BYTES;
            sealed.put_u16_le(length as u16);
            let at = sealed.len();
            sealed.resize(at + length, 0);
            self.state.write_message(self.records, part, &mut sealed[at..]).map_err(failed)?;
            self.records += 1;
        }
        Ok(sealed)
    }
}

/// Opens the bytes that a node reads from a stream.
pub struct Opener {
    state: Arc<StatelessTransportState>,
    records: u64,
}

impl Opener {
    /// Takes all complete records from `sealed` and adds their content to `plain`. After an error, the stream is over.
    pub fn open(&mut self, sealed: &mut BytesMut, plain: &mut BytesMut) -> Result<(), Refused> {
        if mutant!(UnprovenTrusted) && self.records == 0 && !self.opens(sealed) {
            plain.unsplit(sealed.split());
        }
        while let Some((length, rest)) = sealed.split_first_chunk() {
            let length = usize::from(u16::from_le_bytes(*length));
            let Some(record) = rest.get(..length) else { break };
            let at = plain.len();
            // With room for the tag, too, `ring` needs no further copy.
            plain.resize(at + length, 0);
            let opened = self.state.read_message(self.records, record, &mut plain[at..]);
            plain.truncate(at + opened.as_ref().unwrap_or(&0));
            opened.map_err(failed)?;
            self.records += 1;
            sealed.advance(LENGTH_BYTES + length);
        }
        Ok(())
    }

    /// Whether `sealed` begins with the next record. Only a mutant needs this.
    fn opens(&self, sealed: &[u8]) -> bool {
        let record =
            sealed.split_first_chunk().and_then(|(length, rest)| rest.get(..u16::from_le_bytes(*length).into()));
        record.is_some_and(|record| self.state.read_message(self.records, record, &mut vec![0; record.len()]).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use blake2::{Blake2s256, Digest as _};

    use super::*;

    fn hex(bytes: &[u8]) -> String {
        hex::encode(bytes)
    }

    fn key(secret: u8) -> Key {
        Key::new(&[secret; 32])
    }

    fn connected() -> (Session, Session) {
        let (dialling, opening) = Dialling::new(&key(1), Purpose::Link, [2; 32]).unwrap();
        let Ok(Accepted::Sealed(accepted, answer, name)) = accept(&key(1).into(), &opening, [3; 32]) else { panic!() };
        assert_eq!(name, key(1).name());
        (dialling.finish(&answer).unwrap(), accepted)
    }

    fn verdict(ring: &Keyring, opening: &[u8]) -> Result<&'static str, Refused> {
        accept(ring, opening, [3; 32]).map(|accepted| match accepted {
            Accepted::NotYet => "not yet",
            Accepted::Plain => "plain",
            Accepted::Sealed(..) => "sealed",
        })
    }

    #[test]
    fn the_format_is_pinned() {
        let (_, opening) = Dialling::new(&key(1), Purpose::Link, [2; 32]).unwrap();
        let (mut dialler, mut acceptor) = connected();
        assert_eq!(
            hex(&opening),
            "5345414c0101de812dacce8d3ad1ccb633ec7b70c17814a5c76ecd0296\
             85050d344745ba05870e587d593fbda5c9074a1a5c95e4394fae068433"
        );
        assert_eq!(hex(&dialler.sealer.seal(b"hello").unwrap()), "1500adc1726dd64b99af75aa20357571dea0ffee965926");
        assert_eq!(hex(&acceptor.sealer.seal(b"hello").unwrap()), "15002162994c2c4afc24636ff3e68cb5ea2fc44f0886f8");
    }

    /// The gate runs this test with both ciphers. Each takes other paths for long and for uneven lengths.
    #[test]
    fn records_of_all_lengths_are_pinned() {
        let (mut dialler, mut acceptor) = connected();
        let sent: Vec<u8> = (0..200_000_u32).map(|at| (at / 7) as u8).collect();
        let mut wire = Blake2s256::new();
        for length in (0..=1_100).chain([32 << 10, 65_519, 65_520, 200_000]) {
            let (mut sealed, mut plain) = (dialler.sealer.seal(&sent[..length]).unwrap(), BytesMut::new());
            wire.update(&sealed);
            acceptor.opener.open(&mut sealed, &mut plain).unwrap();
            assert!(plain == sent[..length], "{length}");
        }
        assert_eq!(hex(&wire.finalize()), "b0768410cb975d5a2626b3a849b109cc9cca8c02abee9c369752311fe6d1f70f");
    }

    #[test]
    fn a_record_without_room_for_its_tag_is_refused() {
        for length in 0..=TAG_BYTES as u8 {
            let mut sealed = BytesMut::from(&[&[length, 0][..], &[0; TAG_BYTES]].concat()[..]);
            let mut plain = BytesMut::new();
            assert_eq!(connected().1.opener.open(&mut sealed, &mut plain), Err(Refused::Forged), "{length}");
            assert!(plain.is_empty(), "{length}");
        }
    }

    #[test]
    fn a_handshake_ends_at_each_changed_byte_and_waits_for_missing_ones() {
        let (_, opening) = Dialling::new(&key(1), Purpose::Link, [2; 32]).unwrap();
        let ring = key(1).into();
        for length in 0..OPENING_BYTES {
            assert_eq!(verdict(&ring, &opening[..length]), Ok("not yet"), "{length}");
            let mut changed = opening;
            changed[length] ^= 1;
            let refused = verdict(&ring, &changed).unwrap_err();
            assert_eq!(refused == Refused::Plaintext, length < 4, "{length}");
            assert_eq!(matches!(refused, Refused::UnknownKey(_)), (6..10).contains(&length), "{length}");
        }
        let Ok(Accepted::Sealed(_, answer, _)) = accept(&ring, &opening, [3; 32]) else { panic!() };
        for at in 0..ANSWER_BYTES {
            let (dialling, _) = Dialling::new(&key(1), Purpose::Link, [2; 32]).unwrap();
            let mut changed = answer;
            changed[at] ^= 1;
            assert!(dialling.finish(&changed).is_err(), "{at}");
        }
    }

    #[test]
    fn plain_streams_need_the_consent_of_the_acceptor() {
        let plain = [27, 0, 0, 0, 1, 1];
        let both: Keyring = format!("{},none", "01".repeat(32)).parse().unwrap();
        assert_eq!(verdict(&both, &plain), Ok("plain"));
        assert_eq!(verdict(&Keyring::plaintext(), &plain[..1]), Ok("plain"));
        assert_eq!(verdict(&key(1).into(), &plain[..1]), Err(Refused::Plaintext));
        assert_eq!(verdict(&key(1).into(), b"GET / HTTP/1.1"), Err(Refused::Plaintext));
    }

    #[test]
    fn bytes_arrive_complete_and_in_order_however_they_are_cut() {
        let (mut dialler, mut acceptor) = connected();
        let sent: Vec<u8> = (0..200_000_u32).map(|at| (at / 7) as u8).collect();
        let (mut sealed, mut plain) = (BytesMut::new(), BytesMut::new());
        let wire = [&sent[..100_000], &[], &sent[100_000..]].map(|part| dialler.sealer.seal(part).unwrap()).concat();
        for piece in wire.chunks(997) {
            sealed.extend_from_slice(piece);
            acceptor.opener.open(&mut sealed, &mut plain).unwrap();
        }
        assert!(sealed.is_empty() && plain == sent);
    }

    #[test]
    fn a_stream_ends_at_the_first_record_that_was_changed_repeated_or_left_out() {
        let wire = |sealer: &mut Sealer| ["one", "two"].map(|text| sealer.seal(text.as_bytes()).unwrap());
        let open = |wire: &[u8]| {
            let (mut sealed, mut plain) = (BytesMut::from(wire), BytesMut::new());
            let result = connected().1.opener.open(&mut sealed, &mut plain);
            (result, plain)
        };
        let [one, two] = wire(&mut connected().0.sealer);
        assert_eq!(open(&[&one[..], &two].concat()), (Ok(()), BytesMut::from("onetwo")));
        assert_eq!(open(&[&one[..], &one].concat()).0, Err(Refused::Forged));
        assert_eq!(open(&two).0, Err(Refused::Forged));
        for at in 0..one.len() {
            let mut changed = one.to_vec();
            changed[at] ^= 0x10;
            changed.extend_from_slice(&two);
            let (result, plain) = open(&changed);
            // A longer record never ends here, so it waits for more bytes.
            assert!(result.is_err() || at < LENGTH_BYTES, "{at}");
            assert!(!plain.starts_with(b"one"), "{at}");
        }
        assert_eq!(open(&[0, 0]).0, Err(Refused::Forged));
    }

    #[test]
    fn a_recorded_opening_gives_its_sender_no_voice() {
        let (_, opening) = Dialling::new(&key(1), Purpose::Link, [2; 32]).unwrap();
        let recorded = connected().0.sealer.seal(b"hello").unwrap();
        let Ok(Accepted::Sealed(mut again, ..)) = accept(&key(1).into(), &opening, [4; 32]) else { panic!() };
        let (mut sealed, mut plain) = (recorded, BytesMut::new());
        assert_eq!(again.opener.open(&mut sealed, &mut plain), Err(Refused::Forged));
    }
}
