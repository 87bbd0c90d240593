//! Targets for what arrives at a node with a key, before anything is opened. Nothing opens that was not sealed.

use bytes::{Bytes, BytesMut};
use slimcluster_seal::{Accepted, DatagramOpener, DatagramSealer, Dialling, Key, Keyring, Purpose, accept};

use crate::draw::Draw;

fn key() -> Key {
    Key::new(&[1; 32])
}

/// Returns the input itself, or `sealed` with the changes that the input describes.
fn forged(draw: &mut Draw<'_>, sealed: &[u8]) -> Vec<u8> {
    if draw.bool() {
        return draw.piece().to_vec();
    }
    let mut bytes = sealed.to_vec();
    for _ in 0..draw.below(8) {
        let at = usize::from(draw.u16()) % bytes.len().max(1);
        match draw.below(4) {
            0 => bytes.truncate(at),
            1 => bytes.extend_from_within(at.min(bytes.len())..),
            _ => bytes.get_mut(at).into_iter().for_each(|byte| *byte ^= draw.u8()),
        }
    }
    bytes
}

/// Opens a datagram that is forged, or changed on its way. Afterwards, the real one still opens.
pub fn datagram(bytes: &[u8]) {
    let ring: Keyring = key().into();
    let sealed = DatagramSealer::new(&ring, [2; 16]).seal(Bytes::from_static(b"a datagram"));
    let forged = forged(&mut Draw::new(bytes), &sealed);
    let mut opener = DatagramOpener::new(&ring);
    assert_eq!(opener.open(&forged).is_ok(), forged == sealed);
    assert_eq!(opener.open(&sealed).is_ok(), forged != sealed, "it opens once");
}

/// Judges the first bytes of a stream, and then some records. Only the beginning of what was sent can come out.
pub fn stream(bytes: &[u8]) {
    let mut draw = Draw::new(bytes);
    let ring: Keyring = key().into();
    let Ok((dialling, opening)) = Dialling::new(&key(), Purpose::Link, [3; 32]) else { panic!("no handshake") };
    let begins = forged(&mut draw, &opening);
    let is_accepted = matches!(accept(&ring, &begins, [4; 32]), Ok(Accepted::Sealed(..)));
    assert_eq!(is_accepted, begins.starts_with(&opening));

    let Ok(Accepted::Sealed(mut acceptor, answer, _)) = accept(&ring, &opening, [4; 32]) else { panic!("refused") };
    let Ok(mut dialler) = dialling.finish(&answer) else { panic!("no answer") };
    let sent = ["one", "and two"];
    let records = sent.map(|text| dialler.sealer.seal(text.as_bytes()).expect("a record"));
    let (mut sealed, mut plain) = (BytesMut::from(&forged(&mut draw, &records.concat())[..]), BytesMut::new());
    let is_whole = acceptor.opener.open(&mut sealed, &mut plain).is_ok();
    if is_whole {
        assert!(sent.concat().as_bytes().starts_with(&plain), "{plain:?}");
    }
}
