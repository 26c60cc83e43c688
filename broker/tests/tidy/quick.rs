//! The README's test command needs only Rust and a C compiler.

use crate::source::{Source, cargo_files};

pub(crate) const RULE: &str = "Only a system test may need another program or download one. Think: can the test do without? Otherwise it \
belongs in a test program that has `test = false` in its manifest.";

/// The kit's ways to another program.
const FOREIGN: [&str; 5] = ["needs!(", "machine::has(", "faketime(", "toolchain::", "kdc::"];

/// The files of the system tests begin with these paths.
fn system_tests() -> Vec<String> {
    let mut found = Vec::new();
    for manifest in cargo_files() {
        let Some(folder) = manifest.path.strip_suffix("Cargo.toml") else { continue };
        let table: toml::Table = manifest.text.parse().expect("Cargo has read it");
        let tests = table.get("test").and_then(toml::Value::as_array).into_iter().flatten();
        let names = tests.filter(|test| test.get("test") == Some(&false.into())).filter_map(|test| test["name"].as_str());
        found.extend(names.flat_map(|name| ["/", ".rs"].map(|end| format!("{folder}tests/{name}{end}"))));
    }
    found
}

/// Finds the quick tests that ask for another program.
pub(crate) fn foreign_programs(sources: &[Source]) -> Vec<String> {
    let exempt = [system_tests(), vec!["broker/testkit/".to_owned(), file!().to_owned()]].concat();
    let quick = sources.iter().filter(|source| !exempt.iter().any(|start| source.path.starts_with(start)));
    let uses = quick.filter_map(|source| Some((source, FOREIGN.iter().find(|way| source.text.contains(**way))?)));
    uses.map(|(source, way)| format!("{}: uses `{way}`", source.path)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_system_test_may_name_a_program() {
        let sources = ["broker/tests/node/a.rs", "tuning/tests/command.rs", "broker/tests/smoke/a.rs", "wire/src/a.rs"];
        let found = foreign_programs(&sources.map(|path| Source::new(path, "needs!(\"kcat\");")));
        assert_eq!(found, ["broker/tests/smoke/a.rs: uses `needs!(`", "wire/src/a.rs: uses `needs!(`"]);
    }
}
