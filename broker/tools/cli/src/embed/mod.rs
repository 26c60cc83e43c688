//! The command line inside another program: [`run`] for the web console, and a [`Client`] that both reads and runs commands.

pub(crate) mod hosted;

pub use coreline_reports::embed::*;

pub use self::hosted::run;

/// The connections of one user, with `run` and `produce`.
pub type Client = ClientWith<CommandLine>;

/// The commands of this crate.
#[derive(Debug)]
pub struct CommandLine;

impl Commands for CommandLine {
    fn run(command: Command<'_>) -> Ran {
        run(command)
    }
}
