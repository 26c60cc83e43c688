//! The workspace's files as values: path from the root, text, and the part of the text that is not tests.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// The folders that are walked. Each is a crate, and may have further crates in folders of its own.
pub(crate) const CRATES: [&str; 5] = ["wire", "storage", "broker", "bench-harness", "tuning"];

/// The members of the workspace inside those folders: path and name.
static INNER_CRATES: LazyLock<Vec<(String, String)>> = LazyLock::new(|| {
    let manifest: toml::Table = read(&root().join("Cargo.toml")).text.parse().expect("Cargo has read it");
    let members = manifest["workspace"]["members"].as_array().expect("a list").iter().filter_map(|member| member.as_str());
    let inner = |path: &str| {
        assert!(CRATES.iter().any(|known| path.split('/').next() == Some(known)), "the top level is fixed");
        Some((path.to_owned(), path.rsplit_once('/')?.1.to_owned()))
    };
    members.filter_map(inner).collect()
});

/// One Rust file.
pub(crate) struct Source {
    /// Path from the root, with `/`.
    pub(crate) path: String,
    /// The whole text.
    pub(crate) text: String,
}

impl Source {
    /// A file for a rule's own test.
    pub(crate) fn new(path: &str, text: &str) -> Source {
        Source { path: path.to_string(), text: text.to_string() }
    }

    /// Everything before the tests at the bottom of the file.
    pub(crate) fn code(&self) -> &str {
        if self.is_test() { "" } else { self.text.split("\n#[cfg(test)]\nmod ").next().unwrap_or("") }
    }

    /// Lines of code with their numbers, without comments and without what follows `//` on a line.
    pub(crate) fn code_lines(&self) -> impl Iterator<Item = (usize, &str)> {
        self.code()
            .lines()
            .enumerate()
            .map(|(i, line)| (i + 1, line.split("//").next().unwrap_or("")))
            .filter(|(_, l)| !l.trim().is_empty())
    }

    /// True for files that hold only tests, benches or client programs.
    pub(crate) fn is_test(&self) -> bool {
        let name = self.path.rsplit('/').next().unwrap_or("");
        self.path.contains("/tests/")
            || self.path.contains("/benches/")
            || self.path.contains("/fuzz/")
            || name.ends_with("tests.rs")
            || name == "testing.rs"
    }

    /// The crate, by the name of its folder.
    pub(crate) fn krate(&self) -> &str {
        let is_within = |folder: &str| self.path.strip_prefix(folder).is_some_and(|rest| rest.starts_with('/'));
        let inner = INNER_CRATES.iter().find(|(folder, _)| is_within(folder)).map(|(_, name)| name.as_str());
        inner.or(self.path.split('/').next()).unwrap_or("")
    }
}

/// The root of the workspace.
pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate lies in the workspace").to_path_buf()
}

/// Every Rust file of the workspace, sorted by path.
pub(crate) fn workspace() -> Vec<Source> {
    let root = root();
    let mut found = Vec::new();
    for krate in CRATES {
        walk(&root.join(krate), "rs", &mut found);
    }
    found.sort();
    assert!(found.len() > 50, "only {} files found below {}", found.len(), root.display());
    found.iter().map(|path| read(path)).collect()
}

/// All manifests, lock files and configurations of Cargo, also those outside the workspace.
pub(crate) fn cargo_files() -> Vec<Source> {
    let mut found = vec![root().join("Cargo.toml"), root().join("Cargo.lock")];
    for folder in CRATES.into_iter().chain([".cargo"]) {
        walk(&root().join(folder), "toml", &mut found);
        walk(&root().join(folder), "lock", &mut found);
    }
    found.retain(|path| ["Cargo.toml", "Cargo.lock", ".cargo/config.toml"].iter().any(|name| path.ends_with(name)));
    found.iter().map(|path| read(path)).collect()
}

fn read(path: &Path) -> Source {
    let relative = path.strip_prefix(root()).expect("found below the root").to_string_lossy().replace('\\', "/");
    Source::new(&relative, &std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display())))
}

/// The crates' manifests: folder and text.
pub(crate) fn manifests() -> Vec<(String, String)> {
    let text = |krate: &str| std::fs::read_to_string(root().join(krate).join("Cargo.toml")).expect("every crate has a manifest");
    CRATES
        .iter()
        .map(|krate| (krate.to_string(), text(krate)))
        .chain(INNER_CRATES.iter().map(|(folder, name)| (name.clone(), text(folder))))
        .collect()
}

/// The documents, generated ones included: path and text.
pub(crate) fn documents() -> Vec<(String, String)> {
    let mut found = vec![root().join("README.md")];
    for krate in CRATES {
        walk(&root().join(krate), "md", &mut found);
    }
    let name = |path: &PathBuf| path.strip_prefix(root()).expect("found below the root").to_string_lossy().into_owned();
    found.iter().map(|path| (name(path), std::fs::read_to_string(path).expect("it was listed"))).collect()
}

fn walk(folder: &Path, extension: &str, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display())).flatten() {
        let (path, name) = (entry.path(), entry.file_name());
        let kind = entry.file_type().expect("the file system tells types");
        if kind.is_dir() && name != "target" && name != "node_modules" {
            walk(&path, extension, found);
        } else if kind.is_file() && path.extension().is_some_and(|e| e == extension) {
            found.push(path);
        }
    }
}
