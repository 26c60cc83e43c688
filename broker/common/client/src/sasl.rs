//! `Sasl`: who the client logs in as, from client settings under the names of Kafka's Java clients or of librdkafka.

use std::fmt;
use std::path::Path;

use coreline_auth::jaas::Jaas;
use coreline_auth::kerberos::{Initiator, MECHANISM as GSSAPI};
use coreline_auth::scram::Hash;

use super::kerberos::{self, KerberosSettings};
use super::password::{self, Ask};
use super::security::SecurityProperties;

const JAAS: &str = "sasl.jaas.config";
const USER: &str = "sasl.username";
const PASSWORD: &str = "sasl.password";
/// Our own: a file with the password.
const PASSWORD_FILE: &str = "sasl.password.location";
/// As `file:PATH`, a file with an OAuth token.
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";

/// The means of a login. `Debug` shows no password.
#[derive(Clone, PartialEq, Eq)]
pub enum Sasl {
    /// SCRAM, which does not send the password.
    Scram {
        /// The hash of the mechanism.
        hash: Hash,
        /// The name of the user, or the id of a delegation token.
        user: String,
        /// The password, or the HMAC of that token.
        password: String,
        /// The login uses a delegation token.
        by_token: bool,
    },
    /// PLAIN, which sends the password.
    Plain {
        /// The name of the user.
        user: String,
        /// The password.
        password: String,
    },
    /// The file is read for each login, because whoever wrote it replaces the token before it ends.
    OAuthBearer {
        /// The path of the file with an OAuth token.
        file: String,
    },
    /// An OAuth token that is only in memory.
    Bearer {
        /// The token.
        token: String,
    },
    /// GSSAPI, with a ticket cache or a keytab.
    Kerberos(Initiator),
}

impl Sasl {
    /// Reads the settings. `ask` is called for a password that is missing.
    pub(super) fn new(properties: &SecurityProperties, ask: Option<Ask>) -> Result<Sasl, String> {
        let jaas = properties.get(JAAS).filter(|_| properties.get(USER).is_none());
        let jaas = jaas.map(Jaas::parse).transpose().map_err(|why| format!("{JAAS}: {why}"))?.unwrap_or_default();
        let of_module = match jaas.class() {
            "PlainLoginModule" => "PLAIN",
            "OAuthBearerLoginModule" => "OAUTHBEARER",
            _ if jaas.is_kerberos() => GSSAPI,
            "" if properties.get(USER).is_none() && KerberosSettings::are_given(properties) => GSSAPI,
            _ => "SCRAM-SHA-256",
        };
        let mechanism = properties.get("sasl.mechanism").or(properties.get("sasl.mechanisms")).unwrap_or(of_module).to_ascii_uppercase();
        let hash = [Hash::Sha256, Hash::Sha512].into_iter().find(|hash| hash.mechanism() == mechanism);
        if mechanism == GSSAPI {
            return KerberosSettings::read(properties, &jaas, properties.get(USER))?.initiator().map(Sasl::Kerberos);
        }
        if mechanism == "OAUTHBEARER" {
            let file = properties.get(TOKEN_URL).and_then(|url| url.strip_prefix("file:"));
            let file = file.ok_or(format!("OAUTHBEARER needs {TOKEN_URL}=file:PATH, a file with the token; it is not fetched for you"))?;
            return Ok(Sasl::OAuthBearer { file: file.strip_prefix("//").unwrap_or(file).to_owned() });
        }
        if hash.is_none() && mechanism != "PLAIN" {
            return Err(format!("sasl.mechanism={mechanism} is not one of SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER, {GSSAPI}"));
        }
        let no_user = || format!("SASL needs a user: set {USER} or {JAAS}, or sasl.mechanism={GSSAPI} for Kerberos");
        let user = properties.get(USER).or(jaas.option("username")).ok_or_else(no_user)?.to_owned();
        let password = match (properties.get(PASSWORD_FILE), jaas.option("password").or(properties.get(PASSWORD))) {
            (Some(path), _) => password::of_file(Path::new(path)).map_err(|why| format!("{PASSWORD_FILE}: {why}"))?,
            (None, Some(password)) => password.to_owned(),
            (None, None) => match ask {
                Some(ask) => ask(&format!("Password of {user}: "))?,
                None => return Err(format!("SASL needs the password of {user}: name its file with -X {PASSWORD_FILE}=FILE")),
            },
        };
        let by_token = jaas.flag("tokenauth") == Some(true);
        Ok(match hash {
            Some(hash) => Sasl::Scram { hash, user, password, by_token },
            None => Sasl::Plain { user, password },
        })
    }

    /// Name of the mechanism.
    pub(super) fn mechanism(&self) -> &'static str {
        match self {
            Sasl::Scram { hash, .. } => hash.mechanism(),
            Sasl::Plain { .. } => "PLAIN",
            Sasl::OAuthBearer { .. } | Sasl::Bearer { .. } => "OAUTHBEARER",
            Sasl::Kerberos(_) => GSSAPI,
        }
    }

    /// Name of the user, if it is one with a password.
    pub fn user(&self) -> Option<&str> {
        match self {
            Sasl::Scram { user, by_token: false, .. } | Sasl::Plain { user, .. } => Some(user),
            _ => None,
        }
    }
}

impl fmt::Debug for Sasl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.mechanism())
    }
}

/// Whether settings without a protocol ask for a login. A password or token is never sent unencrypted on such a guess.
pub fn names_user(properties: &SecurityProperties, has_tls: bool) -> bool {
    let mechanism = properties.get("sasl.mechanism").or(properties.get("sasl.mechanisms"));
    let is_scram = mechanism.is_none_or(|name| name.to_ascii_uppercase().starts_with("SCRAM"));
    if has_tls { properties.get(USER).or(properties.get(JAAS)).is_some() } else { properties.get(USER).is_some() && is_scram }
}

/// Refuses `-X` options with a password.
pub fn refuse_passwords(options: &[String]) -> Result<(), String> {
    let has_password = |(name, value): (&str, &str)| match name.trim().to_ascii_lowercase().as_str() {
        PASSWORD => true,
        JAAS => value.contains("password"),
        _ => false,
    };
    match options.iter().filter_map(|option| option.split_once('=')).any(has_password) {
        true => {
            Err(format!("a password in -X shows in the list of processes: use -X {PASSWORD_FILE}=FILE, or a client.properties with -F"))
        }
        false => Ok(()),
    }
}

/// Removes the user of `older` settings if the `newer` ones name their own, so that name and password come from one place.
pub fn forget_user(older: &mut SecurityProperties, newer: &SecurityProperties) {
    if newer.get(USER).or(newer.get(JAAS)).is_some() {
        let of_user = [JAAS, USER, PASSWORD, PASSWORD_FILE, kerberos::PRINCIPAL, kerberos::KEYTAB];
        older.0.retain(|name, _| !of_user.contains(&name.as_str()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pairs: &[(&str, &str)]) -> Result<Sasl, String> {
        Sasl::new(&SecurityProperties(pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()), None)
    }

    #[test]
    fn the_settings_of_java_and_of_librdkafka_are_read() {
        let (user, password) = ("alice".to_owned(), "a \"b\";=\\".to_owned());
        let jaas = r#"org.apache.kafka.common.security.plain.PlainLoginModule required username = alice password="a \"b\";=\\";"#;
        assert!(read(&[(JAAS, jaas)]) == Ok(Sasl::Plain { user: user.clone(), password: password.clone() }));
        let scram = |by_token| Ok(Sasl::Scram { hash: Hash::Sha512, user: user.clone(), password: password.clone(), by_token });
        assert!(read(&[("sasl.mechanisms", "scram-sha-512"), (USER, &user), (PASSWORD, &password)]) == scram(false));
        let jaas = r#"a.ScramLoginModule required username='alice' password='a "b";=\\' tokenauth="true" ;"#;
        assert!(read(&[("sasl.mechanism", "SCRAM-SHA-512"), (JAAS, jaas)]) == scram(true));
    }

    #[test]
    fn errors_do_not_show_the_password() {
        for jaas in ["M required password=\"hunter2", "M required hunter2;", "M required password=hunter2; more", "hunter2"] {
            assert!(read(&[(JAAS, jaas)]).is_err_and(|why| why.starts_with(JAAS) && !why.contains("hunter2")), "{jaas}");
        }
        assert!(refuse_passwords(&["sasl.password=hunter2".into()]).is_err_and(|why| !why.contains("hunter2")));
        assert_eq!(refuse_passwords(&["sasl.password.location=password".into()]), Ok(()));
    }
}
