//! The chains of certificates that clients show to the port for etcd.

use tokio_rustls::rustls::crypto::WebPkiSupportedAlgorithms;
use tokio_rustls::rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, UnixTime, alg_id,
};

use crate::seeds::Seed;
use crate::tls::certificate::{Certificate, Purpose};
use crate::tls::trust::Trust;

/// A root, an authority with name constraints of four kinds, and a client within them. All are valid in 2030.
const SAMPLE: &[u8] = include_bytes!("chain.der");
static REAL: &[&dyn SignatureVerificationAlgorithm] = &[webpki::ring::ED25519];
const SECONDS_IN_2030: u64 = 1_900_000_000;

/// A real signature would reject nearly every mutated input.
#[derive(Debug)]
struct AnySignature;

/// The input is a trusted certificate, further ones, and that of the client.
pub fn chain(bytes: &[u8]) {
    let all = certificates(bytes);
    let [root, between @ .., own] = &all[..] else { return };
    let verdict = admits(root, between, own, &[&AnySignature]);
    // With more of them, the search may reach its limit.
    if let [a, b] = between {
        assert_eq!(admits(root, &[b.clone(), a.clone()], own, &[&AnySignature]), verdict, "the order counts");
    }
    let sample = certificates(SAMPLE);
    assert!(verdict || all != sample, "the sample is refused");
    let is_genuine = admits(&sample[0], between, own, REAL);
    let is_signed = sample[..2].contains(own) || *own == sample[2] && between.contains(&sample[1]);
    assert!(is_signed || !is_genuine, "a changed certificate is admitted");
}

pub fn seeds() -> Vec<Seed> {
    let [root, team, own] = &certificates(SAMPLE)[..] else { unreachable!("the sample has three") };
    Seed::numbered("etcd_chain", [SAMPLE.to_vec(), [&root[..], root, team, own].concat(), [&team[..], own].concat()])
}

fn admits(
    root: &CertificateDer<'_>,
    between: &[CertificateDer<'_>],
    own: &CertificateDer<'_>,
    all: &'static [&'static dyn SignatureVerificationAlgorithm],
) -> bool {
    let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(SECONDS_IN_2030));
    let trust = Trust::new(std::slice::from_ref(root), WebPkiSupportedAlgorithms { all, mapping: &[] });
    trust.is_ok_and(|it| Certificate::parse(own).and_then(|own| it.check(&own, between, Purpose::Client, now)).is_ok())
}

/// The third and fourth byte of a certificate are the length of its rest.
fn certificates(mut bytes: &[u8]) -> Vec<CertificateDer<'_>> {
    let next = || {
        let &[_, _, high, low] = bytes.first_chunk()?;
        bytes.split_off(..4 + usize::from(u16::from_be_bytes([high, low]))).map(CertificateDer::from)
    };
    std::iter::from_fn(next).collect()
}

impl SignatureVerificationAlgorithm for AnySignature {
    fn verify_signature(&self, _: &[u8], _: &[u8], _: &[u8]) -> Result<(), InvalidSignature> {
        Ok(())
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ED25519
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ED25519
    }
}
