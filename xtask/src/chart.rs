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
    /// The name of the system in the tables.
    system: &'static str,
    bars: &'static [Bar],
}

struct Bar {
    label: &'static str,
    file: &'static str,
    /// The heading of the second column, which tells the tables of one file apart.
    table: &'static str,
    /// The first column: a number of clients, or a size.
    row: &'static str,
}

const fn bar(label: &'static str, file: &'static str, row: &'static str) -> Bar {
    Bar { label, file, table: "system", row }
}

const fn request(label: &'static str, table: &'static str) -> Bar {
    Bar { label, file: "service-zones", table, row: "30" }
}

/// The names of SlimCluster in the tables. The first one that a table has counts.
const OURS: [&str; 3] = ["slimcluster", "layer", "leader"];
const MIXED: Bar = bar("90 % reads, 100 MiB, loopback", "mixed", "100");
const MIXED_ACROSS_ZONES: Bar = bar("90 % reads, 100 MiB, across zones", "mixed-zones", "100");
const RIVALS: &[Rival] = &[
    Rival {
        title: "PostgreSQL with two standbys",
        system: "postgresql",
        bars: &[
            MIXED,
            MIXED_ACROSS_ZONES,
            bar("90 % reads, 1 GiB, loopback", "mixed", "1024"),
            bar("90 % reads, 1 GiB, across zones", "mixed-zones", "1024"),
            request("requests of 20 queries, across zones", "GET /page"),
            request("inserts, across zones", "POST /insert"),
            request("contended transfers, across zones", "POST /transfer"),
            bar("commits, 1 connection, loopback", "commits", "1"),
            bar("commits, 64 connections, loopback", "commits", "64"),
        ],
    },
    Rival { title: "hiqlite with linearizable reads", system: "hiqlite", bars: &[MIXED, MIXED_ACROSS_ZONES] },
    Rival { title: "hiqlite with stale reads", system: "hiqlite, stale reads", bars: &[MIXED, MIXED_ACROSS_ZONES] },
    Rival {
        title: "openraft, durable commands of 256 bytes",
        system: "openraft",
        bars: &[
            bar("1 client, loopback", "durable", "1"),
            bar("64 clients, loopback", "durable", "64"),
            bar("4,096 clients, loopback", "durable", "4096"),
            bar("1 client, across zones", "durable-zones", "1"),
            bar("64 clients, across zones", "durable-zones", "64"),
            bar("4,096 clients, across zones", "durable-zones", "4096"),
        ],
    },
];

const ROW_HEIGHT: usize = 22;
/// The place of the ratio 1.
const EQUAL_X: f64 = 420.0;
const DOUBLING_WIDTH: f64 = 70.0;

pub fn write() -> Result<()> {
    Ok(std::fs::write(Path::new(ROOT).join(PICTURE), draw()?)?)
}

fn draw() -> Result<String> {
    let mut rows = String::new();
    let mut y = 2 * ROW_HEIGHT;
    for Rival { title, system, bars } in RIVALS {
        y += ROW_HEIGHT * 3 / 2;
        writeln!(rows, r#"<text class="title" x="12" y="{y}">{title}</text>"#)?;
        for bar in *bars {
            y += ROW_HEIGHT;
            let path = format!("bench/results/{}.txt", bar.file);
            let output = std::fs::read_to_string(Path::new(ROOT).join(&path)).unwrap_or_default();
            let missing = || format!("{path} has no throughput for {:?} against {system}: run it again", bar.label);
            rows += &draw_bar(y, bar.label, bar.ratio(&output, system).ok_or_else(missing)?);
        }
    }
    let mut scale = String::new();
    for ratio in [0.5, 1.0, 2.0, 4.0, 8.0, 16.0] {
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
</style>
<rect width="100%" height="100%" fill="white"/>
<text x="12" y="22">{title}</text>
{scale}{rows}</svg>
"#
    ))
}

fn draw_bar(y: usize, label: &str, ratio: f64) -> String {
    let (class, left, right) =
        if ratio < 1.0 { ("slower", x_of(ratio), EQUAL_X) } else { ("faster", EQUAL_X, x_of(ratio)) };
    let top = y - 12;
    let width = right - left;
    format!(
        r#"<text x="24" y="{y}">{label}</text>
<rect class="{class}" x="{left}" y="{top}" width="{width}" height="15"/>
<text x="{right}" dx="6" y="{y}">{ratio:.2}×</text>
"#
    )
}

fn x_of(ratio: f64) -> f64 {
    (EQUAL_X + ratio.log2() * DOUBLING_WIDTH).round()
}

impl Bar {
    fn ratio(&self, output: &str, rival: &str) -> Option<f64> {
        let ours = OURS.iter().find_map(|system| self.throughput(output, system))?;
        Some(ours / self.throughput(output, rival)?)
    }

    fn throughput(&self, output: &str, system: &str) -> Option<f64> {
        let heading = format!("| {} | per second |", self.table);
        let start = format!("| {} | {system} | ", self.row);
        let mut rows = output.split("\n\n").filter(|table| table.contains(&heading)).flat_map(str::lines);
        let cell = rows.find_map(|row| row.strip_prefix(&start))?.split(' ').next()?;
        cell.parse().ok().filter(|throughput| *throughput > 0.0)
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
    fn a_ratio_comes_from_one_table_and_from_exact_names() {
        let output = "| n | GET | per second |\n| 30 | layer | 1 |\n| 30 | a | 1 |\n\n\
                      | n | PUT | per second |\n| 30 | a, stale | 9 |\n| 30 | a | 4 |\n| 30 | b | 0 |\n| 30 | layer | 2 |";
        let ratios = ["a", "b", "c"].map(|rival| request("", "PUT").ratio(output, rival));
        assert_eq!(ratios, [Some(0.5), None, None]);
    }
}
