//! Applies Kafka's config providers to a node's own settings. Values that clients store never pass through here.

use coreline_text::providers::Providers;

use super::file::FileValue;
use super::{Config, ConfigBuilder, Source, kafka_absent, per_listener, registry};

/// A shorter value is too common to be looked for in a message that does not name its setting.
const TELLING_BYTES: usize = 6;
/// A shorter word of a value gives nothing away.
const WORD_BYTES_MIN: usize = 4;

/// A value that a provider has supplied, which may be a secret.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Supplied {
    setting: String,
    placeholder: String,
    value: String,
}

/// A message with placeholders instead of these values. One about the setting `about`, or one that names a setting, may quote only parts
/// of its value, so its words are hidden too.
pub(super) fn without_supplied(all: &[Supplied], about: &str, message: &str) -> String {
    all.iter().fold(message.to_owned(), |text, Supplied { setting, placeholder, value }| {
        let is_named = about == setting || message.contains(setting);
        if value.is_empty() || !is_named && value.len() < TELLING_BYTES {
            return text;
        }
        let ends_word = |c: char| !c.is_alphanumeric();
        let is_secret = |word: &str| {
            let is_public = setting.contains(word) || placeholder.contains(word);
            is_named && word.len() >= WORD_BYTES_MIN && !is_public && value.split(ends_word).any(|own| own.eq_ignore_ascii_case(word))
        };
        let hidden = |part: &str| match part.trim_end_matches(ends_word) {
            word if is_secret(word) => part.replacen(word, "(hidden)", 1),
            _ => part.to_owned(),
        };
        let pieces = text.split(value).map(|piece| piece.split_inclusive(ends_word).map(hidden).collect::<String>());
        Vec::from_iter(pieces).join(placeholder)
    })
}

impl Config {
    /// A message about these settings, without the values that providers have supplied.
    pub fn without_supplied(&self, message: &str) -> String {
        without_supplied(&self.supplied, "", message)
    }
}

impl ConfigBuilder {
    /// The value without its placeholders. `None` for the declaration of a provider, and after an error.
    pub(super) fn resolved(&mut self, name: &str, value: &FileValue, source: &Source) -> Option<FileValue> {
        if Providers::takes(name) {
            return None;
        }
        if !value.text().contains("${") {
            return Some(value.clone());
        }
        let has_effect = registry::broker_index(name).is_some() || per_listener::split(name).is_some() || name.starts_with("controller.");
        match self.providers.resolve(name, &value.text()) {
            Ok(text) => {
                let supplied = Supplied { setting: name.to_owned(), placeholder: value.text().to_string(), value: text.clone() };
                self.supplied.extend(Some(supplied).filter(|one| one.value != one.placeholder));
                Some(FileValue::Plain(text))
            }
            Err(_) if !has_effect && !kafka_absent::find(name).is_some_and(kafka_absent::Absent::protects) => Some(value.clone()),
            Err(reason) => {
                self.problem(source.to_string(), name, reason);
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{Config, Environment};

    #[test]
    fn a_provider_of_one_source_serves_the_others_and_all_failures_are_named() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = |name: &str| dir.path().join(name);
        std::fs::write(path("secrets"), "store=hunter2\ncount=7\n").expect("written");
        let load = |lines: &str, variables: &[(&str, &str)]| {
            let placed = |text: &str| text.replace("FILE", &path("secrets").display().to_string());
            std::fs::write(path("a.properties"), placed(lines)).expect("written");
            let environment = Environment::new(variables.iter().map(|(name, value)| (name.into(), placed(value).into())), true);
            Config::load_in(&environment, Some(&path("a.properties")), &[], &[]).map_err(|error| error.to_string())
        };
        let class = ("KAFKA_CONFIG_PROVIDERS_F_CLASS", "org.apache.kafka.common.config.provider.FileConfigProvider");
        let lines = "num.partitions=${f:FILE:count}\nconfig.providers=f\nplugin.secret=${vault:a:b}\n";
        let config = load(lines, &[class, ("KAFKA_SSL_KEY_PASSWORD", "${f:FILE:store}")]).expect("valid");
        assert_eq!((config.num_partitions, config.ssl_key_password.as_deref()), (7, Some("hunter2")));
        assert!(!config.notes().concat().contains("config.providers"), "{:?}", config.notes());
        let why = load(lines, &[("KAFKA_SSL_KEY_PASSWORD", "${file:FILE:store}")]).expect_err("refused");
        assert!(why.contains(":1: num.partitions: cannot resolve") && why.contains("\nKAFKA_SSL_KEY_PASSWORD: "), "{why}");
    }

    #[test]
    fn no_message_has_a_supplied_value_or_a_part_of_it() {
        let secrets = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(secrets.path(), "url=htps://me:hunter2@host:1\n").expect("written");
        let placeholder = format!("${{f:{}:url}}", secrets.path().display());
        let class = "config.providers.f.class=org.apache.kafka.common.config.provider.FileConfigProvider";
        let with = |name: &str| {
            let sets = ["config.providers=f".to_owned(), class.to_owned(), format!("{name}={placeholder}")];
            Config::load(None, &sets, &[])
        };
        let refused = with("listeners").expect_err("it is no listener").to_string();
        assert!(!refused.contains("hunter2"), "{refused}");
        let config = with("console.schema.dir").expect("valid");
        assert_eq!(config.without_supplied("cannot read htps://me:hunter2@host:1/a"), format!("cannot read {placeholder}/a"));
        assert_eq!(config.without_supplied("console.schema.dir: 'Hunter2' is no port"), "console.schema.dir: '(hidden)' is no port");
    }
}
