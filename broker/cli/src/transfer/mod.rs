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

pub(crate) mod attendant;
pub(crate) mod capacity;
pub(crate) mod checks;
pub(crate) mod compaction;
pub(crate) mod expiry;
pub(crate) mod groups;
pub(crate) mod import;
pub(crate) mod meter;
pub(crate) mod restore;
pub(crate) mod rules;
pub(crate) mod settings;
pub(crate) mod tiering;

pub(crate) use coreline_status::health::RESTORE_SOURCE;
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
