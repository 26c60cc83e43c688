//! `coreline tier status|claim|verify|restore`: tiered storage, as the nodes see it and as its store has it.
//!
//! | file | owns |
//! |---|---|
//! | `status` | their answers by topic and partition, also for the console |
//! | `claim` | taking a store over |
//! | `store` | reading a store, which no command changes |
//! | `chain` | the packs of one partition, by their catalogs |
//! | `verify` | comparing the store with what the cluster has committed |
//! | `inventory` | the topics and chains of packs that a store has by itself |
//! | `restore`, `fill` | the checks and the report of a restore; its copy |

mod claim;
mod copy;
mod inventory;
mod restore;
mod status;
mod store;
mod verify;

use clap::{Args, Subcommand};
pub(crate) use coreline_view::tier::reports;

use crate::failure::Failure;
use crate::moment::show_bytes;
use crate::remote::Remote;

/// The arguments of `coreline tier`.
#[derive(Args, Debug)]
pub struct TierArgs {
    #[command(flatten)]
    remote: Remote,
    #[command(subcommand)]
    command: TierCommand,
}

#[derive(Subcommand, Debug)]
enum TierCommand {
    /// Show the store, and what each tiered topic has there and on the nodes' disks.
    Status(status::StatusArgs),
    /// Check that the store has all packs of this cluster, and that they are undamaged. Changes nothing.
    Verify(verify::Verify),
    /// List the topics in a store, or import them with the same offsets. Needs nothing of the cluster that wrote them.
    Restore(restore::Restore),
    /// Make this cluster the owner of its store, after a copy or a move of its data directories.
    Claim(claim::Claim),
}

pub(crate) fn run(args: &TierArgs) -> Result<(), Failure> {
    match &args.command {
        TierCommand::Status(status) => status::run(status, &mut args.remote.open()?),
        TierCommand::Verify(verify) => verify::run(verify, &mut args.remote.open()?),
        TierCommand::Restore(restore) => restore::run(restore, &args.remote),
        TierCommand::Claim(claim) => claim::run(claim, &mut args.remote.open()?),
    }
}

fn size(bytes: u64) -> String {
    show_bytes(i64::try_from(bytes).unwrap_or(i64::MAX))
}
