//! Reads certificates and private keys from PEM files. It tolerates the byte order marks, line endings and indentation
//! that editors and secret stores add.

use std::path::Path;

use slimcluster::{StartError, settings};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The text without a byte order mark and without spaces around its lines.
fn text(file: &Path) -> Result<String, String> {
    // `text_in` also decodes UTF-16. `clean` trims white space, a byte order mark and quotes.
    let text = slimcluster::internal::text_in(file)
        .map_err(|error| format!("{error}; give a file that this process may read"))?;
    Ok(text.split(['\r', '\n']).flat_map(|line| [settings::clean(line), "\n"]).collect())
}

/// All certificates in the file. The list is never empty.
pub fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let all = CertificateDer::pem_slice_iter(text(file)?.as_bytes()).collect::<Result<Vec<_>, _>>();
    all.ok().filter(|all| !all.is_empty()).ok_or_else(|| "give a file with certificates in the format PEM".to_owned())
}

pub fn key(file: &Path) -> Result<PrivateKeyDer<'static>, String> {
    let text = text(file)?;
    // This header marks an encrypted key in OpenSSL's traditional format.
    if text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err("it has a passphrase; remove that with `openssl pkey`".to_owned());
    }
    let key = PrivateKeyDer::from_pem_slice(text.as_bytes());
    key.map_err(|_| "give a file with a private key in the format PEM, without a passphrase".to_owned())
}

/// Returns a function that turns a problem with `file` into a start error. `option` names the setting.
pub fn wrong_file(option: &'static str, file: &Path) -> impl Fn(String) -> StartError + Copy {
    move |problem| StartError::Option { option, value: file.display().to_string(), problem }
}
