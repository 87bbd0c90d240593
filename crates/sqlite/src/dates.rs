//! Parses and formats dates and times in the formats of SQLite and its drivers. `foreign.rs` connects them with the
//! types of chrono, jiff and time.

#![cfg_attr(not(feature = "time"), allow(unused, reason = "only the optional date features format dates"))]

use std::ops::Range;

use jiff::SignedDuration;
use jiff::civil::{self, DateTime};
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;

use crate::{SqlError, Value};

/// A local date and time, with its offset from UTC.
#[derive(Clone, Copy)]
pub(crate) struct OffsetTime {
    pub local: DateTime,
    pub offset: Offset,
}

impl OffsetTime {
    /// Reads a text, the seconds since 1970, or a Julian day.
    pub fn read(value: &Value) -> Option<OffsetTime> {
        match *value {
            // A text that is no date may be a Julian day in digits.
            Value::Text(ref text) => OffsetTime::parse(text).or_else(|| OffsetTime::of_julian_day(text.parse().ok()?)),
            // A column of type DATETIME stores the Julian day of a noon as an integer, so this could be a Julian day or
            // seconds. Reject it instead of guessing.
            Value::Integer(number) if JULIAN_DAYS.contains(&(number as f64)) => None,
            Value::Integer(seconds) => OffsetTime::after_1970(SignedDuration::from_secs(seconds)),
            Value::Real(number) => OffsetTime::of_julian_day(number).or_else(|| OffsetTime::of_seconds(number)),
            Value::Null | Value::Blob(_) => None,
        }
    }

    /// As in SQLite, a missing time is midnight, and a missing offset is UTC.
    pub fn parse(text: &str) -> Option<OffsetTime> {
        // Normalize the spellings `12:00:00 +02:00` and `12:00:00 UTC`, because the parser accepts no space there.
        let mut text = text.replace(" +", "+").replace(" -", "-").replace(" UTC", "Z");
        // Old versions of rusqlite wrote a colon before the fraction of a second.
        // In `2024-12-31 23:59:00:250`, the colons before the seconds and before the fraction are at 16 and 19.
        if text.get(16..17) == Some(":") && text.get(19..20) == Some(":") {
            text.replace_range(19..20, ".");
        }
        let pieces = Pieces::parse(&text).ok()?;
        // A zone name without an offset, such as `[Europe/Paris]`, is rejected instead of being read as UTC.
        let offset = pieces.to_numeric_offset().or(pieces.time_zone_annotation().is_none().then_some(Offset::UTC))?;
        Some(OffsetTime { local: pieces.date().to_datetime(pieces.time().unwrap_or_default()), offset })
    }

    /// Like [`OffsetTime::parse`], but the time is required, and the date is not.
    pub fn parse_time(text: &str) -> Option<OffsetTime> {
        let has_time = text.contains(':');
        if !has_time {
            return None;
        }
        // The parser needs a date, so a time alone gets the one that SQLite assumes.
        OffsetTime::parse(&format!("2000-01-01 {text}")).or_else(|| OffsetTime::parse(text))
    }

    fn of_julian_day(day: f64) -> Option<OffsetTime> {
        if !JULIAN_DAYS.contains(&day) {
            return None;
        }
        OffsetTime::of_seconds((day - JULIAN_DAY_OF_1970) * 86_400.0)
    }

    /// Rounds to milliseconds, as SQLite does.
    fn of_seconds(seconds: f64) -> Option<OffsetTime> {
        if !seconds.is_finite() {
            return None;
        }
        OffsetTime::after_1970(SignedDuration::from_millis((seconds * 1e3).round() as i64))
    }

    fn after_1970(time: SignedDuration) -> Option<OffsetTime> {
        Some(OffsetTime { local: civil::datetime(1970, 1, 1, 0, 0, 0, 0).checked_add(time).ok()?, offset: Offset::UTC })
    }

    pub fn in_utc(self) -> Option<OffsetTime> {
        let local = self.local.checked_sub(SignedDuration::from_secs(self.offset.seconds().into())).ok()?;
        Some(OffsetTime { local, offset: Offset::UTC })
    }

    pub fn rfc_3339(self) -> String {
        // jiff leaves out the minutes of an offset if they are zero.
        let minutes = if self.offset.seconds() % 3_600 == 0 { ":00" } else { "" };
        format!("{}{}{minutes}", self.local, self.offset)
    }
}

/// The spelling of `CURRENT_DATE`.
pub(crate) fn date_text(year: i32, month: impl Into<i64>, day: impl Into<i64>) -> Result<String, SqlError> {
    let text = format!("{year:04}-{:02}-{:02}", month.into(), day.into());
    if (0..=9_999).contains(&year) { Ok(text) } else { Err(out_of_range(text)) }
}

pub(crate) fn out_of_range(date: impl std::fmt::Display) -> SqlError {
    SqlError::invalid(format!("{date} is outside the years 0 to 9999 of SQLite: use a nearer date, or NULL"))
}

/// The spelling of `CURRENT_TIME`. A fraction has 3, 6 or 9 digits, so milliseconds equal those of `'subsec'`.
pub(crate) fn time_text(clock: [impl Into<i64>; 3], nanos: impl Into<i64>) -> String {
    let [hour, minute, second] = clock.map(Into::into);
    // chrono counts a leap second as further nanoseconds. SQLite has no leap seconds.
    let text = format!("{hour:02}:{minute:02}:{second:02}.{:09}", nanos.into().min(999_999_999));
    text.trim_end_matches("000").trim_end_matches('.').to_owned()
}

/// The years 0 to 9999.
const JULIAN_DAYS: Range<f64> = 1_721_059.5..5_373_484.5;
const JULIAN_DAY_OF_1970: f64 = 2_440_587.5;
