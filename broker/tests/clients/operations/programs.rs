//! `Programs`: the two processes with the stock clients, each of which runs five applications in threads.
//!
//! A program takes `BOOTSTRAP TOPIC AUTO_OFFSET_RESET [LIBRARY:SETTING=VALUE ...]`, and reads the lines `start NAME` and `stop NAME`. A
//! name is `LIBRARY-ROLE`, and also the client id, the group and the transactional id. For librdkafka, `careful NAME` turns a flush before
//! each abort on or off.
//! Each line of its output is a name and an event:
//!
//! | event | of |
//! |---|---|
//! | `acknowledged VALUE`, `aborted VALUE`, `failed VALUE` | a producer; no two values are the same |
//! | `got VALUE` | a consumer or a queue |
//! | `committed VALUE PARTITION OFFSET`, `assigned COUNT` | a consumer; the value is the last before the offset |
//! | `stopped`, `ended REASON` | any; the second if it was not asked to |

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};

use coreline_testkit::process::{self, Ended};
use coreline_testkit::toolchain::prepare;
use coreline_testkit::{PATIENCE, broker};
use tempfile::TempDir;

use super::ledger::Ledger;
use crate::interop::exactly_once::{JAVA, PYTHON};

const LIBRARIES: [&str; 2] = ["java", "librdkafka"];
pub(super) const PRODUCERS: [&str; 2] = ["idempotent", "transactional"];
pub(super) const CONSUMERS: [&str; 2] = ["classic", "consumer"];
pub(super) const READERS: [&str; 3] = ["classic", "consumer", "queue"];
pub(super) const ALL: [&str; 5] = ["idempotent", "transactional", "classic", "consumer", "queue"];

/// The applications of both libraries with these roles.
pub(super) fn names(roles: &[&str]) -> Vec<String> {
    LIBRARIES.iter().flat_map(|library| roles.iter().map(move |role| format!("{library}-{role}"))).collect()
}

/// The command of each library.
pub(super) struct Commands {
    words: [Vec<String>; 2],
    _classes: TempDir,
}

impl Commands {
    /// Compiles the Java program once for all seeds. `None` without a toolchain.
    pub(super) fn prepare() -> Option<Commands> {
        let (mut java, mut python, classes) = (prepare(&JAVA)?, prepare(&PYTHON)?, broker::dir());
        let source = |file| format!("{}/tests/clients/operations/{file}", env!("CARGO_MANIFEST_DIR"));
        let jars = java.pop().expect("the class path is last");
        let mut javac = Command::new("javac");
        javac.args(["-J-XX:TieredStopAtLevel=1", "-Xlint:all", "-Werror", "-cp", &jars, "-d"]).arg(classes.path());
        let compiled = process::run(javac.arg(source("Clients.java")), PATIENCE).unwrap();
        assert!(compiled.status.success(), "{}", process::tail(&compiled.stderr));
        java.extend([format!("{jars}:{}", classes.path().display()), "Clients".to_owned()]);
        python.push(source("clients.py"));
        Some(Commands { words: [java, python], _classes: classes })
    }
}

pub(super) struct Programs {
    processes: Vec<Ended>,
    ledger: Arc<Mutex<Ledger>>,
    logs: TempDir,
}

impl Programs {
    /// No application runs yet.
    pub(super) fn launch(commands: &Commands, arguments: &[&str]) -> Programs {
        let (ledger, logs) = (Arc::<Mutex<Ledger>>::default(), broker::dir());
        let launch = |(words, library): (&Vec<String>, &str)| {
            let mut command = Command::new(&words[0]);
            command.args(&words[1..]).args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut child = Ended(command.stderr(File::create(logs.path().join(library)).unwrap()).spawn().unwrap());
            let (lines, ledger) = (BufReader::new(child.0.stdout.take().unwrap()).lines(), Arc::clone(&ledger));
            std::thread::spawn(move || lines.map_while(Result::ok).for_each(|line| ledger.lock().unwrap().hear(&line)));
            child
        };
        Programs { processes: commands.words.iter().zip(LIBRARIES).map(launch).collect(), ledger, logs }
    }

    pub(super) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap()
    }

    pub(super) fn start(&mut self, name: &str) {
        self.ledger().running.insert(name.to_owned());
        self.order("start", name);
    }

    pub(super) fn order(&mut self, order: &str, name: &str) {
        let index = LIBRARIES.iter().position(|library| name.starts_with(library)).unwrap();
        writeln!(self.processes[index].0.stdin.as_ref().unwrap(), "{order} {name}").unwrap();
    }

    /// Starts the applications again that have ended, so that a seed finds more than its first fault.
    pub(super) fn revive(&mut self) {
        for (process, library) in self.processes.iter_mut().zip(LIBRARIES) {
            assert_eq!(process.0.try_wait().unwrap(), None, "the process of {library} has ended");
        }
        let ended = std::mem::take(&mut self.ledger().ended);
        ended.iter().for_each(|name| self.start(name));
    }
}

impl Drop for Programs {
    fn drop(&mut self) {
        for library in LIBRARIES.into_iter().filter(|_| std::thread::panicking()) {
            eprintln!("==== {library} ====\n{}", tail(&self.logs.path().join(library)));
        }
    }
}

fn tail(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    let lines = Vec::from_iter(text.lines());
    lines[lines.len().saturating_sub(100)..].join("\n")
}
