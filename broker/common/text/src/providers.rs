//! Kafka's built-in config providers, which keep secrets out of a file of settings: `${NAME:PATH:KEY}` and `${NAME:VARIABLE}` (KIP-421).
//!
//! They read any file and variable of the process, so only what its operator has written may be resolved, and never a client's value.
//! Kafka leaves a placeholder that it cannot resolve as it is. Here that is an error, because it would be used as the password.

use std::collections::BTreeMap;
use std::path::{Component, Path};

use crate::{properties, text_file};

const NAMES: &str = "config.providers";
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";
const FILE_BYTES_MAX: usize = 1 << 20;
/// Parts of the names of settings that hold secrets.
const SECRETS: [&str; 6] = ["password", "secret", "jaas.config", "keystore.key", "user.info", "auth.token"];

/// The settings that declare providers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Providers(BTreeMap<String, String>);

impl Providers {
    /// Whether this setting declares a provider.
    pub fn takes(name: &str) -> bool {
        name.strip_prefix(NAMES).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    }

    /// Keeps those of the settings that declare providers. They override earlier ones.
    pub fn declare<N: AsRef<str>, V: AsRef<str>>(&mut self, settings: impl IntoIterator<Item = (N, V)>) {
        let own = settings.into_iter().filter(|(name, _)| Providers::takes(name.as_ref().trim()));
        self.0.extend(own.map(|(name, value)| (name.as_ref().trim().to_owned(), value.as_ref().trim().to_owned())));
    }

    /// The names and values of those settings.
    pub fn declarations(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Lets the declarations of a later source override these.
    pub fn overridden_by(mut self, later: &Providers) -> Providers {
        self.declare(&later.0);
        self
    }

    /// The value of a setting with its placeholders replaced. What they stand for is not searched again, and is never in the error.
    pub fn resolve(&self, setting: &str, value: &str) -> Result<String, String> {
        let is_secret = SECRETS.iter().any(|part| setting.to_ascii_lowercase().contains(part));
        let (mut resolved, mut rest) = (String::new(), value);
        while let Some((before, after)) = rest.split_once("${")
            && let Some((inner, after)) = after.split_once('}')
        {
            resolved += before;
            match inner.split_once(':') {
                Some((name, place)) if self.is_declared(name) => {
                    resolved += &self.look_up(name, place).map_err(|why| format!("cannot resolve ${{{inner}}}: {why}"))?;
                }
                // The text is not repeated: it may be a password after all.
                Some((name, _)) if is_name(name) => {
                    return Err(format!(
                        "has a placeholder whose provider is not in {NAMES}: add {NAMES}=NAME and \
                         {NAMES}.NAME.class={PACKAGE}FileConfigProvider, DirectoryConfigProvider or EnvVarConfigProvider"
                    ));
                }
                None if is_secret && is_name(inner) => {
                    return Err(format!(
                        "has a placeholder without a provider: write ${{env:VARIABLE}}, and add {NAMES}=env and \
                         {NAMES}.env.class={PACKAGE}EnvVarConfigProvider"
                    ));
                }
                _ => resolved += &format!("${{{inner}}}"),
            }
            rest = after;
        }
        Ok(resolved + rest)
    }

    fn is_declared(&self, name: &str) -> bool {
        self.0.get(NAMES).is_some_and(|names| !name.is_empty() && names.split(',').any(|declared| declared.trim() == name))
    }

    fn look_up(&self, name: &str, place: &str) -> Result<String, String> {
        let own = |key: &str| self.0.get(&format!("{NAMES}.{name}.{key}")).map(String::as_str).filter(|value| !value.is_empty());
        let class = own("class").ok_or_else(|| format!("{NAMES}.{name}.class is not set"))?;
        let (path, key) = place.split_once(':').unwrap_or(("", place));
        let read = |file: &Path| {
            check_path(Path::new(path), own("param.allowed.paths"))?;
            text_file::read(file, FILE_BYTES_MAX).map_err(|error| format!("{}: {error}", file.display()))
        };
        match class.strip_prefix(PACKAGE) {
            Some("FileConfigProvider") => {
                let all = properties::parse(&read(Path::new(path))?).map_err(|(line, _)| format!("{path}:{line} is malformed"))?;
                all.into_iter().find(|own| own.key == key).map(|own| own.value).ok_or_else(|| format!("{path} has no such key"))
            }
            Some("DirectoryConfigProvider") if key.contains('/') => Err("the last part must be a file in that directory".to_owned()),
            // Editors and `echo` end a file with a line break.
            Some("DirectoryConfigProvider") => Ok(read(&Path::new(path).join(key))?.trim_end_matches('\n').to_owned()),
            Some("EnvVarConfigProvider") if !path.is_empty() => Err(format!("write ${{{name}:VARIABLE}}")),
            Some("EnvVarConfigProvider") => variable(key, own("param.allowlist.pattern")),
            _ => Err(format!("{class} is a Java plug-in; only Kafka's providers for files, directories and variables are built in")),
        }
    }
}

fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic()) && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

/// KIP-993.
fn check_path(path: &Path, allowed: Option<&str>) -> Result<(), String> {
    let is_below = |allowed: &str| path.starts_with(allowed.trim()) && !path.components().any(|part| part == Component::ParentDir);
    match allowed {
        _ if path.as_os_str().is_empty() => Err("write ${NAME:PATH:KEY}".to_owned()),
        Some(all) if !all.split(',').filter(|one| !one.trim().is_empty()).any(is_below) => {
            Err("the path is not in the provider's allowed.paths".to_owned())
        }
        _ => Ok(()),
    }
}

/// KIP-887.
fn variable(name: &str, allowed: Option<&str>) -> Result<String, String> {
    if let Some(pattern) = allowed {
        let pattern = regex::bytes::RegexBuilder::new(&format!("^(?:{pattern})$")).unicode(false).build();
        if !pattern.map_err(|_| "the provider's allowlist.pattern is no regular expression")?.is_match(name.as_bytes()) {
            return Err("the variable does not match the provider's allowlist.pattern".to_owned());
        }
    }
    std::env::var(name).map_err(|_| "the variable is not set, or is not UTF-8".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_placeholder_is_resolved_once_or_refused_with_its_cause() {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join("all"), "a=hunter2\nb=${e:PATH}\n").expect("written");
        std::fs::write(dir.path().join("one"), "hunter3\n").expect("written");
        let dir = dir.path().display().to_string();
        let mut providers = Providers::default();
        let classes = [("f", "File"), ("d", "Directory"), ("e", "EnvVar"), ("v", "Vault")];
        providers.declare(classes.map(|(name, kind)| (format!("{NAMES}.{name}.class"), format!("{PACKAGE}{kind}ConfigProvider"))));
        providers.declare([
            (NAMES, "f, d,e,v,bare"),
            ("config.providers.f.param.allowed.paths", &dir),
            ("config.providers.e.param.allowlist.pattern", r"PATH|NO_\w+"),
        ]);
        let resolve = |setting: &str, value: &str| providers.resolve(setting, &value.replace("DIR", &dir));
        assert_eq!(resolve("a", "x=\"${f:DIR/all:a}\" ${d:DIR:one} ${f:DIR/all:b}").as_deref(), Ok("x=\"hunter2\" hunter3 ${e:PATH}"));
        assert_eq!(resolve("a", "${e:PATH}").ok(), std::env::var("PATH").ok());
        for (setting, plain) in [("ssl.principal.mapping.rules", "RULE:(?<n>.*)/${n}/"), ("sasl.password", "a${b"), ("password", "${#:}")] {
            assert_eq!(resolve(setting, plain).as_deref(), Ok(plain));
        }
        for (value, cause) in [
            ("${f:DIR/all:c}", "has no such key"),
            ("${f:DIR/none:a}", "no such file"),
            ("${f:DIR/../all:a}", "allowed.paths"),
            ("${f:a}", "${NAME:PATH:KEY}"),
            ("${d:DIR:../one}", "in that directory"),
            ("${e:NO_SUCH}", "is not set"),
            ("${e:PATHS}", "allowlist.pattern"),
            ("${v:a:b}", "Java plug-in"),
            ("${bare:a}", "config.providers.bare.class is not set"),
            ("${file:a:b}", "not in config.providers"),
            ("${PASSWORD}", "without a provider"),
        ] {
            let outcome = resolve("sasl.password", value);
            assert!(outcome.as_ref().is_err_and(|why| why.contains(cause) && !why.contains("hunter")), "{value}: {outcome:?}");
        }
    }
}
