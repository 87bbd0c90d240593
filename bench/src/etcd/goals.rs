//! The ratios of the medians, beside their goals.

use super::Part;
use crate::System::{self, Agent, Etcd};
use crate::table::Table;

pub const HEADINGS: &str =
    "| figure | agent | compared with | ratio | goal | met |\n| --- | --: | --: | --: | --- | --- |";

enum Goal {
    AtLeast(f64),
    AtMost(f64),
}

/// A line is left out if one of its systems was not measured.
pub fn lines(part: Part, table: &Table<System>) -> Vec<String> {
    let numbers = table.numbers(Agent);
    let beside_etcd = |&number: &usize| {
        let (name, column, goal) = match part {
            Part::Puts => ("puts per second", "per_second", Some(Goal::AtLeast(if number == 1 { 1.5 } else { 3.0 }))),
            Part::Reads => ("reads per second", "per_second", Some(Goal::AtLeast(3.0))),
            Part::Watchers => ("p99 ms to a watcher", "p99_ms", Some(Goal::AtMost(0.5))),
            Part::FailOver => ("ms from SIGKILL to a put", "ms", Some(Goal::AtMost(0.2))),
            Part::Keys => ("resident MiB", "resident_mib", Some(Goal::AtMost(1.0))),
            Part::Scan => ("p99 ms of a put during scans", "p99_ms", None),
        };
        let name = format!("{name} beside etcd, {} = {number}", part.heading());
        Some(line(&name, table.median(number, Agent, column)?, table.median(number, Etcd, column)?, goal))
    };
    let beside_smallest = |&keys: &usize| {
        let page_ms = |keys| table.median(keys, Agent, "page_ms");
        let name = format!("ms of a page, {keys} keys beside {}", numbers[0]);
        Some(line(&name, page_ms(keys)?, page_ms(numbers[0])?, Some(Goal::AtMost(1.3))))
    };
    numbers.iter().filter_map(beside_etcd).chain(numbers.iter().skip(1).filter_map(beside_smallest)).collect()
}

fn line(name: &str, own: f64, other: f64, goal: Option<Goal>) -> String {
    let ratio = own / other;
    let verdict = |is_met| if is_met { "yes" } else { "no" };
    let goal = match goal {
        Some(Goal::AtLeast(bound)) => format!("at least {bound} | {}", verdict(ratio >= bound)),
        Some(Goal::AtMost(bound)) => format!("at most {bound} | {}", verdict(ratio <= bound)),
        None => "|".to_owned(),
    };
    let decimals = if own.min(other) >= 20.0 { 0 } else { 2 };
    format!("| {name} | {own:.decimals$} | {other:.decimals$} | {ratio:.2} | {goal} |")
}
