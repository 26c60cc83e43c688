//! Checks the SASL settings of the listeners: what does not start, and what starts with a warning. Pure.

use super::{Config, Listener};

/// The values of `sasl.enabled.mechanisms`.
const MECHANISMS: [&str; 5] = ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN", "OAUTHBEARER", "GSSAPI"];
/// The values of `sasl.oauthbearer.algorithms`.
pub(super) const ALGORITHMS: &[&str] = &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA"];

impl Config {
    /// The listeners that offer a SASL mechanism.
    pub fn listeners_with(&self, mechanism: &str) -> impl Iterator<Item = &Listener> {
        let offers =
            move |listener: &Listener| self.of_listener(&listener.name).sasl_enabled_mechanisms.iter().any(|name| name == mechanism);
        self.client_listeners().iter().filter(move |listener| listener.protocol.is_sasl() && offers(listener))
    }

    /// Whether a listener takes groups from OAuth tokens. Without one, ACLs for `Group:NAME` allow nothing.
    pub fn reads_groups(&self) -> bool {
        self.listeners_with("OAUTHBEARER").any(|listener| self.of_listener(&listener.name).sasl_oauthbearer_groups_claim_name.is_some())
    }

    /// Whether a listener takes OAuth tokens and not their groups.
    pub fn ignores_groups(&self) -> bool {
        self.listeners_with("OAUTHBEARER").any(|listener| self.of_listener(&listener.name).sasl_oauthbearer_groups_claim_name.is_none())
    }

    /// Whether other hosts can listen in on a listener, and `insecure.listeners` does not allow that.
    fn is_overheard(&self, listener: &Listener) -> bool {
        listener.is_public() && !listener.protocol.is_tls() && !self.may_be_insecure(&listener.name)
    }
}

/// The reasons not to start: the setting, and what is wrong.
pub(super) fn check(config: &Config) -> Vec<(&'static str, String)> {
    const ENABLED: &str = "sasl.enabled.mechanisms";
    let mut refusals = Vec::new();
    for Listener { name, .. } in config.client_listeners().iter().filter(|listener| listener.protocol.is_sasl()) {
        let enabled = &config.of_listener(name).sasl_enabled_mechanisms;
        if let Some(other) = enabled.iter().find(|mechanism| !MECHANISMS.contains(&mechanism.as_str())) {
            refusals.push((ENABLED, format!("listener {name} cannot offer {other}; choose from {}", MECHANISMS.join(", "))));
        } else if enabled.is_empty() {
            refusals.push((ENABLED, format!("listener {name} has no mechanism; choose from {}", MECHANISMS.join(", "))));
        }
    }
    for (mechanism, secrets) in [("PLAIN", "passwords"), ("OAUTHBEARER", "tokens")] {
        for Listener { name, .. } in config.listeners_with(mechanism).filter(|listener| config.is_overheard(listener)) {
            let how = format!("give it SASL_SSL, use SCRAM, or add {name} to insecure.listeners");
            refusals.push((ENABLED, format!("with {mechanism}, listener {name} would take {secrets} from other hosts unencrypted: {how}")));
        }
    }
    // CVE-2026-110985.
    for Listener { name, .. } in config.listeners_with("OAUTHBEARER") {
        let own = config.of_listener(name);
        let needed = [
            ("sasl.oauthbearer.jwks.endpoint.url", own.sasl_oauthbearer_jwks_endpoint_url.is_some()),
            ("sasl.oauthbearer.expected.issuer", own.sasl_oauthbearer_expected_issuer.is_some()),
        ];
        let missing = needed.into_iter().filter(|(_, is_set)| !is_set);
        refusals.extend(missing.map(|(key, _)| (key, format!("must be set, because listener {name} offers OAUTHBEARER"))));
        if own.sasl_oauthbearer_expected_audience.as_ref().is_none_or(Vec::is_empty) && !own.sasl_oauthbearer_allow_unverified_audience {
            let instead = "for tokens without aud, set sasl.oauthbearer.allow.unverified.audience=true";
            refusals.push((
                "sasl.oauthbearer.expected.audience",
                format!("must be set, because listener {name} offers OAUTHBEARER; {instead}"),
            ));
        }
    }
    refusals
}

/// Warnings for the start.
pub(super) fn notes(config: &Config) -> Vec<String> {
    let overheard = config.client_listeners().iter().filter(|listener| listener.protocol.is_sasl() && config.is_overheard(listener));
    let warn = |Listener { name, .. }: &Listener| {
        let how = format!("give it SASL_SSL, or add {name} to insecure.listeners if that is intended");
        match config.of_listener(name).sasl_enabled_mechanisms.iter().all(|mechanism| mechanism == "GSSAPI") {
            true => format!("listener {name} has GSSAPI without TLS: whoever sees its traffic can read and change records; {how}"),
            false => format!("listener {name} has SCRAM without TLS: whoever sees its traffic can read records and try passwords; {how}"),
        }
    };
    let mut notes: Vec<String> = overheard.map(warn).collect();
    if config.sasl_jaas_config.is_some() && !config.client_listeners().iter().any(|listener| listener.protocol.is_sasl()) {
        notes.push("sasl.jaas.config is set, but no listener has the protocol SASL_PLAINTEXT or SASL_SSL: nobody logs in".into());
    }
    notes
}

pub(super) fn check_claim(text: &str) -> Result<(), String> {
    crate::access::groups::claim_path(text).map(drop)
}

/// Users are records of the metadata log: a list in the configuration would look like protection and be none.
pub(super) fn check_jaas(text: &str) -> Result<(), String> {
    match text.split_whitespace().any(|word| word.starts_with("user_")) {
        true => Err("lists users, which is not supported: remove them, and create them with `coreline user create`".into()),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ConfigBuilder;

    fn start(listener: &str, pairs: &[&str]) -> Result<Vec<String>, String> {
        let config = Config::with(&[&[&*format!("listeners={listener}:1")], pairs].concat()).map_err(|error| error.to_string())?;
        Ok(notes(&config))
    }

    #[test]
    fn passwords_do_not_cross_a_network_unencrypted_unless_the_operator_says_so() {
        let plain = "sasl.enabled.mechanisms=PLAIN";
        assert!(start("SASL_PLAINTEXT://10.0.0.1", &[plain]).is_err_and(|why| why.contains("add SASL_PLAINTEXT to insecure.listeners")));
        assert_eq!(start("SASL_PLAINTEXT://10.0.0.1", &[plain, "insecure.listeners=SASL_PLAINTEXT"]), Ok(vec![]));
        assert_eq!(start("SASL_PLAINTEXT://localhost", &[plain]), Ok(vec![]));
        assert_eq!(start("SASL_SSL://10.0.0.1", &[plain]), Ok(vec![]));
        assert!(start("SASL_PLAINTEXT://10.0.0.1", &[]).is_ok_and(|notes| notes[0].contains("SCRAM without TLS")));
        assert!(start("SASL_SSL://localhost", &["sasl.enabled.mechanisms=NTLM"]).is_err_and(|why| why.contains("cannot offer NTLM")));
        assert_eq!(start("PLAINTEXT://localhost", &["sasl.enabled.mechanisms=GSSAPI"]), Ok(vec![]));
    }

    #[test]
    fn a_list_of_users_is_refused_without_showing_their_passwords() {
        let read = |options: &str| {
            let mut builder = ConfigBuilder::new();
            let line = format!("listener.name.sasl_ssl.plain.sasl.jaas.config=a.PlainLoginModule required {options};");
            builder.file("server.properties", &format!("listeners=SASL_SSL://localhost:1\n{line}\n"));
            builder.finish().map(drop).map_err(|error| error.to_string())
        };
        assert_eq!(read(""), Ok(()));
        assert!(read("user_alice=\"hunter2\"").is_err_and(|why| why.contains("coreline user create") && !why.contains("hunter2")));
    }
}
