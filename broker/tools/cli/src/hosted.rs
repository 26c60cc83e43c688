//! Runs a command inside another program, which stands in for the terminal: it lends a connection, gives the input and gets the output.
//!
//! Like standard input and output, the host is not passed from function to function: it belongs to the thread while the command runs.
//! Options that choose a cluster, a user, a profile or the operator socket then have no effect.

use std::cell::RefCell;
use std::io::{self, Write};

use clap::{FromArgMatches, Subcommand};
use coreline_reports::embed::{Command, Ran};
use coreline_reports::notes::kept_during;

use crate::ToolCommand;
use crate::client::produce::NewRecord;
use crate::client::{Cluster, Stop};
use crate::failure::Failure;
use crate::out::Out;
use crate::remote::Session;

#[derive(Default)]
struct Terminal {
    cluster: Option<Cluster>,
    input: Vec<u8>,
    record: Option<NewRecord>,
    output: Vec<u8>,
}

thread_local! {
    static TERMINAL: RefCell<Option<Terminal>> = const { RefCell::new(None) };
}

/// Runs a command on the calling thread.
pub fn run(Command { cluster, words, input, record }: Command<'_>) -> Ran {
    TERMINAL.set(Some(Terminal { cluster: Some(cluster), input, record, ..Terminal::default() }));
    let (failure, mut notes) = kept_during(|| parse(words).and_then(|command| crate::carry_out(&command)).err());
    let Terminal { output, .. } = TERMINAL.take().unwrap_or_default();
    notes.extend(failure.as_ref().and_then(Failure::sentence).map(str::to_owned));
    Ran { code: failure.map_or(0, |failure| failure.exit_code()), output: serde_json::from_slice(&output).unwrap_or_default(), notes }
}

fn parse(words: &[String]) -> Result<ToolCommand, Failure> {
    let matches = ToolCommand::augment_subcommands(clap::Command::new("coreline").no_binary_name(true)).try_get_matches_from(words);
    matches.and_then(|matches| ToolCommand::from_arg_matches(&matches)).map_err(|error| {
        let text = error.to_string();
        let reason = text.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default();
        Failure::Usage(reason.split_whitespace().collect::<Vec<_>>().join(" "))
    })
}

pub(crate) fn is_active() -> bool {
    TERMINAL.with_borrow(Option::is_some)
}

/// The host's connection; a command gets it once.
pub(crate) fn session() -> Option<Session> {
    let cluster = TERMINAL.with_borrow_mut(|terminal| terminal.as_mut()?.cluster.take())?;
    Some(Session { cluster, out: Out::json_into(Box::new(Output)), stop: Stop::default() })
}

/// What takes the place of standard input.
pub(crate) fn input() -> Option<Vec<u8>> {
    TERMINAL.with_borrow_mut(|terminal| Some(std::mem::take(&mut terminal.as_mut()?.input)))
}

/// The one record to produce, if the host gives that instead of an input.
pub(crate) fn record() -> Option<NewRecord> {
    TERMINAL.with_borrow_mut(|terminal| terminal.as_mut()?.record.take())
}

struct Output;

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        TERMINAL.with_borrow_mut(|terminal| terminal.as_mut().map_or(Ok(0), |terminal| terminal.output.write(bytes)))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
