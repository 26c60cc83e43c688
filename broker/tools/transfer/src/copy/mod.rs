//! What a migration and a standby share: copying batches from one cluster to another, and telling how far that is.
//!
//! | file | owns |
//! |---|---|
//! | `clusters` | the connections to both sides, and what each has |
//! | `track`, `copier` | the decisions about one partition; the threads that copy batches |
//! | `portion` | the size of a fetch |
//! | `progress`, `bulletin` | the age of the copy and what holds it up; telling the target's health |
//! | `memo` | the note of each copy |
//! | `trouble` | which errors are waited out |

pub(crate) mod bulletin;
pub(crate) mod clusters;
pub(crate) mod copier;
pub(crate) mod memo;
mod portion;
pub(crate) mod progress;
pub(crate) mod track;
pub(crate) mod trouble;
