//! `coreline dev --restart`: asks the keeper to start its ended nodes again, through a file in the cluster's directory.
//!
//! The command creates an empty file, the keeper replaces it with its answer, and the command removes that.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use coreline_cli::failure::Failure;
use coreline_dataplane::time;

use super::keeper::START_MAX;
use super::plan::{Addresses, FIRST_LOG};
use super::{failed, pause};

/// The start of the name of a request. The process id of the command follows.
const PREFIX: &str = "restart-";

/// Sends a request, and prints the answer.
pub(super) fn ask(directory: &Path, json: bool) -> Result<(), Failure> {
    if !directory.join(FIRST_LOG).is_file() {
        return Err(Failure::Usage(format!("{} is not the directory of a running `coreline dev`", directory.display())));
    }
    let (path, began) = (directory.join(format!("{PREFIX}{}", std::process::id())), time::now());
    File::create(&path).map_err(failed("ask for a restart"))?;
    let mut answer = String::new();
    while answer.is_empty() && time::now() - began < 2 * START_MAX {
        pause();
        answer = fs::read_to_string(&path).map_err(|_| Failure::Failed("the cluster has been removed".into()))?;
    }
    fs::remove_file(&path).map_err(failed("remove the request"))?;
    let answer: Result<Addresses, String> = serde_json::from_str(&answer).map_err(failed("get an answer from `coreline dev`"))?;
    answer.map_err(Failure::Failed)?.print(json)
}

/// A request that has no answer yet.
pub(super) fn waiting(directory: &Path) -> Option<PathBuf> {
    let is_waiting = |entry: &fs::DirEntry| {
        entry.file_name().to_string_lossy().starts_with(PREFIX) && entry.metadata().is_ok_and(|metadata| metadata.len() == 0)
    };
    fs::read_dir(directory).ok()?.flatten().find(is_waiting).map(|entry| entry.path())
}

/// Answers it in one step.
pub(super) fn answer(request: &Path, answer: &Result<Addresses, String>) -> Result<(), Failure> {
    let new = request.with_file_name("answer.new");
    let written = fs::write(&new, serde_json::to_string(answer).map_err(failed("answer a restart"))?);
    written.and_then(|()| fs::rename(&new, request)).map_err(failed("answer a restart"))
}
