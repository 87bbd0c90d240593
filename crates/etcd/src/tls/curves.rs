//! Adds the ECDSA variants that Go supports and ring, the cryptography library behind rustls, does not: the curve
//! P-521, SHA-512 with the smaller curves, and private key files without the public key.
//!
//! The crates `p256`, `p384` and `p521` do the mathematics. This file adapts them to the traits of rustls.

use std::fmt;
use std::sync::Arc;

use p256::ecdsa::signature::Signer as _;
use p256::ecdsa::signature::hazmat::PrehashVerifier as _;
use p256::pkcs8::DecodePrivateKey as _;
use ring::digest::{self, SHA256, SHA384, SHA512};
use tokio_rustls::rustls::SignatureScheme::{ECDSA_NISTP256_SHA256, ECDSA_NISTP384_SHA384, ECDSA_NISTP521_SHA512};
use tokio_rustls::rustls::crypto::WebPkiSupportedAlgorithms;
use tokio_rustls::rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, alg_id,
};
use tokio_rustls::rustls::sign::{Signer, SigningKey, public_key_to_spki};
use tokio_rustls::rustls::{Error, SignatureAlgorithm, SignatureScheme};

/// The added algorithms, and the TLS signature schemes that use them. In TLS 1.2, a scheme fixes only the hash, so it
/// has several algorithms. In TLS 1.3, it also fixes the curve, and only its first algorithm applies.
pub static ADDED: WebPkiSupportedAlgorithms = WebPkiSupportedAlgorithms {
    all: &[&P521_SHA512, &P521_SHA384, &P521_SHA256, &P384_SHA512, &P256_SHA512],
    mapping: &[
        (ECDSA_NISTP521_SHA512, &[&P521_SHA512, &P384_SHA512, &P256_SHA512]),
        (ECDSA_NISTP384_SHA384, &[&P521_SHA384]),
        (ECDSA_NISTP256_SHA256, &[&P521_SHA256]),
    ],
};

/// Reads a private key of any of the three curves, as PKCS #8 or SEC 1.
pub fn load_key(der: &[u8]) -> Option<Arc<dyn SigningKey>> {
    Some(Arc::new([&P256, &P384, &P521].iter().find_map(|curve| (curve.load)(der))?))
}

/// The operations of one curve. The macro `curve!` fills them in from the crate for that curve.
#[derive(Debug)]
struct Curve {
    id: AlgorithmIdentifier,
    verify: fn(key: &[u8], hash: &[u8], signature: &[u8]) -> VerifyResult,
    load: fn(&[u8]) -> Option<PrivateKey>,
}

type VerifyResult = Result<(), p256::ecdsa::Error>;

macro_rules! curve {
    ($library:ident, $id:expr, $scheme:expr) => {
        Curve {
            id: $id,
            verify: |key, hash, signature| {
                let signature = $library::ecdsa::Signature::from_der(signature)?;
                $library::ecdsa::VerifyingKey::from_sec1_bytes(key)?.verify_prehash(hash, &signature)
            },
            load: |der| {
                let secret =
                    $library::SecretKey::from_pkcs8_der(der).or_else(|_| $library::SecretKey::from_sec1_der(der));
                let key = $library::ecdsa::SigningKey::from(secret.ok()?);
                // `false` selects the uncompressed form of the point, which certificates have.
                let public = public_key_to_spki(&$id, key.verifying_key().to_sec1_point(false));
                let sign = move |message: &[u8]| {
                    let signature: $library::ecdsa::Signature = key.try_sign(message).ok()?;
                    Some(signature.to_der().as_bytes().to_vec())
                };
                Some(PrivateKey { scheme: $scheme, public, sign: Arc::new(sign) })
            },
        }
    };
}

static P256: Curve = curve!(p256, alg_id::ECDSA_P256, ECDSA_NISTP256_SHA256);
static P384: Curve = curve!(p384, alg_id::ECDSA_P384, ECDSA_NISTP384_SHA384);
static P521: Curve = curve!(p521, alg_id::ECDSA_P521, ECDSA_NISTP521_SHA512);

/// A verification algorithm: one curve with one hash.
#[derive(Debug)]
struct Ecdsa {
    curve: &'static Curve,
    hash: &'static digest::Algorithm,
    id: AlgorithmIdentifier,
}

static P256_SHA512: Ecdsa = Ecdsa { curve: &P256, hash: &SHA512, id: alg_id::ECDSA_SHA512 };
static P384_SHA512: Ecdsa = Ecdsa { curve: &P384, hash: &SHA512, id: alg_id::ECDSA_SHA512 };
static P521_SHA256: Ecdsa = Ecdsa { curve: &P521, hash: &SHA256, id: alg_id::ECDSA_SHA256 };
static P521_SHA384: Ecdsa = Ecdsa { curve: &P521, hash: &SHA384, id: alg_id::ECDSA_SHA384 };
static P521_SHA512: Ecdsa = Ecdsa { curve: &P521, hash: &SHA512, id: alg_id::ECDSA_SHA512 };

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        (self.curve.verify)(key, digest::digest(self.hash, message).as_ref(), signature).or(Err(InvalidSignature))
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.curve.id
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.id
    }
}

/// A private key that signs handshakes.
#[derive(Clone)]
struct PrivateKey {
    scheme: SignatureScheme,
    public: SubjectPublicKeyInfoDer<'static>,
    sign: Arc<SignFn>,
}

type SignFn = dyn Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync;

impl SigningKey for PrivateKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        if offered.contains(&self.scheme) { Some(Box::new(self.clone())) } else { None }
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(self.public.clone())
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for PrivateKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        (self.sign)(message)
            .ok_or_else(|| Error::General("the private key cannot sign; issue a new key and certificate".to_owned()))
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key").field("scheme", &self.scheme).finish_non_exhaustive()
    }
}
