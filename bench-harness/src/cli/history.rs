//! `coreline-bench history`.

use std::path::PathBuf;

use clap::Args;

use super::{check_writable, print, to_json, write_files};
use crate::error::{BenchError, EXIT_OK};
use crate::history;
use crate::report;

#[derive(Args)]
pub(super) struct Arguments {
    /// Files written with --json, or directories with such files.
    #[arg(required = true, value_name = "FILE|DIR")]
    paths: Vec<PathBuf>,
    /// Show every result of the figures whose names contain this, such as 'produce p99'.
    #[arg(long, value_name = "NAME")]
    figure: Option<String>,
    /// Writes the series as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

pub(super) fn run(arguments: &Arguments) -> Result<u8, BenchError> {
    check_writable(&[&arguments.json])?;
    let found = history::read(&arguments.paths)?;
    print(&report::history::text(&found, arguments.figure.as_deref()))?;
    write_files(&[(&arguments.json, &|| to_json(&found))], false)?;
    Ok(EXIT_OK)
}
