//! `coreline standby promote` while the source runs: catch up, lock the source, copy the rest, open the standby, and turn the copy around.
//!
//! Until the standby is opened, every failure opens the source again. From then on none does.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use coreline_client::transactions::Transaction;
use coreline_client::{Cluster, Settings, named, world};
use coreline_health::health::standby::Role;
use coreline_registry::Mode;
use coreline_reports::now_ms;
use coreline_text::figures::count;
use coreline_text::visible::harmless;
use coreline_wire::message::import::{ClosedTopic, Purpose};
use coreline_wire::message::site::Promotion;

use super::following::Following;
use super::point::Point;
use super::roles::{self, Change};
use super::{Options, Report, failover, site};
use crate::copy::clusters::Clusters;
use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::migrate::migration::TICK;
use crate::migrate::survey::Survey;
use crate::migrate::{cutover, registry};
use crate::{groups, pause, topics};

/// A transaction that has written all its records gets this time for its commit. Then it is aborted.
const GRACE: Duration = Duration::from_millis(500);
/// The source is opened again if the standby cannot be opened within this time.
const LOCKED_MAX: Duration = Duration::from_secs(30);

pub(super) fn run(args: &Options, from: &Settings, to: &Settings, own: &ClosedTopic) -> Outcome<Report> {
    let advise = |trouble| match trouble {
        Trouble::Passing(why) => Trouble::failed(format!("{why}; if the source is lost, add --source-lost")),
        other => other,
    };
    let (mut clusters, survey) = site::open(args, from, to).map_err(advise)?;
    if !site::is_capable(&mut clusters.source).on_source()? {
        return Err(crate::refusal(
            "the source is no Coreline of 0.3.0 or later, and cannot be locked: stop it, and add --source-lost".into(),
        )
        .into());
    }
    let pair = site::pair(&clusters.views);
    if (pair.ours, pair.theirs) == (Role::Switching, Role::Standby) {
        return take_back(args, clusters, own);
    }
    pair.permit(Change::Switch).map_err(crate::refusal)?;
    site::check_protection(args, &mut clusters)?;
    if let Some(busy) = clusters.views[0].closed.first().filter(|_| pair.theirs == Role::Live) {
        return Err(crate::refusal(format!("the source has locked topic '{}' for {}; end that first", busy.name, busy.state.source)).into());
    }
    let steps = plan(&mut clusters, &survey, from, to)?;
    if args.copy.dry_run {
        return Ok(Report { status: "would be promoted", tails: Vec::new(), steps });
    }
    steps.iter().filter(|line| line.starts_with("warning")).for_each(|line| note!("{}", harmless(line)));
    let own = site::seize(&mut clusters.target, Role::Standby)?;
    let mut following = Following::start(args, clusters, &own)?;
    let (back, old, point, paused) = match catch_up(&mut following).and_then(|()| switch(args, &mut following, (to, from))) {
        Ok(switched) => switched,
        Err(trouble) => {
            following.leave();
            return Err(trouble);
        }
    };
    drop(following);
    finish(args, back, &old, point, format!("; no site took writes for {:.1} s", paused.as_secs_f32()))
}

/// Finishes a switch that has ended after it had opened this cluster.
pub(super) fn resume(args: &Options, old: &Settings, new: &Settings) -> Outcome<Report> {
    let own = site::connect(old).and_then(|mut old| site::own_topic(&mut old)).ok().flatten();
    let own = own.filter(|own| site::role(Some(own)) == Role::Switching).ok_or_else(|| roles::is_live_already(args))?;
    let (mut back, _) = site::open(args, new, old)?;
    // Only the switch that has locked it has copied all its records.
    if !site::pair(&back.views).is_source || site::state(&own).lineage != site::lineage(&back.views[0]) {
        return Err(roles::is_live_already(args).into());
    }
    if args.copy.dry_run {
        let steps = vec![format!("finish the switch that has opened this cluster, and make {} its standby", back.target.address())];
        return Ok(Report { status: "would be promoted", tails: Vec::new(), steps });
    }
    let own = site::seize(&mut back.target, Role::Switching)?;
    let copies = site::copies(&mut back.target).on_target()?;
    let (ends, groups) = (ends_of(&mut back.target, &own, &copies).on_target()?, groups::read(&mut back.target, |_| true).on_target()?);
    // The other site has taken writes for an unknown time.
    finish(args, back, &own, Point { ends, groups, ..Point::default() }, String::new())
}

/// Moves the name, and turns the copy around.
fn finish(args: &Options, back: Clusters, old: &ClosedTopic, point: Point, pause: String) -> Outcome<Report> {
    let (switched, address) = (cutover::switch(&args.copy), back.target.address());
    turn(args, back, old, point).inspect_err(|_| note!("this cluster is the live site all the same; run the same command again"))?;
    switched?;
    let mut steps = vec![
        format!("this cluster is the live site now{pause}"),
        format!("{address} is its standby, and `coreline standby follow` copies in that direction"),
    ];
    steps.extend(failover::name_advice(args));
    Ok(Report { status: "promoted", tails: Vec::new(), steps })
}

fn ends_of(
    locked: &mut Cluster,
    own: &ClosedTopic,
    topics: &[ClosedTopic],
) -> Result<BTreeMap<String, (coreline_wire::TopicId, Vec<i64>)>, coreline_client::ClientError> {
    let logs = topics.iter().zip(site::logs(locked, own.state.run, topics)?);
    Ok(logs.map(|(topic, logs)| (topic.name.clone(), (topic.id, logs.iter().map(|log| log.end).collect()))).collect())
}

fn plan(clusters: &mut Clusters, survey: &Survey, from: &Settings, to: &Settings) -> Outcome<Vec<String>> {
    let (old, new) = (from.brokers.join(","), to.brokers.join(","));
    let open = unfinished(&mut clusters.source).on_source()?.len();
    let mut steps = vec![
        format!("catch up, and lock {} of {old}", count(survey.copied.len(), "topic")),
        format!("abort the transactions that do not end then ({open} open now); transactional applications must restart"),
        format!("copy the rest, and open {new} to clients; no acknowledged record is lost"),
        format!("make {old} the standby, which tells its clients to bootstrap again"),
    ];
    if survey.source.cluster_id != survey.target.cluster_id {
        steps.push("warning: the cluster ids differ, so all clients must restart".to_owned());
    } else {
        steps.extend(super::stragglers::warnings(&mut clusters.source));
    }
    steps.extend(super::inheritance::differences(clusters)?);
    Ok(steps)
}

/// Opens a site that a switch has locked, and whose standby has not been opened.
fn take_back(args: &Options, mut clusters: Clusters, own: &ClosedTopic) -> Outcome<Report> {
    let steps = vec!["open this cluster again, which a switch has locked; the other one stays its standby".to_owned()];
    if args.copy.dry_run {
        return Ok(Report { status: "would be promoted", tails: Vec::new(), steps });
    }
    // This ends the run of a switch that still goes on, so it cannot open the other site too.
    site::seize(&mut clusters.source, Role::Standby)?;
    failover::open(&mut clusters.target, own.state.run, Mode::ReadWrite, None)?;
    Ok(Report { status: "promoted", tails: Vec::new(), steps: vec!["this cluster is the live site again".to_owned()] })
}

/// Does all that can be done while the source has its clients.
fn catch_up(following: &mut Following<'_>) -> Outcome<()> {
    let began_ms = now_ms();
    loop {
        following.tick()?;
        // A group whose coordinator is loading takes its offsets later.
        if following.copy.mirror.refused.is_empty() {
            following.check_whole()?;
            if following.state.point_ms >= began_ms
                && following.copy.caught_up_ms() > 0
                && following.copy.attempt(cutover::is_close_behind)? == Some(true)
            {
                following.copy.meter.end();
                return Ok(());
            }
        }
    }
}

/// Returns the clusters in the new direction, the own topic of the old site, the point of the switch, and the length of the pause.
fn switch(
    args: &Options,
    following: &mut Following<'_>,
    (new, old): (&Settings, &Settings),
) -> Outcome<(Clusters, ClosedTopic, Point, Duration)> {
    let (mut back, survey) = site::open(args, new, old)?;
    let has_schemas = back.target.has_schemas().on_source()?;
    let mode = has_schemas.then(|| back.target.schemas().mode(None, true)).transpose().map_err(registry::of_target)?;
    let mode = mode.filter(|mode| *mode != Mode::Import).unwrap_or(Mode::ReadWrite);
    let began = world::now();
    let (claim, role) = (site::lock(&back.views[1]), site::role(back.views[1].own()));
    if !matches!(role, Role::Live | Role::Switching) {
        return Err(Trouble::Replaced);
    }
    let locked = site::take(&mut back, &survey, claim, Role::Switching)?;
    following.copy.copier.board().rate = None;
    let point = match site::lock_schemas(&mut back.target).and_then(|()| copy_rest(following, &locked, began)) {
        Ok(point) => point,
        // Another command has the standby, and may open it.
        Err(Trouble::Replaced) => return Err(Trouble::Replaced),
        Err(trouble) => {
            old.stop.finish_first();
            match failover::open(&mut back.target, locked.state.run, mode, None) {
                Ok(()) => note!("the source takes writes again"),
                Err(why) => note!("the source is still locked ({why}): run `coreline standby promote` again, here or there"),
            }
            return Err(trouble);
        }
    };
    let registry = following.copy.registry.take();
    let promotion = site::state(&locked).lineage.map(|lineage| Promotion { lineage, from: old.brokers.clone(), is_switch: true });
    let open = |migration: &mut crate::migrate::migration::Migration<'_>| {
        registry.iter().try_for_each(|registry| registry.end_with(&mut migration.clusters.target, mode))?;
        failover::note_forks(&mut migration.clusters.target, migration.run)?;
        failover::open(&mut migration.clusters.target, migration.run, mode, promotion.clone())
    };
    following
        .copy
        .persist(open)
        .inspect_err(|_| note!("this cluster may be open already, so the source stays locked: run the same command again"))?;
    Ok((back, locked, point, world::since(began)))
}

/// Returns when the standby has all that the locked source has.
fn copy_rest(following: &mut Following<'_>, locked: &ClosedTopic, began: Instant) -> Outcome<Point> {
    let mut awaited = String::new();
    while world::since(began) < LOCKED_MAX {
        match try_copy_rest(following, locked, began) {
            Err(Trouble::Passing(why)) => awaited = why,
            other => return other,
        }
        following.copy.clusters.go_on()?;
        pause(TICK);
    }
    Err(Trouble::failed(format!("the switch was given up: {awaited}")))
}

fn try_copy_rest(following: &mut Following<'_>, locked: &ClosedTopic, began: Instant) -> Outcome<Point> {
    let source = &mut following.copy.clusters.source;
    let mut topics = topics::closed(source).on_source()?;
    if !topics.iter().any(|topic| topic.id == locked.id && topic.state.run == locked.state.run) {
        return Err(Trouble::Passing("source: a broker has not learned of the lock".into()));
    }
    topics.retain(|topic| topic.state.purpose == Purpose::Handover);
    // From then on, no leader takes a record.
    site::logs(source, locked.state.run, &topics).on_source()?;
    end_transactions(source, began + LOCKED_MAX).on_source()?;
    let mut point = Point { time_ms: now_ms(), ends: ends_of(source, locked, &topics).on_source()?, ..Point::default() };
    following.sync_now()?;
    point.groups = following.copy.source_groups()?;
    loop {
        following.copy.heed_copier()?;
        following.repair()?;
        following.copy.check_whole()?;
        let board = following.copy.copier.board();
        let is_copied = |(name, id, index, end): &(&String, _, i32, i64)| {
            let track = board.tracks.get(&((*name).clone(), *index));
            track.is_some_and(|track| track.address.topic == *id && track.doubts == 0 && track.copy.is_some_and(|copy| copy.end == *end))
        };
        let Some((name, _, index, _)) = point.logs().find(|log| !is_copied(log)) else { break };
        drop(board);
        if world::since(began) > LOCKED_MAX {
            return Err(Trouble::Passing(format!("{} is still being copied", named(&(name.clone(), index)))));
        }
        pause(TICK / 5);
    }
    following.copy.mirror.written = None;
    following.store_point(point.clone(), point.time_ms, Default::default())?;
    following.copy.check_whole().map(|()| point)
}

fn unfinished(cluster: &mut Cluster) -> Result<Vec<Transaction>, coreline_client::ClientError> {
    Ok(cluster.transactions(|_| true)?.into_iter().filter(|one| one.started_ms.is_some()).collect())
}

/// Returns when the transactions that a locked cluster has now have all their markers. Later ones cannot write.
pub(super) fn end_transactions(cluster: &mut Cluster, deadline: Instant) -> Result<(), coreline_client::ClientError> {
    let (began, mut open) = (world::now(), unfinished(cluster)?);
    while let Some(first) = open.first() {
        if world::now() > deadline {
            let what = format!("transaction '{}' does not end", first.id);
            return Err(coreline_client::ClientError::kafka(coreline_wire::ErrorCode::RequestTimedOut.code(), None, what));
        }
        if world::since(began) > GRACE {
            cluster.fence_all(&Vec::from_iter(open.iter().filter(|one| !one.is_ending())))?;
        }
        pause(TICK / 5);
        let before = BTreeMap::from_iter(open.into_iter().map(|one| (one.id, one.started_ms)));
        open = cluster.transactions(|id| before.contains_key(id))?;
        open.retain(|one| one.started_ms == before[&one.id]);
    }
    Ok(())
}

/// Makes the locked site a standby that has all records up to this point, and leaves the copying to `follow`.
fn turn(args: &Options, mut clusters: Clusters, own: &ClosedTopic, point: Point) -> Outcome<()> {
    let mut copies = site::copies(&mut clusters.target).on_target()?;
    site::note(&mut clusters.target, own.state.run, &mut copies, site::as_copy)?;
    point.write(&mut clusters.target, own)?;
    let following = Following::start(args, clusters, own)?;
    following.copy.copier.board().progress.copied_ms = point.time_ms;
    following.leave();
    Ok(())
}
