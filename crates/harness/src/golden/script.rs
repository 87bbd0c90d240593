//! Passes the commands of a script, with their arguments, to the code under test.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Debug;
use std::str::FromStr;
use std::time::Duration;

use goldenscript::{Command, Context, Runner};

pub trait Script: Default {
    fn run(&mut self, name: &str, args: &mut Args) -> Vec<String>;

    /// Further output, after all repetitions of a command.
    fn effects(&mut self) -> Vec<String>;
}

/// A command must use all its arguments.
#[derive(Debug)]
pub struct Args {
    pub words: Vec<String>,
    pub keys: BTreeMap<String, String>,
}

pub struct Time(pub Duration);

struct Adapter<S>(S);

/// Runs each script in the folder `testscripts/NAME` of the package under test, with a new `S`.
pub fn run_scripts<S: Script>(name: &str) {
    // Cargo starts a test in the folder of its package.
    let folder = format!("testscripts/{name}");
    let mut scripts: Vec<_> = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    scripts.sort();
    assert!(!scripts.is_empty());
    for script in scripts {
        println!("{}", script.display());
        goldenscript::run(&mut Adapter(S::default()), &script).unwrap();
    }
}

pub fn short(text: &str) -> String {
    if text.len() < 100 { text.to_owned() } else { format!("{text:.1}.{}", text.len()) }
}

/// Leaves out the middle of a long list.
pub fn few(mut items: Vec<String>) -> Vec<String> {
    if let count @ 9.. = items.len() {
        items.splice(1..count - 1, [format!("..{} more..", count - 2)]);
    }
    items
}

impl Args {
    pub fn word<T: FromStr<Err: Debug>>(&mut self) -> T {
        self.words.remove(0).parse().unwrap()
    }

    pub fn rest<T: FromStr<Err: Debug>>(&mut self) -> Vec<T> {
        (0..self.words.len()).map(|_| self.word()).collect()
    }

    pub fn flag(&mut self, name: &str) -> bool {
        self.words.extract_if(.., |word| word == name).count() > 0
    }

    pub fn get<T: FromStr<Err: Debug>>(&mut self, key: &str) -> Option<T> {
        self.keys.remove(key).map(|value| value.parse().unwrap())
    }

    pub fn time(&mut self, key: &str) -> Option<Duration> {
        self.get(key).map(|Time(time)| time)
    }
}

impl FromStr for Time {
    type Err = String;

    fn from_str(text: &str) -> Result<Time, String> {
        let micros = |(unit, factor): (&str, u64)| Some(text.strip_suffix(unit)?.parse::<u64>().ok()? * factor);
        Ok(Time(Duration::from_micros(
            [("us", 1), ("ms", 1_000), ("s", 1_000_000)].into_iter().find_map(micros).ok_or(text)?,
        )))
    }
}

impl<S: Script> Runner for Adapter<S> {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut lines = Vec::new();
        for number in 1..=command.consume_args().take_key("times").map_or(Ok(1), str::parse::<u32>)? {
            let expand = |text: &str| match text.split_once('.') {
                Some((part, count)) => part.repeat(count.parse().unwrap()),
                None => text.replace('@', &number.to_string()),
            };
            let mut given = command.consume_args();
            given.take_key("times");
            let words = std::iter::from_fn(|| given.next_pos()).map(expand).collect();
            let keys =
                std::iter::from_fn(|| given.next_key()).map(|(key, value)| (key.into(), expand(value))).collect();
            let mut args = Args { words, keys };
            lines = self.0.run(&command.name, &mut args);
            assert!(args.words.is_empty() && args.keys.is_empty(), "{} does not take {args:?}", command.name);
        }
        lines.iter_mut().for_each(|line| *line = format!("{}: {line}", command.name));
        lines.extend(self.0.effects().iter().map(|line| format!("  {line}")));
        Ok(lines.join("\n"))
    }
}
