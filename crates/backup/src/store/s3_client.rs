//! Builds the S3 client for a bucket from the AWS environment variables: credentials, endpoint, proxy and TLS roots.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use object_store::ClientConfigKey::{AllowHttp, DefaultContentType, ProxyExcludes, ProxyUrl};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Setting, Checksum};
use object_store::client::{HttpClient, HttpConnector};
use object_store::path::Path;
use object_store::{BackoffConfig, ClientOptions, RetryConfig};
use reqwest::{NoProxy, Proxy};
use rustls::{ClientConfig, RootCertStore};
use slimcluster::{BoxError, settings};

use super::s3_listing::CheckedListings;

const AMAZON_DOMAINS: [&str; 3] = [".amazonaws.com", ".amazonaws.com.cn", ".amazonaws.eu"];
const CREDENTIALS: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
/// The metadata services that hand out IAM role credentials. They bypass the proxy, or a node would get the role of the
/// proxy's machine.
const METADATA_SERVICES: &str = "169.254.0.0/16,fd00:ec2::/32";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The client's retries end before the request timeout of `contract.rs`, so that the error shows the server's response.
const RETRIED_FOR: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(crate) struct Bucket {
    name: String,
    pub(super) prefix: Path,
    /// The `AWS_` variables of the environment, and those that the program has set in their place.
    pub variables: BTreeMap<String, String>,
}

impl Bucket {
    /// Reads `BUCKET/PREFIX`.
    pub(super) fn parse(text: &str) -> Result<Bucket, String> {
        let (name, prefix) = text.split_once('/').unwrap_or((text, ""));
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-._".contains(letter);
        // These characters show a URL with a query, or a variable that was not expanded.
        if name.is_empty() || !name.chars().all(is_plain) || prefix.contains(['?', '#', '$', '{']) {
            return Err("give only s3://BUCKET/PREFIX. Put the server in AWS_ENDPOINT_URL, and the credentials in \
                 AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
                .to_owned());
        }
        let prefix = Path::parse(prefix).map_err(|error| format!("{error}; give s3://BUCKET/PREFIX"))?;
        let all = std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        Ok(Bucket { name: name.to_owned(), prefix, variables: all.filter(|(it, _)| it.starts_with("AWS_")).collect() })
    }

    /// The second client adds a checksum to each write.
    pub(super) fn clients(&self) -> Result<[AmazonS3; 2], BoxError> {
        let mut builder = AmazonS3Builder::new();
        for name in self.variables.keys() {
            // `object_store` knows its settings by the lower-case names of the variables. Other variables are skipped.
            if let (Ok(setting), Some(value)) = (name.to_ascii_lowercase().parse(), self.variable(name)) {
                check_value(name, setting, value)?;
                builder = builder.with_config(setting, value);
            }
        }
        let given = |setting| builder.get_config_value(&setting);
        let endpoint = given(Setting::S3Endpoint).or_else(|| given(Setting::Endpoint));
        // Without keys, the client uses the IAM role of the host or pod. Only Amazon may see those credentials.
        let is_amazon = endpoint.as_ref().is_none_or(|url| is_of_amazon(url));
        if !is_amazon && given(Setting::AccessKeyId).or(given(Setting::StsEndpoint)).is_none() {
            return Err("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for this endpoint".into());
        }
        // The regions in China have their own domain, which the client does not know.
        if let Some(region) = given(Setting::Region).filter(|region| is_amazon && region.starts_with("cn-")) {
            for (setting, service) in [(Setting::Endpoint, "s3"), (Setting::StsEndpoint, "sts")] {
                if builder.get_config_value(&setting).is_none() {
                    builder = builder.with_config(setting, format!("https://{service}.{region}.amazonaws.com.cn"));
                }
            }
        }
        let roots = self.roots()?;
        if roots.is_empty() && endpoint.is_none_or(|url| url.starts_with("https")) {
            return Err("this system has no root certificates: install them, or name a file in AWS_CA_BUNDLE".into());
        }
        // Name the crypto provider explicitly. The process-wide default is for the user's program to choose.
        #[allow(deprecated, reason = "the other provider compiles C, and the objects are encrypted before TLS")]
        let tls = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let tls = tls.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth();
        let http = reqwest::Client::builder().tls_backend_preconfigured(tls).connect_timeout(CONNECT_TIMEOUT);
        let http = self.proxy()?.into_iter().fold(http, reqwest::ClientBuilder::proxy).build()?;
        let backoff = BackoffConfig { max_backoff: Duration::from_secs(2), ..BackoffConfig::default() };
        let builder = builder.with_retry(RetryConfig { backoff, max_retries: 10, retry_timeout: RETRIED_FOR });
        // Not every server has the request that deletes many objects.
        let builder = builder.with_bucket_name(&self.name).with_disable_bulk_delete(true);
        let builder = builder.with_http_connector(Connector(http));
        Ok([builder.clone().build()?, builder.with_checksum_algorithm(Checksum::SHA256).build()?])
    }

    /// The credentials that errors must hide. Short values are left out, because they would match ordinary words.
    pub(super) fn secrets(&self) -> Vec<String> {
        let given = CREDENTIALS.iter().filter_map(|name| self.variable(name));
        given.filter(|value| value.len() >= 8).map(str::to_owned).collect()
    }

    /// The variables that `object_store` documents for its own HTTP client, and that ours does not read.
    pub fn ignored_variables(&self) -> impl Iterator<Item = &String> {
        let is_ignored = |name: &&String| match name.to_ascii_lowercase().parse() {
            Ok(Setting::Client(key)) => !matches!(key, AllowHttp | DefaultContentType | ProxyExcludes | ProxyUrl),
            _ => false,
        };
        self.variables.keys().filter(is_ignored)
    }

    fn proxy(&self) -> Result<Option<Proxy>, &'static str> {
        let Some(url) = self.variable("AWS_PROXY_URL") else { return Ok(None) };
        // The value may have a password.
        let proxy = Proxy::all(url).map_err(|_| "AWS_PROXY_URL is malformed: give a URL, such as http://proxy:3128")?;
        let direct: Vec<&str> = self.variable("AWS_PROXY_EXCLUDES").into_iter().chain([METADATA_SERVICES]).collect();
        Ok(Some(proxy.no_proxy(NoProxy::from_string(&direct.join(",")))))
    }

    fn variable(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(|value| settings::clean(value)).filter(|value| !value.is_empty())
    }

    fn roots(&self) -> Result<RootCertStore, String> {
        let found = match self.variable("AWS_CA_BUNDLE") {
            Some(file) => rustls_native_certs::load_certs_from_paths(Some(&settings::path(file)?), None),
            None => rustls_native_certs::load_native_certs(),
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(found.certs);
        match self.variable("AWS_CA_BUNDLE") {
            Some(file) if roots.is_empty() => {
                Err(format!("AWS_CA_BUNDLE {file:?} has no certificate: name a PEM file"))
            }
            _ => Ok(roots),
        }
    }
}

fn is_of_amazon(endpoint: &str) -> bool {
    let has_domain = |host: &str| AMAZON_DOMAINS.iter().any(|domain| host.trim_end_matches('.').ends_with(domain));
    reqwest::Url::parse(endpoint).is_ok_and(|url| url.host_str().is_some_and(has_domain))
}

/// Rejects values that fit into no header or URL, because the client would panic at them.
fn check_value(name: &str, setting: Setting, value: &str) -> Result<(), String> {
    let has_only = |signs: &str| value.chars().all(|letter| letter.is_ascii_alphanumeric() || signs.contains(letter));
    let is_url = || {
        let has_scheme = value.starts_with("http://") || value.starts_with("https://");
        has_scheme && has_only(":/.-_[]") && reqwest::Url::parse(value).is_ok() && !value.contains(":///")
    };
    let remedy = match setting {
        Setting::Endpoint | Setting::S3Endpoint if !is_url() => "give only a URL, such as https://s3.example.org:9000",
        Setting::Region | Setting::DefaultRegion if !has_only("-_.") => "give a name such as eu-central-1",
        Setting::AccessKeyId | Setting::Token if !value.bytes().all(|byte| byte.is_ascii_graphic()) => {
            "remove its spaces, line breaks and other special characters"
        }
        _ => return Ok(()),
    };
    Err(format!("{name} is malformed: {remedy}"))
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(format!("s3://{}/{}", self.name, self.prefix).trim_end_matches('/'))
    }
}

/// Makes `object_store` use our HTTP client, with its TLS roots and proxy.
#[derive(Debug)]
struct Connector(reqwest::Client);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(CheckedListings(HttpClient::new(self.0.clone()))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_host_decides_whether_an_endpoint_gets_a_role() {
        for (host, expected) in [
            ("s3.eu-central-1.amazonaws.com:443/", true),
            ("s3.cn-north-1.amazonaws.com.cn", true),
            ("S3.AMAZONAWS.COM.", true),
            ("s3.amazonaws.com.example.org", false),
            ("example.org/s3.amazonaws.com", false),
        ] {
            assert_eq!(is_of_amazon(&format!("https://{host}")), expected, "{host}");
        }
    }
}
