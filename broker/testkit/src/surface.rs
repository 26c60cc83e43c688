//! What scripts and configurations rely on, as sorted lines: commands, their flags, arguments and named values, from the definition of a
//! command line. Shared by the tests of the three programs, each of which compares its own with what the last release had
//! (`broker/testdata/releases/`).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Every command below this one with what it takes.
pub fn of_command(mut command: clap::Command) -> BTreeSet<String> {
    // Global flags are handed down by this.
    command.build();
    let mut lines = BTreeSet::new();
    walk(command.get_name(), &command, &mut lines);
    lines
}

fn walk(path: &str, command: &clap::Command, lines: &mut BTreeSet<String>) {
    for argument in command.get_arguments().filter(|argument| !argument.is_hide_set()) {
        let mut names: Vec<String> = argument.get_long_and_visible_aliases().unwrap_or_default().iter().map(|n| format!("--{n}")).collect();
        names.extend(argument.get_short_and_visible_aliases().unwrap_or_default().iter().map(|n| format!("-{n}")));
        lines.extend(names.iter().map(|name| format!("flag {path} {name}")));
        let place = argument.get_index().map(|index| format!("argument {path} {index}"));
        lines.extend(place.clone());
        if argument.get_action().takes_values() {
            let of = names.into_iter().chain(place).next().unwrap_or_default();
            let values = argument.get_possible_values();
            lines.extend(values.iter().map(|value| format!("value {path} {} {}", of.rsplit(' ').next().unwrap(), value.get_name())));
        }
    }
    for command in command.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "help") {
        let path = format!("{path} {}", command.get_name());
        lines.insert(format!("command {path}"));
        walk(&path, command, lines);
    }
}

/// Folders of the releases, each with what that release had.
pub fn releases() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../testdata/releases");
    let mut found: Vec<PathBuf> =
        std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).filter(|path| path.is_dir()).collect();
    found.sort();
    assert!(!found.is_empty(), "there is no release to compare with");
    found
}

/// Compares `today` with the file of this name of the last release. Exactly the lines of the `.withdrawn` file beside it must be gone,
/// and the release notes must name each. `CORELINE_WRITE_RELEASE=NAME` replaces both files by the list of a new release instead.
pub fn check(file: &str, today: &BTreeSet<String>) {
    let lists = Vec::from_iter(releases().into_iter().map(|release| release.join(file)).filter(|list| list.exists()));
    let [list] = &lists[..] else { panic!("only the last release has a {file}: {lists:?}") };
    let (broker, withdrawn) = (Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), list.with_extension("withdrawn"));
    if let Ok(release) = std::env::var("CORELINE_WRITE_RELEASE") {
        [list, &withdrawn].into_iter().filter(|old| old.exists()).for_each(|old| std::fs::remove_file(old).unwrap());
        let folder = broker.join("testdata/releases").join(release);
        std::fs::create_dir_all(&folder).unwrap();
        return std::fs::write(folder.join(file), String::from_iter(today.iter().map(|line| format!("{line}\n")))).unwrap();
    }
    let withdrawn = std::fs::read_to_string(withdrawn).unwrap_or_default();
    let gone = gone(&std::fs::read_to_string(list).unwrap(), today);
    assert_eq!(gone, Vec::from_iter(withdrawn.lines()), "scripts may rely on what is gone (left) and not withdrawn (right)");
    let notes = std::fs::read_to_string(broker.join("docs/operate/releases.md")).unwrap();
    for line in withdrawn.lines() {
        // A value goes by the name of its flag or setting.
        let name = line.rsplit(' ').nth(usize::from(line.starts_with("value "))).unwrap();
        assert!(notes.contains(name), "the release notes do not say that this is withdrawn: {line}");
    }
}

/// Lines that `today` lacks.
pub fn gone(promised: &str, today: &BTreeSet<String>) -> Vec<String> {
    let mut lines = promised.lines().peekable();
    assert!(lines.peek().is_some(), "an empty list promises nothing");
    lines.filter(|line| !today.contains(*line)).map(str::to_owned).collect()
}
