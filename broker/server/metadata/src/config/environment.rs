//! The `KAFKA_*` and `KAFKA_CFG_*` variables with which Kafka's container images are configured. Pure.
//!
//! They are settings only with `--kafka-env`, because a shell may have them for another program. Otherwise a warning names them.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};

use super::file::{FileLine, FileLines, FileValue};
use super::kafka_absent::{self, Absent, matches};
use super::{ConfigBuilder, Source, kafka_file, mistakes, per_listener};

/// Where variables are, in warnings.
pub(super) const PLACE: &str = "environment";
/// Variables of Kafka's scripts, and those that Kubernetes makes for a service named kafka.
const NO_SETTINGS: [&str; 9] = [
    "*_OPTS",
    "KAFKA_HOME",
    "KAFKA_VERSION",
    "KAFKA_JMX_*",
    "KAFKA_LOG4J_*",
    "KAFKA_PORT*",
    "KAFKA_SERVICE_*",
    "*_SERVICE_HOST",
    "*_SERVICE_PORT",
];

/// Variables from which the scripts of other images make files or options, with what does that here.
const OF_SCRIPTS: [(&[&str], &str); 3] = [
    (&["CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"], "a new cluster takes its id from KAFKA_CLUSTER_FOUNDING_ID"),
    (
        &["KAFKA_SSL_KEYSTORE_FILENAME", "KAFKA_SSL_KEYSTORE_CREDENTIALS", "KAFKA_SSL_KEY_CREDENTIALS"],
        "set KAFKA_SSL_KEYSTORE_LOCATION to the whole path, KAFKA_SSL_KEYSTORE_PASSWORD, and KAFKA_SSL_KEY_PASSWORD if it differs",
    ),
    (
        &["KAFKA_SSL_TRUSTSTORE_FILENAME", "KAFKA_SSL_TRUSTSTORE_CREDENTIALS"],
        "set KAFKA_SSL_TRUSTSTORE_LOCATION to the whole path, and KAFKA_SSL_TRUSTSTORE_PASSWORD",
    ),
];

/// The variables of a process that may be settings. No `Debug`: they hold passwords.
#[derive(Default)]
pub struct Environment {
    /// Name and value, by the setting that they stand for.
    variables: BTreeMap<String, (String, OsString)>,
    /// Those of `OF_SCRIPTS`, with their advice.
    of_scripts: Vec<(String, &'static str)>,
    is_taken: bool,
}

impl Environment {
    /// Picks them from all variables. `KAFKA_CFG_X` overrides `KAFKA_X`, unless it is empty.
    pub fn new(all: impl IntoIterator<Item = (OsString, OsString)>, is_taken: bool) -> Environment {
        let mut all: Vec<_> = all.into_iter().filter_map(|(name, value)| Some((name.into_string().ok()?, value))).collect();
        all.sort_by_key(|(name, value)| (!value.is_empty(), name.starts_with("KAFKA_CFG_")));
        let of_scripts =
            Vec::from_iter(all.iter().filter(|_| is_taken).filter_map(|(name, value)| Some((name.clone(), advice(name, value)?))));
        all.retain(|(name, _)| of_scripts.iter().all(|(other, _)| other != name));
        let variables = all.into_iter().filter_map(|(name, value)| Some((setting(&name)?, (name, value)))).collect();
        Environment { variables, of_scripts, is_taken }
    }

    /// The settings that are taken, with their values.
    pub(super) fn settings(&self) -> impl Iterator<Item = (&str, &str)> {
        self.variables.iter().filter(|_| self.is_taken).filter_map(|(key, (_, value))| Some((key.as_str(), value.to_str()?)))
    }
}

fn advice(variable: &str, value: &OsStr) -> Option<&'static str> {
    if variable == "KAFKA_OPTS" && value.to_string_lossy().contains("-Djava.security.") {
        return Some("name krb5.conf in KRB5_CONFIG, and put the entry of a JAAS file into the listener's sasl.jaas.config");
    }
    OF_SCRIPTS.iter().find(|(names, _)| names.contains(&variable) && !value.is_empty()).map(|(_, advice)| *advice)
}

/// One underscore is a dot, two are an underscore, three a dash.
fn setting(variable: &str) -> Option<String> {
    let name = variable.strip_prefix("KAFKA_CFG_").or(variable.strip_prefix("KAFKA_"))?;
    let is_setting = !NO_SETTINGS.iter().any(|pattern| matches(pattern, variable));
    is_setting.then(|| name.to_ascii_lowercase().replace('_', ".").replace("...", "-").replace("..", "_")).map(with_whole_listener)
}

/// Bitnami's image has single underscores also in the names of listeners and mechanisms: `LISTENER_NAME_SASL_SSL_SCRAM_SHA_256_...`.
fn with_whole_listener(name: String) -> String {
    let Some(rest) = name.strip_prefix("listener.name.") else { return name };
    let rest = rest.replace(".scram.sha.", ".scram-sha-");
    let is_known = |name: &String| per_listener::split(name).is_some() || kafka_absent::find(name).is_some_and(Absent::protects);
    (0..3).map(|dots| format!("listener.name.{}", rest.replacen('.', "_", dots))).find(is_known).unwrap_or(name)
}

impl ConfigBuilder {
    /// Applies the variables like the lines of a `server.properties`, or notes that they are not applied.
    pub(super) fn environment(&mut self, environment: &Environment) {
        let (mut file, mut names) = (FileLines { lines: Vec::new(), is_properties: true }, Vec::new());
        self.passed_over.extend(environment.of_scripts.iter().map(|(name, advice)| (PLACE.into(), name.clone(), *advice)));
        for (key, (name, value)) in &environment.variables {
            match (environment.is_taken, value.to_str()) {
                (false, _) if !mistakes::is_meant_for_broker(key) => {}
                (false, _) => self.passed_over.push((PLACE.into(), name.clone(), "variables are settings only with --kafka-env")),
                (true, None) => self.problem(name.clone(), key, "is not UTF-8".into()),
                (true, Some(value)) => {
                    let value = FileValue::Plain(value.into());
                    file.lines.push(FileLine { key: key.clone(), value, line: names.len(), duplicate_of: None });
                    names.push(name.as_str());
                }
            }
        }
        let name = |line: usize| names.get(line).copied().unwrap_or(PLACE).to_owned();
        for (line, key, reason) in kafka_file::translate(&mut file) {
            self.problem(name(line), &key, reason);
        }
        for line in file.lines {
            self.apply(&line.key, &line.value, Source::Variable(name(line.line)), true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    fn load(variables: &[(&str, &str)], is_taken: bool) -> Result<Config, String> {
        let environment = Environment::new(variables.iter().map(|(name, value)| (name.into(), value.into())), is_taken);
        Config::load_in(&environment, None, &["num.partitions=2".into()], &[]).map_err(|error| error.to_string())
    }

    #[test]
    fn single_underscores_may_be_in_the_name_of_a_listener() {
        for (variable, meant) in [
            ("SASL_PLAINTEXT_GSSAPI_SASL_JAAS_CONFIG", "sasl_plaintext.gssapi.sasl.jaas.config"),
            ("SASL_SSL_SCRAM_SHA_256_SASL_JAAS_CONFIG", "sasl_ssl.scram-sha-256.sasl.jaas.config"),
            ("SASL_SSL_SSL_CLIENT_AUTH", "sasl_ssl.ssl.client.auth"),
            ("SASL_SSL_CLIENT_AUTH", "sasl.ssl.client.auth"),
            ("A_B_C", "a.b.c"),
        ] {
            assert_eq!(setting(&format!("KAFKA_CFG_LISTENER_NAME_{variable}")), Some(format!("listener.name.{meant}")));
        }
    }

    #[test]
    fn what_the_scripts_of_other_images_read_is_named_with_its_replacement() {
        let variables =
            [("CLUSTER_ID", "a"), ("KAFKA_SSL_TRUSTSTORE_FILENAME", "t.jks"), ("KAFKA_OPTS", "-Djava.security.krb5.conf=/etc/k.conf")];
        let notes = load(&variables, true).expect("valid").notes().concat();
        for replacement in ["KAFKA_CLUSTER_FOUNDING_ID", "KAFKA_SSL_TRUSTSTORE_PASSWORD", "KRB5_CONFIG"] {
            assert!(notes.contains(replacement), "{notes}");
        }
        assert!(load(&[("KAFKA_OPTS", "-Xmx1G"), ("CLUSTER_ID", "")], true).expect("valid").notes().is_empty());
    }

    #[test]
    fn variables_are_named_or_taken() {
        let variables = [
            ("KAFKA_CFG_LOG_RETENTION_HOURS", "-1"),
            ("KAFKA_LOG_RETENTION_HOURS", "5"),
            ("KAFKA_NUM_PARTITIONS", "6"),
            ("KAFKA_LISTENERS", "SASL_SSL://localhost:1"),
            ("KAFKA_LISTENER_NAME_SASL__SSL_SCRAM___SHA___256_CONNECTIONS_MAX_REAUTH_MS", "7"),
            ("KAFKA_SSL_KEY_PASSWORD", "hunter2"),
            ("KAFKA_HEAP_OPTS", "-Xmx1G"),
            ("KAFKA_PORT", "tcp://10.0.0.1:9092"),
        ];
        let taken = load(&variables, true).expect("valid");
        assert_eq!((taken.retention_ms(), taken.num_partitions, taken.notes()), (-1, 2, &[][..]));
        assert_eq!(["SCRAM-SHA-256", "PLAIN"].map(|mechanism| taken.reauth_ms_of("SASL_SSL", mechanism)), [Some(7), None]);
        let ignored = load(&variables, false).expect("valid");
        let note = ignored.notes().concat();
        assert!(ignored.log_retention_hours == 168 && note.contains("KAFKA_SSL_KEY_PASSWORD (") && note.contains("--kafka-env"), "{note}");
        assert!(!note.contains("hunter2") && !note.contains("HEAP"), "{note}");
        for wrong in [("KAFKA_SSL_CLIENT_AUT", "required"), ("KAFKA_NODE_ID", "one"), ("KAFKA_PROCESS_ROLES", "controller")] {
            assert!(load(&[wrong], true).is_err_and(|why| why.starts_with(wrong.0)) && load(&[wrong], false).is_ok(), "{wrong:?}");
        }
    }
}
