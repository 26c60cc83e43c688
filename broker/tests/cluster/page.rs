//! `Steps`: a block of commands from the page "Troubleshooting", which a trial runs as an operator would paste it.

use std::path::Path;

use coreline_testkit::nodes::Cluster;
use coreline_testkit::{PATIENCE, cli};

use crate::CORELINE;

const PAGE: &str = include_str!("../../docs/operate/troubleshooting.md");

/// See the head of the file.
pub(crate) struct Steps {
    script: String,
    input: &'static str,
}

/// The block with this number, from 1, in the section with this anchor. The trial's user owns the data directories, so `sudo` is left out.
pub(crate) fn steps(anchor: &str, number: usize) -> Steps {
    let has_anchor = |section: &&str| {
        let heading = section.lines().next().unwrap_or_default();
        heading.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-") == anchor
    };
    let section = PAGE.split("\n#").find(has_anchor).unwrap_or_else(|| panic!("the page has no section {anchor}"));
    let block = section.split("```sh\n").nth(number).unwrap_or_else(|| panic!("{anchor} has no block {number}"));
    let script = block.split_once("```").unwrap().0.replace("sudo -u coreline ", "").replace("sudo ", "");
    Steps { script, input: "" }
}

impl Steps {
    /// Puts a name of the trial in the place of one of the page.
    pub(crate) fn with(self, example: &str, own: &str) -> Steps {
        assert!(self.script.contains(example), "{example} is not in {}", self.script);
        Steps { script: self.script.replace(example, own), ..self }
    }

    /// The same for the data directory.
    pub(crate) fn on(self, data_dir: &Path) -> Steps {
        self.with("/var/lib/coreline", &data_dir.display().to_string())
    }

    /// What the operator types when a command asks.
    pub(crate) fn typing(self, input: &'static str) -> Steps {
        Steps { input, ..self }
    }

    /// Runs it through the first running node, in the folder that has the data directories. All output is the error if a command fails.
    pub(crate) fn attempt(&self, cluster: &Cluster) -> Result<String, String> {
        let brokers = cluster.address(cluster.running().first().copied().unwrap_or(0));
        let seconds = PATIENCE.as_secs().to_string();
        let mut command = cli::command("timeout", brokers, &[&seconds, "bash", "-euo", "pipefail", "-c", &self.script]);
        let programs = Path::new(CORELINE).parent().unwrap().display();
        command.env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap()));
        command.current_dir(cluster.data_dir(0).parent().unwrap());
        cli::feed(&mut command, self.input.as_bytes()).result()
    }

    /// The same for commands that must succeed.
    #[track_caller]
    pub(crate) fn run(&self, cluster: &Cluster) -> String {
        self.attempt(cluster).unwrap_or_else(|said| panic!("{said}"))
    }
}

/// Waits until health has a finding with these words that points to this section.
#[track_caller]
pub(crate) fn wait_for_finding(cluster: &mut Cluster, words: &str, anchor: &str) {
    let place = format!("  see: docs/operate/troubleshooting.md#{anchor}");
    cluster.wait_for(words, |cluster| {
        let (Ok(said) | Err(said)) = steps("troubleshooting", 1).attempt(cluster);
        let lines = Vec::from_iter(said.lines());
        if lines.windows(3).any(|finding| finding[0].contains(words) && finding[2] == place) { Ok(()) } else { Err(said) }
    });
}

/// Waits until the cluster is healthy, and health has no note with these words.
#[track_caller]
pub(crate) fn wait_until_gone(cluster: &mut Cluster, words: &str) {
    cluster.wait_for("the end of a finding", |cluster| {
        let said = steps("troubleshooting", 1).attempt(cluster)?;
        if said.contains(words) { Err(said) } else { Ok(()) }
    });
}
