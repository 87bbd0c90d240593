//! Finds a chain from the certificate of the other side to a trusted one, by the rules of Go.
//!
//! webpki then judges the same chain, unless it refuses that kind on principle. It cannot be the only judge, because it
//! ignores the dates, the purposes and the path length of the trusted certificate.

use tokio_rustls::rustls::crypto::WebPkiSupportedAlgorithms;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::{CertificateError, DistinguishedName, Error};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use super::certificate::{Algorithm, Certificate, Purpose, refusal};
use super::{curves, names};

#[derive(Debug)]
pub struct Trust {
    trusted: Vec<Certificate>,
    /// A client chooses its certificate by these names.
    pub subjects: Vec<DistinguishedName>,
    /// The algorithms of the provider.
    pub usual: WebPkiSupportedAlgorithms,
}

impl Trust {
    /// Skips malformed certificates, because large bundles have some.
    pub fn new(trusted: &[CertificateDer<'_>], usual: WebPkiSupportedAlgorithms) -> Result<Self, String> {
        let trusted: Vec<_> = trusted.iter().flat_map(Certificate::parse).collect();
        if trusted.is_empty() {
            return Err("its certificates are malformed; give the certificate of an authority".to_owned());
        }
        let anchors = trusted.iter().flat_map(|it| anchor_from_trusted_cert(&it.der));
        Ok(Trust { subjects: anchors.map(|it| DistinguishedName::in_sequence(&it.subject)).collect(), trusted, usual })
    }

    /// `shown` has the further certificates that the other side has sent, in any order.
    pub fn check(
        &self,
        own: &Certificate,
        shown: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), Error> {
        own.check_use(purpose, now)?;
        own.check_key_size()?;
        if self.trusted.iter().any(|it| it.der == own.der) {
            return Ok(());
        }
        let shown = shown.iter().map(Certificate::parse).collect::<Result<Vec<_>, _>>()?;
        let algorithms = [self.usual.all, curves::ADDED.all].concat();
        let steps = STEPS_MAX;
        Search { trusted: &self.trusted, shown: &shown, algorithms, purpose, now, steps }.complete(&[own])
    }
}

struct Search<'a> {
    trusted: &'a [Certificate],
    shown: &'a [Certificate],
    algorithms: Vec<Algorithm>,
    purpose: Purpose,
    now: UnixTime,
    /// The work that the search may still do.
    steps: usize,
}

impl Search<'_> {
    /// Tries each issuer of the last certificate. During the change of an authority, two have the same name.
    fn complete(&mut self, chain: &[&Certificate]) -> Result<(), Error> {
        let last = chain[chain.len() - 1];
        let mut flaw = None;
        let mut mismatch = None;
        let candidates = self.trusted.iter().map(|it| (it, true)).chain(self.shown.iter().map(|it| (it, false)));
        for (issuer, is_trusted) in candidates {
            if !last.names_as_issuer(issuer) || chain.iter().any(|it| it.der == issuer.der) {
                continue;
            }
            let too_many = || refusal(format!("{} has too many possible issuers; give fewer", chain[0]));
            self.steps =
                self.steps.checked_sub(if is_trusted { 1 } else { STEPS_OF_A_STRANGER }).ok_or_else(too_many)?;
            match last.check_signed_by(issuer, &self.algorithms).map(|()| self.extend(chain, issuer, is_trusted)) {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => flaw = flaw.or(Some(error)),
                Err(error) => mismatch = Some(error),
            }
        }
        Err(flaw.or(mismatch).unwrap_or(CertificateError::UnknownIssuer.into()))
    }

    fn extend(&mut self, chain: &[&Certificate], issuer: &Certificate, is_trusted: bool) -> Result<(), Error> {
        issuer.check_use(self.purpose, self.now)?;
        issuer.check_authority(is_trusted, chain.len() - 1)?;
        if is_trusted { self.confirm(chain, issuer) } else { self.complete(&[chain, &[issuer]].concat()) }
    }

    fn confirm(&self, chain: &[&Certificate], root: &Certificate) -> Result<(), Error> {
        if let Some(bound) = chain.iter().find(|it| it.has_critical_policy_constraints()) {
            return Err(refusal(format!("{bound} has critical policy constraints; put it into the CA file")));
        }
        let own = chain[0];
        let between = &chain[1..];
        let mut is_usual = !(own.is_old() || own.is_authority() || chain.iter().any(|it| it.names_any_purpose()));
        for (below, authority) in (1..).zip(between.iter().chain([&root])) {
            is_usual &= names::check(authority, &chain[..below])?;
        }
        if !is_usual {
            return Ok(());
        }
        let usage = match self.purpose {
            Purpose::Client => KeyUsage::client_auth(),
            Purpose::Server => KeyUsage::server_auth(),
        };
        let between: Vec<_> = between.iter().map(|it| it.der.clone()).collect();
        let verdict = EndEntityCert::try_from(&own.der).and_then(|own| {
            let anchors = [anchor_from_trusted_cert(&root.der)?];
            own.verify_for_usage(&self.algorithms, &anchors, &between, self.now, usage, None, None).map(drop)
        });
        verdict.map_err(|error| refusal(format!("the chain of {own} has the flaw {error}; make it anew")))
    }
}

/// Go and webpki check at most this many signatures, too.
const STEPS_MAX: usize = 100;
/// Any client can show certificates whose signatures take milliseconds to check, so only eleven of those are tried.
const STEPS_OF_A_STRANGER: usize = 9;
