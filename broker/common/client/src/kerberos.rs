//! `KerberosSettings`: the service, the principal and the source of tickets, under the names of Java's clients or of librdkafka.

use std::path::Path;

use coreline_auth::jaas::Jaas;
use coreline_auth::kerberos::{Initiator, TicketSource, keytab_path};

use super::security::SecurityProperties;

const SERVICE: &str = "sasl.kerberos.service.name";
pub(super) const PRINCIPAL: &str = "sasl.kerberos.principal";
pub(super) const KEYTAB: &str = "sasl.kerberos.keytab";
/// The default of librdkafka, and the name in nearly every cluster.
const USUAL_SERVICE: &str = "kafka";

#[derive(Debug, PartialEq, Eq)]
pub(super) struct KerberosSettings<'a> {
    service: &'a str,
    principal: Option<&'a str>,
    source: TicketSource,
}

impl<'a> KerberosSettings<'a> {
    /// Whether any setting of Kerberos is there. Kafka's clients need no `sasl.mechanism` for it, because it is their default.
    pub(super) fn are_given(properties: &SecurityProperties) -> bool {
        [SERVICE, PRINCIPAL, KEYTAB].iter().any(|name| properties.get(name).is_some())
    }

    /// `user` is the principal unless a setting of Kerberos names one.
    pub(super) fn read(properties: &'a SecurityProperties, jaas: &'a Jaas, user: Option<&'a str>) -> Result<KerberosSettings<'a>, String> {
        let service = match (properties.get(SERVICE), jaas.option("serviceName")) {
            (Some(one), Some(other)) if one != other => {
                return Err(format!("{SERVICE} is {one}, but the JAAS line has serviceName={other}"));
            }
            (one, other) => one.or(other).unwrap_or(USUAL_SERVICE),
        };
        if service.contains(['/', '@']) {
            return Err(format!("{SERVICE}={service} is a whole principal: write only the part before the host, such as {USUAL_SERVICE}"));
        }
        let may_use_cache = jaas.flag("useTicketCache") == Some(true);
        // Lines that allow both are shared between hosts with and without the keytab.
        let is_usable =
            |keytab: &&str| jaas.flag("useKeyTab") != Some(false) && (!may_use_cache || Path::new(keytab_path(keytab)).exists());
        let source = match properties.get(KEYTAB).or(jaas.option("keyTab").filter(is_usable)) {
            Some(keytab) => TicketSource::Keytab(keytab.to_owned()),
            None if jaas.flag("useKeyTab") == Some(true) && !may_use_cache => {
                return Err("sasl.jaas.config has useKeyTab=true, but no keyTab=\"FILE\"".into());
            }
            None => TicketSource::Cache(jaas.option("ticketCache").map(str::to_owned)),
        };
        Ok(KerberosSettings { service, principal: properties.get(PRINCIPAL).or(jaas.option("principal")).or(user), source })
    }

    /// Loads the library, and looks at the keytab.
    pub(super) fn initiator(self) -> Result<Initiator, String> {
        Initiator::new(self.service, self.principal, self.source).map_err(|failure| failure.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pairs: &[(&str, &str)], options: &str) -> Result<(String, Option<String>, TicketSource), String> {
        let properties = SecurityProperties(pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect());
        let jaas = Jaas::parse(&format!("a.Krb5LoginModule required {options};")).expect("valid");
        let KerberosSettings { service, principal, source } = KerberosSettings::read(&properties, &jaas, None)?;
        Ok((service.to_owned(), principal.map(str::to_owned), source))
    }

    #[test]
    fn the_settings_of_java_and_of_librdkafka_are_read() {
        let by_keytab = Ok(("bus".to_owned(), Some("ann@X".to_owned()), TicketSource::Keytab("/no/ann".into())));
        assert_eq!(read(&[], r#"useKeyTab=true keyTab="/no/ann" principal="ann@X" serviceName=bus"#), by_keytab);
        assert_eq!(read(&[(SERVICE, "bus"), (PRINCIPAL, "ann@X"), (KEYTAB, "/no/ann")], ""), by_keytab);
        let by_cache = |name: Option<&str>| Ok(("kafka".to_owned(), None, TicketSource::Cache(name.map(str::to_owned))));
        assert_eq!(read(&[], ""), by_cache(None));
        assert_eq!(read(&[], r#"useKeyTab=false keyTab="/no/ann""#), by_cache(None));
        assert_eq!(read(&[], r#"useTicketCache=true ticketCache="/c" useKeyTab=true keyTab="/no/ann""#), by_cache(Some("/c")));
    }

    #[test]
    fn settings_that_contradict_each_other_are_refused() {
        assert!(read(&[(SERVICE, "bus")], "serviceName=kafka").is_err_and(|why| why.contains("serviceName=kafka")));
        assert!(read(&[(SERVICE, "kafka/host@X")], "").is_err_and(|why| why.contains("whole principal")));
        assert!(read(&[], "useKeyTab=true").is_err_and(|why| why.contains("no keyTab")));
    }
}
