//! Logs slow statements. Parameters and literals stay out, because they are the data of users.

use std::time::{Duration, Instant};

use slimcluster::log;
use slimcluster_vfs::direct::entered_names;

const SLOW_AFTER: Duration = Duration::from_secs(1);
const SHOWN_BYTES_MAX: usize = 500;

pub(crate) fn timed<T>(sql: &str, run: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    let result = run();
    let time = began.elapsed();
    if time >= SLOW_AFTER {
        // The names of the node and the database whose file this thread is using.
        let (node, database) = entered_names().unwrap_or_default();
        log!(WARN, node, database, "a statement has taken {time:.1?}: {}", without_values(sql));
    }
    result
}

/// The beginning of a statement in one line, with a `?` for each text and number.
fn without_values(mut sql: &str) -> String {
    let mut shown = String::new();
    while shown.len() < SHOWN_BYTES_MAX
        && let Some(first) = sql.chars().next()
    {
        // The length of a token that ends with `end`.
        let through = |end: &str| sql[1..].find(end).map_or(sql.len(), |at| 1 + at + end.len());
        let word = sql.find(|it: char| !it.is_alphanumeric() && !"_.?$".contains(it)).unwrap_or(sql.len());
        let (length, replacement) = match sql.as_bytes() {
            [b'\'', ..] => (through("'"), Some('?')),
            [b'"' | b'`', ..] => (through(&sql[..1]), None),
            [b'[', ..] => (through("]"), None),
            [b'-', b'-', ..] => (through("\n"), Some(' ')),
            [b'/', b'*', ..] => (through("*/"), Some(' ')),
            [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => (word, Some('?')),
            _ => (word.max(first.len_utf8()), first.is_whitespace().then_some(' ')),
        };
        match replacement {
            // Repeated spaces, and the halves of a text with an escaped quote, become one sign.
            Some(sign) if shown.ends_with(sign) => {}
            Some(sign) => shown.push(sign),
            None => shown.extend(sql[..length].chars().filter(|it| !it.is_control()).take(SHOWN_BYTES_MAX)),
        }
        sql = &sql[length..];
    }
    shown
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_shape_of_a_statement_is_shown() {
        let sql =
            "SELECT \"it's\", é2 -- Ada's\r\n FROM t1 /* ' */ WHERE a IN ('O''Neil', x'0f', 4.5, ?1) OR b = 'open";
        assert_eq!(super::without_values(sql), "SELECT \"it's\", é2 FROM t1 WHERE a IN (?, x?, ?, ?1) OR b = ?");
        assert!(super::without_values(&"é,".repeat(9_999)).len() < 600);
    }
}
