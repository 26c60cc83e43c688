//! Copies a cluster's data: backups, restores, migrations from another cluster, and the shrink of a topic.
//!
//! Each takes plain options and hands back reports. The arguments and the printing are in `coreline_cli`.
//!
//! | file | owns |
//! |---|---|
//! | `backup/` | backups in a directory or a bucket |
//! | `tier/` | verifying, claiming and restoring the store of tiered storage |
//! | `migrate/` | copying and following another cluster, and the cutover |
//! | `standby/` | a copy of a whole site that never ends, and can turn around |
//! | `copy/` | the copying of batches that both share |
//! | `shrink/` | fewer partitions, also for the simulation |
//! | `restore/` | the driver of both restores |
//! | `compaction/` | whether the gaps of a copy are harmless |
//! | `rules/` | ACLs, quotas and the settings of groups |
//! | `groups/` | the offsets of consumer groups and share groups |
//! | `schemas/` | copies of a schema registry |
//! | `defaults/` | the settings that topics inherit from their cluster |
//! | `settings`, `tiering`, `expiry` | the settings that a copied topic needs, its tier, and its retention |
//! | `topics` | the topics of a cluster, and the offsets of their logs |
//! | `checks`, `capacity` | rights, disk space and the target's limits, before anything changes |
//! | `import`, `attendant`, `ticker` | creating and filling closed topics; a command's signs of life; the thread that sends them |
//! | `selection`, `address` | the topics and the store that the user has named |
//! | `planted` | deliberate faults for a test |

/// Tells the user something beside a command's output.
macro_rules! note {
    ($($text:tt)*) => { coreline_reports::notes::note(format!($($text)*)) };
}

pub mod address;
mod attendant;
pub mod backup;
pub mod capacity;
mod checks;
mod compaction;
mod copy;
mod defaults;
pub mod expiry;
mod groups;
mod import;
pub mod migrate;
pub mod planted;
pub mod restore;
mod rules;
pub mod schemas;
pub mod selection;
pub mod settings;
pub mod shrink;
pub mod standby;
mod ticker;
pub mod tier;
mod tiering;
mod topics;

use coreline_client::Stop;
use coreline_client::world::sleep as pause;
use coreline_reports::failure::Failure;
use coreline_reports::interrupt;
use coreline_text::visible::quoted;

pub use self::topics::log_ends;

/// A name of a topic, group or transactional id that nobody uses. Questions about it reveal defaults and rights.
pub(crate) const UNUSED_NAME: &str = "-coreline-unused-name";
/// Topics, groups or other names in one request.
pub(crate) const AT_ONCE: usize = 200;

/// The failure of a check that comes before the first change.
pub(crate) fn refusal(why: String) -> Failure {
    Failure::Failed(format!("nothing was changed, because {why}"))
}

/// The failure of a command that can be resumed. `next` says how.
pub(crate) fn unfinished(stop: &Stop, failure: &Failure, next: &str) -> Failure {
    match failure.sentence() {
        Some(why) if !stop.is_raised() => Failure::Failed(format!("{why}; {next}")),
        _ => interrupt::failure(stop, format!("interrupted; {next}")),
    }
}

/// The first few of many names.
pub(crate) fn some_of<T: AsRef<str>>(names: &[T]) -> String {
    const SHOWN: usize = 10;
    let more = (names.len() > SHOWN).then(|| format!("and {} more", names.len() - SHOWN));
    names.iter().take(SHOWN).map(|name| quoted(name.as_ref())).chain(more).collect::<Vec<_>>().join(", ")
}
