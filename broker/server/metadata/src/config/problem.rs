//! Where a static value comes from, and what is wrong with it. Pure.

use std::fmt;

/// The source of a static value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// Not set.
    Default,
    /// A line of the configuration file, from 1.
    File {
        /// The file's path as given.
        path: String,
        /// The line of the key.
        line: usize,
    },
    /// `--set KEY=VALUE`.
    Set,
    /// A dedicated flag, such as `--shards`.
    Flag(&'static str),
    /// The environment variable of this name.
    Variable(String),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Default => f.write_str("default"),
            Source::File { path, line } => write!(f, "{path}:{line}"),
            Source::Set => f.write_str("--set"),
            Source::Flag(flag) => f.write_str(flag),
            Source::Variable(name) => f.write_str(name),
        }
    }
}

/// An error in a configuration: place, key and reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// `FILE:LINE`, `--set` or the flag; empty if several values contradict each other.
    pub place: String,
    /// The key; empty if the place itself cannot be read.
    pub key: String,
    /// Why the value is invalid.
    pub reason: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.place.as_str(), self.key.as_str()) {
            ("", key) => write!(f, "{key}: {}", self.reason),
            (place, "") => write!(f, "{place}: {}", self.reason),
            // `--set num.partitions: reason`, as it was typed; for a file, `FILE:LINE: key: reason`.
            (place, key) if place.starts_with("--") => write!(f, "{place} {key}: {}", self.reason),
            (place, key) => write!(f, "{place}: {key}: {}", self.reason),
        }
    }
}

/// All errors in a configuration, one line each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError(pub Vec<Problem>);

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.0.iter().map(Problem::to_string)).join("\n"))
    }
}

impl std::error::Error for ConfigError {}
