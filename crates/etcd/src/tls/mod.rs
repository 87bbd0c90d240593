//! Certificates and keys as people make them for etcd, for the server and for the import. Go accepts more of them than
//! rustls does with ring.
//!
//! Reading order: `pem` (the files), `certificate` (one of them), `curves` (the ECDSA that ring lacks), `identity` (our
//! own key), `trust` (the chain of the other side), `names`, `handshake` (the connection to rustls).

mod certificate;
mod curves;
mod handshake;
mod identity;
mod names;
mod pem;
mod trust;

pub use handshake::{client_config, explain, server_config};
