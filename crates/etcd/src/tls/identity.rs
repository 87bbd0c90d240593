//! Loads the certificate chain and the private key that this process presents in a handshake, and checks that they
//! belong together.

use std::path::Path;
use std::sync::Arc;

use slimcluster::StartError;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};

use super::certificate::Certificate;
use super::pem::{self, wrong_file};
use super::{curves, explain};

pub fn load(provider: &CryptoProvider, certificate: &Path, key: &Path) -> Result<Arc<SingleCertAndKey>, StartError> {
    let wrong_certificate = wrong_file("the certificate", certificate);
    let wrong_key = wrong_file("the private key", key);
    let chain = pem::certificates(certificate).map_err(wrong_certificate)?;
    // The chain is never empty. Its first certificate is our own, and the others are those of its issuers.
    let own = Certificate::parse(&chain[0]).map_err(|error| wrong_certificate(explain(&error)))?;
    let key = signing_key(provider, pem::key(key).map_err(wrong_key)?.secret_der()).ok_or_else(|| {
        let remedy = "give an intact key of RSA with 2048, 3072 or 4096 bits, P-256, P-384, P-521 or Ed25519";
        wrong_key(format!("the key cannot be used, and its certificate is for {}; {remedy}", own.key_name()))
    })?;
    if key.public_key().is_some_and(|public| *public != *own.public_key) {
        let file = certificate.display();
        return Err(wrong_key(format!("it does not belong to {own}; give the key of the first certificate in {file}")));
    }
    Ok(Arc::new(CertifiedKey::new(chain, key).into()))
}

/// Tries all encodings, regardless of the PEM label. Go ignores that label, so some tools write a wrong one.
/// `curves.rs` loads the keys that the provider does not support.
fn signing_key(provider: &CryptoProvider, der: &[u8]) -> Option<Arc<dyn SigningKey>> {
    let forms = [PrivateKeyDer::Pkcs8(der.into()), PrivateKeyDer::Pkcs1(der.into()), PrivateKeyDer::Sec1(der.into())];
    let usual = forms.iter().find_map(|form| provider.key_provider.load_private_key(form.clone_key()).ok());
    usual.or_else(|| curves::load_key(der))
}
