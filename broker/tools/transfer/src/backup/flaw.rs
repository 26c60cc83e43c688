//! `Flaw`: why a file of a backup is of no use. Only what was read and found wrong is damaged.

use std::fmt;

use coreline_reports::failure::Failure;

/// Each has a sentence that names the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Flaw {
    /// The file is missing from a complete listing, or its content is wrong.
    Damaged(String),
    /// The file may be sound: the credentials have expired, the object is archived, or a newer release wrote it.
    Unreadable(String),
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Flaw::Damaged(sentence) | Flaw::Unreadable(sentence) => f.write_str(sentence),
        }
    }
}

impl From<Flaw> for Failure {
    fn from(flaw: Flaw) -> Failure {
        Failure::Failed(flaw.to_string())
    }
}
