//! `coreline-bench history`.

use std::path::PathBuf;

use clap::Args;

use super::gate::{self, GateArguments};
use super::{check_writable, print, to_json, write_files};
use crate::error::{BenchError, EXIT_OK, graver};
use crate::history;
use crate::report;

#[derive(Args)]
pub(super) struct Arguments {
    /// Files written with --json, or directories with such files.
    #[arg(required = true, value_name = "FILE|DIR")]
    paths: Vec<PathBuf>,
    /// Show every result of the figures whose names contain this, such as 'produce p99'. --fail-if-worse then judges only those.
    #[arg(long, value_name = "NAME")]
    figure: Option<String>,
    #[command(flatten)]
    gate: GateArguments,
    /// Writes the series as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

pub(super) fn run(arguments: &Arguments) -> Result<u8, BenchError> {
    check_writable(&[&arguments.json])?;
    let mut found = history::read(&arguments.paths)?;
    if let Some(limit) = arguments.gate.fail_if_worse {
        found.gate(limit, arguments.figure.as_deref());
    }
    print(&report::history::text(&found, arguments.figure.as_deref()))?;
    write_files(&[(&arguments.json, &|| to_json(&found))], false)?;
    Ok(found.series.iter().filter_map(|series| series.gate.as_ref()).map(gate::exit_code).fold(EXIT_OK, graver))
}
