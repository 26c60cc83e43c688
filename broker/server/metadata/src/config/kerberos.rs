//! The Kerberos settings of a listener with GSSAPI: its keytab and its service, from a JAAS line. Pure.

use coreline_auth::jaas::Jaas;
use coreline_auth::kerberos::{MECHANISM, Service};

use super::{Config, Listener, Source};

/// The setting with the JAAS line.
pub(super) const JAAS_KEY: &str = "sasl.jaas.config";
const MECHANISMS_KEY: &str = "sasl.enabled.mechanisms";
const SERVICE_KEY: &str = "sasl.kerberos.service.name";
/// The setting that makes a user's name of a principal.
pub const RULES_KEY: &str = "sasl.kerberos.principal.to.local.rules";
/// Only a node's own configuration sets these: whoever could change the rules with AlterConfigs could become a super user.
pub(super) const STATIC_KEYS: [&str; 2] = [RULES_KEY, SERVICE_KEY];

/// What a listener checks tickets with.
#[derive(Debug, PartialEq, Eq)]
pub struct ServiceKeys {
    /// Whose tickets it accepts.
    pub service: Service,
    /// The file with the keys.
    pub keytab: String,
}

impl Config {
    /// Whether any listener offers GSSAPI.
    pub(super) fn offers_kerberos(&self) -> bool {
        self.listeners_with(MECHANISM).next().is_some()
    }

    /// GSSAPI is Kafka's default, so a file for Kerberos need not name it.
    pub(super) fn offer_kerberos_by_default(&mut self) {
        if self.entry(MECHANISMS_KEY).is_some_and(|(_, entry)| entry.source != Source::Default) {
            return;
        }
        for (index, listener) in self.client_listeners.iter().enumerate() {
            let has_own = self.listener_entries.iter().any(|own| own.listener == listener.name && own.key().name == MECHANISMS_KEY);
            if !has_own && self.has_kerberos_settings(listener) {
                self.listener_settings[index].sasl_enabled_mechanisms.push(MECHANISM.to_owned());
            }
        }
    }

    fn has_kerberos_settings(&self, Listener { name, protocol, .. }: &Listener) -> bool {
        protocol.is_sasl() && (self.kerberos_line(name).is_some() || self.of_listener(name).sasl_kerberos_service_name.is_some())
    }

    /// The keys of a listener that offers GSSAPI. The error is about `sasl.jaas.config`, and never repeats its value.
    pub fn service_keys(&self, listener: &str) -> Result<ServiceKeys, String> {
        let jaas = self.kerberos_module(listener)?;
        let lacks = |what: &str| format!("the Krb5LoginModule of listener {listener} needs {what}");
        let keytab = jaas.option("keyTab").filter(|_| jaas.flag("useKeyTab") != Some(false));
        let keytab = keytab.ok_or_else(|| lacks("useKeyTab=true and keyTab=\"FILE\""))?.to_owned();
        let service = match jaas.option("principal").filter(|name| *name != "*") {
            Some(principal) => Service::Principal(principal.to_owned()),
            None => {
                let name = self.service_name(listener, &jaas);
                Service::OnAnyHost(name.ok_or_else(|| lacks(&format!("principal=\"kafka/HOST@REALM\", or {SERVICE_KEY}")))?.to_owned())
            }
        };
        Ok(ServiceKeys { service, keytab })
    }

    /// Kafka reads only the line with listener and mechanism in its name. One with less in its name can only be meant for them too.
    fn kerberos_line(&self, listener: &str) -> Option<&str> {
        let own = self.text_of_mechanism(listener, MECHANISM, JAAS_KEY);
        let others = [&self.of_listener(listener).sasl_jaas_config, &self.sasl_jaas_config];
        own.or(others.into_iter().flatten().map(String::as_str).find(|line| line.contains("Krb5LoginModule")))
    }

    fn kerberos_module(&self, listener: &str) -> Result<Jaas, String> {
        let line = self.kerberos_line(listener);
        let jaas = line.map(Jaas::parse).transpose().map_err(|why| format!("the line for GSSAPI on listener {listener} {why}"))?;
        jaas.filter(Jaas::is_kerberos).ok_or_else(|| {
            format!(
                "listener {listener} offers GSSAPI, and a JAAS file is not read: set listener.name.{}.gssapi.{JAAS_KEY}=\
                 com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true keyTab=\"FILE\" principal=\"kafka/HOST@REALM\";",
                listener.to_ascii_lowercase()
            )
        })
    }

    fn service_name<'a>(&'a self, listener: &str, jaas: &'a Jaas) -> Option<&'a str> {
        self.of_listener(listener).sasl_kerberos_service_name.as_deref().or(jaas.option("serviceName"))
    }
}

/// The reasons not to start: the setting, and what is wrong.
pub(super) fn check(config: &Config) -> Vec<(&'static str, String)> {
    config.listeners_with(MECHANISM).filter_map(|listener| config.service_keys(&listener.name).err()).map(|why| (JAAS_KEY, why)).collect()
}

/// Warnings for the start.
pub(super) fn notes(config: &Config) -> Vec<String> {
    let differs = |Listener { name, .. }: &Listener| {
        let jaas = config.kerberos_module(name).ok()?;
        let service = config.service_name(name, &jaas)?;
        let first = jaas.option("principal").filter(|name| *name != "*")?.split(['/', '@']).next()?;
        (first != service).then(|| {
            format!("{SERVICE_KEY} is {service}, but listener {name} has a principal of {first}: its clients must ask for {first}")
        })
    };
    let is_unused = !config.offers_kerberos() && config.client_listeners().iter().any(|listener| config.has_kerberos_settings(listener));
    let unused = is_unused.then(|| format!("the settings of Kerberos have no effect, because {MECHANISMS_KEY} lacks {MECHANISM}"));
    config.listeners_with(MECHANISM).filter_map(differs).chain(unused).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ConfigBuilder;
    use crate::config::alter::{self, Scope};
    use crate::{MetadataImage, config::ConfigMap};

    const MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true";

    fn read(lines: &str) -> Result<Config, String> {
        let mut builder = ConfigBuilder::new();
        let head = "listeners=IN://localhost:1\nlistener.security.protocol.map=IN:SASL_PLAINTEXT\nsasl.enabled.mechanisms=GSSAPI,PLAIN";
        builder.file("server.properties", &format!("{head}\n{lines}\n"));
        builder.finish().map_err(|error| error.to_string())
    }

    #[test]
    fn the_line_for_gssapi_is_found_beside_those_of_other_mechanisms() {
        for key in ["listener.name.in.gssapi.sasl.jaas.config", "listener.name.in.sasl.jaas.config", "sasl.jaas.config"] {
            let lines = format!(
                "{key}={MODULE} keyTab=\"/k\" principal=\"kafka/h@X\";\nlistener.name.in.plain.sasl.jaas.config=a.PlainLoginModule required;\n\
                 listener.name.in.gssapi.connections.max.reauth.ms=7"
            );
            let config = read(&lines).expect(key);
            let keys = ServiceKeys { service: Service::Principal("kafka/h@X".into()), keytab: "/k".into() };
            assert_eq!((config.service_keys("IN"), config.notes()), (Ok(keys), &[][..]), "{key}");
            assert_eq!(["GSSAPI", "PLAIN"].map(|mechanism| config.reauth_ms_of("IN", mechanism)), [Some(7), None]);
        }
    }

    #[test]
    fn the_service_name_stands_in_for_a_principal() {
        let config = read(&format!("sasl.jaas.config={MODULE} keyTab=\"/k\" principal=\"*\";\n{SERVICE_KEY}=bus")).expect("valid");
        assert_eq!(config.service_keys("IN").map(|keys| keys.service), Ok(Service::OnAnyHost("bus".into())));
        let config = read(&format!("sasl.jaas.config={MODULE} keyTab=\"/k\" principal=\"kafka/h\";\n{SERVICE_KEY}=bus")).expect("valid");
        assert!(config.notes().concat().contains("must ask for kafka"));
    }

    #[test]
    fn settings_of_kerberos_offer_it_unless_the_mechanisms_are_set() {
        let offered = |lines: &str| {
            let mut builder = ConfigBuilder::new();
            builder.file("a.properties", &format!("listeners=SASL_PLAINTEXT://localhost:1\n{lines}\n"));
            let config = builder.finish().map_err(|error| error.to_string())?;
            Ok::<_, String>((config.offers_kerberos(), config.notes().concat().contains("lacks GSSAPI")))
        };
        let line = format!("sasl.jaas.config={MODULE} keyTab=\"/k\" principal=\"kafka/h\";");
        assert_eq!([offered(""), offered(&line)], [Ok((false, false)), Ok((true, false))]);
        for prefix in ["", "listener.name.sasl_plaintext."] {
            assert_eq!(offered(&format!("{line}\n{prefix}{MECHANISMS_KEY}=SCRAM-SHA-256")), Ok((false, true)));
        }
        assert!(offered(&format!("{SERVICE_KEY}=kafka")).is_err_and(|why| why.contains("a JAAS file is not read")));
    }

    #[test]
    fn what_is_missing_is_named() {
        for (lines, part) in [
            (String::new(), "set listener.name.in.gssapi.sasl.jaas.config="),
            (format!("sasl.jaas.config={MODULE} principal=\"a\";"), "keyTab=\"FILE\""),
            (format!("sasl.jaas.config={MODULE} keyTab=\"/k\";"), "principal=\"kafka/HOST@REALM\""),
            (format!("sasl.jaas.config={MODULE} keyTab=\"/k;"), "is not MODULE required"),
            ("sasl.kerberos.principal.to.local.rule=DEFAULT".into(), "did you mean"),
        ] {
            let outcome = read(&lines).map(drop);
            assert!(outcome.as_ref().is_err_and(|why| why.contains(part)), "{lines}: {outcome:?}");
        }
    }

    #[test]
    fn rules_are_stored_by_alter_configs_only_where_they_mislead_nobody() {
        let set: ConfigMap = alter::replace(Scope::Broker, [(RULES_KEY, Some("DEFAULT"))]).expect("accepted");
        let check = |config: &Config| alter::check_set(config, &MetadataImage::empty(), Scope::Broker, &set).is_ok();
        let with_kerberos = read(&format!("sasl.jaas.config={MODULE} keyTab=\"/k\" principal=\"a\";")).expect("valid");
        assert_eq!([&Config::default(), &with_kerberos].map(check), [true, false]);
    }
}
