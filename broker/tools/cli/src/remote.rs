//! Selects the cluster and the output: options common to all commands, client configuration, profile and environment.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Subcommand};
use coreline_http::Registry;
use coreline_reports::interrupt;

use crate::client::security::{PROTOCOL, SecurityProperties};
use crate::client::{Cluster, Security, Settings, Stop, address, sasl};
use crate::client_config::{ClientConfig, Key};
use crate::failure::Failure;
use crate::hosted;
use crate::moment::parse_duration;
use crate::out::{Colour, Out};
use crate::profile::{self, Profile};

/// Default of the longest time for one operation.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Heading of these options in the help, after a command's own options.
pub(crate) const HEADING: &str = "Cluster and output";

/// The common options.
#[derive(Args, Clone, Debug, Default)]
pub struct Remote {
    /// Bootstrap brokers [default: the profile's, else $CORELINE_BROKERS, else localhost:9092].
    #[arg(short = 'b', long, value_name = "HOST:PORT,...", aliases = ["bootstrap-server", "broker-list"], global = true, help_heading = HEADING)]
    brokers: Option<String>,
    /// Client setting under the name used by Kafka's clients or librdkafka, such as -X client.id=me; repeatable.
    #[arg(short = 'X', long = "command-property", value_name = "NAME=VALUE", aliases = ["consumer-property", "producer-property"], global = true, help_heading = HEADING)]
    properties: Vec<String>,
    /// A client.properties file with such settings; -X overrides it.
    #[arg(short = 'F', long, value_name = "FILE", visible_alias = "config-file", aliases = ["consumer.config", "producer.config"], global = true, help_heading = HEADING)]
    command_config: Option<PathBuf>,
    /// Profile to use [default: $CORELINE_PROFILE, else the current profile].
    #[arg(long, value_name = "NAME", global = true, help_heading = HEADING)]
    profile: Option<String>,
    /// Longest time for one operation, retries included [default: 30s].
    #[arg(long, value_name = "DURATION", global = true, help_heading = HEADING)]
    timeout: Option<String>,
    /// Print JSON.
    #[arg(long, global = true, help_heading = HEADING)]
    json: bool,
    /// When to use colours.
    #[arg(long, value_name = "WHEN", value_enum, default_value = "auto", global = true, help_heading = HEADING)]
    color: Colour,
    /// Connect with TLS; -X ssl.truststore.location=FILE names a CA other than the system's.
    #[arg(long, global = true, help_heading = HEADING)]
    tls: bool,
    /// Log in as this user; the password is asked for, or read from -X sasl.password.location=FILE.
    #[arg(short = 'U', long = "user", value_name = "NAME", global = true, help_heading = HEADING)]
    login: Option<String>,
    /// See `local.rs`.
    #[arg(skip)]
    local: Option<PathBuf>,
}

/// A subcommand with the common options.
#[derive(Args, Debug)]
pub(crate) struct Invocation<C: Subcommand, R: Args = Remote> {
    #[command(flatten)]
    pub(crate) remote: R,
    #[command(subcommand)]
    pub(crate) command: C,
}

/// The options that select a second cluster, from which a command reads.
#[derive(Args, Clone, Debug)]
pub(crate) struct Source {
    /// Bootstrap brokers of the source [default: bootstrap.servers of --from-config].
    #[arg(long, value_name = "HOST:PORT,...", required_unless_present_any = ["from_profile", "from_config", "from_property"], help_heading = "Source")]
    from: Option<String>,
    /// A client.properties file for the source.
    #[arg(long, value_name = "FILE", help_heading = "Source")]
    from_config: Option<PathBuf>,
    /// Client setting for the source, as with -X; repeatable.
    #[arg(long, value_name = "NAME=VALUE", help_heading = "Source")]
    from_property: Vec<String>,
    /// Profile of the source.
    #[arg(long, value_name = "NAME", help_heading = "Source")]
    from_profile: Option<String>,
    /// Connect to the source with TLS.
    #[arg(long, help_heading = "Source")]
    from_tls: bool,
    /// Log in to the source as this user.
    #[arg(long, value_name = "NAME", help_heading = "Source")]
    from_user: Option<String>,
}

impl Source {
    /// For a command whose own options name the source.
    pub(crate) fn with(from: Option<String>, from_config: Option<PathBuf>, from_property: Vec<String>) -> Source {
        Source { from, from_config, from_property, from_profile: None, from_tls: false, from_user: None }
    }

    /// The same with these addresses, unless it has some.
    pub(crate) fn or_at(&self, addresses: String) -> Source {
        Source { from: self.from.clone().or(Some(addresses)), ..self.clone() }
    }

    /// The source's schema registry, with the login and the certificates of the source's settings only.
    pub(crate) fn registry(&self, url: &str, timeout: Duration) -> Result<Arc<Registry>, Failure> {
        sasl::refuse_passwords(&self.from_property).map_err(Failure::Usage)?;
        let (config, _) = ClientConfig::read(self.from_config.as_deref(), &self.from_property)?;
        let registry = crate::decode::registry_of(Some(url), &config, timeout).map_err(Failure::Usage)?;
        registry.ok_or_else(|| Failure::Usage("the address of the schema registry is missing".into()))
    }

    /// The settings for a connection. The two clusters share only `--timeout`, so that no password goes to the wrong one.
    pub(crate) fn settings(&self, target: &Remote) -> Result<Settings, Failure> {
        let Source { from, from_config, from_property, from_profile, from_tls, from_user } = self.clone();
        let remote = Remote {
            brokers: from,
            properties: from_property,
            command_config: from_config,
            profile: from_profile,
            timeout: target.timeout.clone(),
            tls: from_tls,
            login: from_user,
            ..Remote::default()
        };
        let config = remote.client_config()?;
        // The current profile and localhost are defaults for the target.
        if remote.brokers.is_none() && remote.profile.is_none() && config.text(Key::Brokers).is_none() {
            return Err(Failure::Usage("its settings have no bootstrap.servers; add that, or --from HOST:PORT".into()));
        }
        remote.settings(&config, &Environment::default(), profile::load)
    }
}

/// The cluster connection and the output of a running command.
pub(crate) struct Session {
    pub(crate) cluster: Cluster,
    pub(crate) out: Out,
    /// Raised by Ctrl-C if the command handles it.
    pub(crate) stop: Stop,
}

/// The relevant environment variables.
#[derive(Clone, Debug, Default)]
struct Environment {
    brokers: Option<String>,
    profile: Option<String>,
}

impl Remote {
    /// The same through the operator socket at this place, if there is one.
    pub(crate) fn through(&self, local: Option<PathBuf>) -> Remote {
        Remote { local, ..self.clone() }
    }

    /// The output.
    pub(crate) fn out(&self) -> Out {
        Out::stdout(self.json, self.color)
    }

    /// The settings from -X and --command-config.
    pub(crate) fn client_config(&self) -> Result<ClientConfig, Failure> {
        if hosted::is_active() {
            return Ok(ClientConfig::read(None, &[])?.0);
        }
        sasl::refuse_passwords(&self.properties).map_err(Failure::Usage)?;
        let login = self.login.iter().map(|user| format!("sasl.username={user}"));
        let properties: Vec<String> = self.properties.iter().cloned().chain(login).collect();
        let (config, note) = ClientConfig::read(self.command_config.as_deref(), &properties)?;
        if let Some(note) = note {
            eprintln!("coreline: {note}");
        }
        Ok(config)
    }

    /// Connects.
    pub(crate) fn open(&self) -> Result<Session, Failure> {
        self.open_with(&self.client_config()?)
    }

    /// The same for a change that a standby refuses, and that has a preview of its own or an error without a message.
    pub(crate) fn open_live(&self) -> Result<Session, Failure> {
        let mut session = self.open()?;
        coreline_reports::standby::refuse(&mut session.cluster)?;
        Ok(session)
    }

    /// Connects with a client configuration that is read already.
    pub(crate) fn open_with(&self, config: &ClientConfig) -> Result<Session, Failure> {
        if let Some(session) = hosted::session() {
            return Ok(session);
        }
        let settings = self.settings_with(config)?;
        let stop = settings.stop.clone();
        Ok(Session { cluster: Cluster::connect(settings)?, out: self.out(), stop })
    }

    /// The settings for a connection.
    pub(crate) fn settings_with(&self, config: &ClientConfig) -> Result<Settings, Failure> {
        if hosted::is_active() {
            return Err(Failure::Usage("this command makes its own connections; run it in a terminal".into()));
        }
        let set = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let environment = Environment { brokers: set("CORELINE_BROKERS"), profile: set("CORELINE_PROFILE") };
        self.settings(config, &environment, profile::load)
    }

    /// Combines the sources. In order of precedence: options, client configuration, a profile given by name, environment, current profile,
    /// default.
    fn settings(
        &self,
        config: &ClientConfig,
        environment: &Environment,
        load: impl FnOnce(Option<&str>) -> Result<Option<Profile>, Failure>,
    ) -> Result<Settings, Failure> {
        let named = self.profile.as_deref().or(environment.profile.as_deref());
        let profile = if self.local.is_some() { None } else { load(named)? };
        let of_profile = profile.as_ref().map(|p| p.brokers.clone());
        let of_profile_named = of_profile.clone().filter(|_| self.profile.is_some());
        let of_config = config.text(Key::Brokers).map(str::to_string);
        let chosen = self.brokers.clone().or(of_config).or(of_profile_named);
        if let (None, None, [_, ..]) = (&chosen, &self.local, config.other_brokers()) {
            let places = config.other_brokers().join("; ");
            return Err(Failure::Usage(format!("the file names brokers only under another name ({places}); add bootstrap.servers, or -b")));
        }
        let brokers = chosen.or_else(|| environment.brokers.clone());
        // The current profile's keys and passwords are not for another cluster.
        let properties = profile.as_ref().filter(|_| brokers.is_none() || named.is_some()).map(Profile::security).transpose()?;
        let written = brokers.or(of_profile).unwrap_or_else(|| "localhost:9092".into());
        let (brokers, security) = match &self.local {
            Some(place) => (vec![place.display().to_string()], Security { local: Some(place.clone()), ..Security::default() }),
            None => {
                let brokers = address::parse_list(&written).map_err(Failure::Usage)?;
                (brokers, self.security(properties.unwrap_or_default(), config, &written).map_err(Failure::Usage)?)
            }
        };
        let given = match (&self.timeout, config.timeout(Key::OperationTimeout)?) {
            (None, Some(timeout)) => Some(timeout),
            (own, _) => {
                own.clone().or(profile.and_then(|p| p.timeout)).as_deref().map(parse_duration).transpose().map_err(Failure::Usage)?
            }
        };
        let answer = config.timeout(Key::RequestTimeout)?;
        // A longer timeout for one response also extends the default timeout of the operation.
        let timeout = given.unwrap_or(TIMEOUT.max(answer.unwrap_or_default()));
        if timeout < Duration::from_millis(1) {
            return Err(Failure::Usage("the timeout must be greater than zero".into()));
        }
        let client_id = config.text(Key::ClientId).unwrap_or("coreline").to_string();
        Ok(Settings {
            brokers,
            client_id,
            timeout,
            answer: answer.unwrap_or(timeout).min(timeout),
            stop: Stop::default(),
            security,
            host: None,
            notify: crate::notify,
        })
    }

    /// Adds the client configuration to the profile's settings. `--tls` and a protocol before an address can only add protection.
    fn security(&self, mut properties: SecurityProperties, config: &ClientConfig, brokers: &str) -> Result<Security, String> {
        sasl::forget_user(&mut properties, config.security());
        properties.0.extend(config.security().0.clone());
        let mut protocol = properties.get(PROTOCOL).map(str::to_ascii_uppercase);
        for named in address::protocols(brokers) {
            let set = protocol.get_or_insert_with(|| named.clone());
            if *set != named {
                return Err(format!("an address has the protocol {named}, but {PROTOCOL} is {set}"));
            }
        }
        let protocol =
            protocol.unwrap_or_else(|| if sasl::names_user(&properties, self.tls) { "SASL_PLAINTEXT" } else { "PLAINTEXT" }.into());
        properties.0.insert(PROTOCOL.into(), if self.tls { protocol.replace("PLAINTEXT", "SSL") } else { protocol });
        Security::new(&properties, crate::password::prompt())
    }
}

impl Session {
    /// After this call, the first Ctrl-C (or SIGTERM) raises `stop`, and the second ends the program immediately.
    pub(crate) fn catch_interrupts(&self) -> Result<(), Failure> {
        // The signals of a host are not for its commands.
        if hosted::is_active() {
            return Ok(());
        }
        interrupt::catch(&self.stop)
    }

    /// The error for an interruption by a signal; `so_far` describes what was done.
    pub(crate) fn interrupted(&self, so_far: String) -> Failure {
        interrupt::failure(&self.stop, so_far)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn brokers(flag: Option<&str>, named: Option<&str>, env: Option<&str>, stored: Option<&str>) -> String {
        let remote = Remote { brokers: flag.map(String::from), profile: named.map(String::from), ..Default::default() };
        let environment = Environment { brokers: env.map(String::from), profile: None };
        let load = |_: Option<&str>| Ok(stored.map(|b| Profile { brokers: b.into(), timeout: Some("7s".into()), ..Profile::default() }));
        remote.settings(&ClientConfig::default(), &environment, load).expect("valid").brokers.join(",")
    }

    #[test]
    fn what_is_nearer_goes_first() {
        assert_eq!(brokers(Some("a:1"), Some("p"), Some("e:3"), Some("s:4")), "a:1");
        assert_eq!(brokers(None, Some("p"), Some("e:3"), Some("s:4")), "s:4", "a profile that was asked for");
        assert_eq!(brokers(None, None, Some("e:3"), Some("s:4")), "e:3");
        assert_eq!(brokers(None, None, None, Some("s:4")), "s:4");
        assert_eq!(brokers(None, None, None, None), "localhost:9092");
    }

    #[test]
    fn a_clients_configuration_stands_between_options_and_profiles() {
        let options = ["bootstrap.servers=x:1", "request.timeout.ms=40000", "client.id=me"].map(String::from);
        let (config, _) = ClientConfig::read(None, &options).expect("read");
        let load = |_: Option<&str>| Ok(Some(Profile { brokers: "p:2".into(), ..Profile::default() }));
        let environment = Environment { brokers: Some("e:3".into()), profile: None };
        let settings = Remote::default().settings(&config, &environment, load).expect("valid");
        assert_eq!((settings.brokers, settings.client_id.as_str(), settings.timeout.as_secs()), (vec!["x:1".into()], "me", 40));
        let remote = Remote { brokers: Some("f:4".into()), timeout: Some("10s".into()), ..Default::default() };
        let settings = remote.settings(&config, &environment, load).expect("valid");
        assert_eq!((settings.brokers, settings.answer.as_secs()), (vec!["f:4".into()], 10));
    }

    #[test]
    fn a_profiles_security_is_for_its_own_brokers() {
        let properties = [(PROTOCOL, "ssl"), ("ssl.ca.location", "/no/such.pem")].map(|(name, value)| (name.into(), value.into())).into();
        let profile = Profile { brokers: "p:2".into(), properties, ..Profile::default() };
        let reads_it = |brokers: Option<&str>, name: Option<&str>| {
            let remote = Remote { brokers: brokers.map(String::from), profile: name.map(String::from), ..Default::default() };
            let settings = remote.settings(&ClientConfig::default(), &Environment::default(), |_| Ok(Some(profile.clone())));
            settings.is_err_and(|failure| failure.sentence().is_some_and(|why| why.contains("/no/such.pem")))
        };
        assert!(reads_it(None, None) && reads_it(Some("b:1"), Some("p")) && !reads_it(Some("b:1"), None));
    }
}
