//! Formats tables, numbers, sizes and durations for the terminal.

use std::borrow::Borrow;

/// A longer cell does not widen the other rows. `format!` panics at widths above 65,535.
const PADDED_MAX: usize = 200;

/// Puts `rows` below `head`, in columns.
pub fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let rows = rows.into_iter().map(|row| row.map(|cell| printable(&cell)));
    let rows: Vec<[String; N]> = std::iter::once(head.map(str::to_owned)).chain(rows).collect();
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or_default();
    let widths: [usize; N] = std::array::from_fn(|column| width(column).min(PADDED_MAX));
    let line = |row: &[String; N]| {
        let cells: Vec<String> = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        cells.join("  ").trim_end().to_owned() + "\n"
    };
    rows.iter().map(line).collect()
}

/// One line of JSON.
pub fn line(value: &serde_json::Value) -> Vec<u8> {
    format!("{value}\n").into_bytes()
}

/// The first names of a list that may have thousands.
pub fn some_of(names: &[impl Borrow<str>]) -> String {
    const SHOWN_MAX: usize = 20;
    match names.split_at_checked(SHOWN_MAX) {
        Some((shown, rest @ [_, ..])) => format!("{}, and {} more", shown.join(", "), number(rest.len() as u64)),
        _ => names.join(", "),
    }
}

pub fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

/// Separates the thousands.
pub fn number(number: u64) -> String {
    let digits = number.to_string();
    let begins_group = |at: usize| at > 0 && (digits.len() - at).is_multiple_of(3);
    digits.char_indices().flat_map(|(at, digit)| begins_group(at).then_some(',').into_iter().chain([digit])).collect()
}

/// A length of time in its largest unit.
pub fn age(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m", seconds / 60),
        3_600..86_400 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// Replaces control characters, so that text from the network cannot control the terminal.
pub fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_easy_to_read() {
        assert_eq!([0, 999, 1_204, 1_000_000].map(number), ["0", "999", "1,204", "1,000,000"]);
        assert_eq!([59, 734, 7_200, 200_000].map(age), ["59s", "12m", "2h", "2d"]);
    }
}
