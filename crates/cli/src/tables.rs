//! Reads the field `tables` of `GET /cluster`. Extensions list their objects there, such as databases and backup
//! targets, each as a named row of numbers.

use serde::Deserialize;

use crate::text::{age, mebibytes, printable};

#[derive(Debug, Default, Deserialize)]
pub struct Tables(Vec<Table>);

#[derive(Debug, Deserialize)]
struct Table {
    name: String,
    columns: Vec<String>,
    rows: Vec<Row>,
}

#[derive(Debug, Deserialize)]
struct Row {
    name: String,
    values: Vec<u64>,
}

impl Tables {
    pub fn databases(&self) -> Vec<String> {
        self.rows("database").map(|(_, row)| row.name.clone()).collect()
    }

    /// The target of the backups.
    pub fn backup_target(&self) -> Option<&str> {
        self.rows("backup").next().map(|(_, row)| row.name.as_str())
    }

    /// A line for `status`, if the node makes backups.
    pub fn backups(&self) -> String {
        let line = |(table, row): (&Table, &Row)| {
            let value = |name: &str| row.values.get(table.columns.iter().position(|it| it == name)?).copied();
            // `kept` is the number of backups in the target. The age and the size are those of the newest one.
            let last = match value("kept")? {
                0 => "none yet".to_owned(),
                kept => format!("{} old, {}, {kept} kept", age(value("age_seconds")?), mebibytes(value("bytes")?)),
            };
            let due = value("due_seconds")
                .filter(|due| *due > 0)
                .map(|due| format!("; a backup has been due for {}", age(due)));
            // With point-in-time recovery, this is how many seconds the log in the target lags behind.
            let delay = self.rows("backup_log").find_map(|(_, log)| log.values.first());
            let log = delay.map(|delay| format!("; the log is {} behind", age(*delay))).unwrap_or_default();
            Some(format!("backup: {last} in {}{}{log}\n", printable(&row.name), due.unwrap_or_default()))
        };
        self.rows("backup").filter_map(line).collect()
    }

    fn rows(&self, name: &str) -> impl Iterator<Item = (&Table, &Row)> {
        let tables = self.0.iter().filter(move |table| table.name == name);
        tables.flat_map(|table| table.rows.iter().map(move |row| (table, row)))
    }
}
