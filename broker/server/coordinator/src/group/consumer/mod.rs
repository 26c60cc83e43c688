//! Groups of the consumer protocol (KIP-848): the coordinator computes the assignment, and members follow it by heartbeats.
//!
//! The state of a group is its durable state in the log, [`ConsumerState`]. Decisions (`heartbeat`, `leave`, `classic`, `convert`) work on
//! a [`draft::Draft`] of it, whose records are appended as one batch. `slot` allows one write per group at a time, so every decision sees
//! the result of all previous ones. The live [`ConsumerGroup`] has only data that may be lost at a restart.
//!
//! ```text
//!  heartbeat -> member -> subscriptions -> epoch -> target (assignor) -> reconcile -> records -> [log] -> replay -> answer
//! ```

mod assignor;
mod classic;
mod convert;
mod deadline;
mod describe;
mod draft;
mod heartbeat;
mod leave;
mod reconcile;
pub mod record;
mod regex;
pub(crate) mod request;
mod slot;
mod state;
mod target;

use std::collections::BTreeSet;
use std::rc::Rc;

use coreline_wire::error_code::ErrorCode;

pub use assignor::Assignor;
pub(super) use describe::shares;
pub(crate) use regex::Regexes;
pub use regex::Search;
pub use regex::compile as compile_pattern;
pub(super) use slot::{ConsumerWrite, Waiting};
pub use state::ConsumerState;

use super::Context;
use super::pacing::{Pacing, Sweep};
use crate::Now;
use crate::cluster::Cluster;
use crate::config::GroupConfig;

/// The data of a live consumer group that is not in the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerGroup {
    /// Its name.
    pub id: Rc<str>,
    /// The subscribed topics may have changed since the last increase of the epoch.
    pub(super) stale: bool,
    /// Classic members that must rejoin and have a deadline for it.
    pub(super) rejoining: BTreeSet<String>,
    /// Members whose assignment has changed within their epoch, and that have not yet reported it as theirs.
    unconfirmed: BTreeSet<String>,
    pacing: Pacing,
    sweep: Sweep,
}

impl ConsumerGroup {
    /// Creates the live data for a new or loaded group.
    pub(super) fn new(id: Rc<str>) -> Self {
        let (rejoining, unconfirmed) = Default::default();
        ConsumerGroup { id, stale: true, rejoining, unconfirmed, pacing: Pacing::default(), sweep: Sweep::default() }
    }
}

/// The inputs of a decision, apart from the group's state.
struct View<'a> {
    now: Now,
    config: &'a GroupConfig,
    cluster: &'a Cluster,
    regexes: &'a Regexes,
    group_id: &'a str,
    /// See [`ConsumerGroup::stale`].
    stale: bool,
    /// The member that asks is among [`ConsumerGroup::unconfirmed`].
    is_unconfirmed: bool,
    pacing: Pacing,
}

impl<'a> View<'a> {
    /// For a decision that neither checks the subscribed topics nor computes an assignment.
    fn of(ctx: &'a Context<'_>, group_id: &'a str) -> Self {
        View {
            now: ctx.now,
            config: ctx.config,
            cluster: ctx.cluster,
            regexes: ctx.regexes,
            group_id,
            stale: false,
            is_unconfirmed: false,
            pacing: Pacing::default(),
        }
    }

    /// The session timeout of the group, or the broker's default.
    fn session_timeout_ms(&self) -> i32 {
        let config = self.config;
        let own = self.cluster.group_setting(self.group_id, SESSION_TIMEOUT);
        own.unwrap_or(config.consumer_session_timeout_ms).clamp(
            config.consumer_min_session_timeout_ms,
            config.consumer_max_session_timeout_ms.max(config.consumer_min_session_timeout_ms),
        )
    }

    /// The heartbeat interval of the group, or the broker's default.
    fn heartbeat_interval_ms(&self) -> i32 {
        let config = self.config;
        let own = self.cluster.group_setting(self.group_id, HEARTBEAT_INTERVAL);
        let max = config.consumer_max_heartbeat_interval_ms.max(config.consumer_min_heartbeat_interval_ms);
        own.unwrap_or(config.consumer_heartbeat_interval_ms).clamp(config.consumer_min_heartbeat_interval_ms, max)
    }
}

/// Group setting for the session timeout.
const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";
/// Group setting for the heartbeat interval.
const HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";

/// Why a decision is not possible.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Obstacle {
    /// The request is refused.
    Refuse(ErrorCode, String),
    /// The matches of this regular expression must be searched first.
    Search(String),
}

impl Obstacle {
    fn refuse<T>(error: ErrorCode, message: impl Into<String>) -> Result<T, Obstacle> {
        Err(Obstacle::Refuse(error, message.into()))
    }
}

/// A deadline that a decision sets or removes, once it is durable.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Deadline {
    /// The member must send a heartbeat.
    Session(String, i32),
    /// The member must give up partitions.
    Reconcile(String, Option<i32>),
    /// Whether the member has yet to report its assignment as owned. This has no time limit.
    Confirm(String, bool),
    /// A classic member must send JoinGroup. Does not extend an existing deadline.
    Rejoin(String, Option<i32>),
    /// A classic member must send SyncGroup.
    Sync(String, Option<i32>),
    /// The member is removed, with all its deadlines.
    None(String),
}
