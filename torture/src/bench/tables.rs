//! Collects the figures of all rounds, and prints their medians as Markdown.

use std::fmt;

use crate::Result;

#[derive(Default)]
pub struct Tables(Vec<Line>);

struct Line {
    label: String,
    /// Neighbours with the same columns form a table.
    columns: String,
    rounds: Vec<Vec<f64>>,
}

/// Passes a line to `Tables::add` in the parent process. JSON would lose infinite values.
pub fn report(writes: &str, figures: &[(&str, f64)]) {
    let (columns, values): (Vec<_>, Vec<_>) = figures.iter().map(|(name, value)| (*name, value.to_string())).unzip();
    println!("{writes}\t{}\t{}", columns.join(" | "), values.join("\t"));
    // A median hides a bad round.
    let cells: Vec<String> = figures.iter().map(|(name, value)| format!("{name} {}", rounded(*value))).collect();
    eprintln!("  {writes}: {}", cells.join(", "));
}

impl Tables {
    pub fn add(&mut self, row_and_system: &str, output: &str) -> Result<()> {
        for text in output.lines() {
            let mut fields = text.split('\t');
            let (writes, columns) = fields.next().zip(fields.next()).ok_or("a line has no columns")?;
            let label = format!("{row_and_system} | {writes}");
            let values = fields.map(str::parse).collect::<std::result::Result<_, _>>()?;
            match self.0.iter_mut().find(|line| line.label == label) {
                Some(line) => line.rounds.push(values),
                None => self.0.push(Line { label, columns: columns.to_owned(), rounds: vec![values] }),
            }
        }
        Ok(())
    }
}

impl fmt::Display for Tables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for table in self.0.chunk_by(|a, b| a.columns == b.columns) {
            let width = table[0].rounds[0].len();
            writeln!(f, "\n| row | system | writes | {} |\n|---|---|---|{}", table[0].columns, "--:|".repeat(width))?;
            for line in table {
                let cells: Vec<String> = (0..width).map(|column| rounded(line.median(column))).collect();
                writeln!(f, "| {} | {} |", line.label, cells.join(" | "))?;
            }
        }
        Ok(())
    }
}

impl Line {
    fn median(&self, column: usize) -> f64 {
        let mut values: Vec<f64> = self.rounds.iter().map(|round| round[column]).collect();
        values.sort_by(f64::total_cmp);
        (values[(values.len() - 1) / 2] + values[values.len() / 2]) / 2.0
    }
}

fn rounded(value: f64) -> String {
    if value < 10.0 && value.fract() != 0.0 { format!("{value:.2}") } else { format!("{value:.0}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cell_is_the_median_of_its_rounds() {
        let mut tables = Tables::default();
        tables.add("r | s", "keys\ta | b\tinf\t3\nkeys\ta | b\t1\tinf\nkeys\ta | b\t2.5\tinf\n").unwrap();
        let table = "\n| row | system | writes | a | b |\n|---|---|---|--:|--:|\n| r | s | keys | 2.50 | inf |\n";
        assert_eq!(tables.to_string(), table);
    }
}
