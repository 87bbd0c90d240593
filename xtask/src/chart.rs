//! Draws the chart of `docs/reference/performance.md` from the tables that the benchmarks print.
//!
//! `bench/results` keeps that output. The scale is logarithmic, so that "half" and "twice" have bars of equal length.

use std::fmt::Write as _;
use std::path::Path;

use crate::{ROOT, Result};

const PICTURE: &str = "docs/pictures/performance.svg";

/// The bars against one other system.
struct Rival {
    title: &'static str,
    /// The beginning of its names in the tables. The fastest of these contestants counts.
    contestants: &'static str,
    bars: &'static [Bar],
}

struct Bar {
    label: &'static str,
    file: &'static str,
    /// The first column of the table.
    load: &'static str,
    /// The name of SlimCluster in the heading of the table.
    subject: &'static str,
}

const fn mixed(label: &'static str, file: &'static str, load: &'static str) -> Bar {
    Bar { label, file, load, subject: "defaults, sqlx" }
}

const fn rusqlite(label: &'static str, file: &'static str, load: &'static str) -> Bar {
    Bar { label, file, load, subject: "tuned, rusqlite" }
}

const fn commits(label: &'static str, load: &'static str) -> Bar {
    Bar { label, file: "commits", load, subject: "leader" }
}

const fn transactions(label: &'static str, load: &'static str) -> Bar {
    Bar { label, file: "transactions", load, subject: "leader" }
}

const fn durable(label: &'static str, load: &'static str) -> Bar {
    Bar { label, file: "durable", load, subject: "not-inline" }
}

const SMALL: Bar = mixed("90 % reads, 100 MiB, loopback", "mixed", "100 MiB");
const LARGE: Bar = mixed("90 % reads, 1 GiB, loopback", "mixed", "1024 MiB");
const RIVALS: &[Rival] = &[
    Rival { title: "A plain SQLite file, both with sqlx", contestants: "file, sqlx", bars: &[SMALL, LARGE] },
    Rival {
        title: "PostgreSQL with two standbys, both with sqlx",
        contestants: "postgresql, sqlx",
        bars: &[SMALL, LARGE, mixed("90 % reads, 100 MiB, across zones", "mixed-zones", "100 MiB")],
    },
    Rival {
        title: "The same: tuned, rusqlite against tokio-postgres",
        contestants: "postgresql, tokio-postgres",
        bars: &[
            rusqlite("90 % reads, 100 MiB, loopback", "mixed", "100 MiB"),
            rusqlite("90 % reads, 1 GiB, loopback", "mixed", "1024 MiB"),
            rusqlite("90 % reads, 100 MiB, across zones", "mixed-zones", "100 MiB"),
        ],
    },
    Rival {
        title: "PostgreSQL with two standbys, only inserts",
        contestants: "postgresql",
        bars: &[
            commits("1 connection", "1 connections"),
            commits("10 connections", "10 connections"),
            commits("64 connections", "64 connections"),
        ],
    },
    Rival {
        title: "The same, a plain BEGIN outside a request",
        contestants: "postgresql",
        bars: &[
            transactions("a query and an insert, 1 connection", "BEGIN, a query and an insert, 1 connections"),
            transactions("the same, 64 connections", "BEGIN, a query and an insert, 64 connections"),
            transactions("ten hot rows, 64 connections", "BEGIN, one of 10 counters, 64 connections"),
        ],
    },
    Rival {
        title: "openraft, durable commands",
        contestants: "openraft",
        bars: &[
            durable("256 bytes, 1 client", "1 clients, 256 bytes"),
            durable("256 bytes, 64 clients", "64 clients, 256 bytes"),
            durable("256 bytes, 4,096 clients", "4096 clients, 256 bytes"),
            durable("4 KiB, 64 clients", "64 clients, 4096 bytes"),
            durable("4 KiB, 1,024 clients", "1024 clients, 4096 bytes"),
        ],
    },
];

const ROW_HEIGHT: usize = 22;
/// The place of the ratio 1.
const EQUAL_X: f64 = 460.0;
const DOUBLING_WIDTH: f64 = 180.0;

pub fn write() -> Result<()> {
    Ok(std::fs::write(Path::new(ROOT).join(PICTURE), draw()?)?)
}

fn draw() -> Result<String> {
    let mut rows = String::new();
    let mut y = 2 * ROW_HEIGHT;
    for Rival { title, contestants, bars } in RIVALS {
        y += ROW_HEIGHT * 3 / 2;
        writeln!(rows, r#"<text class="title" x="12" y="{y}">{title}</text>"#)?;
        for bar in *bars {
            y += ROW_HEIGHT;
            let path = format!("bench/results/{}.txt", bar.file);
            let output = std::fs::read_to_string(Path::new(ROOT).join(&path)).unwrap_or_default();
            let missing =
                || format!("{path} has no throughput for {:?} against {contestants}: run it again", bar.label);
            rows += &draw_bar(y, bar.label, bar.ratio(&output, contestants).ok_or_else(missing)?);
        }
    }
    let mut scale = String::new();
    for ratio in [0.5, 0.7, 1.0, 1.4, 2.0, 2.8] {
        let x = x_of(ratio);
        writeln!(scale, r#"<path d="M{x} 58V{y}v8"/><text x="{x}" y="50" text-anchor="middle">{ratio}×</text>"#)?;
    }
    let title = "The throughput of SlimCluster, divided by that of the other system. Above 1×, SlimCluster is faster";
    let height = y + ROW_HEIGHT;
    Ok(format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 800 {height}" width="800" role="img">
<title>{title}</title>
<style>
text {{ font: 13px system-ui, sans-serif; fill: #1f2933 }}
path {{ stroke: #d9dee4 }}
.title {{ font-weight: 600 }}
.faster {{ fill: #2563eb }}
.slower {{ fill: #d97706 }}
.level {{ fill: #9aa5b1 }}
</style>
<rect width="100%" height="100%" fill="white"/>
<text x="12" y="22">{title}</text>
{scale}{rows}</svg>
"#
    ))
}

fn draw_bar(y: usize, label: &str, ratio: Ratio) -> String {
    let end = x_of(ratio.value);
    let (side, left, right) = if ratio.value < 1.0 { ("slower", end, EQUAL_X) } else { ("faster", EQUAL_X, end) };
    let (class, text) =
        if ratio.is_level() { ("level", "level".to_owned()) } else { (side, format!("{:.2}×", ratio.value)) };
    let top = y - 12;
    let width = right - left;
    format!(
        r#"<text x="24" y="{y}">{label}</text>
<rect class="{class}" x="{left}" y="{top}" width="{width}" height="15"/>
<text x="{right}" dx="6" y="{y}">{text}</text>
"#
    )
}

fn x_of(ratio: f64) -> f64 {
    (EQUAL_X + ratio.log2() * DOUBLING_WIDTH).round()
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Ratio {
    value: f64,
    /// The standard error, in percent of the value.
    error: f64,
}

impl Ratio {
    /// Reads a cell such as `1.05 ± 5 %`.
    fn parse(cell: &str) -> Option<Ratio> {
        let (value, error) = cell.trim().strip_suffix(" %")?.split_once(" ± ")?;
        Some(Ratio { value: value.parse().ok()?, error: error.parse().ok()? })
    }

    /// A ratio within two errors of 1 shows no difference.
    fn is_level(self) -> bool {
        (self.value - 1.0).abs() <= 2.0 * self.value * self.error / 100.0
    }
}

impl Bar {
    /// The paired ratio of the throughputs, against the fastest contestant whose name begins like `rival`.
    fn ratio(&self, output: &str, rival: &str) -> Option<Ratio> {
        let heading = format!("| throughput of {} / this |", self.subject);
        let start = format!("| {} | {rival}", self.load);
        let rows = output.split("\n\n").filter(|table| table.contains(&heading)).flat_map(str::lines);
        let figures = rows.filter(|row| row.starts_with(&start)).filter_map(|row| {
            let cell = |column: usize| row.split('|').nth(column);
            cell(3)?.trim().parse::<f64>().ok().zip(Ratio::parse(cell(6)?))
        });
        figures.max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, ratio)| ratio)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_chart_shows_the_kept_results() {
        let shown = std::fs::read_to_string(Path::new(ROOT).join(PICTURE)).unwrap();
        assert!(shown == draw().unwrap(), "{PICTURE} is old: run `cargo xtask chart`");
    }

    #[test]
    fn a_ratio_comes_from_the_table_of_its_subject_and_the_fastest_rival() {
        let output = "| throughput of other / this |\n| 1 | a 1 | 50 | 1 | 1 | 9.00 ± 1 % |\n\n\
                      | throughput of leader / this |\n| 1 | a 1 | 10 | 1 | 1 | 2.00 ± 1 % |\n\
                      | 1 | a 2 | 20 | 1 | 1 | 1.10 ± 1 % |\n| 10 | b | 20 | 1 | 1 | 3.00 ± 1 % |";
        let ratios = ["a", "b"].map(|rival| commits("", "1").ratio(output, rival));
        assert_eq!(ratios, [Some(Ratio { value: 1.1, error: 1.0 }), None]);
    }

    #[test]
    fn a_ratio_within_its_noise_is_level() {
        let cells = ["1.05 ± 5 %", "0.92 ± 8 %", "1.09 ± 2 %", "0.80 ± 5 %"];
        assert_eq!(cells.map(|cell| Ratio::parse(cell).unwrap().is_level()), [true, true, false, false]);
    }
}
