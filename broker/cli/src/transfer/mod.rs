//! What the commands that copy a cluster's data have in common. `client/src/batches.rs` reads the batches.
//!
//! | file | owns |
//! |---|---|
//! | `checks` | rights and disk space, before anything changes |
//! | `capacity` | the target's limits for all topics together |
//! | `import` | sending batches to the leaders of closed topics |
//! | `settings` | the effective settings of topics |
//! | `tiering` | what becomes of tiered topics |
//! | `groups` | the offsets of consumer groups and share groups |
//! | `queues` | the requests for those of share groups |
//! | `open_offsets` | the groups that have offsets in an open transaction |
//! | `finished` | the jobs that a share group has finished above its start offset |
//! | `rules` | ACLs, quotas and the settings of groups |
//! | `rule_changes` | how two sets of them differ, in a line for each change |
//! | `restoring` | the options and the connection of both restores |
//! | `attendant` | showing the cluster that a command is alive |
//! | `meter` | the progress line |

pub(crate) mod address;
pub(crate) mod attendant;
pub(crate) mod capacity;
pub(crate) mod checks;
pub(crate) mod compaction;
pub(crate) mod expiry;
pub(crate) mod groups;
pub(crate) mod import;
pub(crate) mod restore;
pub(crate) mod rules;
pub(crate) mod selection;
pub(crate) mod settings;
pub(crate) mod tiering;

use std::time::Duration;

use coreline_view::interrupt;

use crate::client::Stop;
use crate::failure::Failure;
use crate::out::quoted;

/// A name of a topic, group or transactional id that nobody uses. Questions about it reveal defaults and rights.
pub(crate) const UNUSED_NAME: &str = "-coreline-unused-name";
/// Topics, groups or other names in one request.
pub(crate) const AT_ONCE: usize = 200;

/// What happens to entries that only the target has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// They stay.
    Add,
    /// They are removed.
    Mirror,
}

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

#[allow(clippy::disallowed_methods)] // A command's thread, not a shard.
pub(crate) fn pause(time: Duration) {
    std::thread::sleep(time);
}
