//! Parses one X.509 certificate, and checks its dates, purpose, key and signature.
//!
//! The checks follow Go's `crypto/x509`, so that certificates that work with etcd also work here. Each error names the
//! certificate and the remedy. An *authority* is a certificate authority (CA).

use std::fmt::{self, Display};
use std::sync::Arc;

use slimcluster::BoxError;
use tokio_rustls::rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime, alg_id};
use tokio_rustls::rustls::{CertificateError, Error, OtherError};
use x509_cert::certificate::{CertificateInner, Raw, TbsCertificateInner, Version};
use x509_cert::der::asn1::{AnyRef, UintRef};
use x509_cert::der::oid::db::{DB, rfc5280};
use x509_cert::der::oid::{AssociatedOid, ObjectIdentifier};
use x509_cert::der::{self, Decode, Encode as _, EncodeValue, Reader as _, SliceReader};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage};

pub type Algorithm = &'static dyn SignatureVerificationAlgorithm;

#[derive(Debug)]
pub struct Certificate {
    pub der: CertificateDer<'static>,
    /// The encoded `SubjectPublicKeyInfo`.
    pub public_key: Vec<u8>,
    /// The profile `Raw` parses without the strict checks of RFC 5280.
    parsed: CertificateInner<Raw>,
    /// The part that the issuer has signed, as it was received.
    signed: Vec<u8>,
    /// The encoded algorithm identifier of the public key.
    key_algorithm: Vec<u8>,
    /// The encoded algorithm identifier of the issuer's signature.
    signature_algorithm_id: Vec<u8>,
    constraints: Option<BasicConstraints>,
    usage: Option<KeyUsage>,
    /// The extended key usage, if the certificate has that extension.
    purposes: Option<Vec<ObjectIdentifier>>,
}

/// The side of the connection that a certificate must be valid for.
#[derive(Clone, Copy)]
pub enum Purpose {
    Client,
    Server,
}

impl Certificate {
    pub fn parse(der: &CertificateDer<'_>) -> Result<Self, Error> {
        Self::decode(der).map_err(|error| refusal(format!("a certificate is malformed ({error}); make it anew")))
    }

    fn decode(der: &CertificateDer<'_>) -> Result<Self, BoxError> {
        let parsed = CertificateInner::<Raw>::from_der(der)?;
        let body = parsed.tbs_certificate();
        if body.signature() != parsed.signature_algorithm() {
            return Err("it names two algorithms for its signature".into());
        }
        if body.version() != Version::V3 && body.extensions().is_some() {
            return Err("it has extensions, but not version 3".into());
        }
        // The signed part is the first element of the certificate's outer sequence. `get_extension` selects an
        // extension by the type of its result, and also returns whether it is critical.
        Ok(Certificate {
            der: der.clone().into_owned(),
            public_key: body.subject_public_key_info().to_der()?,
            signed: SliceReader::new(AnyRef::from_der(der)?.value())?.tlv_bytes()?.to_vec(),
            key_algorithm: encoded_value(&body.subject_public_key_info().algorithm)?,
            signature_algorithm_id: encoded_value(body.signature())?,
            constraints: body.get_extension()?.map(|(_, it)| it),
            usage: body.get_extension()?.map(|(_, it)| it),
            purposes: body.get_extension()?.map(|(_, ExtendedKeyUsage(it))| it),
            parsed,
        })
    }

    /// Checks the dates, the critical extensions and the extended key usage. These rules hold for each certificate of a
    /// chain, also for the trusted one.
    pub fn check_use(&self, purpose: Purpose, now: UnixTime) -> Result<(), Error> {
        let begin = self.body().validity().not_before;
        let end = self.body().validity().not_after;
        if now.as_secs() < begin.to_unix_duration().as_secs() {
            return Err(refusal(format!("{self} is valid only from {begin}; check the clocks")));
        }
        if now.as_secs() > end.to_unix_duration().as_secs() {
            return Err(refusal(format!("{self} has expired at {end}; renew it")));
        }
        if let Some(unknown) = self.extensions().find(|it| it.critical && !KNOWN_EXTENSIONS.contains(&it.extn_id)) {
            return Err(refusal(format!("{self} has the unknown critical extension {}; remove it", unknown.extn_id)));
        }
        let (id, name) = match purpose {
            Purpose::Client => (rfc5280::ID_KP_CLIENT_AUTH, "clientAuth"),
            Purpose::Server => (rfc5280::ID_KP_SERVER_AUTH, "serverAuth"),
        };
        if self.purposes.as_ref().is_some_and(|all| !all.contains(&id)) && !self.names_any_purpose() {
            return Err(refusal(format!("{self} has another purpose; add {name} to its extended key usage")));
        }
        Ok(())
    }

    /// Checks that this certificate may sign others. `is_trusted` means that it is in the CA file. `below` is the
    /// number of intermediate CAs between this one and the leaf certificate.
    pub fn check_authority(&self, is_trusted: bool, below: usize) -> Result<(), Error> {
        // Version 1 has no extension that could mark it as a CA, so it counts as one only if it is in the CA file.
        let is_authority = self.is_authority() || is_trusted && self.is_before_version_3();
        if !is_authority || self.usage.is_some_and(|usage| !usage.key_cert_sign()) {
            return Err(refusal(format!("{self} may not sign certificates; it needs CA:TRUE and keyCertSign")));
        }
        match self.constraints.as_ref().and_then(|it| it.path_len_constraint) {
            Some(most) if below > usize::from(most) => {
                Err(refusal(format!("{self} allows {most} authorities below it, not {below}; raise its pathlen")))
            }
            _ => Ok(()),
        }
    }

    pub fn check_signed_by(&self, issuer: &Certificate, algorithms: &[Algorithm]) -> Result<(), Error> {
        // Several algorithms can fit the kind of signature, such as one for each curve. `has_signed` takes the one for
        // the issuer's key.
        let fitting = algorithms.iter().copied().filter(|it| *it.signature_alg_id() == *self.signature_algorithm_id);
        if fitting.clone().next().is_none() {
            let kind = name_of(self.body().signature().oid);
            return Err(refusal(format!("{self} is signed with {kind}; sign it with SHA-256, SHA-384 or SHA-512")));
        }
        if issuer.has_signed(fitting, &self.signed, self.parsed.signature().as_bytes().unwrap_or_default())? {
            return Ok(());
        }
        Err(refusal(format!("{self} is signed by another key than that of {issuer}; give the CA that has signed it")))
    }

    /// Whether `signature` is this certificate's signature of `message`. Fails if none of `algorithms` supports its
    /// key.
    pub fn has_signed(
        &self,
        mut algorithms: impl Iterator<Item = Algorithm>,
        message: &[u8],
        signature: &[u8],
    ) -> Result<bool, Error> {
        // `algorithms` all fit the kind of signature, so the kind of this key decides.
        let algorithm = algorithms.find(|it| *it.public_key_alg_id() == *self.key_algorithm);
        self.check_key_size()?;
        let algorithm = algorithm.ok_or_else(|| self.unusable_key())?;
        Ok(algorithm.verify_signature(self.key(), message, signature).is_ok())
    }

    /// Refuses an RSA key of a size that the crate ring does not support. ring would only report a wrong signature.
    pub fn check_key_size(&self) -> Result<(), Error> {
        if self.rsa_bits().is_none_or(|bits| (2_048..=8_192).contains(&bits)) {
            Ok(())
        } else {
            Err(self.unusable_key())
        }
    }

    fn unusable_key(&self) -> Error {
        let remedy = "use RSA with 2048 to 8192 bits, P-256, P-384, P-521 or Ed25519";
        refusal(format!("{self} has a key of {}; {remedy}", self.key_name()))
    }

    /// The kind of the public key, for error messages.
    pub fn key_name(&self) -> String {
        let kind = &self.body().subject_public_key_info().algorithm;
        // The parameters of an elliptic-curve key are usually the id of a named curve.
        match (self.rsa_bits(), kind.parameters.as_ref().map(|curve| curve.decode_as())) {
            (Some(bits), _) => format!("RSA with {bits} bits"),
            (None, Some(Ok(curve))) => name_of(curve),
            (None, Some(Err(_))) => format!("{} with explicit parameters", name_of(kind.oid)),
            (None, None) => name_of(kind.oid),
        }
    }

    /// Whether this certificate's issuer is the subject of `other`. The signature is not checked.
    pub fn names_as_issuer(&self, other: &Certificate) -> bool {
        self.body().issuer() == other.body().subject()
    }

    /// Whether the extended key usage has `anyExtendedKeyUsage`.
    pub fn names_any_purpose(&self) -> bool {
        self.purposes.as_ref().is_some_and(|all| all.contains(&rfc5280::ANY_EXTENDED_KEY_USAGE))
    }

    pub fn is_authority(&self) -> bool {
        self.constraints.as_ref().is_some_and(|it| it.ca)
    }

    /// Whether the X.509 version is below 3. `openssl x509 -req` made version 1 until OpenSSL 3.2.
    pub fn is_before_version_3(&self) -> bool {
        self.body().version() != Version::V3
    }

    pub fn has(&self, extension: ObjectIdentifier) -> bool {
        self.extensions().any(|it| it.extn_id == extension)
    }

    /// The extension, and whether it is critical.
    pub fn extension<'a, T: Decode<'a, Error = der::Error> + AssociatedOid>(
        &'a self,
    ) -> Result<Option<(bool, T)>, Error> {
        let malformed = |error| refusal(format!("{self} has a malformed extension ({error}); make it anew"));
        self.body().get_extension().map_err(malformed)
    }

    /// We check no certificate policies, so `trust.rs` refuses critical constraints on them. Those that are not
    /// critical are ignored, as in etcd 3.4 and in our release 0.1.2.
    pub fn has_critical_policy_constraints(&self) -> bool {
        self.extensions().any(|it| it.critical && it.extn_id == rfc5280::ID_CE_POLICY_CONSTRAINTS)
    }

    fn extensions(&self) -> impl Iterator<Item = &Extension> {
        self.body().extensions().into_iter().flatten()
    }

    /// The size of an RSA key, or `None` for another kind. It is rounded up to whole bytes, as ring does it.
    fn rsa_bits(&self) -> Option<usize> {
        let key = (*self.key_algorithm == *alg_id::RSA_ENCRYPTION).then(|| self.key())?;
        // An RSA key is a sequence of the modulus and the exponent. Its size is that of the modulus.
        Some(Vec::<UintRef<'_>>::from_der(key).ok()?.first()?.as_bytes().len() * 8)
    }

    fn key(&self) -> &[u8] {
        self.body().subject_public_key_info().subject_public_key.as_bytes().unwrap_or_default()
    }

    fn body(&self) -> &TbsCertificateInner<Raw> {
        self.parsed.tbs_certificate()
    }
}

/// Shows the subject. An untrusted peer chooses it, so it is shortened and escaped for the log.
impl Display for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut name = String::new();
        // Unlike `to_string`, this does not panic if formatting the subject fails.
        let _ = fmt::write(&mut name, format_args!("{}", self.body().subject()));
        write!(f, "the certificate {:?}", format!("{name:.100}"))
    }
}

/// A rustls error that rejects a certificate with our own text.
pub fn refusal(why: String) -> Error {
    CertificateError::Other(OtherError(Arc::from(BoxError::from(why)))).into()
}

/// rustls names an algorithm by its encoding without tag and length.
fn encoded_value(value: &impl EncodeValue) -> der::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    value.encode_value(&mut bytes).map(|()| bytes)
}

fn name_of(id: ObjectIdentifier) -> String {
    DB.by_oid(&id).map_or_else(|| id.to_string(), str::to_owned)
}

/// The extensions that may be marked critical. Policies are harmless: they have no effect without policy constraints,
/// and `trust.rs` refuses critical ones.
const KNOWN_EXTENSIONS: [ObjectIdentifier; 10] = [
    rfc5280::ID_CE_BASIC_CONSTRAINTS,
    rfc5280::ID_CE_CERTIFICATE_POLICIES,
    rfc5280::ID_CE_CRL_DISTRIBUTION_POINTS,
    rfc5280::ID_CE_EXT_KEY_USAGE,
    rfc5280::ID_CE_INHIBIT_ANY_POLICY,
    rfc5280::ID_CE_KEY_USAGE,
    rfc5280::ID_CE_NAME_CONSTRAINTS,
    rfc5280::ID_CE_POLICY_CONSTRAINTS,
    rfc5280::ID_CE_POLICY_MAPPINGS,
    rfc5280::ID_CE_SUBJECT_ALT_NAME,
];
