//! The settings of the registry and of its subjects: compatibility levels, modes, and the other fields of `/config`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{Code, RegistryError};

/// Which earlier versions a new one must be compatible with, and in which direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Compatibility {
    /// Nothing is checked.
    None,
    /// The new version reads what the latest wrote.
    #[default]
    Backward,
    /// The new version reads what any version wrote.
    BackwardTransitive,
    /// The latest version reads what the new one writes.
    Forward,
    /// Every version reads what the new one writes.
    ForwardTransitive,
    /// Both directions, with the latest version.
    Full,
    /// Both directions, with every version.
    FullTransitive,
}

impl Compatibility {
    /// All levels.
    pub const ALL: [Compatibility; 7] =
        [Self::None, Self::Backward, Self::BackwardTransitive, Self::Forward, Self::ForwardTransitive, Self::Full, Self::FullTransitive];

    /// Its name in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "NONE",
            Self::Backward => "BACKWARD",
            Self::BackwardTransitive => "BACKWARD_TRANSITIVE",
            Self::Forward => "FORWARD",
            Self::ForwardTransitive => "FORWARD_TRANSITIVE",
            Self::Full => "FULL",
            Self::FullTransitive => "FULL_TRANSITIVE",
        }
    }

    /// Whether the new version must read what earlier ones wrote.
    pub const fn is_backward(self) -> bool {
        matches!(self, Self::Backward | Self::BackwardTransitive | Self::Full | Self::FullTransitive)
    }

    /// Whether earlier versions must read what the new one writes.
    pub const fn is_forward(self) -> bool {
        matches!(self, Self::Forward | Self::ForwardTransitive | Self::Full | Self::FullTransitive)
    }

    /// Whether all versions count, not only the latest.
    pub const fn is_transitive(self) -> bool {
        matches!(self, Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive)
    }
}

impl FromStr for Compatibility {
    type Err = RegistryError;

    fn from_str(text: &str) -> Result<Compatibility, RegistryError> {
        let message = "Invalid compatibility level. Valid values are none, backward, forward, full, backward_transitive, \
                       forward_transitive, and full_transitive";
        let found = Compatibility::ALL.into_iter().find(|level| level.name().eq_ignore_ascii_case(text));
        found.ok_or_else(|| Code::InvalidCompatibility.because(message))
    }
}

impl fmt::Display for Compatibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Which changes the registry or a subject accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// All but chosen ids.
    #[default]
    ReadWrite,
    /// None but that of the mode.
    ReadOnly,
    /// The same; as the global mode it overrides those of the subjects.
    ReadOnlyOverride,
    /// New versions need a chosen id, and their compatibility is not checked.
    Import,
}

impl Mode {
    /// All modes.
    pub const ALL: [Mode; 4] = [Mode::ReadWrite, Mode::ReadOnly, Mode::ReadOnlyOverride, Mode::Import];

    /// Its name in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Mode::ReadWrite => "READWRITE",
            Mode::ReadOnly => "READONLY",
            Mode::ReadOnlyOverride => "READONLY_OVERRIDE",
            Mode::Import => "IMPORT",
        }
    }

    /// Whether it forbids changes.
    pub const fn is_read_only(self) -> bool {
        matches!(self, Mode::ReadOnly | Mode::ReadOnlyOverride)
    }
}

impl FromStr for Mode {
    type Err = RegistryError;

    fn from_str(text: &str) -> Result<Mode, RegistryError> {
        let found = Mode::ALL.into_iter().find(|mode| mode.name().eq_ignore_ascii_case(text));
        found.ok_or_else(|| Code::InvalidMode.because("Invalid mode. Valid values are READWRITE, READONLY, READONLY_OVERRIDE and IMPORT."))
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The fields of `/config`; `None` is not set. Default and override rule sets are not supported, so callers must refuse them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    /// `compatibility` in updates, `compatibilityLevel` in answers.
    pub compatibility: Option<Compatibility>,
    /// `normalize`: schemas are normalised even if the request does not ask for it.
    pub normalize: Option<bool>,
    /// `alias`: requests about the versions of this subject go to that one. An empty text removes it.
    pub alias: Option<String>,
    /// `compatibilityGroup`: only versions with the same value of this metadata property are compared.
    pub compatibility_group: Option<String>,
    /// `defaultMetadata` as JSON text: the metadata of a new version is merged over it.
    pub default_metadata: Option<String>,
    /// `overrideMetadata` as JSON text: it is merged over the metadata of a new version.
    pub override_metadata: Option<String>,
}

impl Config {
    /// Only a compatibility level.
    pub fn level(compatibility: Compatibility) -> Config {
        Config { compatibility: Some(compatibility), ..Config::default() }
    }

    /// These settings, with those of `fallback` for the fields that are not set.
    pub fn or(&self, fallback: &Config) -> Config {
        let either = |own: &Option<String>, other: &Option<String>| own.as_ref().or(other.as_ref()).cloned();
        Config {
            compatibility: self.compatibility.or(fallback.compatibility),
            normalize: self.normalize.or(fallback.normalize),
            alias: either(&self.alias, &fallback.alias),
            compatibility_group: either(&self.compatibility_group, &fallback.compatibility_group),
            default_metadata: either(&self.default_metadata, &fallback.default_metadata),
            override_metadata: either(&self.override_metadata, &fallback.override_metadata),
        }
    }

    /// Whether no field is set.
    pub fn is_empty(&self) -> bool {
        *self == Config::default()
    }

    /// The bytes of its texts.
    pub fn size_bytes(&self) -> usize {
        [&self.alias, &self.compatibility_group, &self.default_metadata, &self.override_metadata]
            .into_iter()
            .flatten()
            .map(String::len)
            .sum()
    }
}

/// What is set for the registry or for one subject, without defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The subject; `None` for the global settings.
    pub subject: Option<String>,
    /// The fields of `/config`.
    pub config: Config,
    /// The mode.
    pub mode: Option<Mode>,
}
