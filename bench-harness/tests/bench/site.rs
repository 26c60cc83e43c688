//! `Site`: a real broker with SASL and the administrator `load`, in a folder in which the load tester and `coreline` run.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use coreline_testkit::PATIENCE;
use coreline_testkit::broker::{self, Broker};
use coreline_testkit::process;
use tempfile::TempDir;

use crate::beside;

pub(crate) struct Site {
    pub(crate) broker: Broker,
    dir: TempDir,
    bench: &'static Path,
}

impl Site {
    /// Writes the files, each a name and a text, and starts the broker with these options. The password of `load` is "long enough".
    pub(crate) fn start(files: &[(&str, &str)], options: &str) -> Option<Site> {
        let bench = beside::bench()?;
        let dir = broker::dir();
        for (name, text) in files.iter().chain(&[("password", "long enough")]) {
            fs::write(dir.path().join(name), text).expect("a file");
        }
        let serve =
            format!("serve --data-dir data --admin-listen 127.0.0.1:0 --shards 1 --set group.initial.rebalance.delay.ms=0 {options}");
        let site = Site { broker: Broker::run(coreline(bench, &dir, &serve)), dir, bench };
        site.coreline("user create load --admin --password-file password --local data");
        Some(site)
    }

    /// The output of a command that must succeed.
    pub(crate) fn coreline(&self, line: &str) -> String {
        let out = coreline(self.bench, &self.dir, line).stdout(Stdio::piped()).output().expect("it runs");
        assert!(out.status.success(), "{line}: {out:?}");
        String::from_utf8_lossy(&out.stdout).into_owned()
    }

    /// The exit code of the load tester, and what it printed.
    pub(crate) fn bench(&self, line: &str) -> (Option<i32>, String) {
        let mut command = Command::new(self.bench);
        let out = process::run(command.args(line.split_whitespace()).current_dir(&self.dir), PATIENCE).expect("it ends");
        (out.status.code(), String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned())
    }

    pub(crate) fn write(&self, file: &str, text: &str) {
        fs::write(self.dir.path().join(file), text).expect("a file");
    }

    pub(crate) fn text(&self, file: &str) -> String {
        fs::read_to_string(self.dir.path().join(file)).expect("written")
    }
}

fn coreline(bench: &Path, dir: &TempDir, line: &str) -> Command {
    let mut command = broker::command(&bench.with_file_name("coreline").to_string_lossy());
    command.args(line.split_whitespace()).current_dir(dir);
    command
}
