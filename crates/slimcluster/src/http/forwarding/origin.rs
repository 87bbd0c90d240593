//! Carries the address of a client to the node that handles its forwarded request, in the header `slimcluster-client`.
//!
//! Any client can send any header, so the address is trusted only if it is signed with the cluster key. The signature
//! also covers the header `slimcluster-to` (the *addressee*), which names the leader and its term. So a recorded
//! signature is useless after the next election.

use std::net::{Ipv4Addr, SocketAddr};

use axum::extract::{ConnectInfo, Request};
use http::HeaderValue;
use slimcluster_seal::{Key, Keyring};
use subtle::ConstantTimeEq as _;

use crate::http::headers;

/// In the extensions of a forwarded request: the address of its client, if the signature is valid.
#[derive(Clone, Copy)]
pub(super) struct ClientAddress(Option<SocketAddr>);

/// The header value `ADDRESS SIGNATURE`. Returns `None` without a cluster key.
pub(super) fn signed_address(ring: &Keyring, client: SocketAddr, addressee: &HeaderValue) -> Option<HeaderValue> {
    let client = client.to_string();
    format!("{client} {:x}", sign(ring.sealing()?, &client, addressee)).try_into().ok()
}

impl ClientAddress {
    /// Reads and verifies the header. Each accepted key is tried, because the cluster key may be in rotation.
    pub fn of(request: &Request, ring: Option<&Keyring>, addressee: &HeaderValue) -> ClientAddress {
        let proven = || {
            let (client, signature) = request.headers().get(&headers::CLIENT)?.to_str().ok()?.split_once(' ')?;
            let signature = u128::from_str_radix(signature, 16).ok()?;
            let has_signed =
                |key: &&Key| sign(key, client, addressee).to_le_bytes().ct_eq(&signature.to_le_bytes()).into();
            ring?.keys().find(has_signed).and(client.parse().ok())
        };
        ClientAddress(proven())
    }

    /// Gives the handler the address as `ConnectInfo`. An unknown client becomes `0.0.0.0:0`, and not the address of
    /// the forwarding node, which would pass a check for private networks.
    pub fn set_connect_info(self, request: &mut Request) {
        request.extensions_mut().insert(ConnectInfo(self.0.unwrap_or((Ipv4Addr::UNSPECIFIED, 0).into())));
    }
}

fn sign(key: &Key, client: &str, addressee: &HeaderValue) -> u128 {
    key.sign(&[client.as_bytes(), b" ", addressee.as_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_holds_only_for_its_key_its_address_and_its_addressee() {
        let [ring, other] = [1, 2].map(|byte| Keyring::from(Key::new(&[byte; 32])));
        let [term, later] = ["c/n/7", "c/n/8"].map(HeaderValue::from_static);
        let client = "203.0.113.9:5".parse().unwrap();
        let signed = signed_address(&ring, client, &term).unwrap().to_str().unwrap().to_owned();
        let read = |text: &str, ring, addressee| {
            let request = Request::builder().header(&headers::CLIENT, text).body(Default::default()).unwrap();
            ClientAddress::of(&request, Some(ring), addressee).0
        };
        assert_eq!(read(&signed, &ring, &term), Some(client));
        let refused = [
            read(&signed, &other, &term),
            read(&signed, &ring, &later),
            read(&signed.replacen("203", "10", 1), &ring, &term),
        ];
        assert_eq!(refused, [None; 3]);
    }
}
