//! The report of a failed test. States, commands and replies are shown as JSON if the type allows it, else as bytes.

use std::fmt;

use bytes::Bytes;
use serde::Serialize;
use serde_json::Value;
use slimcluster_core::machine::{Encoding, Machine as _, StateMachine, Typed, decode_reply};

pub(super) const SEED_VARIABLE: &str = "SLIMCLUSTER_SIM_SEED";

/// The reason why a test fails.
///
/// A seed fixes the world and everything that the clients draw at random. A state machine that depends on something
/// else, such as a clock or the order of a `HashMap`, may pass when the same seed runs again. The bug is still there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TestFailure {
    /// The test cannot run with these settings. No seed was run.
    Setup(String),
    /// A property does not hold in the run of a seed.
    Seed {
        /// The seed. It always reproduces the world, but not always the failure: see [`TestFailure`].
        seed: u64,
        /// The name of the property.
        property: String,
        /// A description of the failure, in several lines.
        detail: String,
        /// The time of the failure, the size of the cluster, and the selected faults.
        world: String,
        /// The last events before the failure. Empty unless `SLIMCLUSTER_SIM_SEED` selected the seed.
        trace: Vec<String>,
        /// The name of the test, if known.
        test: Option<String>,
    },
}

/// The usual causes, by the property that failed.
const CAUSES: &[(&str, &str)] = &[
    ("equal replicas", UNLIKE),
    ("determinism", UNLIKE),
    (
        "snapshot round trip",
        "a state must say all that there is to say when it is written. The usual causes: a field that is skipped \
         (#[serde(skip)]) and still matters, a map or set without an order (HashMap, HashSet), floating point that is \
         rounded on the way, a Vec<u8> within #[serde(untagged)], tag or flatten.",
    ),
];

const UNLIKE: &str = "apply must be a function of the state, the command and the context. The usual causes: a clock \
                      (Instant::now, SystemTime::now; take cx.log_time or cx.wall_time), chance (take cx.rng), the order of a \
                      HashMap or HashSet (take BTreeMap or BTreeSet), an address, a thread, a file, a global.\n  \
                      Such a bug may pass when this seed is run again: a seed fixes the world, and not what apply takes from \
                      outside it.";

impl fmt::Display for TestFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seed, property, detail, world, trace, test) = match self {
            TestFailure::Setup(why) => return write!(f, "the test cannot run: {why}"),
            TestFailure::Seed { seed, property, detail, world, trace, test } => {
                (seed, property, detail, world, trace, test)
            }
        };
        writeln!(f, "seed {seed} fails: {property}")?;
        let test = test.as_deref().unwrap_or("NAME-OF-THE-TEST");
        writeln!(f, "  again: {SEED_VARIABLE}={seed} cargo test {test}")?;
        writeln!(f)?;
        for line in detail.lines() {
            writeln!(f, "{}{line}", if line.is_empty() { "" } else { "  " })?;
        }
        if let Some((_, cause)) = CAUSES.iter().find(|(name, _)| name == property) {
            writeln!(f, "\n  {cause}")?;
        }
        write!(f, "\n  {world}")?;
        trace.iter().try_for_each(|line| write!(f, "\n  {line}"))
    }
}

impl std::error::Error for TestFailure {}

/// A difference shows at most this many lines of each side, and `LINE_MAX` characters of each line.
const LINES_MAX: usize = 16;
const LINE_MAX: usize = 160;

/// `None` stands for a deadline.
pub(super) fn command<S: StateMachine>(bytes: Option<&[u8]>) -> String {
    let Some(bytes) = bytes else { return "a deadline".to_owned() };
    let command =
        (S::ENCODING.decode_command)(Default::default(), Encoding::<S>::CODEC, bytes).ok().and_then(|it| json(&it));
    line(command.map_or_else(|| hex::encode(bytes), |value| value.to_string()))
}

pub(super) fn reply<S: StateMachine>(bytes: &[u8]) -> String {
    line(reply_value::<S>(bytes).map_or_else(|| hex::encode(bytes), |value| value.to_string()))
}

pub(super) fn state<S: StateMachine>(bytes: &[u8]) -> String {
    line(state_value::<S>(bytes).map_or_else(|| hex::encode(bytes), |value| value.to_string()))
}

pub(super) fn difference<S: StateMachine>(first: (&str, &[u8]), second: (&str, &[u8])) -> String {
    explain("states", (first, state_value::<S>(first.1)), (second, state_value::<S>(second.1)))
}

/// Shows two different replies, each after its label. If they look the same, the text explains how they differ.
pub(super) fn replies<S: StateMachine>(first: (&str, &[u8]), second: (&str, &[u8])) -> String {
    let ours = reply::<S>(first.1);
    let theirs = reply::<S>(second.1);
    if ours != theirs {
        return format!("{} {ours}\n{} {theirs}", first.0, second.0);
    }
    explain("answers", (first, reply_value::<S>(first.1)), (second, reply_value::<S>(second.1)))
}

/// A label with the bytes, and their value if they can be decoded.
type Said<'a> = ((&'a str, &'a [u8]), Option<Value>);

fn explain(what: &str, ((first, a), ours): Said<'_>, ((second, b), theirs): Said<'_>) -> String {
    let lines = match (ours, theirs) {
        (Some(ours), Some(theirs)) if ours != theirs => changed(&pretty(&ours), &pretty(&theirs)),
        (Some(same), Some(_)) if is_reordered(a, b) => {
            return format!(
                "both {what} read {}\nand differ only in the order in which they are written: a map or set without an order \
                 (HashMap, HashSet) is in them; BTreeMap and BTreeSet have one",
                line(same.to_string())
            );
        }
        (Some(same), Some(_)) => {
            return format!(
                "both {what} read {}\nand their bytes differ: reading them back drops, merges or adds something, or JSON, \
                 in which they are shown, cannot tell it apart\n  - {first}\n  + {second}\n{}",
                line(same.to_string()),
                changed(&dump(a), &dump(b))
            );
        }
        _ => changed(&dump(a), &dump(b)),
    };
    format!("  - {first}\n  + {second}\n{lines}")
}

/// Whether `a` and `b` consist of the same bytes in another order. This is typical of a `HashMap`.
fn is_reordered(a: &[u8], b: &[u8]) -> bool {
    let sorted = |bytes: &[u8]| {
        let mut bytes = bytes.to_vec();
        bytes.sort_unstable();
        bytes
    };
    a.len() == b.len() && sorted(a) == sorted(b)
}

fn state_value<S: StateMachine>(bytes: &[u8]) -> Option<Value> {
    let machine = Typed::<S>::new();
    machine.restore(Some(&Bytes::copy_from_slice(bytes))).ok()?;
    machine.read(|state| json(state)).ok()?
}

fn reply_value<S: StateMachine>(bytes: &[u8]) -> Option<Value> {
    json(&decode_reply::<S::Reply>(bytes).ok()?)
}

/// The objects of the result are sorted by key, so the order of a `HashMap` does not show.
fn json(value: &impl Serialize) -> Option<Value> {
    serde_json::to_value(value).ok()
}

fn pretty(value: &Value) -> Vec<String> {
    serde_json::to_string_pretty(value).unwrap_or_default().lines().map(str::to_owned).collect()
}

fn dump(bytes: &[u8]) -> Vec<String> {
    bytes.chunks(16).enumerate().map(|(at, chunk)| format!("{:08x} {}", at * 16, hex::encode(chunk))).collect()
}

/// The lines that differ, after up to two equal ones.
fn changed(a: &[String], b: &[String]) -> String {
    let shorter = a.len().min(b.len());
    let head = a.iter().zip(b).take_while(|(a, b)| a == b).count();
    let tail = a.iter().rev().zip(b.iter().rev()).take(shorter - head).take_while(|(a, b)| a == b).count();
    let mut text = String::new();
    let context = a.iter().take(head).skip(head.saturating_sub(2)).map(|line| (' ', line));
    let ours = a.iter().take(a.len() - tail).skip(head).map(|line| ('-', line));
    let theirs = b.iter().take(b.len() - tail).skip(head).map(|line| ('+', line));
    for (mark, lines) in [(' ', context.collect::<Vec<_>>()), ('-', ours.collect()), ('+', theirs.collect())] {
        for (_, shown) in lines.iter().take(LINES_MAX) {
            text.push_str(&format!("  {mark} {}\n", line((*shown).clone())));
        }
        if lines.len() > LINES_MAX {
            text.push_str(&format!("  {mark} ... {} more lines\n", lines.len() - LINES_MAX));
        }
    }
    text.trim_end().to_owned()
}

fn line(text: String) -> String {
    match text.char_indices().nth(LINE_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use serde::Deserialize;
    use slimcluster_core::machine::{ApplyContext, CODEC_MESSAGE_PACK};

    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    struct SampleStorage(HashMap<String, u64>);

    impl StateMachine for SampleStorage {
        type Command = ();
        type Reply = ();

        fn apply(&mut self, _: &ApplyContext, (): ()) {}
    }

    fn bytes(items: &[(&str, u8)]) -> Vec<u8> {
        // In MessagePack, 0x80 begins a short map and 0xa0 a short text.
        let mut bytes = vec![0x80 | items.len() as u8];
        for (name, count) in items {
            bytes.push(0xa0 | name.len() as u8);
            bytes.extend(name.as_bytes());
            bytes.push(*count);
        }
        bytes
    }

    #[test]
    fn a_difference_is_shown_where_it_is() {
        let (a, b) = (bytes(&[("x", 1), ("y", 2)]), bytes(&[("x", 1), ("y", 3)]));
        let text = difference::<SampleStorage>(("n1", &a), ("n2", &b));
        assert_eq!(text, "  - n1\n  + n2\n    {\n      \"x\": 1,\n  -   \"y\": 2\n  +   \"y\": 3");
        assert_eq!(state::<SampleStorage>(&a), r#"{"x":1,"y":2}"#);
    }

    #[test]
    fn another_order_is_said_to_be_one() {
        let (a, b) = (bytes(&[("x", 1), ("y", 2)]), bytes(&[("y", 2), ("x", 1)]));
        let text = difference::<SampleStorage>(("n1", &a), ("n2", &b));
        assert!(text.starts_with(r#"both states read {"x":1,"y":2}"#) && text.contains("HashMap"), "{text}");
    }

    /// When this list is read back, only its first two items are left.
    #[derive(Default, Serialize, Deserialize)]
    #[serde(from = "Vec<u8>")]
    struct Short(Vec<u8>);

    impl From<Vec<u8>> for Short {
        fn from(mut items: Vec<u8>) -> Self {
            items.truncate(2);
            Short(items)
        }
    }

    impl StateMachine for Short {
        type Command = ();
        type Reply = HashMap<u8, char>;

        fn apply(&mut self, _: &ApplyContext, (): ()) -> Self::Reply {
            HashMap::new()
        }
    }

    #[test]
    fn dropped_data_is_not_reported_as_reordering() {
        for (a, b) in
            [(b"\xc4\x03\x07\x08\x09", &b"\xc4\x02\x07\x08"[..]), (b"\xc4\x03\x07\x08\x09", b"\xc4\x03\x07\x08\x01")]
        {
            let text = difference::<Short>(("written", a), ("read back, written again", b));
            assert!(
                text.starts_with("both states read [7,8]\nand their bytes differ: reading them back drops"),
                "{text}"
            );
            let bytes = format!(
                "  - written\n  + read back, written again\n  - 00000000 {}\n  + 00000000 {}",
                hex::encode(a),
                hex::encode(b)
            );
            assert!(text.ends_with(&bytes) && !text.contains("order"), "{text}");
        }
    }

    #[test]
    fn replies_of_one_text_are_told_apart() {
        let bytes = |[(a, x), (b, y)]: [(u8, char); 2]| [CODEC_MESSAGE_PACK, 0x82, a, 0xa1, x as u8, b, 0xa1, y as u8];
        let (a, b) = (bytes([(1, 'x'), (2, 'y')]), bytes([(2, 'y'), (1, 'x')]));
        let text = replies::<Short>(("n1 answered", &a), ("n2 answered", &b));
        let json = r#"{"1":"x","2":"y"}"#;
        assert!(text.starts_with(&format!("both answers read {json}\nand differ only in the order")), "{text}");
        assert!(text.contains("HashMap"), "{text}");
        let other = replies::<Short>(("n1 answered", &a), ("n2 answered", &bytes([(1, 'x'), (2, 'z')])));
        assert_eq!(other, format!("n1 answered {json}\nn2 answered {}", json.replace('y', "z")));
    }

    #[test]
    fn replies_that_differ_beyond_a_line_are_told_apart() {
        let bytes = |count: u8| {
            let items = (0..count).flat_map(|item| [item, 0xa1, b'x']);
            [CODEC_MESSAGE_PACK, 0xde, 0, count].into_iter().chain(items).collect::<Vec<_>>()
        };
        let text = replies::<Short>(("n1 answered", &bytes(99)), ("n2 answered", &bytes(100)));
        assert!(
            text.starts_with("  - n1 answered\n  + n2 answered\n") && text.contains("  +   \"99\": \"x\""),
            "{text}"
        );
    }

    #[test]
    fn what_is_no_state_is_shown_as_bytes() {
        let text = difference::<SampleStorage>(("n1", &[1, 2]), ("n2", &[1, 3]));
        assert_eq!(text, "  - n1\n  + n2\n  - 00000000 0102\n  + 00000000 0103");
        assert_eq!(state::<SampleStorage>(&[255]), "ff");
    }
}
