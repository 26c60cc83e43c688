//! What a load host needs from the leader's files: the settings of TLS and SASL with the files that they name, and the payload.
//!
//! All of it goes through the input of `ssh`. A load host keeps it in memory, so that no secret stays on its disk, however it ends.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coreline_client::access::Protection;
use nix::sys::memfd::{MFdFlags, memfd_create};
use serde::{Deserialize, Serialize};

use crate::error::BenchError;
use crate::scenario::value_pool::{ValuePool, Weighted};
use crate::scenario::{self, Scenario};

/// Largest key, store or token.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// The settings whose files a client reads, each with what stands before the path.
const FILES: [(&str, &str); 8] = [
    ("ssl.truststore.location", ""),
    ("ssl.ca.location", ""),
    ("ssl.keystore.location", ""),
    ("ssl.key.location", ""),
    ("ssl.certificate.location", ""),
    ("sasl.password.location", ""),
    ("sasl.kerberos.keytab", ""),
    ("sasl.oauthbearer.token.endpoint.url", "file:"),
];

/// The TLS and SASL of one file. It has secrets, and therefore no `Debug`.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Secrets {
    /// For messages.
    pub(super) source: PathBuf,
    settings: Vec<Setting>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Setting {
    name: String,
    value: String,
    /// The content of the file that it names, in Base64. Without it a host reads its own file of that name.
    content: Option<String>,
}

impl Secrets {
    /// Reads a `client.properties` or a driver, and the files that it names.
    pub(super) fn read(source: &Path) -> Result<Secrets, BenchError> {
        let mut settings = Vec::new();
        for (name, value) in scenario::protection_settings(source).map_err(BenchError::Config)? {
            let content = path_in(&name, &value).map_or(Ok(None), content_of);
            let content = content.map_err(|error| BenchError::Config(format!("{}: {name}: {error}", source.display())))?;
            settings.push(Setting { name, value, content });
        }
        Ok(Secrets { source: source.to_owned(), settings })
    }

    /// The files must stay open for the run, because a token is read at each login.
    pub(super) fn unpack(&self) -> Result<(Protection, Vec<File>), BenchError> {
        let mut values = Vec::new();
        let mut files = Vec::new();
        let mut paths = Vec::new();
        for setting in &self.settings {
            let mut value = setting.value.clone();
            if let Some((path, content)) = path_in(&setting.name, &setting.value).zip(setting.content.as_deref()) {
                let file = in_memory(content).map_err(|error| BenchError::host(format!("keeping the file of {}", setting.name), error))?;
                let own_path = format!("/proc/self/fd/{}", file.as_raw_fd());
                value = format!("{}{own_path}", &setting.value[..setting.value.len() - path.len()]);
                paths.push((own_path, path));
                files.push(file);
            }
            values.push(value);
        }
        let settings = self.settings.iter().zip(&values).map(|(setting, value)| (setting.name.as_str(), value.as_str()));
        // The user knows the files by their own names. Backwards, because one number may begin with an earlier one.
        let named = |why: String| paths.iter().rev().fold(why, |why, (own_path, path)| why.replace(own_path, path));
        let protection = Protection::of_settings(settings, &self.source).map_err(|why| BenchError::Config(named(why)))?;
        Ok((protection, files))
    }
}

fn path_in<'a>(name: &str, value: &'a str) -> Option<&'a str> {
    let (_, front) = FILES.iter().find(|(known, _)| *known == name)?;
    let path = value.strip_prefix(front)?;
    Some(if front.is_empty() { path } else { path.strip_prefix("//").unwrap_or(path) })
}

/// `None` if this host has no such file.
fn content_of(path: &str) -> io::Result<Option<String>> {
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)) {
        Ok(read) if read as u64 > FILE_BYTES_MAX => Err(io::Error::other(format!("{path} has more than {} MiB", FILE_BYTES_MAX >> 20))),
        Ok(_) => Ok(Some(STANDARD.encode(bytes))),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io::Error::new(error.kind(), format!("cannot read {path}: {error}"))),
    }
}

fn in_memory(content: &str) -> io::Result<File> {
    let mut file = File::from(memfd_create("coreline-bench", MFdFlags::MFD_CLOEXEC)?);
    file.write_all(&STANDARD.decode(content).map_err(io::Error::other)?)?;
    Ok(file)
}

/// The values that a scenario has read from files, each in Base64.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Payload(Vec<String>);

impl Payload {
    /// `None` if a host can generate the values.
    pub(super) fn of(scenario: &Scenario) -> Option<Payload> {
        scenario.settings.get("producers.payload_file").filter(|path| !path.is_empty())?;
        Some(Payload(scenario.stream().producers.pool.as_ref()?.values().map(|value| STANDARD.encode(value)).collect()))
    }

    pub(super) fn into_pool(self) -> Result<Arc<ValuePool>, BenchError> {
        let damaged = || BenchError::Config("the payload from the leader is damaged".to_owned());
        let mut bytes = Vec::new();
        let mut values = Vec::new();
        for value in self.0 {
            let from = bytes.len();
            STANDARD.decode_vec(value, &mut bytes).map_err(|_| damaged())?;
            values.push(Weighted { range: from..bytes.len(), weight: 1.0 });
        }
        ValuePool::new(bytes, &values).map(Arc::new).ok_or_else(damaged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Overrides;

    #[test]
    fn a_host_gets_the_values_of_the_leaders_files() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a"), [0xff; 40]).unwrap();
        std::fs::write(dir.path().join("b"), "b".repeat(77)).unwrap();
        let set = vec![format!("producers.payload_file={}", dir.path().display())];
        let whole = scenario::load("latency", &Overrides { set, ..Overrides::default() }).unwrap();
        assert_eq!(Payload::of(&whole).unwrap().into_pool().ok(), whole.stream().producers.pool);
        assert_eq!(Payload::of(&scenario::load("latency", &Overrides::default()).unwrap()), None);
    }

    #[test]
    fn only_tls_and_sasl_are_carried_and_an_error_names_the_users_file() {
        let dir = tempfile::tempdir().unwrap();
        let authority = dir.path().join("ca.pem");
        let properties = dir.path().join("client.properties");
        std::fs::write(&authority, "no certificate").unwrap();
        std::fs::write(&properties, format!("db.password=other\nsecurity.protocol=SSL\nssl.ca.location={}\n", authority.display()))
            .unwrap();
        let secrets = Secrets::read(&properties).unwrap();
        assert!(!serde_json::to_string(&secrets).unwrap().contains("db.password"));
        std::fs::remove_file(&authority).unwrap();
        let why = secrets.unpack().unwrap_err().to_string();
        assert!(why.contains("ca.pem") && !why.contains("/proc/") && !why.contains("cannot read"), "{why}");
    }
}
