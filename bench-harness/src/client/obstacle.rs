//! `Obstacle`: an error that is the client's own, although the broker may be sound. It travels inside an `io::Error`.

use std::fmt::Display;
use std::io::{self, ErrorKind};

/// What keeps this client from a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::Display, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub(crate) enum Obstacle {
    /// A host name does not resolve here.
    Name,
    /// TLS has failed.
    Certificate,
    /// The broker refuses the login, or wants one.
    Login,
    /// The ACLs refuse a request.
    Rights,
}

#[derive(Debug, thiserror::Error)]
#[error("{text}")]
struct Marked {
    obstacle: Obstacle,
    text: String,
}

impl Obstacle {
    pub(crate) fn error(self, kind: ErrorKind, text: String) -> io::Error {
        io::Error::new(kind, Marked { obstacle: self, text })
    }

    pub(crate) fn of(error: &io::Error) -> Option<Obstacle> {
        Some(error.get_ref()?.downcast_ref::<Marked>()?.obstacle)
    }
}

/// The same error with its place before its text.
pub(crate) fn at(place: impl Display, error: &io::Error) -> io::Error {
    let text = format!("{place}: {error}");
    match Obstacle::of(error) {
        Some(obstacle) => obstacle.error(error.kind(), text),
        None => io::Error::new(error.kind(), text),
    }
}
