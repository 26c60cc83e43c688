//! Parses the values of `--target`, `--a` and `--b`. Pure; the grammar is in `mod.rs`.

use std::fmt;
use std::path::PathBuf;

use super::cluster::{NODES, NODES_MAX};
use super::tls::TLS;
use crate::client::stream::CIPHERS;
use crate::result::floor::Route;

/// A server as given on the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Spec {
    /// Coreline.
    Coreline {
        /// The executable; `None`: `coreline` in the directory of this program.
        path: Option<PathBuf>,
        /// For `--set`.
        settings: Vec<(String, String)>,
    },
    /// Apache Kafka.
    Kafka {
        /// Directory of its jars; `None`: download them.
        libs: Option<PathBuf>,
        /// Lines of `server.properties`.
        settings: Vec<(String, String)>,
        /// `-Xms` and `-Xmx`.
        heap: String,
        /// Flushes every append.
        durable: bool,
    },
    /// This program's own server, which stores nothing.
    Floor,
    /// The same, storing by this route.
    StoringFloor(Route),
    /// A command that starts a server.
    Command {
        /// For `/bin/sh -c`, with `{port}` and `{dir}` in it.
        command: String,
        /// Its address; `None` if it uses `{port}`.
        address: Option<String>,
    },
    /// A running server: `HOST:PORT`, or several with commas between them.
    Address(String),
    /// A running server with TLS or SASL.
    Secured {
        /// `HOST:PORT`.
        address: String,
        /// A `client.properties`.
        config: PathBuf,
    },
}

/// An invalid target.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("target {text:?}: {what}")]
pub struct SpecError {
    text: String,
    what: String,
}

const SESSION_TIMEOUT: &str = "broker.session.timeout.ms";
const LAG_TIME: &str = "replica.lag.time.max.ms";
const FORMS: &str = "a target is coreline[:PATH], kafka[:DIR], cmd:COMMAND or HOST:PORT";

impl Spec {
    /// Reads a target.
    pub fn parse(text: &str) -> Result<Spec, SpecError> {
        let fail = |what: String| SpecError { text: text.to_string(), what };
        if let Some(command) = text.strip_prefix("cmd:") {
            return command_of(command, None).map_err(fail);
        }
        if let Some(rest) = text.strip_prefix("cmd@") {
            let mut parts = rest.splitn(3, ':');
            let (Some(host), Some(port), Some(command)) = (parts.next(), parts.next(), parts.next()) else {
                return Err(fail("expected cmd@HOST:PORT:COMMAND".into()));
            };
            return command_of(command, Some(address(&format!("{host}:{port}")).map_err(fail)?)).map_err(fail);
        }
        if let Some((head, config)) = text.split_once(",config=")
            && let Ok(Spec::Address(address)) = Spec::parse(head)
        {
            return Ok(Spec::Secured { address, config: config.into() });
        }
        let (head, options) = text.split_once(',').map_or((text, None), |(head, options)| (head, Some(options)));
        let (kind, path) = head.split_once(':').map_or((head, None), |(kind, path)| (kind, Some(PathBuf::from(path))));
        if path.as_ref().is_some_and(|path| path.as_os_str().is_empty()) && (kind == "coreline" || kind == "kafka") {
            return Err(fail(format!("nothing after `{kind}:`")));
        }
        let mut options = options.map_or(Ok(Vec::new()), pairs).map_err(fail)?;
        let is_count = |text: &str| text.parse().is_ok_and(|count| (1..=NODES_MAX).contains(&count));
        if options.iter().any(|(key, value)| key == NODES && !value.as_deref().is_some_and(is_count)) {
            return Err(fail(format!("{NODES} must be a number from 1 to {NODES_MAX}, such as {NODES}=3")));
        }
        choose_cipher(&mut options).map_err(fail)?;
        match kind {
            "coreline" => match options.iter().find(|(_, value)| value.is_none()) {
                Some((name, _)) => Err(fail(format!("`{name}` is not a setting; settings are KEY=VALUE"))),
                None => Ok(Spec::Coreline { path, settings: with_values(options) }),
            },
            "floor" if text == kind => Ok(Spec::Floor),
            "floor" if address(head).is_err() => match clap::ValueEnum::from_str(&text["floor:".len()..], false) {
                Ok(route) => Ok(Spec::StoringFloor(route)),
                Err(_) => Err(fail("write floor, floor:twice, floor:placed or floor:behind".into())),
            },
            "kafka" => kafka(path, options).map_err(fail),
            _ if options.is_empty() => address(text).map(Spec::Address).map_err(fail),
            _ if options.iter().all(|(other, _)| address(other).is_ok()) => Spec::brokers(text),
            _ => Err(fail(format!("only coreline and kafka accept settings; {FORMS}"))),
        }
    }

    /// Reads a list of running brokers, in which `kafka:9092` is an address too.
    pub fn brokers(text: &str) -> Result<Spec, SpecError> {
        let all: Result<Vec<String>, String> = text.split(',').map(|broker| address(broker.trim())).collect();
        let what = |why: String| why.replace(FORMS, "a broker is HOST:PORT");
        all.map(|all| Spec::Address(all.join(","))).map_err(|why| SpecError { text: text.to_string(), what: what(why) })
    }

    /// `HOST:PORT`, if it is a running server.
    pub(crate) fn running_at(&self) -> Option<&str> {
        match self {
            Spec::Address(address) | Spec::Secured { address, .. } => Some(address),
            _ => None,
        }
    }

    /// The timeouts of a day that keep a paused server from taking its nodes for dead, except those that the user has set.
    pub(super) fn timeouts_for_pauses(&self) -> Vec<(String, String)> {
        let is_cluster = self.settings().iter().any(|(key, count)| key == NODES && count != "1");
        let keys: &[&str] = match self {
            Spec::Kafka { .. } if is_cluster => &[SESSION_TIMEOUT, LAG_TIME, "controller.quorum.fetch.timeout.ms"],
            Spec::Kafka { .. } => &[SESSION_TIMEOUT],
            Spec::Coreline { .. } if is_cluster => &[SESSION_TIMEOUT, LAG_TIME],
            _ => &[],
        };
        let unset = keys.iter().filter(|key| self.settings().iter().all(|(own, _)| own != *key));
        unset.map(|key| ((*key).to_owned(), "86400000".to_owned())).collect()
    }

    /// Its settings and options with a value.
    pub(super) fn settings(&self) -> &[(String, String)] {
        match self {
            Spec::Coreline { settings, .. } | Spec::Kafka { settings, .. } => settings,
            _ => &[],
        }
    }
}

type Options = Vec<(String, Option<String>)>;

/// Checks the option `tls` and gives it the default cipher, so that reports name it.
fn choose_cipher(options: &mut Options) -> Result<(), String> {
    let is_cluster = options.iter().any(|(key, count)| key == NODES && count.as_deref() != Some("1"));
    for (_, cipher) in options.iter_mut().filter(|(key, _)| key == TLS) {
        if !CIPHERS.contains(&cipher.get_or_insert_with(|| CIPHERS[0].to_string()).as_str()) {
            return Err(format!("write {TLS} alone, or {TLS}=CIPHER with one of {}", CIPHERS.join(", ")));
        }
        if is_cluster {
            return Err(format!("{TLS} is for one node"));
        }
    }
    Ok(())
}

fn pairs(text: &str) -> Result<Options, String> {
    let pair = |item: &str| match item.split_once('=') {
        _ if item.is_empty() => Err("an empty setting".to_string()),
        Some(("", _)) => Err(format!("`{item}`: no key before `=`")),
        Some((key, value)) => Ok((key.trim().to_string(), Some(value.trim().to_string()))),
        None => Ok((item.trim().to_string(), None)),
    };
    text.split(',').map(pair).collect()
}

fn with_values(options: Options) -> Vec<(String, String)> {
    options.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

fn kafka(libs: Option<PathBuf>, options: Options) -> Result<Spec, String> {
    let (mut heap, mut durable, mut settings) = ("1g".to_string(), false, Vec::new());
    for (key, value) in options {
        match (key.as_str(), value) {
            ("durable", None) => durable = true,
            ("heap", Some(value)) => {
                let digits = value.trim_end_matches(['m', 'g']);
                if digits.is_empty() || value.len() != digits.len() + 1 || !digits.chars().all(|c| c.is_ascii_digit()) {
                    return Err(format!("heap={value}: the heap must be a number with m or g, such as 2g"));
                }
                heap = value;
            }
            (_, Some(value)) => settings.push((key, value)),
            (_, None) => return Err(format!("unknown option `{key}`; use durable, heap=SIZE or settings KEY=VALUE")),
        }
    }
    Ok(Spec::Kafka { libs, settings, heap, durable })
}

fn command_of(command: &str, address: Option<String>) -> Result<Spec, String> {
    if command.trim().is_empty() {
        return Err("no command".into());
    }
    if address.is_none() && !command.contains("{port}") {
        return Err("the command has no {port}; add it for the server's port, or use cmd@HOST:PORT:COMMAND".into());
    }
    Ok(Spec::Command { command: command.to_string(), address })
}

fn address(text: &str) -> Result<String, String> {
    let (host, port) = text.rsplit_once(':').ok_or_else(|| FORMS.to_string())?;
    match port.parse::<u16>() {
        _ if host.contains("://") => Err("write HOST:PORT alone; the protocol comes from -F client.properties".into()),
        _ if host.is_empty() => Err(format!("no host before `:{port}`")),
        Err(_) | Ok(0) => Err(format!("`{port}` is not a port; {FORMS}")),
        Ok(_) => Ok(text.to_string()),
    }
}

impl fmt::Display for Spec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (head, settings): (String, Vec<String>) = match self {
            Spec::Coreline { settings, .. } => ("coreline".into(), settings.iter().map(|(k, v)| format!("{k}={v}")).collect()),
            Spec::Kafka { settings, heap, durable, .. } => {
                let mut all: Vec<String> = Vec::new();
                all.extend(durable.then(|| "durable".to_string()));
                all.extend((heap != "1g").then(|| format!("heap={heap}")));
                all.extend(settings.iter().map(|(k, v)| format!("{k}={v}")));
                ("kafka".into(), all)
            }
            Spec::Floor => ("floor".into(), Vec::new()),
            Spec::StoringFloor(route) => (format!("floor:{route}"), Vec::new()),
            Spec::Command { command, .. } => (format!("cmd:{}", command.chars().take(40).collect::<String>()), Vec::new()),
            Spec::Address(address) => (address.clone(), Vec::new()),
            Spec::Secured { address, config } => (address.clone(), vec![format!("config={}", config.display())]),
        };
        f.write_str(&head)?;
        settings.iter().try_for_each(|setting| write!(f, ",{setting}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_paused_server_gets_the_timeouts_that_its_user_has_not_set() {
        let keys = |text| Vec::from_iter(Spec::parse(text).expect("a target").timeouts_for_pauses().into_iter().map(|(key, _)| key));
        assert_eq!(keys("kafka"), [SESSION_TIMEOUT]);
        assert_eq!(keys("coreline,nodes=3,broker.session.timeout.ms=9000"), [LAG_TIME]);
        assert_eq!([keys("kafka,nodes=3").len(), keys("coreline").len(), keys("floor").len()], [3, 0, 0]);
    }

    fn parse(text: &str) -> Spec {
        Spec::parse(text).unwrap_or_else(|error| panic!("{error}"))
    }

    #[test]
    fn every_form_is_read() {
        assert_eq!(parse("coreline"), Spec::Coreline { path: None, settings: vec![] });
        assert_eq!(
            parse("coreline:/opt/coreline,shards=1,num.partitions=4"),
            Spec::Coreline {
                path: Some("/opt/coreline".into()),
                settings: vec![("shards".into(), "1".into()), ("num.partitions".into(), "4".into())]
            }
        );
        assert_eq!(parse("kafka"), Spec::Kafka { libs: None, settings: vec![], heap: "1g".into(), durable: false });
        assert_eq!(
            parse("kafka:/jars,durable,heap=512m,num.io.threads=2"),
            Spec::Kafka {
                libs: Some("/jars".into()),
                settings: vec![("num.io.threads".into(), "2".into())],
                heap: "512m".into(),
                durable: true
            }
        );
        assert_eq!(
            parse("cmd:server --port {port} --data {dir}, --x=1"),
            Spec::Command { command: "server --port {port} --data {dir}, --x=1".into(), address: None }
        );
        assert_eq!(
            parse("cmd@127.0.0.1:9092:exec server"),
            Spec::Command { command: "exec server".into(), address: Some("127.0.0.1:9092".into()) }
        );
        assert_eq!(parse("broker-1.example.com:9092"), Spec::Address("broker-1.example.com:9092".into()));
        assert_eq!(parse("a:9092, [::1]:9093"), Spec::Address("a:9092,[::1]:9093".into()));
        assert_eq!(parse("a:1,b:2,config=f"), Spec::Secured { address: "a:1,b:2".into(), config: "f".into() });
        assert_eq!(Spec::brokers("kafka:9092"), Ok(Spec::Address("kafka:9092".into())));
        assert!(Spec::brokers("a:1,b").is_err_and(|error| error.to_string().ends_with("a broker is HOST:PORT")));
        assert_eq!(parse("[::1]:9092"), Spec::Address("[::1]:9092".into()));
    }

    #[test]
    fn a_name_says_what_was_set() {
        for text in ["coreline,shards=1", "kafka,durable,heap=2g,num.io.threads=2", "kafka", "127.0.0.1:9092"] {
            assert_eq!(parse(text).to_string(), text);
        }
        assert_eq!(parse("kafka,tls").to_string(), "kafka,tls=TLS_AES_128_GCM_SHA256");
        assert_eq!(parse("coreline:/opt/coreline").to_string(), "coreline", "paths of this machine stay out of reports");
    }

    #[test]
    fn what_names_no_server_is_refused_with_the_reason() {
        for (text, words) in [
            ("", "a target is"),
            ("redpanda", "a target is"),
            ("coreline:", "nothing after"),
            ("coreline,shards", "not a setting"),
            ("coreline,", "empty setting"),
            ("coreline,=1", "no key"),
            ("coreline,nodes=0", "from 1 to 9"),
            ("kafka,nodes", "from 1 to 9"),
            ("kafka,tls=true", "tls=CIPHER with one of TLS_AES_128_GCM_SHA256"),
            ("coreline,tls,nodes=3", "for one node"),
            ("host:9092,tls", "only coreline and kafka"),
            ("kafka,fast", "unknown option"),
            ("kafka,heap=lots", "must be a number"),
            ("host:port", "not a port"),
            ("host:0", "not a port"),
            ("host:99999", "not a port"),
            (":9092", "no host"),
            ("host:9092,x=1", "only coreline and kafka"),
            ("cmd:", "no command"),
            ("cmd:server", "has no {port}"),
            ("cmd@host:server", "expected cmd@"),
            ("cmd@host:x:server", "not a port"),
        ] {
            let error = Spec::parse(text).expect_err(text).to_string();
            assert!(error.contains(words), "{text}: {error}");
        }
    }
}
