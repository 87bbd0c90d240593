//! The port checks certificates and passwords, notices renewed files, and refuses web pages.

use std::fs::{self, File};
use std::path::PathBuf;
use std::time::SystemTime;

use tempfile::TempDir;

use super::servers::*;
use crate::Endpoint;
use crate::proto::*;

/// A certificate that is its own authority.
struct Identity {
    certificate: PathBuf,
    key: PathBuf,
    _folder: TempDir,
}

impl Identity {
    /// The files look as if an editor of Windows had saved them from indented YAML.
    fn new() -> Identity {
        let (folder, made) =
            (TempDir::new().unwrap(), rcgen::generate_simple_self_signed(["127.0.0.1".into()]).unwrap());
        let save = |name, text: String| {
            let path = folder.path().join(name);
            fs::write(&path, format!("\u{feff}{}", text.replace('\n', "\r\n  "))).unwrap();
            File::open(&path).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
            path
        };
        let (certificate, key) = (save("pem", made.cert.pem()), save("key", made.signing_key.serialize_pem()));
        Identity { certificate, key, _folder: folder }
    }
}

async fn can_write(endpoint: Endpoint) -> bool {
    let Ok(client) = endpoint.connect().await else { return false };
    client.call::<Done>(PUT, put("a", "")).await.is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_needs_both_its_certificate_and_the_password() {
    let (test, [server, known, stranger]) = (nodes_without_servers(1).await, [(); 3].map(|()| Identity::new()));
    let address = serve(test.node(0), |builder| {
        builder.tls(&server.certificate, &server.key).client_ca(&known.certificate).user("root", "secret")
    });
    let anonymous = Endpoint::new(address).ca(&server.certificate);
    let showing = |own: &Identity| anonymous.clone().certificate(&own.certificate, &own.key);
    assert!(!can_write(Endpoint::new(address).user("root", "secret")).await);
    assert!(!can_write(anonymous.clone().user("root", "secret")).await);
    assert!(!can_write(showing(&stranger).user("root", "secret")).await);
    assert!(!can_write(showing(&known)).await);
    assert!(!can_write(showing(&known).user("other", "secret")).await);
    assert!(can_write(showing(&known).user("root", "secret")).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewed_certificate_is_used_once_its_key_is_there() {
    let (test, [used, old, new]) = (nodes_without_servers(1).await, [(); 3].map(|()| Identity::new()));
    let copy = |from: &PathBuf, to: &PathBuf| fs::write(to, fs::read(from).unwrap()).unwrap();
    let address = serve(test.node(0), |builder| builder.tls(&used.certificate, &used.key));
    let shows = |identity: &Identity| can_write(Endpoint::new(address).ca(&identity.certificate));
    // These are other files with the same date.
    for (from, to) in [(&old.certificate, &used.certificate), (&old.key, &used.key)] {
        let staged = to.with_extension("new");
        copy(from, &staged);
        File::open(&staged).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        fs::rename(staged, to).unwrap();
    }
    assert!(shows(&old).await);
    copy(&new.certificate, &used.certificate);
    assert_eq!((shows(&old).await, shows(&new).await), (true, false));
    copy(&new.key, &used.key);
    assert_eq!((shows(&old).await, shows(&new).await), (false, true));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_web_page_cannot_write_to_a_port_without_a_password() {
    let test = nodes(1).await;
    let head = http::Request::post("/v3/kv/put").header("origin", "https://example.org");
    assert_eq!(test[0].exchange(head, r#"{"key":"YQ=="}"#).await.0, 403);
    assert_eq!(test[0].all().await, []);
}
