//! What a standby follows beyond a migration: deletions, recovery points, all users, and the rules exactly as the source has them.
//!
//! Whatever is read from the source counts only if the source is still the same cluster afterwards. One that was founded anew at the same
//! address would otherwise empty the standby.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use coreline_client::configs::{self, Resource};
use coreline_client::metadata::Topic;
use coreline_client::{ClientError, Cluster, To, topic_name};
use coreline_reports::{now_ms, rights};
use coreline_text::visible::harmless;
use coreline_wire::acl::Permission;
use coreline_wire::message::import::{ClosedTopic, Control, Run};
use coreline_wire::message::standby::{Keys, Login, Request};
use coreline_wire::message::{deleted_topics, import};
use coreline_wire::record::crc32c::crc32c;
use coreline_wire::{ErrorCode, TopicId};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{DeleteTopicsRequest, MetadataRequest};
use uuid::Uuid;

use super::point::{Point, Taker};
use super::{Options, Role, fallback, site};
use crate::migrate::bulletin::Carrier;
use crate::migrate::memo::Memo;
use crate::migrate::migration::{Chore, Migration};
use crate::migrate::rule_sync::Wave;
use crate::migrate::survey::{Clusters, Survey};
use crate::migrate::trouble::{OnSide, Outcome, Trouble};
use crate::rules::changes::{self, RuleChange};
use crate::topics::id_of;
use crate::{AT_ONCE, rules, settings};

/// A recovery point that is older than this and three of its intervals holds the standby up.
const POINT_AGE_MAX_MS: i64 = 60_000;
/// How long a standby keeps a deleted copy that may be the only one.
const KEPT_MS: i64 = 86_400_000;
const KEPT_KEY: &str = "file.delete.delay.ms";

/// Rules come first, so that no record is readable without them.
pub(in crate::migrate) const CHORES: &[Chore] = &[
    (1, |migration| migration.check_run()),
    (2, |migration| migration.mirror_rules()),
    (2, |migration| migration.mirror_users()),
    (1, |migration| migration.sync_topics()),
    (30, |migration| migration.measure()),
    (2, |migration| migration.sync_settings()),
    (1, |migration| migration.sync_due_schemas()),
    (0, |migration| migration.advance_point()),
    (10, |migration| migration.settle()),
    (1, |migration| migration.settle_doubts()),
    // In months, a topic may well have to be copied anew more than a few times.
    (3_600, |migration| {
        migration.tries.clear();
        Ok(())
    }),
];

/// What a standby's command remembers.
pub(in crate::migrate) struct Upkeep {
    own: ClosedTopic,
    role: Role,
    /// The user as whom the command is logged in to the standby. It keeps its password and its rights there, or the copy would end.
    spared: String,
    /// Whether the source is a Coreline that tells its credentials and can drain its commits.
    has_capable_source: bool,
    /// The credentials of the source and of the standby.
    credentials: [Vec<(Login, Keys)>; 2],
    without_fallback: bool,
    taker: Taker,
    point_every: Duration,
    point_due: Instant,
    /// The point that waits until the copy has reached it.
    pending: Option<Point>,
    stored: Option<Point>,
    /// Why the last point was not taken.
    point_trouble: Option<String>,
    settled: BTreeMap<TopicId, Vec<i64>>,
}

impl Upkeep {
    pub(super) fn new(args: &Options, clusters: &mut Clusters, own: &ClosedTopic) -> Outcome<Upkeep> {
        let stored = Point::read(&mut clusters.target)?;
        let role = site::role(own);
        Ok(Upkeep {
            own: own.clone(),
            role: Role { step: None, point_ms: stored.as_ref().map_or(0, |point| point.time_ms.max(role.point_ms)), ..role },
            spared: rights::caller(&mut clusters.target)?.user,
            has_capable_source: site::is_capable(&mut clusters.source).on_source()?,
            credentials: Default::default(),
            without_fallback: args.without_fallback,
            taker: Taker::default(),
            point_every: args.point_every,
            point_due: Instant::now(),
            pending: None,
            stored,
            point_trouble: None,
            settled: BTreeMap::new(),
        })
    }

    pub(in crate::migrate) fn run(&self) -> Run {
        self.own.state.run
    }

    /// The time up to which an earlier command has copied.
    pub(in crate::migrate) fn copied_ms(&self) -> i64 {
        Memo::of(&self.own).copied_ms.unwrap_or(0)
    }

    /// The note of the standby's own topic, which the bulletin renews.
    pub(in crate::migrate) fn carrier(&self, has_rights: bool) -> Carrier {
        let memo = Memo { is_running: true, has_rights, standby: Some(self.role.clone()), ..Memo::of(&self.own) };
        Carrier { run: self.run(), topic: self.own.id, memo }
    }

    /// Says so if a promotion would have to go far back.
    pub(in crate::migrate) fn stale_point(&self) -> Option<String> {
        let age_max_ms = POINT_AGE_MAX_MS.saturating_add((self.point_every.as_millis() as i64).saturating_mul(3));
        let why = self.point_trouble.as_ref().filter(|_| now_ms() - self.role.point_ms > age_max_ms)?;
        Some(format!("there is no recent recovery point, so group offsets are not copied: {why}"))
    }
}

impl Migration<'_> {
    fn upkeep(&mut self) -> &mut Upkeep {
        self.standby.as_mut().expect("only a standby has these chores")
    }

    /// When the source was at the stored recovery point.
    pub(super) fn point_ms(&mut self) -> i64 {
        self.upkeep().role.point_ms
    }

    /// Needs no source, which may be lost when another command takes the standby.
    fn check_run(&mut self) -> Outcome<()> {
        // A node that lags may name an earlier run.
        match site::own_topic(&mut self.clusters.target).on_target()? {
            Some(own) if own.id == self.upkeep().own.id && own.state.run <= self.run => Ok(()),
            _ => self
                .clusters
                .target
                .import_control(&Control::Standby(Request::Settle { run: self.run, offsets: Vec::new() }))
                .on_target()
                .map(drop),
        }
    }

    /// Deletes the copies of the topics that the source has deleted, and undeletes those that it has. Returns the survey after that.
    pub(in crate::migrate) fn follow_deletions(&mut self, mut survey: Survey) -> Outcome<Survey> {
        site::check_source(&self.upkeep().own, &survey)?;
        let mut gone = Vec::from_iter(survey.gone.iter().filter_map(|name| survey.closed.get(name)));
        gone.retain(|copy| !Memo::of(copy).is_undeleted);
        // A source that was started on older data also lacks topics. Only one that lists a deletion has surely made it.
        let can_list = self.upkeep().has_capable_source && !gone.is_empty();
        let listed = if can_list { kept(&mut self.clusters.source).on_source()? } else { BTreeSet::new() };
        if self.copier.board().tracks.values().any(|track| track.stopped.is_some() && !track.is_gone) {
            gone.retain(|copy| listed.contains(&copy.id) || survey.source.topic(&copy.name).is_some());
        }
        for some in gone.chunks(AT_ONCE) {
            let deleted = deleted_everywhere(&mut self.clusters.source, &survey, some).on_source()?;
            site::check_source(&self.upkeep().own.clone(), &self.clusters.survey()?)?;
            self.check_run()?;
            for copy in &deleted {
                self.forget(&copy.name);
                self.meter.end();
                note!("deleting topic '{}', as the source has; `coreline topic undelete` brings it back", harmless(&copy.name));
            }
            // After a shrink, the old copy is the only whole one until a recovery point has the new one.
            let is_replaced = |copy: &ClosedTopic| survey.source.topic(&copy.name).is_some();
            self.upkeep().pending.take_if(|_| deleted.iter().any(|copy| is_replaced(copy)));
            let needed = Vec::from_iter(deleted.iter().copied().filter(|copy| is_replaced(copy) || !listed.contains(&copy.id)));
            keep_for_long(&mut self.clusters.target, &needed).on_target()?;
            delete(&mut self.clusters.target, &deleted).on_target()?;
        }
        if !gone.is_empty() {
            survey = self.clusters.survey()?;
        }
        let missing = Vec::from_iter(survey.copied.iter().filter(|topic| !survey.closed.contains_key(&topic.name)));
        missing
            .iter()
            .filter(|topic| self.epochs.contains_key(&topic.name))
            .collect::<Vec<_>>()
            .iter()
            .for_each(|topic| self.forget(&topic.name));
        if undelete(&mut self.clusters.target, &missing).on_target()? { self.clusters.survey() } else { Ok(survey) }
    }

    /// Makes the standby's ACLs, quotas and group settings those of the source.
    pub(super) fn mirror_rules(&mut self) -> Outcome<()> {
        let (mut unlisted, mut warnings) = (Vec::new(), Vec::new());
        let wave = Wave { args: self.args, had_imports: true, is_opening: false };
        let wanted = wave.source_rules(&mut self.clusters.source, &mut unlisted, &mut warnings)?;
        let present = rules::read(&mut self.clusters.target).on_target()?;
        if wanted.acls.is_none() || present.acls.is_none() {
            unlisted.push(rules::wave::Kind::Acl);
        }
        let (wanted, present, spared) = (changes::entries(&wanted), changes::entries(&present), format!("User:{}", self.upkeep().spared));
        let all = BTreeSet::from_iter(wanted.keys().chain(present.keys()));
        let change =
            |rule: &changes::Rule| RuleChange { rule: rule.clone(), before: present.get(rule).cloned(), after: wanted.get(rule).cloned() };
        let mut due = Vec::from_iter(all.into_iter().filter(|rule| !unlisted.contains(&rules::wave::Kind::of(rule))).map(change));
        due.retain(|change| {
            let is_own_right = change.rule.acl().is_some_and(|acl| *acl.principal == spared && acl.permission == Permission::Allow);
            change.before != change.after && !(is_own_right && change.after.is_none())
        });
        warnings.into_iter().for_each(|warning| self.say_once(format!("warning: {warning}")));
        if due.is_empty() {
            return Ok(());
        }
        self.confirm()?;
        let refused = rules::apply(&mut self.clusters.target, &due, false).on_target()?;
        self.meter.end();
        due.iter()
            .filter(|change| !refused.contains_key(&change.rule))
            .for_each(|change| note!("as on the source: {}", harmless(&change.to_string())));
        refused.into_values().for_each(|what| self.say_once(format!("not supported by the target: {what}")));
        Ok(())
    }

    /// Makes the standby's credentials those of the source.
    pub(super) fn mirror_users(&mut self) -> Outcome<()> {
        let Migration { clusters, standby: Some(upkeep @ Upkeep { has_capable_source: true, .. }), .. } = self else { return Ok(()) };
        refresh(&mut clusters.source, &mut upkeep.credentials[0]).on_source()?;
        refresh(&mut clusters.target, &mut upkeep.credentials[1]).on_target()?;
        let mut due = credential_changes(&upkeep.credentials[0], &upkeep.credentials[1], &upkeep.spared);
        if due.is_empty() {
            return Ok(());
        }
        self.confirm()?;
        // A request changes one credential of a user. New ones come first, so that a user who changes the mechanism stays the same.
        due.sort_by_key(|((_, mechanism), keys)| (keys.is_none(), *mechanism));
        for some in due.chunk_by(|a, b| a.0.1 == b.0.1).flat_map(|alike| alike.chunks(AT_ONCE)) {
            self.clusters.target.import_control(&Control::Standby(Request::SetCredentials(some.to_vec()))).on_target()?;
        }
        self.meter.end();
        let users = Vec::from_iter(BTreeSet::from_iter(due.iter().map(|((user, _), _)| user)));
        note!("as on the source: the credentials of {}", harmless(&crate::some_of(&users)));
        Ok(())
    }

    /// Comes between reading the source and changing the standby.
    fn confirm(&mut self) -> Outcome<()> {
        let survey = self.clusters.survey()?;
        site::check_source(&self.upkeep().own, &survey).and_then(|()| self.check_run())
    }

    /// Takes a recovery point when one is due, and stores it when the copy has reached it.
    fn advance_point(&mut self) -> Outcome<()> {
        let Migration { clusters, copier, survey, standby: Some(upkeep), .. } = self else { return Ok(()) };
        if upkeep.pending.is_none() && upkeep.point_due <= Instant::now() {
            let taken = upkeep.taker.take(&mut clusters.source, upkeep.has_capable_source).on_source();
            (upkeep.point_due, upkeep.point_trouble) = (Instant::now() + upkeep.point_every, taken.as_ref().err().map(Trouble::to_string));
            upkeep.pending = taken.ok();
        }
        let board = copier.board();
        // The source may have removed a record from before the point for the sake of a later one, which a promotion would cut.
        upkeep.pending.take_if(|point| board.tracks.values().any(|track| track.gap_ms >= point.time_ms));
        let is_reached = |point: &mut Point| {
            point.logs().all(|(name, id, index, end)| {
                match board.tracks.get(&(name.clone(), index)).filter(|track| track.address.topic == id) {
                    Some(track) => track.copy.is_some_and(|copy| copy.end >= end),
                    // It was deleted since, unless the survey is the older one.
                    None => survey.at_ms > point.time_ms && survey.source.topic(name).is_none_or(|topic| id_of(topic) != id),
                }
            })
        };
        let reached = upkeep.pending.take_if(is_reached);
        drop(board);
        reached.map_or(Ok(()), |point| self.store_point(point))
    }

    /// The point comes before its offsets. So a promotion finds no offset that is newer than the point, and can write them again.
    pub(super) fn store_point(&mut self, mut point: Point) -> Outcome<()> {
        self.confirm()?;
        point.keep_only(|name| self.survey.closed.get(name).map(|copy| copy.id));
        let Migration { clusters, survey, standby: Some(upkeep), .. } = self else { return Ok(()) };
        if upkeep.stored.as_ref().is_none_or(|stored| !stored.is_same(&point)) {
            point.write(&mut clusters.target, &upkeep.own)?;
        }
        let groups = point.groups.clone();
        upkeep.role.point_ms = point.time_ms;
        fallback::remove(&mut clusters.target, upkeep.own.state.run, &survey.fallbacks, upkeep.stored.insert(point))?;
        self.write_groups(groups, false)
    }

    /// Comes before a copy is made anew. The other topics are copied meanwhile.
    pub(in crate::migrate) fn make_fallback(&mut self, name: &str) -> Outcome<()> {
        let Migration { clusters: Clusters { target, .. }, standby: Some(upkeep), .. } = self else { return Ok(()) };
        let Upkeep { own, stored, pending, without_fallback: false, .. } = upkeep else { return Ok(()) };
        // A write that has failed may have arrived all the same.
        let Some(mut point) = Point::read(target)? else { return Ok(()) };
        let copies = Vec::from_iter(site::copies(target).on_target()?.into_iter().filter(|copy| copy.name == name));
        let ends = Vec::from_iter(site::logs(target, self.run, &copies).on_target()?.concat().iter().map(|log| log.end));
        // The source may have compacted its records since, so the new copy can reach it without them.
        *pending = None;
        self.meter.end();
        copies.iter().try_for_each(|copy| fallback::make(target, own, &mut point, (copy, &ends), self.producers))?;
        point.write(target, own).map(|()| *stored = Some(point))
    }

    /// Lets the standby compact and upload what no promotion will cut. Before the first point, a promotion cuts nothing.
    fn settle(&mut self) -> Outcome<()> {
        let names = self.survey.names();
        let Migration { clusters, survey, standby: Some(upkeep), run, .. } = self else { return Ok(()) };
        let Some(point) = upkeep.stored.as_ref().or(upkeep.pending.as_ref()) else { return Ok(()) };
        let mut settings = settings::read(&mut clusters.target, &names).on_target()?;
        settings.retain(|_, settings| settings.is_compacted() || settings.is_tiered());
        let mut ends = BTreeMap::from_iter(settings.keys().filter_map(|name| {
            // A promotion puts the topic that the point has under this name in the place of the copy, and cuts only that one.
            let candidates = [Some(point), upkeep.pending.as_ref().filter(|_| point.ends.contains_key(name))];
            let id = survey.closed.get(name)?.id;
            candidates.into_iter().flatten().find(|point| point.has(name, id)).map(|point| point.ends[name].clone())
        }));
        let is_news = |(id, ends): &(&TopicId, &Vec<i64>)| upkeep.settled.get(id) != Some(ends);
        let news = Vec::from_iter(ends.iter().filter(is_news).map(|(id, ends)| (*id, Vec::from_iter((0..).zip(ends.iter().copied())))));
        for some in news.chunks(AT_ONCE) {
            clusters.target.import_control(&Control::Standby(Request::Settle { run: *run, offsets: some.to_vec() })).on_target()?;
        }
        std::mem::swap(&mut upkeep.settled, &mut ends);
        Ok(())
    }

    /// Comes when a copy is made anew, which the brokers know nothing of.
    pub(in crate::migrate) fn forget_settled(&mut self) {
        self.standby.iter_mut().for_each(|upkeep| upkeep.settled.clear());
    }
}

/// The copies of which every broker of the source says that it has no such topic. A listing also omits what the user may not see, and one
/// broker may not know a new topic yet.
fn deleted_everywhere<'a>(source: &mut Cluster, survey: &Survey, copies: &[&'a ClosedTopic]) -> Result<Vec<&'a ClosedTopic>, ClientError> {
    let asked = Vec::from_iter(copies.iter().map(|copy| MetadataRequestTopic::default().with_name(Some(topic_name(&copy.name)))));
    let request = MetadataRequest::default().with_topics(Some(asked)).with_allow_auto_topic_creation(false);
    let mut deleted = copies.to_vec();
    for broker in &survey.source.brokers {
        let answer = source.call(&To::Node(broker.id), |_| request.clone())?;
        deleted.retain(|copy| {
            let found = answer.topics.iter().find(|topic| topic.name.as_ref().is_some_and(|name| name.as_str() == copy.name));
            found.is_some_and(|topic| match ErrorCode::from_code(topic.error_code) {
                ErrorCode::None => topic.topic_id.into_bytes() != copy.id.0,
                code => code == ErrorCode::UnknownTopicOrPartition,
            })
        });
    }
    Ok(deleted)
}

/// The deleted topics that can be brought back.
pub(super) fn kept(cluster: &mut Cluster) -> Result<BTreeSet<TopicId>, ClientError> {
    Ok(cluster.deleted_topics(&deleted_topics::Request::List)?.iter().map(|topic| topic.id).collect())
}

/// Comes before the deletion of these copies.
pub(super) fn keep_for_long(target: &mut Cluster, copies: &[&ClosedTopic]) -> Result<(), ClientError> {
    let mut brief = settings::read(target, &Vec::from_iter(copies.iter().map(|copy| copy.name.clone())))?;
    brief.retain(|_, settings| settings.get(KEPT_KEY).and_then(|ms| ms.parse().ok()).is_none_or(|ms: i64| ms < KEPT_MS));
    let topics = Vec::from_iter(brief.into_keys().map(Resource::Topic));
    configs::alter_each(target, &topics, &[(KEPT_KEY.to_owned(), Some(KEPT_MS.to_string()))], false).into_iter().collect()
}

fn delete(target: &mut Cluster, copies: &[&ClosedTopic]) -> Result<(), ClientError> {
    if copies.is_empty() {
        return Ok(());
    }
    let topics = copies.iter().map(|copy| DeleteTopicState::default().with_topic_id(Uuid::from_bytes(copy.id.0)).with_name(None));
    let request = DeleteTopicsRequest::default().with_timeout_ms(target.timeout_ms()).with_topics(topics.collect());
    let answer = target.call(&To::Controller, |_| request)?;
    let failed = answer.responses.iter().filter(|topic| topic.error_code != ErrorCode::UnknownTopicId.code());
    failed
        .into_iter()
        .try_for_each(|topic| ClientError::check(topic.error_code, topic.error_message.as_deref(), || "cannot delete a topic".into()))
}

/// Brings back those of the source's topics that the standby keeps as deleted ones, under their present names. True if there were any.
pub(super) fn undelete(target: &mut Cluster, missing: &[&Topic]) -> Result<bool, ClientError> {
    let kept = if missing.is_empty() { BTreeSet::new() } else { kept(target)? };
    let mut has_any = false;
    for topic in missing.iter().filter(|topic| kept.contains(&id_of(topic))) {
        note!("undeleting topic '{}', which the source has", harmless(&topic.name));
        target.deleted_topics(&deleted_topics::Request::UndeleteBesideConsumers(id_of(topic), topic.name.clone(), false))?;
        has_any = true;
    }
    Ok(has_any)
}

fn refresh(cluster: &mut Cluster, known: &mut Vec<(Login, Keys)>) -> Result<(), ClientError> {
    if let Some(all) = cluster.credentials(Some(crc32c(&import::encode(known))))? {
        *known = all;
    }
    Ok(())
}

/// What makes `present` like `wanted`, but for the user `spared`.
fn credential_changes(wanted: &[(Login, Keys)], present: &[(Login, Keys)], spared: &str) -> Vec<(Login, Option<Keys>)> {
    let [wanted, present] = [wanted, present].map(|all| BTreeMap::from_iter(all.iter().map(|(login, keys)| (login, keys))));
    let all = BTreeSet::from_iter(wanted.keys().chain(present.keys()).copied());
    // A client that is known by its certificate or not at all has no password to lose.
    let is_spared = |login: &Login| login.0 == spared && present.keys().any(|(user, _)| user == spared);
    let differing = all.into_iter().filter(|login| wanted.get(login) != present.get(login) && !is_spared(login));
    differing.map(|login| (login.clone(), wanted.get(login).copied().cloned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_user_but_the_commands_own_gets_the_credentials_of_the_source() {
        let one = |user: &str, iterations| {
            ((user.to_owned(), 1), Keys { salt: Vec::new(), iterations, stored_key: Vec::new(), server_key: Vec::new() })
        };
        let wanted = [one("admin", 1), one("changed", 1), one("new", 1), one("same", 1)];
        let present = [one("admin", 2), one("changed", 2), one("removed", 1), one("same", 1)];
        let changes = credential_changes(&wanted, &present, "admin");
        let changes = Vec::from_iter(changes.iter().map(|((user, _), keys)| (user.as_str(), keys.is_some())));
        assert_eq!(changes, [("changed", true), ("new", true), ("removed", false)]);
        assert_eq!(credential_changes(&wanted, &[], "admin").len(), 4);
    }
}
