//! `coreline profile create|list|use|delete`: named clusters, stored in `$XDG_CONFIG_HOME/coreline/profiles.toml` (default
//! `~/.config/...`).
//!
//! ```toml
//! current = "local"
//! [profile.local]
//! brokers = "localhost:9092"
//! timeout = "10s"
//! [profile.local.properties]
//! "security.protocol" = "SSL"
//! ```

use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use coreline_text::text_file;
use serde::{Deserialize, Serialize};

use crate::client::address;
use crate::client::security::SecurityProperties;
use crate::client_config::{ClientConfig, Key};
use crate::failure::Failure;
use crate::moment::parse_duration;
use crate::out::{Colour, Out, Row};

/// Largest profiles file, in bytes.
const FILE_BYTES_MAX: usize = 1 << 20;

/// A cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Profile {
    /// Comma-separated addresses.
    pub(crate) brokers: String,
    /// Longest time for one operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) timeout: Option<String>,
    /// A client.properties file with settings of TLS and SASL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) command_config: Option<PathBuf>,
    /// Such settings, which override the file.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) properties: BTreeMap<String, String>,
}

impl Profile {
    /// Its settings of TLS and SASL.
    pub(crate) fn security(&self) -> Result<SecurityProperties, Failure> {
        let options: Vec<String> = self.properties.iter().map(|(name, value)| format!("{name}={value}")).collect();
        Ok(ClientConfig::read(self.command_config.as_deref(), &options)?.0.security().clone())
    }

    /// The same with these settings. Paths become absolute, because the profile is used from any directory.
    fn with_security(mut self, file: Option<&Path>, options: &[String]) -> Result<Profile, Failure> {
        let absolute = |path: &Path| std::path::absolute(path).map_err(|error| Failure::Usage(format!("{}: {error}", path.display())));
        crate::client::sasl::refuse_passwords(options).map_err(Failure::Usage)?;
        self.command_config = file.map(absolute).transpose()?;
        for option in options {
            let (name, mut value) = crate::key_value(option)?;
            if !SecurityProperties::takes(&name) {
                return Err(Failure::Usage(format!("-X {name}: a profile keeps only security.protocol and settings of TLS and SASL")));
            }
            if (name.ends_with(".location") || name == "sasl.kerberos.keytab" && !value.contains(':')) && !value.is_empty() {
                value = absolute(Path::new(&value))?.display().to_string();
            }
            self.properties.insert(name, value);
        }
        self.security().map(|_| self)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(skip_serializing_if = "Option::is_none")]
    current: Option<String>,
    #[serde(default, rename = "profile")]
    profiles: BTreeMap<String, Profile>,
}

/// Manage profiles.
#[derive(Args, Debug)]
pub struct ProfileArgs {
    #[command(subcommand)]
    command: ProfileCommand,
    /// Print JSON.
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand, Debug)]
enum ProfileCommand {
    /// Create a profile; the first one becomes the current profile.
    Create {
        /// Name of the profile.
        name: String,
        /// Broker addresses [default: bootstrap.servers of the file of -F].
        #[arg(short = 'b', long, value_name = "HOST:PORT,...", required_unless_present = "command_config")]
        brokers: Option<String>,
        /// Longest time for one operation.
        #[arg(long, value_name = "DURATION")]
        timeout: Option<String>,
        /// Setting of TLS or SASL, such as -X security.protocol=SSL; repeatable.
        #[arg(short = 'X', long = "command-property", value_name = "NAME=VALUE")]
        properties: Vec<String>,
        /// Log in as this user.
        #[arg(short = 'U', long, value_name = "NAME")]
        user: Option<String>,
        /// A client.properties file with such settings; it is read at each use.
        #[arg(short = 'F', long, value_name = "FILE")]
        command_config: Option<PathBuf>,
        /// Replace an existing profile.
        #[arg(long)]
        force: bool,
    },
    /// List the profiles.
    List,
    /// Make a profile the current one.
    Use {
        /// Name of the profile.
        name: String,
    },
    /// Delete a profile.
    Delete {
        /// Name of the profile.
        name: String,
    },
}

#[derive(Serialize)]
struct ProfileRow {
    name: String,
    current: bool,
    brokers: String,
    timeout: Option<String>,
}

impl Row for ProfileRow {
    const HEAD: &'static [&'static str] = &["NAME", "CURRENT", "BROKERS", "TIMEOUT"];
    fn cells(&self) -> Vec<String> {
        let current = if self.current { "*" } else { "" };
        cells![self.name, current, self.brokers, self.timeout]
    }
}

/// The profile of this name, or the current one; `None` if there is no current profile.
pub(crate) fn load(name: Option<&str>) -> Result<Option<Profile>, Failure> {
    let Some(path) = path() else { return Ok(None) };
    let file = read(&path)?;
    match name.or(file.current.as_deref()) {
        None => Ok(None),
        Some(name) => file.profiles.get(name).cloned().map(Some).ok_or_else(|| no_profile(name)),
    }
}

fn no_profile(name: &str) -> Failure {
    Failure::Usage(format!("there is no profile '{name}'; create it with `coreline profile create {name} --brokers HOST:PORT`"))
}

/// Runs a command.
pub(crate) fn run(args: &ProfileArgs) -> Result<(), Failure> {
    let path = path().ok_or_else(|| Failure::Usage("cannot locate the profiles file: neither XDG_CONFIG_HOME nor HOME is set".into()))?;
    let mut file = read(&path)?;
    match &args.command {
        ProfileCommand::Create { name, brokers, timeout, properties, user, command_config, force } => {
            let properties: Vec<String> =
                properties.iter().cloned().chain(user.iter().map(|user| format!("sasl.username={user}"))).collect();
            let (of_file, _) = ClientConfig::read(command_config.as_deref(), &[])?;
            let brokers = brokers.as_deref().or(of_file.text(Key::Brokers));
            let brokers = brokers.ok_or_else(|| Failure::Usage("the file has no bootstrap.servers: add --brokers HOST:PORT".into()))?;
            let created = create(&mut file, name, brokers, timeout.as_deref(), *force)?;
            *created = created.clone().with_security(command_config.as_deref(), &properties)?;
        }
        ProfileCommand::List => {
            let row = |(name, p): (&String, &Profile)| ProfileRow {
                name: name.clone(),
                current: file.current.as_ref() == Some(name),
                brokers: p.brokers.clone(),
                timeout: p.timeout.clone(),
            };
            let rows: Vec<ProfileRow> = file.profiles.iter().map(row).collect();
            return Out::stdout(args.json, Colour::Auto).rows(&rows);
        }
        ProfileCommand::Use { name } => {
            if !file.profiles.contains_key(name) {
                return Err(no_profile(name));
            }
            file.current = Some(name.clone());
        }
        ProfileCommand::Delete { name } => {
            file.profiles.remove(name).ok_or_else(|| no_profile(name))?;
            file.current = file.current.filter(|current| current != name);
        }
    }
    write(&path, &file)
}

fn create<'a>(file: &'a mut File, name: &str, brokers: &str, timeout: Option<&str>, force: bool) -> Result<&'a mut Profile, Failure> {
    if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c)) {
        return Err(Failure::Usage(format!("'{name}' is not a valid profile name; use letters, digits, '.', '_' and '-'")));
    }
    if file.profiles.contains_key(name) && !force {
        return Err(Failure::Usage(format!("profile '{name}' exists; replace it with --force")));
    }
    address::parse_list(brokers).map_err(Failure::Usage)?;
    timeout.map(parse_duration).transpose().map_err(Failure::Usage)?;
    file.current.get_or_insert_with(|| name.to_string());
    let profile = file.profiles.entry(name.to_string()).or_default();
    *profile = Profile { brokers: brokers.to_string(), timeout: timeout.map(str::to_string), ..Profile::default() };
    Ok(profile)
}

fn path() -> Option<PathBuf> {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    // The XDG specification requires relative paths to be ignored.
    let base = set("XDG_CONFIG_HOME").filter(|p| p.is_absolute()).or_else(|| set("HOME").map(|home| home.join(".config")))?;
    Some(base.join("coreline").join("profiles.toml"))
}

fn read(path: &PathBuf) -> Result<File, Failure> {
    if std::fs::symlink_metadata(path).is_err_and(|e| e.kind() == std::io::ErrorKind::NotFound) {
        return Ok(File::default());
    }
    let text = text_file::read(path, FILE_BYTES_MAX).map_err(|e| Failure::Usage(format!("{}: {e}", path.display())))?;
    parse(&text).map_err(|why| Failure::Usage(format!("{}: {why}", path.display())))
}

fn parse(text: &str) -> Result<File, String> {
    let wrong = |e: toml::de::Error| match e.span().filter(|span| span.end > 0) {
        None => e.message().to_string(),
        Some(span) => format!("line {}: {}", text[..span.start.min(text.len())].matches('\n').count() + 1, e.message()),
    };
    let table: toml::Table = toml::from_str(text).map_err(wrong)?;
    let mut table = lower_case(table);
    if let Some(toml::Value::Table(profiles)) = table.get_mut("profile") {
        for (name, profile) in profiles.iter_mut() {
            let toml::Value::Table(keys) = profile else {
                return Err(format!("profile '{name}' must be a table: write [profile.{name}] and its settings below"));
            };
            *keys = lower_case(std::mem::take(keys));
        }
    }
    table.try_into().map_err(|e: toml::de::Error| e.message().to_string())
}

/// Makes keys case-insensitive; profile names are not changed.
fn lower_case(table: toml::Table) -> toml::Table {
    table.into_iter().map(|(key, value)| (key.to_ascii_lowercase(), value)).collect()
}

/// Replaces the file atomically.
fn write(path: &PathBuf, file: &File) -> Result<(), Failure> {
    let failed = |what: &str, error: &dyn std::fmt::Display| Failure::Failed(format!("{what} {}: {error}", path.display()));
    let text = toml::to_string(file).map_err(|e| failed("cannot write", &e))?;
    let new = path.with_extension("toml.new");
    let folder = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    folder.map_err(|e| failed("cannot create the directory of", &e))?;
    // It may hold passwords.
    let _ = std::fs::remove_file(&new);
    let mut handle =
        std::fs::File::options().write(true).create_new(true).mode(0o600).open(&new).map_err(|e| failed("cannot write", &e))?;
    handle.write_all(text.as_bytes()).and_then(|()| handle.sync_all()).map_err(|e| failed("cannot write", &e))?;
    std::fs::rename(&new, path).map_err(|e| failed("cannot replace", &e))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_written_reads_back() {
        let mut file = File::default();
        create(&mut file, "local", "localhost:9092", Some("10s"), false).expect("valid");
        create(&mut file, "other", "a:1,b:2", None, false).expect("valid");
        assert_eq!(file.current.as_deref(), Some("local"), "the first one is the current one");
        assert_eq!(parse(&toml::to_string(&file).expect("TOML")), Ok(file));
    }

    #[test]
    fn mistakes_are_refused() {
        let mut file = File::default();
        create(&mut file, "a", "h", None, false).expect("valid");
        assert!(create(&mut file, "a", "h", None, false).is_err_and(|e| e.sentence().is_some_and(|s| s.contains("--force"))));
        assert!(create(&mut file, "a", "h", None, true).is_ok());
        assert!(create(&mut file, "b c", "h", None, false).is_err());
        assert!(create(&mut file, "b", "h:x", None, false).is_err());
        assert!(create(&mut file, "b", "h", Some("soon"), false).is_err());
        assert!(
            parse("[profile.a]\nbrokers = \"h\"\ntls = true\n")
                .is_err_and(|e| e.contains("unknown field `tls`") && e.contains("properties"))
        );
        assert!(parse("[profile.a]\nbroker = \"h\"\n").is_err_and(|e| e.contains("broker")));
        assert!(parse("[profile.a]\nbrokers = \"h\"\n\ncurrent = ").is_err_and(|e| e.starts_with("line 4: ")));
        assert_eq!(parse("Current = \"A\"\n[Profile.A]\nBrokers = \"h\"\n").map(|f| f.profiles["A"].brokers.clone()), Ok("h".into()));
    }
}
