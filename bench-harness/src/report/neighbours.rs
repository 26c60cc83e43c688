//! The result of `neighbours` for the terminal: a table for each target.

use std::fmt::Write;

use super::number;
use super::terminal::version;
use crate::objective::show_time;
use crate::report::host_line;
use crate::result::neighbours::{NeighboursResult, Row, TargetRows};

const COLUMNS: [&str; 5] = ["p50", "p99", "max", "late p99", "samples"];

/// All tables.
pub(crate) fn text(result: &NeighboursResult) -> String {
    let NeighboursResult { rate, duration_s, warmup_s, .. } = result;
    let mut out = format!("A quiet client beside its neighbours: {rate} single records/s with acks=all, from due to acknowledged\n");
    let _ = writeln!(out, "each row    {duration_s} s after {warmup_s} s of warm-up");
    let _ = writeln!(out, "load host   {}", host_line(&result.host));
    for target in &result.targets {
        table(&mut out, target);
    }
    if result.interrupted {
        out.push_str("\ninterrupted\n");
    }
    out
}

/// One line on a row that has just ended.
pub(crate) fn progress(row: &Row) -> String {
    match &row.cannot_tell {
        Some(why) => format!("{}: cannot tell: {why}", row.neighbour),
        None => format!("{}: p99 {}  {}", row.neighbour, time(row.p99_ns), row.work).trim_end().to_owned(),
    }
}

fn table(out: &mut String, measured: &TargetRows) {
    let _ = writeln!(out, "\n{}{}", measured.target.name, version(&measured.target));
    line(out, "neighbour", &COLUMNS.map(String::from), "its work");
    for row in &measured.rows {
        let cells = [time(row.p50_ns), time(row.p99_ns), time(row.max_ns), time(row.lateness_p99_ns), number(row.samples as f64)];
        line(out, &row.neighbour.to_string(), &cells, &row.work);
        if let Some(why) = &row.cannot_tell {
            let _ = writeln!(out, "  cannot tell: {why}");
        }
        for left in &row.left_behind {
            let _ = writeln!(out, "  not removed: {left}");
        }
    }
    if let Some(why) = &measured.target.died {
        let _ = writeln!(out, "ended: {why}");
    }
}

fn line(out: &mut String, label: &str, cells: &[String], work: &str) {
    let cells: String = cells.iter().map(|cell| format!("{cell:>11}")).collect();
    let _ = writeln!(out, "{}", format!("{label:<16}{cells}   {work}").trim_end());
}

fn time(ns: Option<u64>) -> String {
    ns.map_or_else(|| "-".to_owned(), |ns| show_time(ns as f64))
}
