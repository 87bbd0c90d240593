//! The protocol of etcd v3 for [SlimCluster](slimcluster). Clients of etcd in any language work unchanged.
//!
//! ```no_run
//! # async fn example(cluster: slimcluster::Cluster) -> slimcluster::Result<()> {
//! slimcluster_etcd::serve(&cluster, "127.0.0.1:2379").await
//! # }
//! ```
//!
//! These keys are separate from those of [`Cluster::kv`](slimcluster::Cluster::kv).
//!
//! Where to read on:
//! * [`ServerBuilder`]: TLS, client certificates, a password, and the size of the store.
//! * [`attach_when_used`]: for the nodes that serve no client of etcd.
//! * [`import()`]: copies the keys of a running etcd.
//!
//! # Edge cases of the API
//!
//! The guide, `docs/use/etcd.md` in the repository, lists the supported calls and their main differences from etcd.
//!
//! Calls with etcd's "require leader" option fail after the node has had no leader for 2 s. Malformed JSON gets HTTP
//! status 400, with an error message that differs from etcd's. `/livez` and `/readyz` respond with the same JSON as
//! `/health`, unless the request has `?verbose` or names a single check.
//!
//! ## Range and Watch
//!
//! * In a sorted Range response, keys with equal sort values are ordered by name.
//! * If a watch starts at a revision that its node has not reached yet, it gets no progress notifications until the
//!   node catches up. Otherwise the client might later resume from a revision before the watch's start.
//! * A watch that starts exactly at the compacted revision receives that revision's delete events.
//!
//! ## Lock and Campaign
//!
//! Each caller is represented by a key in the queue for the lock or election.
//!
//! * A repeated call with the same lease keeps the first call's place in the queue, but writes the key again, which
//!   creates a new revision. If the client abandons the repeated call, the shared key is deleted, so a first call that
//!   is still waiting fails too.
//! * A waiting call fails immediately when its lease ends.
//! * A call with an unknown lease returns `NotFound`.
//!
//! ## The member list
//!
//! The list contains every voter, and those learners that serve the etcd API.
//!
//! * A loopback URL is shown only to clients on the same host.
//! * A running voter that does not serve the etcd API (it has no `--etcd` option) is listed without a URL.
//! * A dead voter whose URL the responding node does not know is listed with the unreachable address `0.0.0.0:1`, so
//!   that health checks of that voter fail.
//! * A restarted node that has not reached a majority yet may know an unreachable voter only by name, and then lists it
//!   with the id 0.
//!
//! ## Request headers
//!
//! * At the time given in `grpc-timeout`, the call or stream ends with `DeadlineExceeded` (HTTP 504 for JSON), but a
//!   write may still be applied. A malformed value returns `InvalidArgument`.
//! * `grpc-encoding` may be `gzip`; any other compression returns `Unimplemented`. Responses are not compressed.
//! * `:authority` must not be empty, but is otherwise ignored. So the invalid values that the Go clients 3.4 and 3.5.0
//!   send are accepted. If a proxy sends different `:authority` values on one connection, those values must be valid.
//!
//! # Certificates
//!
//! Below, the *CA file* is the file of trusted certificates, such as that of [`ServerBuilder::client_ca`].
//!
//! * The supported key types are P-256, P-384, P-521, Ed25519, and RSA with 2048 to 8192 bits.
//! * The supported signature hashes are SHA-256, SHA-384 and SHA-512, with any of the curves above and with RSA.
//! * A private key file may be PKCS #8, PKCS #1 or SEC 1, without a passphrase.
//! * A self-signed certificate is accepted if the certificate itself is in the CA file, with or without `CA:TRUE`.
//! * X.509 version 1 is accepted for client certificates and in the CA file. A server certificate needs a
//!   `subjectAltName`, which requires version 3.
//!
//! As in etcd, every certificate in a chain, including the one in the CA file, must be within its validity period and
//! permit client or server authentication, whichever the chain is used for. A version 3 CA certificate needs `CA:TRUE`.
//! Name constraints are enforced for host names, IP addresses, email addresses and URIs such as SPIFFE IDs.
//!
//! The node logs the cause of a failed TLS handshake, at most once every 10 s. TLS differs from etcd in these ways:
//!
//! * Certificate revocation lists are not supported, and the name in a client certificate does not select a user.
//! * RSA keys below 2048 bits, P-224, SHA-1 signatures and TLS versions before 1.2 are rejected.
//! * If the server or [`import()`] uses an RSA key as its own private key, that key must have 2048, 3072 or 4096 bits.
//! * Certificate policies are not evaluated. Outside the CA file, a certificate with a critical `policyConstraints`
//!   extension is always rejected. A critical `certificatePolicies` extension is rejected too, except in unusual
//!   chains, such as those whose leaf certificate has `CA:TRUE`.
//! * If client certificates are required, TLS session resumption is disabled. Each new connection therefore needs a
//!   valid certificate. An open connection continues even after its certificate expires.

#![warn(missing_docs)]

// The layers, from the top: `server` (the port) and `import` (the client that copies from another etcd), `tls`,
// `service` (the calls), `watch` (the logic of watches), `store` (the state machine), `proto` (the messages). This is a
// separate crate so that no other library compiles gRPC.
mod boxed;
mod import;
mod os;
mod proto;
mod server;
mod service;
mod store;
#[cfg(test)]
mod tests;
mod tls;
mod watch;

pub use import::{Endpoint, ImportError, Imported, import};
pub use server::{Server, ServerBuilder, serve};
pub use service::attach_when_used;
