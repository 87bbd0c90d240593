//! TLS for the etcd server and for the import client.
//!
//! Users bring the certificates and keys that they made for etcd. Go, in which etcd is written, accepts more of them
//! than rustls does with its cryptography library ring. So this module has its own checks, which follow Go's.
//!
//! Reading order: `pem` (reads the files), `certificate` (checks one certificate), `curves` (the ECDSA that ring
//! lacks), `identity` (our own certificate and key), `trust` (verifies the peer's chain), `names` (name constraints),
//! `handshake` (the rustls configuration).

mod certificate;
mod curves;
mod handshake;
mod identity;
mod names;
mod pem;
mod trust;

pub use handshake::{client_config, explain, server_config};
