//! One set of features: a command with `--workspace` and one without it share every compiled crate.

use std::collections::BTreeSet;
use std::process::Command;

use crate::source::root;

pub(crate) const RULE: &str = "A crate has the same features in every build of the broker, or it is compiled twice with all that stands on it. \
Think: declare the feature in the workspace's Cargo.toml, or in broker/Cargo.toml if only another library turns it on.";

/// Each crate of a build, with its version and features.
fn crates(selection: &[&str]) -> BTreeSet<String> {
    let mut command = Command::new(env!("CARGO"));
    command.current_dir(root()).args(["tree", "--offline", "--prefix", "none", "--format", "{p} {f}"]).args(selection);
    let output = command.output().expect("Cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

/// The crates that `cargo build` or `cargo test` would compile again after `cargo test --workspace`.
pub(crate) fn compiled_twice() -> Vec<String> {
    let of_workspace = crates(&["--workspace", "--edges", "normal,build,dev"]);
    let mut complaints = Vec::new();
    for (command, edges) in [("cargo build", "normal,build"), ("cargo test", "normal,build,dev")] {
        let of_broker = crates(&["--edges", edges]);
        complaints.extend(of_broker.difference(&of_workspace).map(|krate| format!("only `{command}` has {krate}")));
    }
    complaints
}
