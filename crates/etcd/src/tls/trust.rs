//! Verifies the peer's certificate: a depth-first search finds a chain from it to a certificate in the CA file, by the
//! rules of Go's `crypto/x509`.
//!
//! The crate webpki then verifies the same chain as a second check, unless it is of a kind that webpki always refuses
//! and Go accepts. webpki cannot be the only check, because it ignores the dates, the extended key usage and the path
//! length of the trusted certificate.

use tokio_rustls::rustls::crypto::WebPkiSupportedAlgorithms;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::{CertificateError, DistinguishedName, Error};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use super::certificate::{Algorithm, Certificate, Purpose, refusal};
use super::{curves, names};

/// The trust store: the certificates of a CA file.
#[derive(Debug)]
pub struct Trust {
    trusted: Vec<Certificate>,
    /// A client chooses its certificate by these names.
    pub subjects: Vec<DistinguishedName>,
    /// The signature algorithms of the rustls provider, without those that `curves.rs` adds.
    pub provider_algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    /// Skips malformed certificates, because large bundles have some.
    pub fn new(trusted: &[CertificateDer<'_>], provider_algorithms: WebPkiSupportedAlgorithms) -> Result<Self, String> {
        let trusted: Vec<_> = trusted.iter().flat_map(Certificate::parse).collect();
        if trusted.is_empty() {
            return Err("its certificates are malformed; give the certificate of an authority".to_owned());
        }
        let anchors = trusted.iter().flat_map(|it| anchor_from_trusted_cert(&it.der));
        Ok(Trust {
            subjects: anchors.map(|it| DistinguishedName::in_sequence(&it.subject)).collect(),
            trusted,
            provider_algorithms,
        })
    }

    /// Verifies the peer's `leaf` certificate. `intermediates` are the further certificates that it has sent, in any
    /// order.
    pub fn check(
        &self,
        leaf: &Certificate,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), Error> {
        leaf.check_use(purpose, now)?;
        leaf.check_key_size()?;
        // A certificate that is itself in the CA file needs no chain.
        if self.trusted.iter().any(|it| it.der == leaf.der) {
            return Ok(());
        }
        let intermediates = intermediates.iter().map(Certificate::parse).collect::<Result<Vec<_>, _>>()?;
        let algorithms = [self.provider_algorithms.all, curves::ADDED.all].concat();
        let steps = STEPS_MAX;
        ChainSearch { trusted: &self.trusted, intermediates: &intermediates, algorithms, purpose, now, steps }
            .complete(&[leaf])
    }
}

/// The state of one search for a chain. A chain begins with the leaf, and grows towards the CA.
struct ChainSearch<'a> {
    trusted: &'a [Certificate],
    intermediates: &'a [Certificate],
    algorithms: Vec<Algorithm>,
    purpose: Purpose,
    now: UnixTime,
    /// The work that the search may still do.
    steps: usize,
}

impl ChainSearch<'_> {
    /// Completes `chain`: tries each possible issuer of its last certificate. There can be several: while a CA is
    /// rotated, the old and the new one have the same name.
    fn complete(&mut self, chain: &[&Certificate]) -> Result<(), Error> {
        let last = chain[chain.len() - 1];
        // An error from an issuer whose signature is right tells more than a wrong signature, so it is preferred.
        let mut chain_error = None;
        let mut signature_error = None;
        // The flag says whether a certificate is from the CA file. Those come first, because they complete the chain.
        let candidates =
            self.trusted.iter().map(|it| (it, true)).chain(self.intermediates.iter().map(|it| (it, false)));
        for (issuer, is_trusted) in candidates {
            // Skip certificates with another name, and those that are in the chain already, which would make a loop.
            if !last.names_as_issuer(issuer) || chain.iter().any(|it| it.der == issuer.der) {
                continue;
            }
            let too_many = || {
                refusal(format!(
                    "{} has too many possible issuers; remove unused certificates from its chain and from the CA file",
                    chain[0]
                ))
            };
            self.steps =
                self.steps.checked_sub(if is_trusted { 1 } else { STEPS_PER_UNTRUSTED_ISSUER }).ok_or_else(too_many)?;
            // The outer result is that of the signature, and the inner one that of the rest of the chain.
            match last.check_signed_by(issuer, &self.algorithms).map(|()| self.extend(chain, issuer, is_trusted)) {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => chain_error = chain_error.or(Some(error)),
                Err(error) => signature_error = Some(error),
            }
        }
        Err(chain_error.or(signature_error).unwrap_or(CertificateError::UnknownIssuer.into()))
    }

    /// Adds an issuer whose signature is verified, and continues the search unless the issuer is trusted.
    fn extend(&mut self, chain: &[&Certificate], issuer: &Certificate, is_trusted: bool) -> Result<(), Error> {
        issuer.check_use(self.purpose, self.now)?;
        // The chain without its leaf has the intermediate CAs below this issuer, which its path length must allow.
        issuer.check_authority(is_trusted, chain.len() - 1)?;
        if is_trusted { self.confirm(chain, issuer) } else { self.complete(&[chain, &[issuer]].concat()) }
    }

    /// The last checks of a complete chain: policy constraints, name constraints, and the second check by webpki.
    fn confirm(&self, chain: &[&Certificate], root: &Certificate) -> Result<(), Error> {
        if let Some(constrained) = chain.iter().find(|it| it.has_critical_policy_constraints()) {
            return Err(refusal(format!("{constrained} has critical policy constraints; put it into the CA file")));
        }
        let leaf = chain[0];
        let between = &chain[1..];
        // webpki refuses these kinds, which Go accepts.
        let mut webpki_supports_chain =
            !(leaf.is_before_version_3() || leaf.is_authority() || chain.iter().any(|it| it.names_any_purpose()));
        for (below, authority) in (1..).zip(between.iter().chain([&root])) {
            // This fails if the name constraints are violated, and otherwise says whether webpki understands them.
            webpki_supports_chain &= names::check(authority, &chain[..below])?;
        }
        if !webpki_supports_chain {
            return Ok(());
        }
        let usage = match self.purpose {
            Purpose::Client => KeyUsage::client_auth(),
            Purpose::Server => KeyUsage::server_auth(),
        };
        let between: Vec<_> = between.iter().map(|it| it.der.clone()).collect();
        let verdict = EndEntityCert::try_from(&leaf.der).and_then(|leaf| {
            let anchors = [anchor_from_trusted_cert(&root.der)?];
            // The two `None`s are the revocation lists and a custom check of the path. We use neither.
            leaf.verify_for_usage(&self.algorithms, &anchors, &between, self.now, usage, None, None).map(drop)
        });
        verdict.map_err(|error| refusal(format!("the chain of {leaf} has the flaw {error}; make it anew")))
    }
}

/// The budget of a search. Go and webpki also check at most this many signatures.
const STEPS_MAX: usize = 100;
/// The cost of an issuer that the peer has sent, while a trusted one costs 1. Any client can send certificates whose
/// signatures take milliseconds to check, so only eleven of those are tried.
const STEPS_PER_UNTRUSTED_ISSUER: usize = 9;
