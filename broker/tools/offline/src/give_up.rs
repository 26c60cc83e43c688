//! `coreline log give-up`: takes a data directory off the list of a stopped node, so that it no longer waits for that disk.

use std::path::PathBuf;

use clap::Args;
use coreline_dataplane::time;
use coreline_reports::failure::Failure;
use coreline_storage::data_dir::DataDir;
use coreline_storage::disks::survey::Found;

use crate::{NodeFiles, check_owner, usage};

/// Which directory of which node.
#[derive(Args, Debug)]
pub struct GiveUp {
    /// The directory that is lost or no longer wanted, as the node names it.
    #[arg(value_name = "LOST_DIR")]
    lost: PathBuf,
    /// Another data directory of the stopped node, which was in use in its last run.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Do it; without this option the command only shows what it would do.
    #[arg(long)]
    execute: bool,
}

/// Returns the report.
pub(crate) fn run(command: &GiveUp, files: &dyn NodeFiles) -> Result<String, Failure> {
    let (dir, lost) = (DataDir::new(&command.data_dir), DataDir::new(&command.lost).absolute());
    let _lock = crate::lock(&dir)?;
    let (mut roster, is_of_cluster) = match files.survey(dir.root()).map_err(|error| usage(&error))? {
        Found::Formatted { roster, is_of_cluster } => (roster, is_of_cluster),
        Found::Unusable(why) => return Err(Failure::Failed(why)),
        Found::Empty => return Err(crate::no_data_directory(&dir)),
    };
    let others = || roster.members.iter().filter(|member| member.id != roster.own);
    // Another disk may have been mounted in its place since.
    let Some(id) = others().filter(|member| member.path == lost).min_by_key(|member| member.seen).map(|member| member.id) else {
        let known: Vec<&str> = others().map(|member| &*member.path).collect();
        return Err(Failure::Usage(format!("{lost} is not among the other data directories of this node: {known:?}")));
    };
    if roster.members[0].id == id && !is_of_cluster {
        return Err(Failure::Failed(format!("{lost} has the only copy of the metadata: restore it from a backup")));
    }
    let loss = "Partitions that are still on it begin empty: in a cluster they are copied from other replicas, and without one their records are lost.";
    if !command.execute {
        return Ok(format!("{lost} would be given up for good.\n{loss}\nNothing was changed: add --execute to do it.\n"));
    }
    check_owner(dir.root())?;
    roster.give_up(id, time::now_ms());
    files.write_roster(&dir, roster)?;
    Ok(format!("{lost} is given up.\n{loss}\nMount an empty disk there or take it out of log.dirs, and start the node.\n"))
}
