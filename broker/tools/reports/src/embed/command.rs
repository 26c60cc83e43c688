//! `Command`: a command of the command line that another program wants to run, and what came of it.

use crate::client::Cluster;
use crate::client::produce::NewRecord;

/// `coreline WORDS` with all that a terminal would give it.
#[derive(Debug)]
pub struct Command<'a> {
    /// The connections of the user.
    pub cluster: Cluster,
    /// The program chooses the command and the options; users may only fill in values.
    pub words: &'a [String],
    /// What takes the place of standard input.
    pub input: Vec<u8>,
    /// The one record to produce, instead of an input.
    pub record: Option<NewRecord>,
}

/// What a command did.
#[derive(Debug, Default)]
pub struct Ran {
    /// Its exit code.
    pub code: i32,
    /// What it prints with `--json`.
    pub output: serde_json::Value,
    /// What it says on standard error; the reason for a failure is among it.
    pub notes: Vec<String>,
}

/// The command line, which lies above this crate.
pub trait Commands {
    /// Runs the command on the calling thread.
    fn run(command: Command<'_>) -> Ran;
}
