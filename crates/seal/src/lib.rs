//! Encrypts and authenticates everything that nodes send to each other, with one secret key for the whole cluster.
//!
//! **This is an inner crate, and its interface has no promises.** Any release may change any item. Depend on
//! `slimcluster` instead: the items that it re-exports from here are stable under its paths.
//!
//! To *seal* is to encrypt and authenticate, and to *open* is to verify and decrypt. A node with the key is a member. A
//! sender without it gets no answer. This crate is pure: it does no I/O, reads no clock and draws no random numbers.
//! The driver and the simulator call the same code. No other crate encrypts with the cluster key.
//!
//! ```text
//! datagram:  head 12 (magic, version, kind 3, 1, 0, name of the key) | nonce 24 | ciphertext | tag 16
//! stream:    dialler   head 10 (magic, version, purpose, name of the key) | handshake 48
//!            acceptor  handshake 48
//!            both      (length 2 | ciphertext | tag 16) ...
//! ```
//!
//! Numbers are little-endian. Each version of a format has exactly one cipher suite, so nothing is negotiated:
//!
//! * Datagrams use XChaCha20-Poly1305. The nonce names the process that sends, and counts its datagrams.
//! * Streams use `Noise_NNpsk0_25519_ChaChaPoly_BLAKE2s`. Each connection has keys of its own, so a stolen key opens no
//!   recorded stream.
//!
//! Reading order: `key`, `datagram`, `stream`, `heard`.
//!
//! The *dialler* is the node that opens a connection, and the *acceptor* the other one. The *name* of a key is a short
//! hash of it. In the code, `mutant!` marks a deliberate bug for mutation tests, and is off in normal builds.

mod datagram;
mod heard;
mod key;
mod mutants;
mod stream;

pub use datagram::{DATAGRAM_OVERHEAD, DatagramOpener, DatagramSealer};
pub use heard::Heard;
pub use key::{Key, KeyError, KeyName, Keyring, Scope};
pub use stream::{ANSWER_BYTES, Accepted, Dialling, OPENING_BYTES, Opener, Purpose, Sealer, Session, accept};

/// Why something from another sender was not opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Refused {
    /// The sender has a key that this node does not have.
    UnknownKey(KeyName),
    /// The sender has no key, and this node needs one.
    Plaintext,
    /// The sender knows only the name of the key, or bytes were changed on the way.
    Forged,
    /// The same datagram was opened before, or it is too old to tell.
    Repeated,
}

impl Refused {
    pub fn text(self) -> &'static str {
        match self {
            Refused::UnknownKey(_) => "sealed with an unknown key",
            Refused::Plaintext => "not sealed",
            Refused::Forged => "forged or damaged",
            Refused::Repeated => "repeated",
        }
    }
}
