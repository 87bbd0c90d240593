//! Collects measurements and prints their medians. `bench/vfs` includes this file, too.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

/// The figures of one measurement, by column.
pub type Row = Vec<(&'static str, f64)>;

/// The measurements of all rounds, by a number and a name. These are usually the clients and the system.
pub struct Table<S> {
    headings: [&'static str; 2],
    rounds: BTreeMap<(usize, S), Vec<Row>>,
}

impl<S: Copy + Display + Ord> Default for Table<S> {
    fn default() -> Table<S> {
        Table::new(["clients", "system"])
    }
}

impl<S: Copy + Display + Ord> Table<S> {
    pub fn new(headings: [&'static str; 2]) -> Table<S> {
        Table { headings, rounds: BTreeMap::new() }
    }

    /// Also prints the measurement as a line of JSON.
    pub fn add(&mut self, clients: usize, system: S, row: Row) {
        let [number, name] = self.headings;
        let mut line = serde_json::json!({ name: system.to_string(), number: clients });
        row.iter().for_each(|(name, value)| line[name] = (*value).into());
        println!("{line}");
        self.rounds.entry((clients, system)).or_default().push(row);
    }

    /// The numbers that a system was measured with, in ascending order.
    fn numbers(&self, system: S) -> Vec<usize> {
        self.rounds.keys().filter(|key| key.1 == system).map(|key| key.0).collect()
    }

    #[allow(dead_code, reason = "only `bench/vfs` compares these medians with goals")]
    pub fn median(&self, number: usize, system: S, column: &str) -> Option<f64> {
        let cell = |row: &Row| Some(row.iter().find(|cell| cell.0 == column)?.1);
        self.rounds.get(&(number, system))?.iter().map(cell).collect::<Option<_>>().map(median)
    }

    /// Errors are added up, because a median would hide them.
    pub fn print_medians(&self) {
        let Some(widest) = self.rounds.values().flatten().max_by_key(|row| row.len()) else { return };
        let names: String = widest.iter().map(|(name, _)| format!(" {} |", name.replace('_', " "))).collect();
        let headings = self.headings.join(" | ").replace('_', " ");
        println!("\n| {headings} |{names}\n| --: | --- |{}", " --: |".repeat(widest.len()));
        for ((clients, system), rounds) in &self.rounds {
            let cell = |column: usize| {
                let values = rounds.iter().map(|row| row[column].1);
                let value = if widest[column].0 == "errors" { values.sum() } else { median(values.collect()) };
                let decimals = if value >= 20.0 || value.fract() == 0.0 { 0 } else { 2 };
                format!(" {value:.decimals$} |")
            };
            println!("| {clients} | {system} |{}", (0..rounds[0].len()).map(cell).collect::<String>());
        }
    }

    /// Divides the median rate of `subject` by that of each other system. The rate is the first column.
    pub fn print_ratios(&self, subject: S) {
        let rate =
            |clients, system| Some(median(self.rounds.get(&(clients, system))?.iter().map(|row| row[0].1).collect()));
        let others: BTreeSet<S> = self.rounds.keys().map(|key| key.1).filter(|system| *system != subject).collect();
        let own = self.numbers(subject);
        if others.is_empty() || own.is_empty() {
            return;
        }
        let names: String = others.iter().map(|other| format!(" {subject} / {other} |")).collect();
        println!("\n| {} |{names}\n| --: |{}", self.headings[0].replace('_', " "), " --: |".repeat(others.len()));
        for clients in own {
            let cell = |other: &S| match rate(clients, subject).zip(rate(clients, *other)) {
                Some((own, other)) => format!(" {:.2} |", own / other),
                None => " |".to_owned(),
            };
            println!("| {clients} |{}", others.iter().map(cell).collect::<String>());
        }
    }
}

pub fn median(values: Vec<f64>) -> f64 {
    percentile(values, 50)
}

pub fn percentile(mut values: Vec<f64>, percent: usize) -> f64 {
    values.sort_by(f64::total_cmp);
    values[(values.len() * percent).div_ceil(100) - 1]
}
