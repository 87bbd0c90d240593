//! The *due mark*, which stores the due time of a scheduled job at the end of its payload. It is a stored format.
//!
//! The mark is white space, which JSON ignores: [`BEGINNING`], and then the Unix time in [`BITS`] binary digits, with a
//! space for 0 and a tab for 1. So release 0.1.8 stores and runs such a job like any other. A field would need a new
//! format of the log, and so every program with a stored schedule would lose the way back to that release.

const BEGINNING: &[u8] = b"\r\t\r";
/// Enough for the year 9999, the last one of a cron expression.
const BITS: usize = 38;

/// The mark that follows `payload`. Without a due time, it is empty, unless the payload itself ends like a mark.
pub(super) fn after(payload: &[u8], due_second: Option<u64>) -> Vec<u8> {
    if due_second.is_none() && split(payload).0.len() == payload.len() {
        return Vec::new();
    }
    let digits = (0..BITS).rev().map(|bit| if due_second.unwrap_or(0) >> bit & 1 == 0 { b' ' } else { b'\t' });
    BEGINNING.iter().copied().chain(digits).collect()
}

/// Returns the payload without its mark, and the due time in Unix seconds.
pub(super) fn split(marked: &[u8]) -> (&[u8], Option<u64>) {
    let read = marked.split_last_chunk::<BITS>().and_then(|(rest, digits)| {
        let payload = rest.strip_suffix(BEGINNING)?;
        let add =
            |number: u64, digit: &u8| matches!(digit, b' ' | b'\t').then(|| 2 * number + u64::from(*digit != b' '));
        Some((payload, Some(digits.iter().try_fold(0, add)?).filter(|second| *second > 0)))
    });
    read.unwrap_or((marked, None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_stays_and_a_marked_payload_is_the_same_json() {
        let stored = format!("[7]\r\t\r{}\t \t", " ".repeat(35));
        assert_eq!([b"[7]", &after(b"[7]", Some(5))[..]].concat(), stored.as_bytes());
        assert_eq!(serde_json::from_str::<[u8; 1]>(&stored).unwrap(), [7]);
        assert!(after(b"[7]", None).is_empty());
        for payload in [&b""[..], b"[7]", stored.as_bytes()] {
            for due in [None, Some(5), Some(253_402_300_799)] {
                assert_eq!(split(&[payload, &after(payload, due)].concat()), (payload, due));
            }
        }
    }
}
