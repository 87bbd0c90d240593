//! Parses the time of `--at` for point-in-time recovery, in the forms that people paste from a log or a terminal. An
//! ambiguous time is refused.

use std::time::SystemTime;

use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::Disambiguation;
use jiff::{SignedDuration, Span, Timestamp, ZonedDateTime, civil};
use slimcluster::settings;

/// The forms beside ISO 8601, without their zones and commas.
const FORMS: [&str; 11] = [
    "%a %Y-%m-%d %H:%M:%S%.f", // systemd
    "%a %b %d %H:%M:%S%.f %Y", // date, git, Apache
    "%a %b %d %I:%M:%S %p %Y", // date in the USA
    "%a %d %b %Y %I:%M:%S %p", // the same, with an older glibc
    "%a %d %b %H:%M:%S %Y",    // date in Britain
    "%a %d %b %Y %H:%M:%S",    // date -R, HTTP, kubectl
    "%d %b %Y %H:%M:%S%.f",    // Redis
    "%a %b %d %Y %H:%M:%S",    // JavaScript
    "%B %d %Y %H:%M:%S",       // the console of AWS
    "%d/%b/%Y:%H:%M:%S%.f",    // access logs
    "%Y/%m/%d %H:%M:%S%.f",    // the error log of nginx, Go
];
/// The UTC offsets, in hours, of the unambiguous zone abbreviations. BST, CDT, CST, IST and PST have several meanings.
#[rustfmt::skip]
const ZONES: [(&str, i8); 23] = [
    ("Z", 0), ("UTC", 0), ("GMT", 0), ("WET", 0), ("WEST", 1), ("CET", 1), ("CEST", 2), ("EET", 2), ("EEST", 3),
    ("SAST", 2), ("MSK", 3), ("HKT", 8), ("JST", 9), ("KST", 9), ("AEST", 10), ("AEDT", 11), ("NZST", 12),
    ("NZDT", 13), ("EDT", -4), ("EST", -5), ("MDT", -6), ("MST", -7), ("PDT", -7),
];
/// Refuses a local time that a daylight saving change repeats or skips.
static EXACT: DateTimeParser = DateTimeParser::new().disambiguation(Disambiguation::Reject);

/// A time with its zone, a Unix time, or one such as `10m ago`.
pub(super) fn parse(typed: &str) -> Result<SystemTime, String> {
    let typed = settings::clean(typed);
    // Logs often put the time in brackets.
    let text = typed.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(typed);
    let found = iso(text).or_else(|| ago(text)).or_else(|| unix(text)).map_or_else(|| local_with_zone(text), Ok);
    found.and_then(|time| time.try_into().map_err(|_| "is out of range")).map_err(|problem| {
        format!(
            "{typed:?} {problem}: give one such as 2027-01-31T14:02:59Z, \"2027-01-31 15:02:59 +01:00\" or \"10m ago\""
        )
    })
}

fn iso(text: &str) -> Option<Timestamp> {
    text.parse().or_else(|_| EXACT.parse_zoned_datetime(text).map(|time| time.timestamp())).ok()
}

fn ago(text: &str) -> Option<Timestamp> {
    // jiff parses `10m ago` as a negative span. A span without `ago` is refused.
    Some(
        ZonedDateTime::now().checked_add(text.parse().ok().filter(|span: &Span| span.is_negative())?).ok()?.timestamp(),
    )
}

/// The number of digits tells the unit, for all times from 2001 to 2286.
fn unix(text: &str) -> Option<Timestamp> {
    let number = text.strip_prefix('@').unwrap_or(text);
    let digits = number.bytes().take_while(u8::is_ascii_digit).count();
    let (_, unit) = [(10, "s"), (13, "ms"), (16, "us"), (19, "ns")].into_iter().find(|(count, _)| *count == digits)?;
    // Accept only a plain number, with an optional fraction.
    number.parse::<f64>().ok()?;
    Timestamp::UNIX_EPOCH.checked_add(format!("{number}{unit}").parse::<SignedDuration>().ok()?).ok()
}

/// Takes the zone out, wherever it stands, and reads the rest as a local time.
fn local_with_zone(text: &str) -> Result<Timestamp, &'static str> {
    // Go adds its monotonic clock, systemd the age, and JavaScript the long name of the zone.
    let text = [" m=", "; "].iter().find_map(|mark| text.split_once(mark)).map_or(text, |(time, _)| time);
    let text = text.split_once(" (").filter(|(time, _)| time.contains(" GMT")).map_or(text, |(time, _)| time);
    let words = text.split_whitespace().map(|word| word.trim_matches([',', '(', ')']));
    let (zones, rest): (Vec<&str>, Vec<&str>) = words.partition(|word| is_zone(word));
    let rest = rest.join(" ");
    // The rest has its own offset, so the zone names beside it do not matter.
    if let Some(time) = iso(&rest) {
        return Ok(time);
    }
    let in_form = || FORMS.iter().find_map(|form| civil::DateTime::strptime(form, &rest).ok());
    let local = rest.parse::<civil::DateTime>().ok().or_else(in_form).filter(|time| time.year() >= 1970);
    let local = local.ok_or("is no time, or lacks its year")?;
    // Prefer a numeric offset to a zone name beside it, because the name may be ambiguous.
    let zone = zones.iter().find(|zone| offset_in(zone).is_some()).or(zones.first()).ok_or("has no time zone")?;
    // Build the ISO 8601 suffix: an offset such as `+01:00`, or a region such as `[Europe/Berlin]`.
    let suffix = match (offset_in(zone), hours_of(zone)) {
        _ if !rest.contains(':') => return Err("has no time of day"),
        (Some(offset), _) => offset.to_owned(),
        (_, Some(hours)) => format!("{hours:+03}"),
        _ if zone.contains('/') => format!("[{zone}]"),
        _ => return Err("has a zone that is unknown or has several meanings"),
    };
    iso(&format!("{local}{suffix}")).ok_or("has an unknown zone, or a change of the clocks repeats or skips it")
}

fn is_zone(word: &str) -> bool {
    let is_region = word.starts_with(char::is_alphabetic) && word.contains('/');
    let is_abbreviation = word.len() >= 3 && word.bytes().all(|letter| letter.is_ascii_uppercase());
    is_region || is_abbreviation || offset_in(word).is_some() || hours_of(word).is_some()
}

fn offset_in(word: &str) -> Option<&str> {
    Some(word.trim_start_matches("UTC").trim_start_matches("GMT")).filter(|rest| rest.starts_with(['+', '-']))
}

fn hours_of(word: &str) -> Option<i8> {
    ZONES.iter().find(|(name, _)| name.eq_ignore_ascii_case(word)).map(|(_, hours)| *hours)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_forms_of_common_programs_mean_the_same() {
        let meant = parse("2027-01-03T14:02:00Z").unwrap();
        for typed in [
            "2027-01-03 14:02 utc",
            "'2027-01-03 15:02:00 +0100'",
            "2027-01-03 09:02:00.0-05",
            "2027-01-03 15:02:00+01:00 UTC",
            "2027-01-03 14:02:00,000 UTC",
            "2027-01-03 15:02 Europe/Berlin",
            "Sun Jan  3 15:02:00 CET 2027",
            "Sun Jan  3 11:02:00 -03 2027",
            "Sun Jan  3 02:02:00 PM UTC 2027",
            "Sun 03 Jan 2027 09:02:00 AM EST",
            "Sun  3 Jan 14:02:00 GMT 2027",
            "Sun, 03 Jan 2027 15:02:00 +0100",
            "Sun Jan 3 15:02:00 2027 +0100",
            "Sun 2027-01-03 14:02:00 UTC; 2h ago",
            "[03/Jan/2027:15:02:00 +0100]",
            "2027/01/03 14:02:00 UTC",
            "2027-01-03 22:02:00.000 +0800 CST m=+0.000012",
            "03 Jan 2027 14:02:00.000 UTC",
            "Sun Jan 03 2027 15:02:00 GMT+0100 (Central European Standard Time)",
            "January 3, 2027, 15:02:00 (UTC+01:00)",
            "1798984920",
            "@1798984920.000",
            "1798984920000",
        ] {
            assert_eq!(parse(typed), Ok(meant), "{typed}");
        }
        assert!(parse("10m ago").unwrap().elapsed().unwrap().as_secs() >= 600);
    }

    #[test]
    fn a_form_with_two_meanings_is_refused() {
        for (typed, problem) in [
            ("2027-01-31 14:02", "has no time zone"),
            ("2027/01/31 14:02:00", "has no time zone"),
            ("2027-01-31 14:02 CST", "several meanings"),
            ("2026-10-25 02:30 Europe/Berlin", "repeats or skips"),
            ("2027-01-31 UTC", "no time of day"),
            ("Jan 31 14:02:00 UTC", "lacks its year"),
            ("Mon 2027-01-03 14:02:00 UTC", "is no time"),
            ("01/02/27 14:02:00 UTC", "is no time"),
            ("20270131140200", "is no time"),
            ("10m", "is no time"),
            ("", "is no time"),
        ] {
            assert!(parse(typed).is_err_and(|error| error.contains(problem)), "{typed}: {:?}", parse(typed));
        }
    }
}
