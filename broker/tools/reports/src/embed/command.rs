//! `Command`: a command of the command line that another program wants to run, and what came of it.

use std::time::Duration;

use crate::client::Cluster;
use crate::client::produce::NewRecord;

/// Longest time for one operation of a command.
const CHANGE_WITHIN: Duration = Duration::from_secs(20);

/// `coreline WORDS` with all that a terminal would give it.
#[derive(Debug)]
pub struct Command<'a> {
    /// The connections of the user.
    pub cluster: Cluster,
    /// The program chooses the command and the options; users may only fill in values.
    pub words: &'a [String],
    /// What takes the place of standard input.
    pub input: Vec<u8>,
    /// The one record to produce, instead of an input. As JSON, it would take up to six times its size, and several copies.
    pub record: Option<NewRecord>,
}

impl Command<'_> {
    /// With this standard input, as the user of these connections.
    pub fn new(mut cluster: Cluster, words: &[String], input: Vec<u8>) -> Command<'_> {
        cluster.set_timeout(CHANGE_WITHIN);
        Command { cluster, words, input, record: None }
    }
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
