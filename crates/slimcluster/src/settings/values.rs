//! Parses single values of settings, such as flags, durations, sizes and paths.
//!
//! The parsers tolerate what editors, templates and container platforms add, such as quotes and line ends. Each error
//! is the remedy, such as "give true or false".

use std::ffi::OsStr;
use std::io::Read as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf, is_separator};
use std::str::FromStr;
use std::time::Duration;

use jiff::{Span, SpanRelativeTo};
use slimcluster_seal::Keyring;

/// The value without white space, line ends, a byte order mark and quotes around it.
pub fn clean(text: &str) -> &str {
    // The two characters are the byte order mark and the zero-width space.
    let text = text.trim_matches(|c: char| c.is_whitespace() || ['\u{feff}', '\u{200b}'].contains(&c));
    let quotes = [('"', '"'), ('\'', '\''), ('\u{201c}', '\u{201d}')];
    // Clean the inner text again, because it may have further spaces or quotes.
    quotes.iter().find_map(|(open, close)| text.strip_prefix(*open)?.strip_suffix(*close)).map_or(text, clean)
}

/// The value of an environment variable. One that is not UTF-8 must not count as missing.
pub fn variable(name: &'static str) -> Option<String> {
    std::env::var_os(name).map(|value| value.to_string_lossy().into_owned())
}

/// The name of a variable, unless its value is empty. Containers set such variables, and they count as missing.
pub fn unless_empty(name: &'static str) -> Option<&'static str> {
    variable(name).is_none_or(|value| !clean(&value).is_empty()).then_some(name)
}

/// The name of this host, which is the default name of a node.
pub(super) fn host_name() -> Option<String> {
    let name = crate::os::host::name()?;
    let name = name.trim();
    (!name.is_empty()).then(|| name.to_owned())
}

/// Any text, [cleaned](clean).
pub fn text(text: &str) -> Result<String, String> {
    Ok(clean(text).to_owned())
}

/// `true`, `yes`, `on` or `1`, or their opposites.
pub fn flag(text: &str) -> Result<bool, String> {
    match clean(text).to_lowercase().as_str() {
        "true" | "yes" | "y" | "on" | "1" => Ok(true),
        "false" | "no" | "n" | "off" | "0" => Ok(false),
        _ => Err("give true or false".to_owned()),
    }
}

/// One of these words.
pub fn word(text: &str, words: &[&str]) -> Result<String, String> {
    let found = words.iter().find(|word| word.eq_ignore_ascii_case(clean(text)));
    found.map(|word| (*word).to_owned()).ok_or_else(|| format!("give {}", words.join(" or ")))
}

/// A number of nodes.
pub fn nodes(text: &str) -> Result<usize, String> {
    parsed(text, "give the number of nodes that form the cluster")
}

/// A port.
pub fn port(text: &str) -> Result<u16, String> {
    parsed(text, "give a port from 1 to 65535")
}

/// The address of a server. Host names are refused, because a name may have several addresses.
pub fn address(text: &str) -> Result<SocketAddr, String> {
    parsed(text, "give an IP address and a port, such as 127.0.0.1:8081 or [::1]:8081")
}

/// A share, as `0.1` or `10%`.
pub fn share(text: &str) -> Result<f64, String> {
    let remedy = "give the largest drift of a clock, such as 0.1 or 10%";
    let share: f64 = match clean(text).strip_suffix('%') {
        Some(percent) => parsed::<f64>(percent, remedy)? / 100.0,
        None => parsed(text, remedy)?,
    };
    if share.is_finite() { Ok(share) } else { Err(remedy.to_owned()) }
}

/// A number of seconds, or a time with units such as `60s` or `1m30s`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let text = clean(text).to_lowercase();
    let with_units =
        || text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok();
    // Try a plain number of seconds first.
    let found = text.parse().map_or_else(|_| with_units(), |seconds| Duration::try_from_secs_f64(seconds).ok());
    found.ok_or_else(|| "give a number of seconds, or a time such as 60s, 500ms or 1h30m".to_owned())
}

/// A number of bytes, perhaps with a unit. As in Kubernetes, `64Mi` and `64MiB` count in 1024s, `64M` and `64MB` in
/// 1000s.
pub fn bytes(text: &str) -> Result<u64, String> {
    let text = clean(text).to_lowercase();
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = &text[number.len()..];
    // The factor of the unit: a power of 1,000, or of 1,024 if an `i` follows the letter.
    let units = ["", "k", "m", "g"].into_iter().zip(0..).find_map(|(letter, power)| {
        match unit.strip_suffix('b').unwrap_or(unit).strip_prefix(letter)? {
            "" => Some(1_000_f64.powi(power)),
            "i" if power > 0 => Some(1_024_f64.powi(power)),
            _ => None,
        }
    });
    // Helm writes large numbers as 6.7108864e+07.
    let bytes = number.trim().replace('_', "").parse::<f64>().ok().zip(units).map(|(number, unit)| number * unit);
    let bytes = bytes.filter(|bytes| bytes.is_finite() && *bytes >= 0.0);
    bytes.map(|bytes| bytes as u64).ok_or_else(|| "give a number of bytes, or a size such as 64MiB".to_owned())
}

/// A memory limit or the size of a cache, of at least 1 MiB.
pub fn memory(text: &str) -> Result<u64, String> {
    bytes(text).and_then(checked_memory_size)
}

/// Checks a memory limit or the size of a cache. A value below 1 MiB has probably lost its unit.
pub(super) fn checked_memory_size(bytes: u64) -> Result<u64, String> {
    if bytes >= 1 << 20 {
        Ok(bytes)
    } else {
        Err("give at least 1MiB; a number without a unit counts bytes".to_owned())
    }
}

/// The items of a list. Commas, semicolons or white space separate them, and a list of JSON or YAML works, too.
pub fn list(text: &str) -> Vec<&str> {
    let text = clean(text);
    // An IPv6 address begins with a bracket, too, but a port follows it.
    let text = text.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')).unwrap_or(text);
    let items = text.split(|c: char| c == ',' || c == ';' || c.is_whitespace());
    items.map(|item| clean(item).trim_matches(['"', '\''])).filter(|item| !item.is_empty()).collect()
}

/// A path. `~` stands for the home directory.
///
/// A directory or file that has exactly the given name is used as it is, because release 0.1.1 created such.
pub fn path(given: impl AsRef<OsStr>) -> Result<PathBuf, String> {
    let given = Path::new(given.as_ref());
    let home = std::env::home_dir();
    let Some(text) = given.to_str() else { return Ok(given.to_owned()) };
    match meant_path(clean(text), home) {
        Ok(meant) if meant == given || !has_content(given) => Ok(meant),
        Ok(meant) if has_content(&meant) => {
            Err(format!("both {given:?} and {meant:?} exist: remove or rename the one that is not meant"))
        }
        Err(remedy) if !given.exists() => Err(remedy),
        _ => Ok(given.to_owned()),
    }
}

/// Expands `~`, and refuses a path with signs of a mistake, such as a quote or an unexpanded variable.
fn meant_path(text: &str, home: Option<PathBuf>) -> Result<PathBuf, String> {
    // Where a backslash separates folders, `C:\users\root` has no escape.
    let has_escape = !is_separator('\\') && (text.contains("\\r") || text.contains("\\n"));
    let problem = if text.contains(char::is_control) || has_escape {
        "it contains a control character"
    } else if text.contains(char::REPLACEMENT_CHARACTER) {
        "it is not UTF-8"
    } else if text.starts_with(['"', '\'']) || text.contains('"') {
        "it contains a quote"
    } else if let Some(problem) = template_leftover(text) {
        problem
    } else if let Some(rest) = text.strip_prefix('~') {
        match home.filter(|_| rest.is_empty() || rest.starts_with(is_separator)) {
            Some(home) => return Ok(home.join(rest.trim_start_matches(is_separator))),
            None => "the directory that ~ stands for is unknown",
        }
    } else {
        return Ok(text.into());
    };
    Err(format!("{problem}: give the plain path, or create it first if this is really its name"))
}

/// Names a part of a template or an env file that has remained in a value.
pub(super) fn template_leftover(text: &str) -> Option<&'static str> {
    let is_variable =
        |part: &str| part.starts_with('$') || part.len() > 2 && part.starts_with('%') && part.ends_with('%');
    if text.split(is_separator).any(is_variable) || ["${", "$(", "{{"].iter().any(|start| text.contains(start)) {
        return Some("it contains a variable that nothing has replaced");
    }
    (text.contains(" #") || text.contains("\t#")).then_some("it contains a comment")
}

/// Whether the path is a file, or a directory that is not empty.
fn has_content(path: &Path) -> bool {
    path.is_file() || std::fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some())
}

/// The key of a cluster, or a list of keys. No error shows the text.
pub fn keys(text: &str) -> Result<Keyring, String> {
    if text.contains('#') {
        return Err("it contains a comment; give only the key".to_owned());
    }
    // The parser of `Keyring` takes a list with commas, so normalize all other forms to that.
    list(text).join(",").to_lowercase().parse::<Keyring>().map_err(|error| error.to_string())
}

/// The keys in a file.
pub fn keys_in(file: &Path) -> Result<Keyring, String> {
    keys(&text_in(file)?)
}

/// The text of a file, which editors of Windows may have saved as UTF-16.
pub fn text_in(file: &Path) -> Result<String, String> {
    // A bundle of all public certificate authorities has 250 kB.
    const BYTES_MAX: u64 = 4 << 20;
    let mut bytes = Vec::new();
    let read = std::fs::File::open(file).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| error.to_string())? as u64 > BYTES_MAX {
        return Err(format!(
            "it has more than {} MiB, so it is no key or certificate: check the path",
            BYTES_MAX >> 20
        ));
    }
    // A line end that a shell has appended to UTF-16 is half a character.
    Ok(encoding_rs::UTF_8.decode(&bytes).0.trim_end_matches(char::REPLACEMENT_CHARACTER).to_owned())
}

fn parsed<T: FromStr>(text: &str, remedy: &str) -> Result<T, String> {
    clean(text).parse().map_err(|_| remedy.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_huge_file_is_no_key() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(5 << 20).unwrap();
        assert!(keys_in(file.path()).unwrap_err().contains("more than 4 MiB"));
    }

    #[test]
    fn a_file_in_utf_16_may_end_with_the_line_end_of_a_shell() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, b"\xff\xfea\0b\0\n").unwrap();
        assert_eq!(text_in(file.path()).unwrap(), "ab");
    }

    /// The value as env files, secrets and templates deliver it.
    fn forms(value: &str) -> [String; 7] {
        ["{}", "{}\r", "{}\r\n", " {}\t", "\"{}\"", "'{}'\r", "\u{feff}\" {} \"\n"]
            .map(|form| form.replace("{}", value))
    }

    fn all_give<T: PartialEq + std::fmt::Debug>(read: impl Fn(&str) -> Result<T, String>, texts: &[&str], value: T) {
        for text in texts.iter().flat_map(|text| forms(text)) {
            assert_eq!(read(&text).as_ref(), Ok(&value), "{text:?}");
        }
    }

    #[test]
    fn every_usual_form_gives_the_same_value() {
        all_give(flag, &["true", "True", "YES", "on", "1"], true);
        all_give(flag, &["false", "No", "OFF", "0"], false);
        all_give(|text| word(text, &["json", "protobuf"]), &["json", "JSON"], "json".to_owned());
        all_give(
            duration,
            &["90", "90s", "90 S", "1m30s", "1.5m", "90000ms", "90 seconds", "PT90S"],
            Duration::from_secs(90),
        );
        all_give(duration, &["2d", "48h"], Duration::from_secs(2 * 86_400));
        all_give(bytes, &["67108864", "64MiB", "64 mib", "64Mi", "65536KiB", "6.7108864e+07", "67_108_864B"], 64 << 20);
        all_give(bytes, &["64M", "64MB", "0.064GB"], 64_000_000);
        all_give(share, &["0.1", "10%", "10 %"], 0.1);
        all_give(port, &["60001"], 60_001);
        all_give(|text| path(text), &["/no/such data"], PathBuf::from("/no/such data"));
        let seeds = [
            "[::1]:1,b:2",
            "[::1]:1, b:2,",
            "[::1]:1 b:2",
            "[::1]:1;\r\nb:2",
            "[\"[::1]:1\", \"b:2\"]",
            "'[::1]:1','b:2'",
        ];
        all_give(|text| Ok(list(text).join(" ")), &seeds, "[::1]:1 b:2".to_owned());
        let key = "ab".repeat(32);
        let ring: Keyring = format!("none,{key}").parse().unwrap();
        all_give(keys, &[&format!("NONE, {}", key.to_uppercase()), &format!("none\r\n{key}")], ring);
    }

    #[test]
    fn an_unclear_value_is_refused() {
        assert!(["", "perhaps", "2"].iter().all(|text| flag(text).is_err()));
        assert!(["NaN", "inf%"].iter().all(|text| share(text).is_err()));
        assert!(["", "-1", "1,5", "5 months", "NaN", "-5s", "1e99"].iter().all(|text| duration(text).is_err()));
        assert!(["", "MiB", "-1", "1,000", "64TiBs", "inf", "1ib", "1é"].iter().all(|text| bytes(text).is_err()));
        for text in ["\"/data", "/da\nta", "$HOME/data", "/d/${POD}", "%APPDATA%/d", "/data # here", "~anna/d"] {
            assert!(path(text).is_err(), "{text:?}");
        }
        assert_eq!(path(r"C:\users\root").is_ok(), cfg!(windows), "elsewhere, it has an escape");
        assert_eq!(path(r"%APPDATA%\data").is_err(), cfg!(windows));
        assert_eq!(meant_path("~/data", Some("/home/anna".into())), Ok("/home/anna/data".into()));
        assert!(meant_path("~/data", None).is_err());
    }

    #[test]
    #[cfg_attr(windows, ignore = "LEFT OUT: needs Unix, for a control character in a file name")]
    fn a_directory_that_the_last_release_has_misread_still_opens() {
        let folder = tempfile::tempdir().unwrap();
        let [meant, misread] = ["data", "data\r"].map(|name| folder.path().join(name));
        std::fs::create_dir_all(misread.join("wal")).unwrap();
        assert_eq!(path(&misread), Ok(misread.clone()));
        std::fs::create_dir_all(meant.join("wal")).unwrap();
        assert!(path(&misread).unwrap_err().starts_with("both "));
    }

    #[test]
    fn a_key_file_may_come_from_windows() {
        let (file, text) = (tempfile::NamedTempFile::new().unwrap(), format!("\u{feff}{}\r\n", "ab".repeat(32)));
        let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        for bytes in [text.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            std::fs::write(file.path(), bytes).unwrap();
            assert_eq!(keys_in(file.path()), Ok("ab".repeat(32).parse().unwrap()));
        }
    }
}
