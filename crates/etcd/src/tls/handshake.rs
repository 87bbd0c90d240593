//! Builds the rustls configurations for the server and for the import client, and turns rustls errors into advice.
//!
//! Both use [`Trust`] as their certificate verifier, because the default verifier refuses certificates that etcd
//! accepts.

use std::path::Path;
use std::sync::Arc;

use slimcluster::{BoxError, StartError};
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{Resumption, verify_server_name};
use tokio_rustls::rustls::crypto::{CryptoProvider, ring, verify_tls13_signature_with_raw_key};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::NoServerSessionStorage;
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, InvalidMessage,
    PeerIncompatible, ServerConfig, SignatureScheme,
};
use x509_cert::der::oid::db::rfc5280::ID_CE_SUBJECT_ALT_NAME;

use super::certificate::{Certificate, Purpose, refusal};
use super::pem::{self, wrong_file};
use super::trust::Trust;
use super::{curves, identity};

pub fn server_config(certificate: &Path, key: &Path, client_ca: Option<&Path>) -> Result<ServerConfig, StartError> {
    let provider = provider();
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string()).map_err(wrong_file("the certificate", certificate))?;
    let builder = match client_ca {
        Some(file) => builder.with_client_cert_verifier(trust(&provider, "the client CA", file)?),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(identity::load(&provider, certificate, key)?);
    // gRPC needs HTTP/2. The JSON gateway and the health pages also work with HTTP/1.1.
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    if client_ca.is_some() {
        // rustls checks no certificate when it resumes a session, so an expired one would work forever.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    Ok(config)
}

pub fn client_config(ca: &Path, identity: Option<(&Path, &Path)>) -> Result<ClientConfig, BoxError> {
    let provider = provider();
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions()?;
    // rustls offers a custom verifier only through `dangerous`. `Trust` still verifies the chain and the host name.
    let builder = builder.dangerous().with_custom_certificate_verifier(trust(&provider, "the CA", ca)?);
    let mut config = match identity {
        Some((certificate, key)) => builder.with_client_cert_resolver(identity::load(&provider, certificate, key)?),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    // Each connection makes a full handshake, in which the certificates are checked.
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// The cause of a failed handshake, and the remedy. The server and the import client both use these texts. "It" is the
/// other side of the connection, which the caller names first: "TLS with the etcd client ADDRESS has failed: ..".
pub fn explain(error: &Error) -> String {
    use AlertDescription::{BadCertificate, CertificateExpired, CertificateUnknown, UnknownCA, UnsupportedCertificate};
    match error {
        // Our own checks return their text in this variant.
        Error::InvalidCertificate(CertificateError::Other(why)) => why.to_string(),
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            "its certificate is from an unknown authority; add that to the CA file, or let it send its whole chain"
                .into()
        }
        Error::NoCertificatesPresented => {
            "it has shown no certificate; give it one that the client CA has signed".into()
        }
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "it does not speak TLS; use https on both sides".into()
        }
        Error::PeerIncompatible(PeerIncompatible::NoSignatureSchemesInCommon) => {
            "it does not support our kind of key; use a key of P-256 or RSA".into()
        }
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "it requires a client certificate; give one, with its key".into()
        }
        Error::AlertReceived(
            alert @ (BadCertificate | CertificateExpired | CertificateUnknown | UnknownCA | UnsupportedCertificate),
        ) => {
            format!(
                "it refuses our certificate ({alert:?}); check its CA file, and our names, dates and purposes \
                 (the extended key usage)"
            )
        }
        other => other.to_string(),
    }
}

/// The cryptography that the program has installed as the default of rustls, or else that of ring.
fn provider() -> Arc<CryptoProvider> {
    #[allow(deprecated, reason = "ring has no post-quantum key exchange, but a program may install a provider")]
    CryptoProvider::get_default().cloned().unwrap_or_else(|| ring::default_provider().into())
}

/// Loads a CA file. `option` names the setting in an error.
fn trust(provider: &CryptoProvider, option: &'static str, file: &Path) -> Result<Arc<Trust>, StartError> {
    let trust = pem::certificates(file).and_then(|all| Trust::new(&all, provider.signature_verification_algorithms));
    trust.map(Arc::new).map_err(wrong_file(option, file))
}

/// The methods that verify the peer's handshake signature, which proves that it has the private key. They are the same
/// for clients and servers. The ready-made functions of rustls would refuse certificates of X.509 version 1.
macro_rules! signature_verification_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            peer_certificate: &CertificateDer<'_>,
            proof: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            // In TLS 1.2, an ECDSA scheme fixes only the hash. So collect its algorithms for all curves, and let
            // `has_signed` choose by the key.
            let schemes = self.provider_algorithms.mapping.iter().chain(curves::ADDED.mapping);
            let algorithms = schemes.filter(|(scheme, _)| *scheme == proof.scheme).flat_map(|(_, all)| *all);
            let is_valid =
                Certificate::parse(peer_certificate)?.has_signed(algorithms.copied(), message, proof.signature())?;
            is_valid.then(HandshakeSignatureValid::assertion).ok_or(CertificateError::BadSignature.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            peer_certificate: &CertificateDer<'_>,
            proof: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            // In TLS 1.3, a scheme also fixes the curve, so only P-521 needs our added algorithms.
            let algorithms = if proof.scheme == P521 { &curves::ADDED } else { &self.provider_algorithms };
            verify_tls13_signature_with_raw_key(
                message,
                &Certificate::parse(peer_certificate)?.public_key.into(),
                proof,
                algorithms,
            )
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            // Offer P-521 exactly once, even if the provider has it, too.
            self.provider_algorithms.supported_schemes().into_iter().filter(|it| *it != P521).chain([P521]).collect()
        }
    };
}

impl ClientCertVerifier for Trust {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        peer_certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(&Certificate::parse(peer_certificate)?, intermediates, Purpose::Client, now)
            .map(|()| ClientCertVerified::assertion())
    }

    signature_verification_methods!();
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        peer_certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = Certificate::parse(peer_certificate)?;
        self.check(&parsed, intermediates, Purpose::Server, now)?;
        // The common name does not count as a host name. rustls would refuse such a certificate, too, but name no
        // remedy.
        if !parsed.has(ID_CE_SUBJECT_ALT_NAME) {
            return Err(refusal(format!("{parsed} names no host; give it the subjectAltName {}", name.to_str())));
        }
        verify_server_name(&peer_certificate.try_into()?, name).map(|()| ServerCertVerified::assertion())
    }

    signature_verification_methods!();
}

/// A signature scheme that ring lacks. `curves::ADDED` verifies it.
const P521: SignatureScheme = SignatureScheme::ECDSA_NISTP521_SHA512;
