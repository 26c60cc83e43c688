//! The build script of all three programs. It tells each its commit, and whether Cargo's profile derives from `release`.
//!
//! It runs again when the package's sources change, and not at each commit, which would compile everything anew for the same code. So the
//! commit is one that has these sources, or `COMMIT-modified`. `CORELINE_COMMIT` overrides it, as a release and a build without Git need.

use std::collections::BTreeSet;
use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn main() {
    let profile = env::var("PROFILE").expect("Cargo sets it for build scripts");
    println!("cargo::rustc-env=CORELINE_BASE_PROFILE={profile}");

    let package = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").expect("Cargo sets it for build scripts"));
    let root = package.parent().expect("each program's package is at the top of the workspace");
    let mut packages = BTreeSet::new();
    add_with_dependencies(root, package.clone(), &mut packages);
    let sources = Vec::from_iter(packages.iter().map(|package| package.join("src")));
    for folder in &sources {
        println!("cargo::rerun-if-changed={}", folder.display());
    }
    println!("cargo::rerun-if-changed={}", root.join("Cargo.lock").display());
    println!("cargo::rerun-if-env-changed=CORELINE_COMMIT");

    let given = env::var("CORELINE_COMMIT").ok().filter(|commit| !commit.is_empty());
    let commit = given.or_else(|| commit_of(root, &sources)).unwrap_or_else(|| "unknown".to_owned());
    println!("cargo::rustc-env=CORELINE_BUILD_COMMIT={commit}");
}

/// Follows the lines `coreline-NAME` of manifests to the paths that the workspace has for them.
fn add_with_dependencies(root: &Path, package: PathBuf, packages: &mut BTreeSet<PathBuf>) {
    let [workspace, manifest] = [root, &package].map(|folder| fs::read_to_string(folder.join("Cargo.toml")).expect("Cargo has read it"));
    if !packages.insert(package) {
        return;
    }
    let lines = manifest.lines().take_while(|line| *line != "[dev-dependencies]");
    for name in lines.filter(|line| line.starts_with("coreline-")).filter_map(|line| line.split(['.', ' ']).next()) {
        let path = workspace.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(" = { path = \"")?.split('"').next());
        add_with_dependencies(root, root.join(path.expect("the workspace names each of its crates")), packages);
    }
}

fn commit_of(root: &Path, sources: &[PathBuf]) -> Option<String> {
    // Sources that were unpacked inside another project must not get its commit.
    root.join(".git").exists().then_some(())?;
    let git = |words: &[&str], paths: &[PathBuf]| {
        let output = Command::new("git").current_dir(root).arg("--no-optional-locks").args(words).args(paths).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let commit = git(&["rev-parse", "--short=8", "HEAD"], &[])?;
    let changes = git(&["status", "--porcelain", "--", "Cargo.toml", "Cargo.lock"], sources)?;
    Some(if changes.is_empty() { commit } else { format!("{commit}-modified") })
}
