//! The table of the limits that a node can grow into, and health's findings about them. Pure.
//!
//! The manual's page of limits, the metrics `coreline_limit_used` and `coreline_limit_max` and the warnings in the log come from it too.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Facts, Finding, Report, Symptom};

/// From this use on, health and the log warn.
pub(crate) const WARNING_PERCENT: u64 = 80;

/// What a limit counts for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Scope {
    Cluster,
    Node,
    /// The fullest shard of a node is reported.
    Shard,
}

/// A row of the table.
#[derive(Debug)]
pub struct Limit {
    /// The label in metrics, and the key between nodes.
    pub name: &'static str,
    /// What it counts for.
    pub scope: Scope,
    /// What it counts, in the plural.
    pub counts: &'static str,
    /// What happens at the limit.
    pub beyond: &'static str,
    /// The settings that give it.
    pub settings: &'static [&'static str],
    /// What the operator can do besides raising one of them.
    pub otherwise: &'static str,
    /// Applications fail at the limit without being told why, so a node that has reached it is not healthy.
    pub is_outage: bool,
}

macro_rules! limits {
    ($($id:ident: $name:literal, $scope:ident, $is_outage:literal, $counts:literal, $beyond:literal, $settings:expr, $otherwise:literal;)+) => {
        $(
            #[doc = $counts]
            pub const $id: Limit = Limit {
                name: $name,
                scope: Scope::$scope,
                counts: $counts,
                beyond: $beyond,
                settings: &$settings,
                otherwise: $otherwise,
                is_outage: $is_outage,
            };
        )+
        /// The table.
        pub const ALL: &[Limit] = &[$($id),+];
    };
}

limits! {
    CONNECTIONS: "connections", Node, true, "connections", "new connections wait",
        ["max.connections"], "find the client that leaks connections";
    CONNECTION_FILES: "connection_files", Node, true, "open files for connections", "new connections are closed",
        [], "raise the limit of open files (`ulimit -n`, LimitNOFILE), or find the client that leaks connections";
    CONNECTIONS_OF_ADDRESS: "connections_of_address", Node, false, "connections from one address", "its new connections are closed",
        ["max.connections.per.ip", "max.connections.per.ip.overrides"], "find the client that leaks connections";
    FETCH_SESSIONS: "fetch_sessions", Shard, false, "fetch sessions", "further consumers name all their partitions in each fetch",
        ["max.incremental.fetch.session.cache.slots"], "add a node";
    GROUPS: "groups", Node, true, "groups", "new groups get COORDINATOR_NOT_AVAILABLE",
        ["group.coordinator.max.groups"], "delete unused groups; share groups never expire";
    GROUP_MEMBERS: "group_members", Node, false, "members of one group", "new members get GROUP_MAX_SIZE_REACHED",
        ["group.max.size", "group.consumer.max.size", "group.share.max.size", "group.streams.max.size"], "split the group";
    TRANSACTIONAL_IDS: "transactional_ids", Shard, true, "transactional ids", "new ids get COORDINATOR_NOT_AVAILABLE",
        ["transaction.coordinator.max.ids"], "lower `transactional.id.expiration.ms`";
    PRODUCERS: "producers", Node, true, "recent producers of one partition", "batches of new producers are refused",
        [], "keep producers open for longer, or add partitions";
    SHARE_SESSIONS: "share_sessions", Node, true, "share sessions", "new share consumers get SHARE_SESSION_LIMIT_REACHED",
        ["group.share.max.share.sessions"], "add a node";
    SHARE_PARTITIONS: "share_partitions", Shard, true, "partitions that share groups read", "fetches from further ones fail",
        ["group.share.max.partitions"], "add a node";
    SHARE_STATES: "share_states", Shard, true, "stored states of share groups", "share groups cannot begin to read a partition",
        ["share.coordinator.max.states"], "delete unused share groups";
    PARTITIONS: "partitions", Cluster, false, "partitions", "new topics and partitions get POLICY_VIOLATION",
        ["cluster.max.partitions"], "delete unused topics";
    ACLS: "acls", Cluster, false, "ACLs", "new ACLs get POLICY_VIOLATION",
        ["cluster.max.acls"], "replace ACLs for single names by prefixed ones";
    USERS: "users", Cluster, false, "users", "new users get POLICY_VIOLATION",
        ["cluster.max.users"], "delete unused users";
    TOKENS: "delegation_tokens", Cluster, false, "delegation tokens", "new tokens get POLICY_VIOLATION",
        ["cluster.max.delegation.tokens"], "expire unused tokens";
    TOKENS_OF_USER: "delegation_tokens_of_user", Cluster, false, "delegation tokens of one user", "that user's new tokens get POLICY_VIOLATION",
        ["cluster.max.delegation.tokens"], "expire unused tokens";
    SCHEMA_BYTES: "schema_bytes", Cluster, false, "bytes of the schema registry", "new schemas are refused",
        ["schema.registry.max.bytes"], "delete unused subjects permanently";
    LOST_BYTES: "lost_bytes", Node, true, "bytes for the records in `lost/tails/`", "replicas that have more to keep there stay out of sync",
        ["log.dir.lost.max.bytes"], "move the files away; `coreline log lost` reads them anywhere";
    SCRUB_SECONDS: "scrub_seconds", Shard, false, "seconds for one pass of the scrub", "a pass cannot finish in its interval, and damage is found later",
        ["log.scrub.bytes.per.second", "log.scrub.interval.ms"], "add a node";
}

/// How much of a limit is taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct Use {
    pub used: u64,
    pub max: u64,
}

impl Use {
    /// In percent. A limit of 0 switches something off, so nothing of it is taken.
    pub fn percent(self) -> u64 {
        self.used.saturating_mul(100).checked_div(self.max).unwrap_or(0)
    }

    fn is_above(self, other: Use) -> bool {
        u128::from(self.used) * u128::from(other.max) > u128::from(other.used) * u128::from(self.max)
    }
}

/// The use of limits, by their names.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Uses(BTreeMap<String, Use>);

impl Uses {
    /// Notes the use of a limit, unless a higher one is noted.
    pub fn note(&mut self, limit: &Limit, (used, max): (usize, usize)) {
        self.keep_higher(limit.name.to_owned(), Use { used: used as u64, max: max as u64 });
    }

    /// Notes those of another shard in that way. Only share sessions are spread over the shards under one limit, and add up.
    pub fn merge(&mut self, mut other: Uses) {
        if let (Some(own), Some(theirs)) = (self.0.get(SHARE_SESSIONS.name), other.0.get_mut(SHARE_SESSIONS.name)) {
            theirs.used += own.used;
        }
        other.0.into_iter().for_each(|(name, taken)| self.keep_higher(name, taken));
    }

    fn keep_higher(&mut self, name: String, taken: Use) {
        self.0.entry(name).and_modify(|known| *known = if taken.is_above(*known) { taken } else { *known }).or_insert(taken);
    }

    /// In the order of the table. A limit that only a later release has is left out.
    pub fn iter(&self) -> impl Iterator<Item = (&'static Limit, Use)> {
        ALL.iter().filter_map(|limit| Some((limit, *self.0.get(limit.name)?)))
    }

    /// Those to warn of.
    pub fn high(&self) -> impl Iterator<Item = (&'static Limit, Use)> {
        self.iter().filter(|(_, taken)| taken.percent() >= WARNING_PERCENT)
    }
}

impl Limit {
    /// What the operator can do.
    pub fn advice(&self) -> String {
        let settings: Vec<String> = self.settings.iter().map(|name| format!("`{name}`")).collect();
        if settings.is_empty() { self.otherwise.to_owned() } else { format!("raise {}, or {}", settings.join(" or "), self.otherwise) }
    }

    /// The warning about a use that this node reports.
    pub fn finding(&self, node: i32, Use { used, max }: Use) -> Finding {
        let who = match self.scope {
            Scope::Cluster => "the cluster".to_owned(),
            Scope::Node => format!("node {node}"),
            Scope::Shard => format!("a shard of node {node}"),
        };
        let when = if used >= max { "so" } else { "and at the limit" };
        Symptom::Limit.finding(format!("{who} uses {used} of {max} {}, {when} {}", self.counts, self.beyond), self.advice())
    }
}

/// The problems and the notes.
pub(super) fn judge(facts: &Facts) -> (Vec<Finding>, Vec<Finding>) {
    let (mut problems, mut notes) = (Vec::new(), Vec::new());
    for (id, report) in &facts.reports {
        let Report::Given(own) = report else { continue };
        // The controller's settings decide for the cluster.
        for (limit, taken) in own.limits.high().filter(|(limit, _)| limit.scope != Scope::Cluster || facts.state.controller == Some(*id)) {
            let list = if limit.is_outage && taken.used >= taken.max { &mut problems } else { &mut notes };
            list.push(limit.finding(*id, taken));
        }
    }
    (problems, notes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::{Condition, State};

    fn health_with(limit: &Limit, shards: &[(usize, usize)]) -> crate::health::Health {
        let (state, mut limits) = (State::sample(&["", "", ""], &[&[1, 2, 3]]), Uses::default());
        shards.iter().for_each(|taken| limits.note(limit, *taken));
        let reports = (1..=3).map(|id| (id, Report::Given(Condition { limits: limits.clone(), ..Condition::default() }))).collect();
        crate::health::judge(&Facts { state, reports, ..Facts::default() })
    }

    #[test]
    fn every_limit_is_named_from_80_percent_with_what_to_raise() {
        for limit in ALL {
            assert!(health_with(limit, &[(79, 100), (0, 0)]).notes.is_empty(), "{limit:?}");
            let near = health_with(limit, &[(1, 100), (80, 100), (500, 1000)]);
            assert!(near.healthy && near.notes.len() == if limit.scope == Scope::Cluster { 1 } else { 3 }, "{near:?}");
            assert!(near.notes[0].what.contains("80 of 100") && limit.settings.iter().all(|name| near.notes[0].next.contains(name)));
            assert_eq!(health_with(limit, &[(100, 100)]).healthy, !limit.is_outage, "{limit:?}");
        }
    }
}
