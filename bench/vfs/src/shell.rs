//! The row `shell`: whole runs of `slimcluster sql` against the leader, beside `sqlite3` on a plain file.
//!
//! A slice is one run, and its throughput counts rows. Each output goes to a file.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use crate::cluster::Result;
use crate::cluster::System::{Earlier, Leader};
use crate::goals::Goals;
use crate::node::Order;
use crate::servers::Servers;
use crate::slices::{Slice, Slices, THROUGHPUT};
use crate::{Plan, hosts, rows};

const SQLITE: &str = "sqlite3";
const CREATE: &str = "CREATE TABLE orders (id INTEGER PRIMARY KEY, customer TEXT, price REAL, ordered TEXT, note TEXT)";
const DROP: &str = "DROP TABLE IF EXISTS orders";
const SELECT: &str = "SELECT * FROM orders";

struct Work {
    name: &'static str,
    /// Statements that run before each slice, and are not measured.
    before: &'static [&'static str],
    ours: &'static [&'static str],
    sqlite: &'static [&'static str],
    goal: f64,
}

/// Each export reads the rows of the import before it.
const WORKS: [Work; 5] = [
    Work {
        name: "import CSV",
        before: &[DROP, CREATE],
        ours: &["--write", "--import", "orders.csv"],
        sqlite: &[".import --csv --skip 1 orders.csv orders"],
        goal: 0.8,
    },
    Work {
        name: "export CSV",
        before: &[],
        ours: &["--format", "csv", SELECT],
        sqlite: &["-csv", "-header", SELECT],
        goal: 0.9,
    },
    Work {
        name: "export JSON",
        before: &[],
        ours: &["--format", "json", SELECT],
        sqlite: &["-json", SELECT],
        goal: 0.9,
    },
    Work { name: "dump", before: &[], ours: &[".dump orders"], sqlite: &[".dump orders"], goal: 0.9 },
    Work {
        name: "import a dump",
        before: &[DROP],
        ours: &["--write", "--import", "orders.sql"],
        sqlite: &[".read orders.sql"],
        goal: 0.8,
    },
];

/// A shell, with all that it needs to reach its database.
struct Shell {
    name: &'static str,
    command: Box<dyn Fn() -> Command>,
}

pub async fn run(plan: &Plan, goals: &mut Goals) -> Result<()> {
    let mut clusters = rows::start_all(plan, &[Leader, Earlier], "").await?;
    let scratch = Servers::new("KILL")?;
    let mut shells = Vec::new();
    for (system, cluster) in &mut clusters {
        let program = if *system == Leader { &plan.cli } else { &plan.earlier_cli };
        let program = fs::canonicalize(program.as_ref().ok_or("give --cli, and with --earlier also --earlier-cli")?)?;
        let url: String = cluster.copies[0].order(&Order::ServeAdmin)?;
        let token = Command::new(&program).arg("token").env("SLIMCLUSTER_KEY", hosts::KEY).output()?.stdout;
        let token = String::from_utf8(token)?;
        let command = move || {
            let mut command = Command::new(&program);
            command.args(["sql", "bench", "--url", &url]).env("SLIMCLUSTER_TOKEN", token.trim());
            command
        };
        shells.push(Shell { name: system.name(), command: Box::new(command) });
    }
    let command = || {
        let mut command = Command::new(SQLITE);
        command.args(["-bail", "plain.db"]);
        command
    };
    shells.push(Shell { name: SQLITE, command: Box::new(command) });

    for &count in &plan.shell_rows {
        write_files(&scratch.folder, count)?;
        for work in &WORKS {
            let names = shells.iter().map(|shell| shell.name.to_owned()).collect();
            let slices =
                Slices::measure(names, plan.slices, |place| shells[place].measure(work, count, &scratch.folder))?;
            let load = format!("{}, {count} rows", work.name);
            slices.print(&load, Leader.name());
            goals.at_least(work.goal, &format!("{load} / {SQLITE}"), slices.ratio(THROUGHPUT, Leader.name(), SQLITE));
        }
    }
    Ok(())
}

impl Shell {
    fn measure(&self, work: &Work, count: u32, folder: &Path) -> Result<Slice> {
        let is_ours = self.name != SQLITE;
        for sql in work.before {
            self.run(&["--write", sql][usize::from(!is_ours)..], folder)?;
        }
        let (began, before) = (Instant::now(), crate::counts::processor_time()?);
        self.run(if is_ours { work.ours } else { work.sqlite }, folder)?;
        let (seconds, used) = (began.elapsed().as_secs_f64(), crate::counts::processor_time()?.saturating_sub(before));
        let is_export = work.before.is_empty();
        if is_export && fs::read(folder.join("output"))?.split(|byte| *byte == b'\n').count() < count as usize {
            return Err(format!("{}: the output of {} lacks rows", work.name, self.name).into());
        }
        Ok(Slice {
            per_second: f64::from(count) / seconds,
            cpu_micros: used.as_secs_f64() * 1e6 / f64::from(count),
            mean_latency_ms: seconds * 1e3,
            disk_read_bytes: 0.0,
        })
    }

    fn run(&self, arguments: &[&str], folder: &Path) -> Result<()> {
        let output = File::create(folder.join("output"))?;
        let ended = (self.command)().args(arguments).current_dir(folder).stdout(output).output()?;
        if ended.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&ended.stderr).into()) }
    }
}

/// Writes the same rows as CSV and as a dump. Every tenth note needs quotes.
fn write_files(folder: &Path, count: u32) -> Result<()> {
    let mut random = fastrand::Rng::with_seed(1);
    let (mut csv, mut sql) = ("id,customer,price,ordered,note\n".to_owned(), format!("BEGIN;\n{CREATE};\n"));
    for id in 1..=count {
        let (customer, price) =
            (format!("customer {}", random.u32(..100_000)), f64::from(random.u32(..100_000)) / 100.0);
        let ordered = format!("2026-{:02}-{:02}", random.u8(1..=12), random.u8(1..=28));
        let words: String = (0..random.usize(10..50)).map(|_| random.alphabetic()).collect();
        let (note, quote) = if id % 10 == 0 { (format!("urgent, {words}"), "\"") } else { (words, "") };
        csv += &format!("{id},{customer},{price},{ordered},{quote}{note}{quote}\n");
        sql += &format!("INSERT INTO orders VALUES({id},'{customer}',{price},'{ordered}','{note}');\n");
    }
    fs::write(folder.join("orders.csv"), csv)?;
    Ok(fs::write(folder.join("orders.sql"), sql + "COMMIT;\n")?)
}
