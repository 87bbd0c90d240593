//! The clap value parsers for paths, API tokens and node URLs. They build on `slimcluster::settings`, so they tolerate
//! the same stray spaces and quotes as a node's own settings.

use std::path::PathBuf;

use clap::builder::{OsStringValueParser, TypedValueParser};
use slimcluster::settings;

pub fn path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().try_map(settings::path)
}

/// Removes a leading `Bearer`, because people copy it together with the token.
pub fn token(text: &str) -> Result<String, String> {
    // API tokens are hexadecimal, so their case does not matter.
    let token = settings::clean(text).to_lowercase();
    Ok(token.strip_prefix("bearer ").map_or(&*token, settings::clean).to_owned())
}

pub fn url(text: &str) -> Result<String, String> {
    let text = settings::clean(text);
    let rest = match text.split_once("://") {
        None => text,
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => rest,
        Some((scheme, _)) if scheme.eq_ignore_ascii_case("https") => {
            return Err(
                "TLS is not supported; give the address that the node itself serves, as http://host:port".to_owned()
            );
        }
        Some(_) => return Err(format!("{text:?} is no address of a node; expected http://host:port")),
    };
    let url = format!("http://{}", rest.trim_end_matches('/'));
    let wrong = || format!("{url:?} is no address of a node; expected http://host:port");
    let parsed: ureq::http::Uri = url.parse().map_err(|_| wrong())?;
    let authority = parsed.authority().map(|authority| (authority.host(), authority.as_str(), authority.port_u16()));
    match authority {
        // Text after the host must be a valid port.
        Some((host, all, port)) if !host.is_empty() && (port.is_some() || host == all) => Ok(url),
        _ => Err(wrong()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses() {
        assert_eq!(url("http://127.0.0.1:8081/").as_deref(), Ok("http://127.0.0.1:8081"));
        assert_eq!(url("n1:8081").as_deref(), Ok("http://n1:8081"));
        assert_eq!(url("http://[::1]").as_deref(), Ok("http://[::1]"));
        assert_eq!(url("http://proxy/n1").as_deref(), Ok("http://proxy/n1"));
        for wrong in ["https://n1", "http://", "http://n1:port", "http://a b:1", "n1:70000"] {
            assert!(url(wrong).is_err(), "{wrong}");
        }
    }
}
