//! `coreline-bench merge`.

use std::path::{Path, PathBuf};

use clap::Args;

use super::run::Outputs;
use crate::error::{BenchError, EXIT_INVALID, EXIT_OK};
use crate::history;
use crate::result::merge::{Part, merge};

#[derive(Args)]
pub(super) struct Arguments {
    /// The files that `run --json` wrote on the load hosts.
    #[arg(value_name = "FILE", required = true, num_args = 2..)]
    results: Vec<PathBuf>,
    #[command(flatten)]
    outputs: Outputs,
}

pub(super) fn run(arguments: &Arguments) -> Result<u8, BenchError> {
    arguments.outputs.check()?;
    let written: Vec<PathBuf> = arguments.outputs.paths().into_iter().flatten().filter_map(|path| path.canonicalize().ok()).collect();
    let part = |path: &PathBuf| read(path, &written).map_err(|why| BenchError::Config(format!("{}: {why}", path.display())));
    let merged = merge(&arguments.results.iter().map(part).collect::<Result<Vec<_>, _>>()?).map_err(BenchError::Config)?;
    arguments.outputs.write(&merged)?;
    Ok(if merged.verdict.valid { EXIT_OK } else { EXIT_INVALID })
}

fn read(path: &Path, written: &[PathBuf]) -> Result<Part, String> {
    if path.canonicalize().is_ok_and(|path| written.contains(&path)) {
        return Err("it is both a result to merge and an output".into());
    }
    let result = serde_json::from_value(history::document(path)?).map_err(|error| format!("not a result of run: {error}"))?;
    Ok(Part { name: path.display().to_string(), result })
}
