//! Reads the numbers of a CSV file as spreadsheets write them, such as `1.234,5` or `(7.25)`. It refuses one that could
//! mean two numbers.

use std::borrow::Cow;

/// They may stand between the thousands, and are never a decimal mark.
const GAPS: [char; 5] = [' ', '\u{a0}', '\u{202f}', '\'', '’'];

/// The number parser of one file. It remembers earlier cells, because they decide whether `1.234` is ambiguous.
#[derive(Default)]
pub struct Numbers {
    /// `1.234` may mean 1234.
    may_group_with_points: bool,
    /// A number such as `1.234` was read as a fraction.
    has_relied_on_points: bool,
}

impl Numbers {
    /// Spreadsheets use semicolons in the locales that have a decimal comma.
    pub fn of(separator: char) -> Self {
        Numbers { may_group_with_points: separator == ';', has_relied_on_points: false }
    }

    /// Rewrites a number in the form `-1234.5`. Any other text stays as it is. An error has the remedy.
    pub fn plain<'a>(&mut self, text: &'a str) -> Result<Cow<'a, str>, &'static str> {
        let plain = if is_digits(text) || text.parse::<f64>().is_ok() { None } else { self.respelled(text)? };
        if plain.is_none() && may_be_thousands(text.trim_start_matches(['-', '+']), '.') {
            self.has_relied_on_points = true;
        }
        if self.has_relied_on_points && self.may_group_with_points {
            return Err("the point in a number like 1.234 may be a thousands separator in this file, so save it with \
                        commas between its cells, and with decimal points");
        }
        Ok(plain.map_or(text.into(), Cow::Owned))
    }

    fn respelled(&mut self, text: &str) -> Result<Option<String>, &'static str> {
        let text: String = text.chars().map(narrow).collect();
        let negative = text.strip_circumfix('(', ')').or(text.strip_prefix('-')).or(text.strip_suffix('-'));
        let digits = negative.unwrap_or(text.strip_prefix('+').unwrap_or(&text));
        if may_be_thousands(digits, ',') {
            return Err("the comma may be a thousands separator or a decimal mark, so write numbers like -1234.5");
        }
        // The last mark is the decimal one, unless it occurs twice, as in `1,234,567`.
        let mark = digits.chars().rfind(|it| matches!(it, '.' | ',')).filter(|it| digits.matches(*it).count() == 1);
        let (whole, fraction) = mark.and_then(|mark| digits.split_once(mark)).unwrap_or((digits, "0"));
        let Some(joined) = ungrouped(whole).filter(|_| is_digits(fraction)) else { return Ok(None) };
        self.has_relied_on_points |= may_be_thousands(digits, '.');
        self.may_group_with_points |= mark == Some(',') || whole.contains('.');
        let sign = if negative.is_some() { "-" } else { "" };
        Ok(Some(if mark.is_some() { format!("{sign}{joined}.{fraction}") } else { format!("{sign}{joined}") }))
    }
}

/// The ASCII form of a typographic minus, or of a full-width character.
fn narrow(wide: char) -> char {
    match wide {
        '−' => '-',
        '！'..='～' => char::from((wide as u32 - '！' as u32) as u8 + b'!'),
        other => other,
    }
}

/// The digits of a whole number, if its groups have the lengths of `1,234,567`, or of India's `12,34,567`.
fn ungrouped(whole: &str) -> Option<String> {
    let Some(gap) = whole.chars().find(|it| !it.is_ascii_digit()) else {
        return is_digits(whole).then(|| whole.to_owned());
    };
    let groups: Vec<_> = whole.split(gap).collect();
    let [first, middle @ .., last] = &groups[..] else { return None };
    let fits = matches!(first.len(), 1..=3)
        && !first.starts_with('0')
        && last.len() == 3
        && (middle.iter().all(|it| it.len() == 3) || gap == ',' && middle.iter().all(|it| it.len() == 2));
    let is_gap = matches!(gap, '.' | ',') || GAPS.contains(&gap);
    (fits && is_gap && groups.iter().all(|it| is_digits(it))).then(|| groups.concat())
}

fn may_be_thousands(digits: &str, mark: char) -> bool {
    let fits = |(high, low): (&str, &str)| high.len() <= 3 && low.len() == 3 && is_digits(high) && is_digits(low);
    !digits.starts_with('0') && digits.split_once(mark).is_some_and(fits)
}

pub fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_with_one_meaning_is_read_in_any_spelling() {
        for (text, plain) in [
            ("1,234.5", "1234.5"),
            ("1.234,5", "1234.5"),
            ("1234,567", "1234.567"),
            ("0,125", "0.125"),
            ("1 234,567", "1234.567"),
            ("1'234", "1234"),
            ("1.234.567", "1234567"),
            ("12,34,567.8", "1234567.8"),
            ("(7.25)", "-7.25"),
            ("7,25-", "-7.25"),
            ("−7", "-7"),
            ("１２．５", "12.5"),
            ("1e3", "1e3"),
            ("1.234", "1.234"),
        ] {
            assert_eq!(Numbers::of(',').plain(text).as_deref(), Ok(plain));
        }
        for text in [
            "1,2,3",
            "12 34",
            "31.01.2024",
            "2024-01-31",
            "10.0.0.100",
            "$5",
            "5%",
            "1,234,5",
            "1.234 567",
            "-7-",
            "()",
            ",",
            "",
        ] {
            assert_eq!(Numbers::of(',').plain(text).as_deref(), Ok(text));
        }
    }

    #[test]
    fn a_number_with_two_meanings_is_refused_wherever_the_doubt_arises() {
        for (separator, texts) in [
            (',', &["1,234"][..]),
            (';', &["-1.234"]),
            (';', &["(1.234)"]),
            ('\t', &["12,5", "1.234"]),
            ('\t', &["1.234", "12,5"]),
            ('\t', &["1.234", "1.234.567"]),
        ] {
            let mut numbers = Numbers::of(separator);
            let (last, before) = texts.split_last().unwrap();
            assert!(before.iter().all(|text| numbers.plain(text).is_ok()));
            assert!(numbers.plain(last).unwrap_err().contains("thousands separator"), "{texts:?}");
        }
    }
}
