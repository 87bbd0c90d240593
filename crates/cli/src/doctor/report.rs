//! Collects the findings of `slimcluster doctor`, and prints them as a table or as JSON. Any failed check gives exit
//! code 1.

use std::process::ExitCode;

use serde_json::{Value, json};

use crate::text::printable;

/// A good result, or the problem with its remedy.
pub type Finding = Result<String, String>;

#[derive(Default)]
pub struct Report(Vec<Row>);

struct Row {
    verdict: &'static str,
    check: &'static str,
    text: String,
}

const WRONG: &str = "WRONG";

impl Report {
    pub fn add(&mut self, check: &'static str, finding: Finding) {
        let (verdict, text) = finding.map_or_else(|problem| (WRONG, problem), |text| ("ok", text));
        self.0.push(Row { verdict, check, text });
    }

    /// The node would run, but a person should read this.
    pub fn note(&mut self, check: &'static str, text: String) {
        self.0.push(Row { verdict: "note", check, text });
    }

    pub fn print(&self, as_json: bool) -> ExitCode {
        let text = if as_json {
            let row = |row: &Row| json!({ "check": row.check, "ok": row.verdict != WRONG, "text": row.text });
            format!("{}\n", self.0.iter().map(row).collect::<Value>())
        } else {
            let line = |row: &Row| format!("{:<5}  {:<10}  {}\n", row.verdict, row.check, printable(&row.text));
            self.0.iter().map(line).collect()
        };
        crate::print(text.as_bytes());
        if self.0.iter().any(|row| row.verdict == WRONG) { ExitCode::FAILURE } else { ExitCode::SUCCESS }
    }
}
