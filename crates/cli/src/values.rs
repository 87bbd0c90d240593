//! The parsers of values that only this program has. All of them build on `slimcluster::settings`.

use std::path::PathBuf;
use std::time::SystemTime;

use clap::builder::{OsStringValueParser, TypedValueParser};
use jiff::{Span, Timestamp, ZonedDateTime, civil};
use slimcluster::settings;

pub fn path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().try_map(settings::path)
}

/// A time with its zone, or one such as `10m ago`.
pub fn moment(text: &str) -> Result<SystemTime, String> {
    let text = settings::clean(text);
    let zoned = match text.rsplit_once(' ') {
        Some((time, zone)) if ["utc", "gmt"].iter().any(|name| zone.eq_ignore_ascii_case(name)) => format!("{time}Z"),
        Some((time, zone)) if zone.starts_with(['+', '-']) => format!("{time}{zone}"),
        Some((time, zone)) if zone.contains('/') && !zone.contains('[') => format!("{time}[{zone}]"),
        _ => text.to_owned(),
    };
    // The night in which the clocks change has some times twice.
    let exact = jiff::fmt::temporal::DateTimeParser::new().disambiguation(jiff::tz::Disambiguation::Reject);
    let ago = || ZonedDateTime::now().checked_add(text.parse().ok().filter(|span: &Span| span.is_negative())?).ok();
    let found = zoned
        .parse::<Timestamp>()
        .ok()
        .or_else(|| Some(exact.parse_zoned_datetime(&zoned).ok().or_else(ago)?.timestamp()));
    found.and_then(|time| time.try_into().ok()).ok_or_else(|| {
        let problem = if text.parse::<civil::DateTime>().is_ok() {
            "has no time zone"
        } else {
            "is no time, or one that a change of the clocks repeats or skips"
        };
        format!(
            "{text:?} {problem}: give one such as 2027-01-31T14:02:59Z, \"2027-01-31 15:02:59 +01:00\" or \"10m ago\""
        )
    })
}

/// People copy a token together with its scheme.
pub fn token(text: &str) -> Result<String, String> {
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
        Some((host, all, port)) if !host.is_empty() && (port.is_some() || host == all) => Ok(url),
        _ => Err(wrong()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_needs_a_zone() {
        let meant = moment("2027-01-31T14:02:00Z").unwrap();
        for typed in ["2027-01-31 14:02 UTC", "'2027-01-31 15:02:00 +0100'", "2027-01-31 09:02:00.0-05"] {
            assert_eq!(moment(typed), Ok(meant), "{typed}");
        }
        assert!(moment("10m ago").unwrap().elapsed().unwrap().as_secs() >= 600);
        assert!(moment("2027-01-31 14:02").unwrap_err().contains("has no time zone"));
        for wrong in ["14:02", "10m", "2026-10-25 02:30 Europe/Berlin", "2027-01-31 14:02 CST", ""] {
            assert!(moment(wrong).is_err(), "{wrong}");
        }
    }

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
