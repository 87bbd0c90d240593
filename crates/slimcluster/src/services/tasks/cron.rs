//! Parses the cron expression of a schedule, and finds its due times in its time zone.

use croner::Cron;
use croner::errors::CronError;
use croner::parser::{CronParser, FixedTimeRule};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use slimcluster_core::WallTime;
use slimcluster_core::coordination::DueTimes;

use crate::log;
use crate::settings::clean;

const FIELDS: [&str; 6] = ["second", "minute", "hour", "day of the month", "month", "day of the week"];

/// A parsed cron expression.
#[derive(Debug)]
pub(crate) struct CronTimes {
    text: String,
    cron: Cron,
    zone: TimeZone,
    /// When this process parsed the expression.
    known_since: WallTime,
}

impl CronTimes {
    /// Returns the problem if the expression cannot be read, or has no due time after `now`.
    pub fn read(expression: &str, now: WallTime) -> Result<Self, String> {
        let words: Vec<&str> = clean(expression).split_whitespace().collect();
        // The expression may begin with a time zone, as in `CRON_TZ=Europe/Berlin`.
        let named = words.first().and_then(|first| first.split_once('='));
        let (zone, fields) = match named {
            Some((variable, zone)) => (read_zone(variable, clean(zone))?, &words[1..]),
            None => (TimeZone::UTC, &words[..]),
        };
        let cron = parse(fields).map_err(|error| {
            wrong_field(fields).unwrap_or_else(|| error.to_string().trim_end_matches('.').to_owned())
        })?;
        if let Some(advice) = unlike_vixie_cron(fields) {
            log!(WARN, "the schedule {:?} {advice}", words.join(" "));
        }
        let times = CronTimes { text: words.join(" "), cron, zone, known_since: now };
        if times.next(now).is_some() { Ok(times) } else { Err("this date never comes".to_owned()) }
    }

    #[cfg(feature = "http")]
    pub fn expression(&self) -> &str {
        &self.text
    }

    /// The time in the zone of the schedule, as RFC 3339.
    #[cfg(any(feature = "http", test))]
    pub fn show(&self, time: WallTime) -> Option<String> {
        Some(self.date(time)?.strftime("%Y-%m-%dT%H:%M:%S%:z").to_string())
    }

    fn date(&self, time: WallTime) -> Option<ZonedDateTime> {
        // `WallTime` counts microseconds since 1970.
        let second = Timestamp::from_second(i64::try_from(time.0 / 1_000_000).ok()?).ok()?;
        Some(ZonedDateTime::new(second, self.zone.clone()))
    }
}

impl DueTimes for CronTimes {
    fn text(&self) -> &str {
        &self.text
    }

    fn known_since(&self) -> WallTime {
        self.known_since
    }

    fn last(&self, now: WallTime) -> Option<WallTime> {
        // `true`: `now` itself counts, if it is a due time.
        self.cron.find_previous_occurrence(&self.date(now)?, true).ok().map(wall_time)
    }

    fn next(&self, time: WallTime) -> Option<WallTime> {
        // `false`: the result is strictly after `time`.
        self.cron.find_next_occurrence(&self.date(time)?, false).ok().map(wall_time)
    }
}

fn wall_time(date: ZonedDateTime) -> WallTime {
    WallTime(u64::try_from(date.timestamp().as_microsecond()).unwrap_or_default())
}

fn read_zone(variable: &str, name: &str) -> Result<TimeZone, String> {
    if !["CRON_TZ", "TZ"].iter().any(|known| known.eq_ignore_ascii_case(variable)) {
        return Err(format!("{variable}= is unknown; a time zone is given as CRON_TZ=Europe/Berlin"));
    }
    TimeZone::get(name).map_err(|_| format!("{name:?} is no known time zone; give a name such as Europe/Berlin"))
}

fn parse(fields: &[&str]) -> Result<Cron, CronError> {
    // Days and months begin at 1, so the parser would refuse `0/8` there.
    let from_start = |part: &str| part.strip_prefix("0/").map_or(part.to_owned(), |step| format!("*/{step}"));
    let rewrite = |field: &str, part: fn(&str) -> String| field.split(',').map(part).collect::<Vec<_>>().join(",");
    let mut fields: Vec<String> = fields.iter().map(|field| rewrite(field, from_start)).collect();
    let weekday_at = if fields.len() == 5 { 4 } else { 5 };
    if let Some(weekdays) = fields.get_mut(weekday_at) {
        *weekdays = rewrite(weekdays, explicit_weekdays);
    }
    // With six fields, the seconds come first, so the hour is one place later.
    let hour = fields.get(if fields.len() == 5 { 1 } else { 2 });
    // At a daylight saving change, an hourly job keeps running every hour. Any other time runs exactly once, even if
    // the clock skips or repeats it.
    let is_hourly = hour.is_some_and(|hour| ["*", "*/1", "0-23"].contains(&hour.as_str()));
    let is_hourly = is_hourly || fields.iter().any(|field| field.eq_ignore_ascii_case("@hourly"));
    // The rule tells the parser which expressions count as a fixed time of day, and so run exactly once.
    let rule = if is_hourly { FixedTimeRule::SingleValue } else { FixedTimeRule::All };
    // Sloppy ranges also accept a step without a range before it, such as `/10`.
    CronParser::builder().sloppy_ranges(true).fixed_time_rule(rule).build().parse(&fields.join(" "))
}

/// Spells one part of the day of the week so that all versions of croner read it alike. Otherwise `cargo update` could
/// change a schedule, or keep a program from starting.
fn explicit_weekdays(part: &str) -> String {
    let mut part = part.to_ascii_uppercase();
    // A step ends at Sunday (7), so `MON/2` includes that day. From croner 5.1.3 on, it would end at Saturday.
    if let Some((start, step)) = part.split_once('/')
        && start.ends_with(|last: char| last.is_ascii_alphanumeric())
        && !start.contains('-')
    {
        part = format!("{start}-7/{step}");
    }
    // A final `L` means the last such day of the month. croner refuses `5-6L` before 5.1.3, and `5#2L` from 5.1.2 on.
    if let Some(at) = part.find(['#', 'L'])
        && part.ends_with('L')
        && part[at..].chars().all(|it| it.is_ascii_digit() || "#L".contains(it))
    {
        part.replace_range(at.., "#L");
    }
    part
}

/// Returns a warning if Vixie cron would read the expression differently. It requires both day fields to match if one
/// begins with `*/`, whereas one match is enough here. Adopting its rule would remove runs from existing schedules, and
/// make the due times depend on the build of the leader.
fn unlike_vixie_cron(fields: &[&str]) -> Option<String> {
    let ([_, _, day, _, weekday] | [_, _, _, day, _, weekday, ..]) = *fields else { return None };
    // Such a field matches every day. A `+` before the weekday already requires both fields to match.
    let is_wildcard = |field: &str| matches!(field.split(',').next(), Some("*" | "?"));
    let has_step = day.starts_with("*/") || weekday.starts_with("*/");
    (has_step && !is_wildcard(day) && !is_wildcard(weekday) && !weekday.starts_with('+')).then(|| {
        format!(
            "runs if either day field matches, but Vixie cron requires both: write +{weekday} to require both, or a \
             range instead of the * to keep it so"
        )
    })
}

/// Names the first wrong field of a schedule, because the parser does not.
fn wrong_field(fields: &[&str]) -> Option<String> {
    let names = match fields.len() {
        5 => &FIELDS[1..],
        6 => &FIELDS[..],
        _ => return None,
    };
    // Parse each field alone, with `*` in all others.
    let is_wrong = |at: &usize| {
        let mut alone = vec!["*"; fields.len()];
        alone[*at] = fields[*at];
        parse(&alone).is_err()
    };
    (0..fields.len()).find(is_wrong).map(|at| format!("{:?} is no valid {}", fields[at], names[at]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> WallTime {
        WallTime(text.parse::<Timestamp>().unwrap().as_microsecond() as u64)
    }

    /// The next due times. A schedule waits for `next` and then runs `last`, so both must agree at every minute.
    fn runs(expression: &str, after: &str, count: usize) -> Vec<String> {
        let times = CronTimes::read(expression, at(after)).unwrap();
        let all: Vec<WallTime> =
            std::iter::successors(times.next(at(after)), |due| times.next(*due)).take(count).collect();
        for pair in all.windows(2) {
            for now in (pair[0].0..pair[1].0).step_by(60_000_000).take(200).chain([pair[1].0 - 1]).map(WallTime) {
                let found = (times.last(now), times.next(now));
                assert_eq!(found, (Some(pair[0]), Some(pair[1])), "{expression} at {:?}", times.show(now));
            }
        }
        all.into_iter().map(|due| times.show(due).unwrap()[5..].replace(":00+", "+")).collect()
    }

    #[test]
    fn a_time_that_is_skipped_or_repeated_runs_once() {
        let (spring, autumn) = ("2027-03-27T22:00:00Z", "2027-10-30T22:00:00Z");
        let berlin = |fields: &str, after, count| runs(&format!("CRON_TZ=Europe/Berlin {fields}"), after, count);
        assert_eq!(berlin("0 3 * * *", "2027-03-27T00:00:00Z", 2), ["03-27T03:00+01:00", "03-28T03:00+02:00"]);
        assert_eq!(berlin("30 2 * * *", spring, 2), ["03-28T03:00+02:00", "03-29T02:30+02:00"]);
        assert_eq!(berlin("30 2 * * *", autumn, 2), ["10-31T02:30+02:00", "11-01T02:30+01:00"]);
        assert_eq!(berlin("30 2,14 * * *", spring, 2), ["03-28T03:00+02:00", "03-28T14:30+02:00"]);
        assert_eq!(berlin("0 2,3 * * *", spring, 2), ["03-28T03:00+02:00", "03-29T02:00+02:00"]);
        assert_eq!(berlin("0 */2 * * *", autumn, 2), ["10-31T02:00+02:00", "10-31T04:00+01:00"]);
        assert_eq!(berlin("*/30 2 * * *", autumn, 3), ["10-31T02:00+02:00", "10-31T02:30+02:00", "11-01T02:00+01:00"]);
        let midnight = runs("TZ=america/santiago @daily", "2027-09-04T12:00:00Z", 2);
        assert_eq!(midnight, ["09-05T01:00:00-03:00", "09-06T00:00:00-03:00"]);
    }

    #[test]
    fn a_job_for_every_hour_keeps_its_pace() {
        for fields in ["0 * * * *", "@hourly", "0 0 * * * *"] {
            let berlin = |after| runs(&format!("CRON_TZ=Europe/Berlin {fields}"), after, 2);
            assert_eq!(berlin("2027-03-27T23:30:00Z"), ["03-28T01:00+01:00", "03-28T03:00+02:00"]);
            assert_eq!(berlin("2027-10-30T23:30:00Z"), ["10-31T02:00+02:00", "10-31T02:00+01:00"]);
        }
    }

    #[test]
    fn a_step_may_name_its_start() {
        let after = "2027-01-01T00:00:00Z";
        for field in 0..6 {
            let with = |step| (0..6).map(move |at| if at == field { step } else { ["0", "*"][usize::from(at > 2)] });
            let [zero, star] = ["0/2", "*/2"].map(|step| runs(&with(step).collect::<Vec<_>>().join(" "), after, 4));
            assert_eq!(zero, star, "field {field}");
        }
        assert_eq!(runs(" \"0 5/8  * * *\"\r\n", after, 2), ["01-01T05:00+00:00", "01-01T13:00+00:00"]);
    }

    /// Cargo.lock has the newest version of croner, and `.ci/floors` runs this with the oldest.
    #[test]
    fn the_days_of_the_week_do_not_depend_on_the_version_of_croner() {
        // The first of January is a Friday.
        for (weekdays, expected) in [
            ("MON/2", ["01-03", "01-04", "01-06"]),
            ("1/1", ["01-02", "01-03", "01-04"]),
            ("+fri/2", ["01-03", "01-08", "01-10"]),
            ("TUE,4/3", ["01-03", "01-05", "01-07"]),
            ("SUN/3", ["01-02", "01-03", "01-06"]),
            ("7/2", ["01-03", "01-10", "01-17"]),
            ("/4", ["01-03", "01-07", "01-10"]),
            ("1-6/2", ["01-04", "01-06", "01-08"]),
            ("5/2#2", ["01-08", "01-10", "02-12"]),
            ("5/2#L", ["01-29", "01-31", "02-26"]),
            ("5/2L", ["01-29", "01-31", "02-26"]),
            ("FRI-SATL", ["01-29", "01-30", "02-26"]),
            ("5#2L", ["01-29", "02-26", "03-26"]),
            ("5LL", ["01-29", "02-26", "03-26"]),
        ] {
            for fields in ["0 0 * * {}", "0 0 0 * * {}", "0 0 0 * * {} 2027"].map(|it| it.replace("{}", weekdays)) {
                let expected = expected.map(|day| format!("{day}T00:00+00:00"));
                assert_eq!(runs(&fields, "2027-01-01T00:00:00Z", 3), expected, "{fields}");
            }
        }
    }

    #[test]
    fn either_day_field_is_enough_unless_a_plus_requires_both() {
        // The first of January is a Friday.
        for (fields, expected, has_advice) in [
            ("0 0 */2 * MON", ["01-03", "01-04", "01-05"], true),
            ("0 0 0 */2 * MON 2027", ["01-03", "01-04", "01-05"], true),
            ("0 0 1-31/2 * MON", ["01-03", "01-04", "01-05"], false),
            ("0 0 */2 * +MON", ["01-11", "01-25", "02-01"], false),
            ("0 0 1-7 * */7", ["01-02", "01-03", "01-04"], true),
            ("0 0 1-7 * +*/7", ["01-03", "02-07", "03-07"], false),
            ("0 0 *,2 * MON", ["01-04", "01-11", "01-18"], false),
            ("0 0 2,* * MON", ["01-02", "01-03", "01-04"], false),
            ("0 0 */2 * ?", ["01-03", "01-05", "01-07"], false),
            ("0 0 * * */2", ["01-02", "01-03", "01-05"], false),
            ("0 0 * * FRI-SUN", ["01-02", "01-03", "01-08"], false),
            ("0 0 2W * *", ["02-02", "03-02", "04-02"], false),
        ] {
            assert_eq!(
                runs(fields, "2027-01-01T00:00:00Z", 3),
                expected.map(|day| format!("{day}T00:00+00:00")),
                "{fields}"
            );
            assert_eq!(unlike_vixie_cron(&fields.split(' ').collect::<Vec<_>>()).is_some(), has_advice, "{fields}");
        }
    }

    #[test]
    fn the_wrong_part_is_named() {
        for (expression, problem) in [
            ("0 25 * * x", "\"25\" is no valid hour"),
            ("CRON_TZ=UTC 60 0 0 * * *", "\"60\" is no valid second"),
            ("CRON_TZ=Europe/Berln 0 3 * * *", "\"Europe/Berln\" is no known time zone"),
            ("ZONE=UTC 0 3 * * *", "ZONE= is unknown"),
            ("0 22-2 * * *", "\"22-2\" is no valid hour"),
            ("0~30 * * * *", "\"0~30\" is no valid minute"),
            ("@reboot", "Invalid pattern: @reboot"),
            ("0 0 31 2 *", "this date never comes"),
        ] {
            let found = CronTimes::read(expression, at("2027-01-01T00:00:00Z")).unwrap_err();
            assert!(found.starts_with(problem), "{found}");
        }
    }
}
