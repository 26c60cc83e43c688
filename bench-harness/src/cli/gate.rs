//! `--fail-if-worse` of `compare` and `history`.

use clap::Args;

use crate::error::{EXIT_CANNOT_TELL, EXIT_INVALID, EXIT_OK};
use crate::stats::gate::{Gate, Outcome};
use crate::units;

// A doc comment would replace the help of the command.
#[derive(Args)]
pub(super) struct GateArguments {
    /// Exit with 1 if the whole interval of a figure is worse by more than this, such as 10%; with 4 if that cannot be told.
    #[arg(long, value_name = "PERCENT", value_parser = units::percent)]
    pub(super) fail_if_worse: Option<f64>,
}

pub(super) fn exit_code(gate: &Gate) -> u8 {
    match gate.outcome {
        Outcome::NotWorse => EXIT_OK,
        Outcome::CannotTell => EXIT_CANNOT_TELL,
        Outcome::Worse => EXIT_INVALID,
    }
}
