//! `coreline config --example`: a configuration file with the description of every setting and its default, commented out. Options given on
//! the command line are set in it.
//!
//! The Debian package installs it as `/etc/coreline/coreline.toml`.

use coreline_metadata::config::{Applies, Config, Entry, Key, Source, registry};

const HEAD: &str = "\
# Broker settings, with the same names as in Kafka. The format is TOML: strings in quotes, lists in brackets.
# Each setting is listed with its default: remove the # before a name to change it. `coreline config --config FILE` shows the effective values.
# Settings marked \"at once\" change with a reload of the service (systemctl reload coreline); all others need a restart.
";
/// Longest line of a comment.
const WIDTH: usize = 120;

/// The file's text.
pub(super) fn example(config: &Config) -> String {
    let settings = config.entries().filter(|(key, _)| !key.is_listed_only_when_set() && !key.is_sensitive());
    settings.fold(HEAD.to_owned() + &config.provider_lines(), |text, (key, entry)| text + "\n" + &setting(key, entry))
}

fn setting(key: &Key, entry: &Entry) -> String {
    let unit = Some(key.unit().name()).filter(|unit| !unit.is_empty() && *unit != "ratio");
    let valid = Some(key.valid_text()).filter(|valid| !valid.is_empty());
    let dynamic = key.applies() == Applies::Dynamic || key.name == "log.level";
    let facts: Vec<String> = [unit.map(str::to_owned), valid, dynamic.then(|| "at once".to_owned())].into_iter().flatten().collect();
    let facts = if facts.is_empty() { String::new() } else { format!(" ({})", facts.join("; ")) };
    let mut text = wrapped(&format!("{}{facts}", key.doc_text()));
    let mark = if entry.source == Source::Default { "#" } else { "" };
    // In TOML, `max.connections` cannot be both a value and a table.
    let name = if registry::extends_a_key(key.name) { format!("\"{}\"", key.name) } else { key.name.to_owned() };
    match entry.shown().toml() {
        Some(value) => text += &format!("{mark}{name} = {value}\n"),
        None => text += &format!("#{name} =\n"),
    }
    text
}

fn wrapped(text: &str) -> String {
    let mut lines = vec!["#".to_owned()];
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + 1 + word.len() <= WIDTH => *line = format!("{line} {word}"),
            _ => lines.push(format!("# {word}")),
        }
    }
    lines.iter().map(|line| format!("{line}\n")).collect()
}

#[cfg(test)]
mod tests {
    use coreline_metadata::config::ConfigBuilder;

    use super::*;

    fn load(text: &str) -> Config {
        let mut builder = ConfigBuilder::new();
        builder.file("example.toml", text);
        builder.finish().expect("valid")
    }

    #[test]
    fn the_file_is_valid_with_and_without_its_marks() {
        let given = Config::with(&["log.dirs=/var/lib/coreline"]).expect("valid");
        let text = example(&given);
        assert_eq!(*load(&text), *given);
        let set = text.lines().filter(|line| !line.starts_with('#') && !line.is_empty()).collect::<Vec<_>>();
        assert_eq!(set, ["log.dirs = \"/var/lib/coreline\""]);
        // Without the marks every default is set to itself.
        let is_setting = |line: &&str| line.starts_with('#') && !line.starts_with("# ") && !line.ends_with('=');
        let all: String = text.lines().filter(is_setting).map(|line| format!("{}\n", &line[1..])).collect();
        assert!(all.lines().count() > 80, "{all}");
        assert_eq!(*load(&all), *Config::default());
        assert!(text.lines().all(|line| line.len() <= 200), "readable");
    }
}
