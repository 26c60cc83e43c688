//! Shell completions, including the cluster's topic and group names, and man pages, generated from the definitions of the commands.

use std::ffi::OsStr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::time::Duration;

use clap::{Command, FromArgMatches};
use clap_complete::engine::{ArgValueCompleter, CompletionCandidate};
use clap_complete::env::{CompleteEnv, Shells};

use crate::client::metadata::Topics;
use crate::failure::Failure;
use crate::remote::{Remote, Session};

/// Set by the shell's completion script when it asks for completions.
const VARIABLE: &str = "CORELINE_COMPLETE";
/// Set while a shell waits for names.
static COMPLETING: AtomicBool = AtomicBool::new(false);
/// Longest wait for names from the cluster.
const WAIT: Duration = Duration::from_millis(800);
/// Most names that are offered.
const NAMES_MAX: usize = 2000;
/// Options that select the cluster; each takes a value.
const CLUSTER_OPTIONS: [&str; 6] = ["-b", "--brokers", "--bootstrap-server", "--profile", "-X", "--command-config"];

/// Shells with completions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum CompletionShell {
    /// bash.
    Bash,
    /// zsh.
    Zsh,
    /// fish.
    Fish,
}

/// The script that registers this program for completions.
pub fn completions(shell: CompletionShell) -> String {
    let shell = format!("{shell:?}").to_lowercase();
    let mut out = Vec::new();
    if let Some(shell) = Shells::builtins().completer(&shell) {
        // Writing to memory cannot fail.
        let _ = shell.write_registration(VARIABLE, "coreline", "coreline", "coreline", &mut out);
    }
    String::from_utf8_lossy(&out).into_owned()
}

/// Prints completions and exits if the shell's script called the program.
pub fn answer(command: fn() -> Command) {
    if std::env::var_os(VARIABLE).is_some() {
        CompleteEnv::with_factory(command).var(VARIABLE).bin("coreline").complete();
    }
}

/// Names of topics.
pub fn topics() -> ArgValueCompleter {
    completer(|session, _| Some(session.cluster.metadata(Topics::All).ok()?.topics.into_iter().map(|t| t.name).collect()))
}

/// Names of groups.
pub fn groups() -> ArgValueCompleter {
    completer(|session, _| Some(session.cluster.list_groups().ok()?.into_iter().map(|g| g.group).collect()))
}

/// Names for `coreline config`, of the kind given in the argument before.
pub fn resources() -> ArgValueCompleter {
    completer(|session, words| {
        let cluster = &mut session.cluster;
        let kind = words.iter().find(|word| ["topic", "group", "broker", "broker-logger"].contains(&word.as_str()))?;
        Some(match kind.as_str() {
            "topic" => cluster.metadata(Topics::All).ok()?.topics.into_iter().map(|t| t.name).collect(),
            "group" => cluster.list_groups().ok()?.into_iter().map(|g| g.group).collect(),
            _ => {
                let all = (kind == "broker").then(|| "all".to_string());
                all.into_iter().chain(cluster.metadata(Topics::None).ok()?.brokers.iter().map(|b| b.id.to_string())).collect()
            }
        })
    })
}

/// True if nothing may be asked at the terminal, because a shell is completing a word.
pub(crate) fn is_completing() -> bool {
    COMPLETING.load(Ordering::Relaxed)
}

fn completer(ask: fn(&mut Session, &[String]) -> Option<Vec<String>>) -> ArgValueCompleter {
    ArgValueCompleter::new(move |current: &OsStr| -> Vec<CompletionCandidate> {
        let Some(current) = current.to_str().map(str::to_string) else { return Vec::new() };
        COMPLETING.store(true, Ordering::Relaxed);
        let (send, names) = channel();
        // The process exits without waiting for this thread when the cluster is slow.
        std::thread::spawn(move || {
            let words: Vec<String> = std::env::args().collect();
            _ = send.send(remote(&words).and_then(|remote| ask(&mut remote.open().ok()?, &words)));
        });
        let names = names.recv_timeout(WAIT).ok().flatten().unwrap_or_default();
        // Internal names are offered only if the word starts with `_`.
        let wanted = |name: &String| name.starts_with(&current) && (current.starts_with('_') || !name.starts_with('_'));
        let safe = |name: &String| !name.chars().any(char::is_control);
        names.into_iter().filter(|name| wanted(name) && safe(name)).take(NAMES_MAX).map(CompletionCandidate::new).collect()
    })
}

/// The cluster that an unfinished command line refers to.
fn remote(words: &[String]) -> Option<Remote> {
    let mut options = vec!["coreline".to_string()];
    for (i, word) in words.iter().enumerate() {
        let name = word.split('=').next().unwrap_or_default();
        if CLUSTER_OPTIONS.contains(&name) {
            options.push(word.clone());
            options.extend(words.get(i + 1).filter(|_| name == word).cloned());
        }
    }
    options.push(format!("--timeout={}ms", WAIT.as_millis()));
    let matches = <Remote as clap::Args>::augment_args(Command::new("coreline")).try_get_matches_from(options).ok()?;
    Remote::from_arg_matches(&matches).ok()
}

/// Returns the man page of the program, or writes the pages of all commands into a directory.
pub fn man(mut command: Command, folder: Option<&Path>) -> Result<String, String> {
    command.build();
    match folder {
        None => {
            let mut out = Vec::new();
            clap_mangen::Man::new(command).render(&mut out).map_err(|e| e.to_string())?;
            Ok(String::from_utf8_lossy(&out).into_owned())
        }
        Some(folder) => {
            let failed = |e: std::io::Error| format!("{}: {e}", folder.display());
            std::fs::create_dir_all(folder).map_err(failed)?;
            clap_mangen::generate_to(command, folder).map_err(failed)?;
            Ok(String::new())
        }
    }
}

/// Prints text; a closed output is not an error.
pub fn print(text: &str) -> Result<(), Failure> {
    use std::io::Write;
    let mut out = std::io::stdout().lock();
    out.write_all(text.as_bytes())?;
    Ok(out.flush()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_of_an_unfinished_line_is_found() {
        let remote = |line: &str| remote(&line.split(' ').map(String::from).collect::<Vec<_>>());
        assert!(remote("coreline -- coreline topic describe -b h:1 or").is_some_and(|r| format!("{r:?}").contains("\"h:1\"")));
        assert!(remote("coreline -- coreline topic --brokers=h:2 list").is_some_and(|r| format!("{r:?}").contains("\"h:2\"")));
        assert!(remote("coreline -- coreline topic -b").is_none(), "the value is still to come");
    }
}
