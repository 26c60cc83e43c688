//! Applies Kafka's config providers to a node's own settings. Values that clients store never pass through here.

use coreline_text::providers::Providers;

use super::file::FileValue;
use super::{ConfigBuilder, Source, kafka_absent, per_listener, registry};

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
            Ok(text) => Some(FileValue::Plain(text)),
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
}
