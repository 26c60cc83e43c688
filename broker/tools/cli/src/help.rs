//! Additions to every command: help that fits the terminal, examples, completion of names, and a check for empty names.

use clap::builder::ValueParser;
use clap::{Arg, Command};

use crate::examples::{CLUSTER_EXAMPLES, EXAMPLES};
use crate::{completions, remote};

/// Widest help line.
const WIDTH: usize = 100;
/// The layout of a help with examples, which come before the options.
const EXAMPLES_FIRST: &str = "{about-with-newline}\n{usage-heading} {usage}{after-help}\n\n{all-args}";

/// Adds them to all commands.
pub fn dress(command: Command) -> Command {
    walk(command.max_term_width(WIDTH), "")
}

fn walk(mut command: Command, path: &str) -> Command {
    if let Some(examples) = examples(path) {
        // The short help is shown where there is no long one. Commands with examples of their own keep them.
        if let Some(long) = command.get_after_long_help().map(ToString::to_string).filter(|long| !long.contains("Examples:")) {
            command = command.after_long_help(format!("{}\n\n{examples}", long.trim_end()));
        }
        command = command.after_help(examples).help_template(EXAMPLES_FIRST);
    }
    // Sections follow the order of the arguments, and `mut_arg` moves one to the end.
    let common = command.get_arguments().filter(|arg| arg.get_help_heading() == Some(remote::HEADING));
    let common = Vec::from_iter(common.map(|arg| arg.get_id().clone()));
    let command = common.iter().fold(command, |command, id| command.mut_arg(id, |arg| arg));
    command.mut_args(|arg| named(arg, path)).mut_subcommands(|sub| {
        let path = if path.is_empty() { sub.get_name().to_string() } else { format!("{path} {}", sub.get_name()) };
        walk(sub, &path)
    })
}

fn examples(path: &str) -> Option<String> {
    let (_, lines) = EXAMPLES.iter().chain(CLUSTER_EXAMPLES).find(|(of, _)| *of == path)?;
    Some(format!("Examples:\n  {}", lines.join("\n  ")))
}

/// Adds completion and the check to arguments that name topics and groups.
fn named(arg: Arg, path: &str) -> Arg {
    let of_config = path.starts_with("config ") && arg.is_positional();
    let name = arg.get_value_names().and_then(|names| names.first()).map(ToString::to_string).unwrap_or_default();
    let (topic, group) = (name.starts_with("TOPIC"), name.starts_with("GROUP"));
    if !topic && !group {
        return match (name.as_str(), of_config) {
            ("NAME", true) => arg.value_parser(ValueParser::new(not_empty)).add(completions::resources()),
            _ => arg,
        };
    }
    let arg = arg.value_parser(ValueParser::new(not_empty));
    match path {
        // The topic does not exist yet.
        "topic create" => arg,
        _ if topic => arg.add(completions::topics()),
        _ => arg.add(completions::groups()),
    }
}

/// Rejects an empty name, as in `coreline topic delete "$TOPIC"` with an unset variable.
fn not_empty(text: &str) -> Result<String, String> {
    if text.is_empty() { Err("the name is empty; is a shell variable unset?".into()) } else { Ok(text.to_string()) }
}
