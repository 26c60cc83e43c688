//! `Flaw`: why a file of a backup is of no use. Only what was read and found wrong is damaged.

use coreline_reports::failure::Failure;

/// Each has a sentence that names the file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Flaw {
    /// The file is missing from a complete listing, or its content is wrong.
    #[error("{0}")]
    Damaged(String),
    /// The file may be sound: the credentials have expired, the object is archived, or a newer release wrote it.
    #[error("{0}")]
    Unreadable(String),
}

impl From<Flaw> for Failure {
    fn from(flaw: Flaw) -> Failure {
        Failure::Failed(flaw.to_string())
    }
}
