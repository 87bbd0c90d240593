//! Certificates as OpenSSL and etcd make them. A real etcd is the second judge, and the other side of the import.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{ALL_VERSIONS, ClientConfig, HandshakeKind, RootCertStore};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::servers::*;
use crate::import::client::explain;
use crate::proto::*;
use crate::{Endpoint, Server, import, tls};

const P256: &str = "EC -pkeyopt ec_paramgen_curve:P-256";
const P384: &str = "EC -pkeyopt ec_paramgen_curve:P-384";
const P521: &str = "EC -pkeyopt ec_paramgen_curve:P-521";
const RSA_1024: &str = "RSA -pkeyopt rsa_keygen_bits:1024";
const CA: &str = "basicConstraints=critical,CA:TRUE";
const HOST: &str = "subjectAltName=IP:127.0.0.1";

/// A folder with the files `NAME.pem` and `NAME.key`. It begins with `ca`, which has signed `server`.
struct Files(TempDir);

impl Files {
    fn new() -> Option<Files> {
        if !Command::new("openssl").arg("version").output().is_ok_and(|it| it.stdout.starts_with(b"OpenSSL")) {
            slimcluster_harness::leave_out("OpenSSL");
            return None;
        }
        let files = Files(TempDir::new().unwrap());
        files.make("ca", P256, "ca", "", CA);
        files.make("server", P256, "ca", "", HOST);
        Some(files)
    }

    fn openssl(&self, arguments: &str) {
        let output = Command::new("openssl").args(arguments.split_whitespace()).current_dir(&self.0).output().unwrap();
        assert!(output.status.success(), "{arguments}: {}", output.stderr.escape_ascii());
    }

    /// The file gets the whole chain. The subject is the name up to a `+`. No extensions give version 1.
    fn make(&self, name: &str, key: &str, issuer: &str, options: &str, extensions: &str) {
        self.openssl(&format!("genpkey -out {name}.key -algorithm {key}"));
        self.openssl(&format!("req -new -key {name}.key -subj /CN={} -out csr", name.split('+').next().unwrap()));
        fs::write(self.0.path().join("ext"), extensions.replace(' ', "\n")).unwrap();
        let extensions = if extensions.is_empty() { "" } else { "-extfile ext" };
        let sign = |signer| self.openssl(&format!("x509 -req -in csr -out {name}.pem {signer} {options} {extensions}"));
        if name == issuer {
            return sign(format!("-signkey {name}.key"));
        }
        sign(format!("-CA {issuer}.pem -CAkey {issuer}.key -CAcreateserial"));
        self.join(name, &[name, issuer]);
    }

    fn join(&self, name: &str, parts: &[&str]) {
        let text: Vec<u8> = parts.iter().flat_map(|part| fs::read(self.pem(part)).unwrap()).collect();
        fs::write(self.pem(name), text).unwrap();
    }

    fn pem(&self, name: &str) -> PathBuf {
        self.0.path().join(format!("{name}.pem"))
    }

    fn key(&self, name: &str) -> PathBuf {
        self.pem(name).with_extension("key")
    }

    fn client(&self, name: &str, ca: &str) -> ClientConfig {
        tls::client_config(&self.pem(ca), Some((&self.pem(name), &self.key(name)))).unwrap()
    }

    /// Returns the reason of the side that refuses.
    async fn handshake(&self, server: &str, ca: &str, client: ClientConfig) -> Result<(), String> {
        let server = tls::server_config(&self.pem(server), &self.key(server), Some(&self.pem(ca))).unwrap();
        let (near, far) = tokio::io::duplex(1 << 16);
        let connect = TlsConnector::from(Arc::new(client)).connect("127.0.0.1".try_into().unwrap(), near);
        let both = soon(async { tokio::try_join!(connect, TlsAcceptor::from(Arc::new(server)).accept(far)) }).await;
        both.map(drop).map_err(|error| tls::explain(&error.downcast().unwrap()))
    }

    async fn etcd(&self, server: &str, ca: &str) -> Option<(Etcd, SocketAddr)> {
        let files = [("cert", self.pem(server)), ("key", self.key(server)), ("trusted-ca", self.pem(ca))];
        Etcd::start_with("https", &files.map(|(option, file)| format!("--{option}-file={}", file.display()))).await
    }

    async fn write(&self, address: SocketAddr, name: &str, ca: &str) -> Result<(), String> {
        let endpoint = Endpoint::new(address).ca(self.pem(ca)).certificate(self.pem(name), self.key(name));
        let client = endpoint.connect().await.map_err(|error| explain(&*error))?;
        client.call::<Done>(PUT, put("a", "")).await.map(drop).map_err(|error| explain(&error))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_key_works_with_each_hash_on_both_sides() {
    let Some(files) = Files::new() else { return };
    let hashes = &["-sha256", "-sha384", "-sha512"][..];
    let paddings = &["-sha512", "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest"][..];
    for (key, hashes) in [(P256, hashes), (P384, hashes), (P521, hashes), ("RSA", paddings), ("ED25519", &[""])] {
        files.make("ca", key, "ca", "", CA);
        files.make("ca+other", key, "ca+other", "", CA);
        for hash in hashes {
            files.make("own", key, "ca", hash, HOST);
            assert_eq!(files.handshake("own", "ca", files.client("own", "ca")).await, Ok(()), "{key} {hash}");
            assert!(files.handshake("own", "ca", files.client("own", "ca+other")).await.is_err(), "{key} {hash}");
        }
        if let Some((_etcd, address)) = files.etcd("own", "ca").await {
            assert_eq!(files.write(address, "own", "ca").await, Ok(()), "{key}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_is_admitted_only_if_etcd_admits_it_and_a_refusal_names_the_cause() {
    let Some(files) = Files::new() else { return };
    let roots = [
        ("root-v1", P256, "", String::new()),
        ("root-sha1", "RSA", "-sha1", CA.into()),
        ("ca+next", P256, "", CA.into()),
        ("root-expired", P256, "-days -1", CA.into()),
        ("root-leaf", P256, "", HOST.into()),
        ("root-short", P256, "", format!("{CA},pathlen:0")),
        ("root-servers", P256, "", format!("{CA} extendedKeyUsage=serverAuth")),
        ("root-names", P256, "", format!("{CA} nameConstraints=critical,permitted;DNS:a.test")),
    ];
    let stricter =
        [("root-small", RSA_1024, "", CA.into()), ("root-p224", "EC -pkeyopt ec_paramgen_curve:P-224", "", CA.into())];
    files.join("all", &["ca"]);
    for (name, key, options, extensions) in roots.iter().chain(&stricter) {
        files.make(name, key, name, options, extensions);
        files.join("all", &["all", name]);
    }
    for (name, issuer, options, extensions) in [
        ("stranger", "stranger", "", CA),
        ("root-v1+other", "root-v1+other", "", CA),
        ("middle", "ca", "", CA),
        ("middle-v1", "ca", "", ""),
        ("middle-expired", "ca", "-days -1", CA),
        ("middle-usage", "ca", "", &format!("{CA} keyUsage=digitalSignature")),
        ("middle-policy", "ca", "", &format!("{CA} policyConstraints=critical,requireExplicitPolicy:0")),
        ("middle-hint", "ca", "", &format!("{CA} policyConstraints=requireExplicitPolicy:0")),
        ("middle-deep", "root-short", "", CA),
    ] {
        files.make(name, P256, issuer, options, extensions);
    }
    let etcd = files.etcd("server", "all").await;
    // An empty cause means that the client is admitted.
    let expect = async |name: &str, cause: &str, like_etcd: bool, case: &str| {
        let why = files.handshake("server", "all", files.client(name, "ca")).await.err().unwrap_or_default();
        assert!(why.contains(cause) && why.is_empty() == cause.is_empty(), "{case}: {why}");
        if let Some((_, address)) = etcd.as_ref().filter(|_| like_etcd) {
            assert_eq!(files.write(*address, name, "ca").await.is_ok(), cause.is_empty(), "etcd: {case}");
        }
    };
    for (name, cause) in [
        ("ca", ""),
        ("root-v1", ""),
        ("root-leaf", ""),
        ("root-expired", "expired"),
        ("root-servers", "clientAuth"),
        ("stranger", "unknown authority"),
    ] {
        expect(name, cause, true, name).await;
    }
    for (issuer, options, cause, like_etcd) in [
        ("ca", "", "", true),
        ("ca", "-set_serial 0x112233445566778899001122334455667788990011223344", "", true),
        ("ca+next", "", "", true),
        ("root-v1", "", "", true),
        ("root-sha1", "", "", true),
        ("root-short", "", "", true),
        ("middle", "", "", true),
        ("ca", "-days -1", r#""CN=own" has expired"#, true),
        ("root-expired", "", r#""CN=root-expired" has expired"#, true),
        ("middle-expired", "", r#""CN=middle-expired" has expired"#, true),
        ("stranger", "", "unknown authority", true),
        ("root-v1+other", "", "another key", true),
        ("root-leaf", "", "may not sign", true),
        ("server", "", "may not sign", true),
        ("middle-v1", "", "may not sign", true),
        ("middle-usage", "", "may not sign", true),
        ("middle-deep", "", "pathlen", true),
        ("root-servers", "", "clientAuth", true),
        // Some or all versions of Go accept these.
        ("root-sha1", "-sha1", "signed with sha1", false),
        ("root-small", "", "RSA with 1024 bits", false),
        ("root-p224", "", "secp224r1", false),
        ("middle-hint", "", "", true),
        ("middle-policy", "", "policy constraints", false),
    ] {
        for extensions in [HOST, "", CA, "extendedKeyUsage=anyExtendedKeyUsage"] {
            files.make("own", P256, issuer, options, extensions);
            expect("own", cause, like_etcd, &format!("{issuer} {options} {extensions}")).await;
        }
    }
    for (issuer, extensions, cause) in [
        ("ca", "extendedKeyUsage=serverAuth", "clientAuth"),
        ("ca", &format!("{CA} 1.2.3.4=critical,ASN1:NULL"), "1.2.3.4"),
        ("root-names", "subjectAltName=DNS:a.test", ""),
        ("root-names", "subjectAltName=DNS:b.test", r#""b.test" outside"#),
        ("root-names", &format!("{CA} subjectAltName=DNS:b.test"), "name constraints"),
    ] {
        files.make("own", P256, issuer, "", extensions);
        expect("own", cause, true, extensions).await;
    }
    // The names before the double space are admitted.
    for (constraint, names) in [
        ("permitted;URI:a.test", "URI:spiffe://a.test/b URI:https://u@b.A.test:1 DNS:b.test  URI:spiffe://ba.test"),
        ("permitted;URI:.a.test", "URI:s://b.a.test  URI:s://a.test URI:s://b.a.test@c.test URI:s://c.test/.a.test"),
        (
            "excluded;URI:a.test",
            "URI:s://b.test  URI:s://b.a.test URI:s://10.0.0.1 URI:urn:a URI:s://b.test,URI:s://a.test",
        ),
        ("permitted;email:a.test", "email:u@a.test email:u@b.a.test  email:a.test@b.test"),
        ("permitted;email:u@a.test", "email:u@A.test  email:U@a.test email:u@b.a.test"),
        ("permitted;URI:a.test,permitted;DNS:a.test,excluded;DNS:b.a.test", "DNS:c.a.test  DNS:c.b.a.test DNS:b.test"),
        ("permitted;URI:a.test,permitted;IP:10.0.0.0/255.0.0.0", "IP:10.1.2.3  IP:11.0.0.0 IP:a00::1"),
    ] {
        files.make("team", P256, "ca", "", &format!("{CA} nameConstraints=critical,{constraint}"));
        files.make("group", P256, "team", "", CA);
        for (names, cause) in names.split("  ").zip(["", "outside the name constraints"]) {
            for name in names.split(' ') {
                files.make("own", P256, "group", "", &format!("subjectAltName={name}"));
                expect("own", cause, true, &format!("{name} below {constraint}")).await;
            }
        }
    }
}

#[tokio::test]
async fn a_client_needs_the_key_of_its_certificate_in_both_versions_of_tls() {
    let Some(files) = Files::new() else { return };
    let usual = files.client("ca", "ca");
    let schemes = [0x0403.into(), 0x0603.into()];
    let identity = |name| files.client(name, "ca").client_auth_cert_resolver.resolve(&[], &schemes).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(identity("ca").cert.clone());
    for (key, version) in ALL_VERSIONS.iter().flat_map(|version| [(P256, version), (P521, version)]) {
        for owner in ["own", "other"] {
            files.make(owner, key, "ca", "", "");
            let shown = CertifiedKey::new(identity("own").cert.clone(), Arc::clone(&identity(owner).key));
            let client = ClientConfig::builder_with_provider(Arc::clone(usual.crypto_provider()));
            let client = client.with_protocol_versions(&[version]).unwrap().with_root_certificates(roots.clone());
            let client = client.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(shown)));
            assert_eq!(files.handshake("server", "ca", client).await.is_ok(), owner == "own", "{key} {version:?}");
        }
    }
}

#[tokio::test]
async fn each_connection_shows_its_client_certificate_anew() {
    let Some(files) = Files::new() else { return };
    let client = files.client("server", "ca");
    for (ca, second) in [(None, HandshakeKind::Resumed), (Some(files.pem("ca")), HandshakeKind::Full)] {
        let server = Arc::new(tls::server_config(&files.pem("server"), &files.key("server"), ca.as_deref()).unwrap());
        let mut client = client.clone();
        client.resumption = Default::default();
        let client = TlsConnector::from(Arc::new(client));
        for kind in [HandshakeKind::Full, second] {
            let (near, far) = tokio::io::duplex(1 << 16);
            let accept = TlsAcceptor::from(Arc::clone(&server)).accept(far);
            let (mut near, mut far) =
                tokio::try_join!(client.connect("127.0.0.1".try_into().unwrap(), near), accept).unwrap();
            // The tickets arrive with the first data.
            tokio::try_join!(far.write_u8(1), near.read_u8()).unwrap();
            assert_eq!(far.get_ref().1.handshake_kind(), Some(kind));
        }
    }
}

#[tokio::test]
async fn a_self_signed_server_needs_its_name_and_its_purpose() {
    let Some(files) = Files::new() else { return };
    for (extensions, cause) in [
        (format!("{CA} {HOST}"), ""),
        (format!("{CA} subjectAltName=DNS:a.test"), "a.test"),
        (format!("{HOST} extendedKeyUsage=clientAuth"), "serverAuth"),
        (String::new(), "names no host"),
    ] {
        files.make("own", P256, "own", "", &extensions);
        let why = files.handshake("own", "ca", files.client("server", "own")).await.err().unwrap_or_default();
        assert!(why.contains(cause) && why.is_empty() == cause.is_empty(), "{extensions}: {why}");
    }
}

#[tokio::test]
async fn a_private_key_may_have_any_encoding_and_a_refusal_names_the_cause() {
    let Some(files) = Files::new() else { return };
    for (key, conversion, cause) in [
        (P256, "ec -no_public", ""),
        (P384, "ec -no_public", ""),
        (P521, "ec", ""),
        ("RSA", "pkey -traditional", ""),
        (P256, "pkey -aes128 -passout pass:secret", "passphrase"),
        (P256, "ec -aes128 -passout pass:secret", "passphrase"),
        (P256, "pkey -in ca.key", "does not belong"),
        (RSA_1024, "pkey", "RSA with 1024 bits"),
        ("ED448", "pkey", "Ed448"),
    ] {
        files.make("own", key, "ca", "", HOST);
        let (tool, options) = conversion.split_once(' ').unwrap_or((conversion, ""));
        files.openssl(&format!("{tool} -in own.key -out new.key {options}"));
        let text = fs::read_to_string(files.key("new")).unwrap();
        for text in [text.replace("EC PRIVATE", "PRIVATE").replace("RSA PRIVATE", "PRIVATE"), text] {
            fs::write(files.key("own"), text).unwrap();
            if cause.is_empty() {
                assert_eq!(files.handshake("own", "ca", files.client("own", "ca")).await, Ok(()), "{conversion}");
            } else {
                let error = Server::builder("127.0.0.1:0").tls(files.pem("own"), files.key("own")).bind().unwrap_err();
                assert!(error.to_string().contains(cause), "{conversion}: {error}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_auto_tls_serve_both_sides_of_an_import() {
    let (data, test) = (TempDir::new().unwrap(), nodes_without_servers(1).await);
    let options = ["--auto-tls".to_owned(), format!("--data-dir={}/etcd", data.path().display())];
    let Some((_etcd, from)) = Etcd::start_with("https", &options).await else { return };
    let [certificate, key] = ["cert.pem", "key.pem"].map(|file| data.path().join("etcd/fixtures/client").join(file));
    let to = serve(test.node(0), |builder| builder.tls(&certificate, key));
    let [from, to] = [from, to].map(|address| Endpoint::new(address).ca(&certificate));
    from.connect().await.unwrap().call::<Done>(PUT, put("a", "")).await.unwrap();
    assert_eq!(import(&from, &to, |_, _| {}).await.unwrap().keys, 1);
}

#[tokio::test]
async fn the_search_for_a_chain_is_bounded() {
    let Some(files) = Files::new() else { return };
    for link in 0..13_u8 {
        files.make(&link.to_string(), P256, &link.saturating_sub(1).to_string(), "", CA);
    }
    assert!(files.handshake("server", "ca", files.client("12", "ca")).await.unwrap_err().contains("too many"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_learns_that_its_certificate_is_refused_or_missing() {
    let (Some(files), test) = (Files::new(), nodes_without_servers(1).await) else { return };
    let address = serve(test.node(0), |it| it.tls(files.pem("server"), files.key("server")).client_ca(files.pem("ca")));
    files.make("own", P256, "own", "", "");
    assert!(files.write(address, "own", "ca").await.unwrap_err().contains("refuses our certificate"));
    let bare = Endpoint::new(address).ca(files.pem("ca"));
    assert!(import(&bare, &bare, |_, _| {}).await.unwrap_err().to_string().contains("requires a client certificate"));
}
