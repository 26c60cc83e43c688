//! The cutover: catch up, fence, wait until the source is at rest, copy the rest, open all topics at once, and watch the source.
//!
//! Until the request that opens the topics is sent, every failure lifts the fence. From then on none does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use coreline_client::metadata::Topics;
use coreline_client::offsets::LATEST;
use coreline_client::world;
use coreline_client::{ClientError, Cluster, To, named, text};
use coreline_text::figures::count;
use coreline_text::visible::harmless;
use coreline_wire::message::import::{Control, Part};
use kafka_protocol::messages::ListTransactionsRequest;

use super::migration::{Migration, TICK};
use super::survey::Survey;
use super::verify::Verifier;
use super::{Options, Reporter, conclude, fence, plan, protection, users};
use crate::copy::clusters::Clusters;
use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::groups::{Groups, open_offsets, queues};
use crate::import::Importer;
use crate::pause;
use crate::topics::{Offsets, epoch_ends, id_of, offsets, partitions};

/// Default of `--cutover-timeout` with a fence: twice the time after which a client's abandoned transaction usually ends.
const FENCED_MAX: Duration = Duration::from_secs(120);
/// The states of a transaction whose markers are not all written.
const UNFINISHED: [&str; 4] = ["Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence"];

/// All that moves on the source while it has clients.
#[derive(Default, PartialEq)]
struct Standing {
    ends: Offsets,
    groups: Groups,
}

struct Cutover<'a> {
    migration: Migration<'a>,
    verifier: Verifier,
    /// The topics that have the ACL fence.
    fenced: Vec<String>,
    standing: Standing,
    /// Since when it has not changed.
    since: Instant,
    /// What the cutover waits for.
    awaited: String,
}

pub(crate) fn run(migration: Migration<'_>, out: &mut dyn Reporter) -> Outcome<()> {
    let (args, verifier, standing) = (migration.args, Verifier::default(), Standing::default());
    let mut cutover = Cutover { migration, verifier, fenced: Vec::new(), standing, since: world::now(), awaited: String::new() };
    cutover.approach()?;
    let began = world::now();
    let end_import =
        |migration: &mut Migration<'_>| migration.registry.iter().try_for_each(|registry| registry.end(&mut migration.clusters.target));
    let finished = cutover.finish().and_then(|()| cutover.migration.persist(end_import));
    let Cutover { mut migration, standing, .. } = cutover;
    migration.meter.end();
    if let Err(trouble) = finished {
        if !matches!(trouble, Trouble::Replaced) {
            fence::lift(args, &migration.clusters.from, &Vec::from_iter(migration.epochs.keys().cloned()));
        }
        return Err(trouble);
    }
    let promote = Control::Promote { run: migration.run, topics: migration.survey.copied.iter().map(id_of).collect() };
    migration.persist(|migration| migration.clusters.target.import_control(&promote).on_target()).inspect_err(|_| {
        note!("the topics may be open already: keep the source's clients shut out, and run the same command again");
    })?;
    let Migration { mut clusters, survey, copier, bulletin, .. } = migration;
    drop((copier, bulletin));
    let (topics, seconds) = (count(survey.copied.len(), "topic"), world::since(began).as_secs_f32());
    let printed = conclude(out, "open", &survey.names(), &format!("cut over in {seconds:.1} s: the target now serves {topics}"));
    let switched = switch(args);
    drop_ledger(&mut clusters, &survey);
    switched.and(watch(&mut clusters, &standing.ends, args.watch)).and(printed)
}

/// A cutover of all topics ends the migration, so no wave needs its marks any more.
fn drop_ledger(clusters: &mut Clusters, survey: &Survey) {
    if clusters.selection.is_all()
        && let Err(trouble) = survey.ledger.clone().delete(&mut clusters.target)
    {
        note!("the marks of the migration stay until the same command is run again: {trouble}");
    }
}

impl Cutover<'_> {
    /// Does all that can be done while the source has its clients.
    fn approach(&mut self) -> Outcome<()> {
        // The second round has only what came during the first.
        for _ in 0..if self.migration.args.verify { 2 } else { 0 } {
            self.catch_up()?;
            self.migration.persist(|migration| self.verifier.check(&mut migration.clusters, &migration.survey.copied))?;
        }
        self.catch_up()?;
        self.migration.persist(Migration::sync_all)?;
        self.catch_up()
    }

    fn catch_up(&mut self) -> Outcome<()> {
        let migration = &mut self.migration;
        loop {
            migration.tick()?;
            migration.check_whole()?;
            if migration.caught_up_ms() == 0 {
                continue;
            }
            let why = match migration.survey.out_of_sync() {
                Some(why) => why,
                None => match migration.attempt(is_close_behind)? {
                    Some(true) => break,
                    Some(false) => format!("the copy is more than {:?} behind, the limit of --max-lag", migration.args.max_lag),
                    None => continue,
                },
            };
            migration.say_once(format!("the cutover waits: {why}"));
        }
        migration.meter.end();
        Ok(())
    }

    /// Returns when the target has all that the fenced source has.
    fn finish(&mut self) -> Outcome<()> {
        let args = self.migration.args;
        let has_fence = args.acl_fence || args.fence_command.is_some();
        if has_fence {
            self.migration.copier.board().rate = None;
        } else {
            note!("caught up; stop the source's producers and consumers now");
        }
        args.fence_command.iter().try_for_each(|command| fence::shell("--fence-command", command))?;
        let (began, limit) = (world::now(), args.cutover_timeout.or(has_fence.then_some(FENCED_MAX)));
        loop {
            let round = self.round();
            if let Err(Trouble::Passing(why)) = &round {
                self.awaited = why.clone();
            }
            if self.migration.attempt(|_| round)? == Some(true) {
                return Ok(());
            }
            if limit.is_some_and(|limit| world::since(began) > limit.saturating_add(args.quiet_time)) {
                return Err(Trouble::failed(format!("the cutover was given up, and the topics stay locked: {}", self.awaited)));
            }
            self.migration.meter.say(&format!("the cutover waits: {}", self.awaited));
            pause(2 * TICK);
        }
    }

    fn round(&mut self) -> Outcome<bool> {
        self.migration.heed_copier()?;
        let is_at_rest = self.look()?;
        self.migration.settle_doubts()?;
        if !is_at_rest || !self.is_copied()? {
            return self.migration.write_groups(self.standing.groups.clone(), false).map(|()| false);
        }
        let migration = &mut self.migration;
        if migration.args.verify {
            self.verifier.check(&mut migration.clusters, &migration.survey.copied)?;
        }
        migration.producers = plan::producers(migration.args, &mut migration.clusters.source)?;
        migration.announce(&migration.survey.copied.clone())?;
        migration.write_groups(self.standing.groups.clone(), true)?;
        migration.sync_settings(&migration.survey.names())?;
        // The source is at rest, so this has every id that its records carry.
        migration.sync_schemas(true)?;
        migration.check_whole()?;
        if let Some(why) = migration.sync_rules(true)?.exposure(migration.args) {
            return Err(Trouble::failed(why));
        }
        let guarded = protection::guarded(&mut migration.clusters.source, migration.survey.names()).on_source()?;
        if let Some(why) = protection::exposure(migration.args, guarded, &mut migration.clusters.target, &[])? {
            return Err(Trouble::failed(why));
        }
        if let Some(why) = users::obstacle(migration.args, &mut migration.clusters)? {
            return Err(Trouble::failed(why));
        }
        let repeats = queues::warnings(&self.standing.groups);
        let is_final = self.look()? && self.is_copied()?;
        repeats.iter().filter(|_| is_final).for_each(|warning| self.migration.say_once(format!("warning: {warning}")));
        Ok(is_final)
    }

    /// Whether the source is at rest, and has been for long enough.
    fn look(&mut self) -> Outcome<bool> {
        let migration = &mut self.migration;
        migration.sync_topics()?;
        if migration.args.acl_fence && self.fenced != migration.survey.names() {
            fence::set_acls(&mut migration.clusters.source, &migration.survey.names())?;
            self.fenced = migration.survey.names();
            migration.say_once("the source now denies writes to the topics".into());
        }
        migration.check_whole()?;
        // In this order: a transaction that ends in between moves what is read after it.
        let (source, partitions) = (&mut migration.clusters.source, partitions(&migration.survey.copied));
        let transaction = unfinished_transaction(source, &migration.survey).on_source()?;
        let stable = offsets(source, &partitions, LATEST, true).on_source()?;
        let standing = Standing { ends: offsets(source, &partitions, LATEST, false).on_source()?, groups: migration.source_groups()? };
        let open = partitions.iter().find(|partition| stable[*partition] < standing.ends[*partition]);
        let open = open.map(|partition| format!("{} has an open transaction at offset {}", named(partition), stable[partition]));
        let moved = (standing != self.standing).then(|| standing.change_from(&self.standing));
        self.standing = standing;
        let Some(why) = transaction.or(moved).or(open).or_else(|| migration.survey.out_of_sync()) else {
            return Ok(world::since(self.since) >= migration.args.quiet_time);
        };
        (self.since, self.awaited) = (world::now(), why);
        Ok(false)
    }

    /// Asks the target itself whether every log ends where the source's does, and has no open transaction.
    fn is_copied(&mut self) -> Outcome<bool> {
        let (migration, ends) = (&mut self.migration, &self.standing.ends);
        let tracks = migration.copier.board().tracks.clone();
        if let Some((behind, _)) = ends.iter().find(|(p, end)| tracks.get(p).is_none_or(|t| t.position() != Some(**end) || t.doubts > 0)) {
            self.awaited = format!("{} is still being copied", named(behind));
            return Ok(false);
        }
        let parts = ends.keys().map(|partition| Part { partition: tracks[partition].address, ..Part::default() }).collect();
        let states = Importer::new(migration.run).append(&mut migration.clusters.target, parts).on_target()?;
        let Some(((partition, end), state)) =
            ends.iter().zip(states).find(|((_, end), state)| [state.end, state.last_stable] != [**end; 2])
        else {
            return Ok(true);
        };
        self.awaited = format!("{} is still being copied", named(partition));
        if let Some(track) = migration.copier.board().tracks.get_mut(partition) {
            track.copy = None;
            track.stopped = (state.end == *end).then(|| format!("the transaction at offset {} lacks its marker", state.last_stable));
        }
        Ok(false)
    }
}

impl Standing {
    fn change_from(&self, before: &Standing) -> String {
        let written = self.ends.iter().find(|(partition, end)| before.ends.get(partition) != Some(end));
        match (written, self.groups.iter().find(|(name, group)| before.groups.get(*name) != Some(group))) {
            (Some((partition, _)), _) if !before.ends.is_empty() => format!("{} has just been written to", named(partition)),
            (None, Some((name, _))) => format!("group '{name}' has just committed offsets"),
            _ => "the source must stay at rest for a moment".to_owned(),
        }
    }
}

/// Whether the copy reaches the source's present log ends within `--max-lag`.
pub(crate) fn is_close_behind(migration: &mut Migration<'_>) -> Outcome<bool> {
    let mut ends = offsets(&mut migration.clusters.source, &partitions(&migration.survey.copied), LATEST, false).on_source()?;
    let began = world::now();
    loop {
        migration.check_whole()?;
        migration.heed_copier()?;
        ends.retain(|partition, end| migration.copier.board().tracks.get(partition).and_then(|track| track.position()) < Some(*end));
        if ends.is_empty() || world::since(began) >= migration.args.max_lag {
            return Ok(ends.is_empty());
        }
        pause(TICK);
    }
}

/// Names a transaction that may still change a copied topic or a group's offset in one.
fn unfinished_transaction(source: &mut Cluster, survey: &Survey) -> Result<Option<String>, ClientError> {
    let mut ids = BTreeSet::new();
    for node in survey.source.brokers.iter().map(|broker| broker.id) {
        let listed =
            source.call(&To::Node(node), |_| ListTransactionsRequest::default().with_state_filters(UNFINISHED.map(text).into()))?;
        ClientError::check(listed.error_code, None, || format!("transactions of broker {node}"))?;
        ids.extend(listed.transaction_states.iter().map(|state| state.transactional_id.to_string()));
    }
    let all = if ids.is_empty() { Vec::new() } else { source.transactions(|id| ids.contains(id))? };
    let stays = |name: &str| survey.source.topic(name).is_some_and(|topic| !topic.internal) && !survey.copies(name);
    let found = all
        .iter()
        .filter(|one| one.started_ms.is_some())
        .find(|one| one.partitions.iter().any(|(topic, _)| survey.copies(topic)) || !one.partitions.iter().any(|(topic, _)| stays(topic)));
    if let Some(one) = found {
        return Ok(Some(format!("transaction '{}' is open, with a timeout of {} s", one.id, one.timeout_ms / 1000)));
    }
    // One that writes only to topics that stay may have read a copied one.
    let has_offsets = all.iter().flat_map(|one| &one.partitions).any(|(topic, _)| topic == "__consumer_offsets");
    if !has_offsets || survey.copied.is_empty() {
        return Ok(None);
    }
    let groups = source.retry(|source| open_offsets::groups(source, &survey.names()))?;
    Ok(groups.first().map(|group| format!("group '{group}' has offsets in an open transaction")))
}

pub(crate) fn switch(args: &Options) -> Outcome<()> {
    let switched = args.switch_command.iter().try_for_each(|command| fence::shell("--switch-command", command));
    switched.inspect_err(|_| note!("the topics are open all the same: send the clients to the target"))
}

/// Fails if the source gets records beyond these ends.
fn watch(clusters: &mut Clusters, ends: &Offsets, time: Duration) -> Outcome<()> {
    if !time.is_zero() {
        note!("watching the source for late writes for {} s", time.as_secs_f32());
    }
    let began = world::now();
    clusters.source.set_timeout(clusters.source.timeout().min(Duration::from_secs(5)));
    loop {
        clusters.go_on()?;
        match late_writes(clusters, ends) {
            Ok(late) if !late.is_empty() => {
                late.iter().for_each(|what| note!("{}", harmless(what)));
                return Err(Trouble::failed("the source was written to after the cutover, and the target lacks these records"));
            }
            _ if world::since(began) < time => pause(5 * TICK),
            Ok(_) => return Ok(()),
            // It may well have been shut down.
            Err(trouble) => {
                note!("cannot watch for late writes: {trouble}");
                return Ok(());
            }
        }
    }
}

fn late_writes(clusters: &mut Clusters, ends: &Offsets) -> Outcome<Vec<String>> {
    let mut survey = clusters.survey()?;
    survey.opened.retain(|topic| ends.contains_key(&(topic.name.clone(), 0)));
    let now = offsets(&mut clusters.source, &partitions(&[survey.opened, survey.copied].concat()), LATEST, false).on_source()?;
    let grown = now.iter().map(|(partition, end)| (partition, ends.get(partition).unwrap_or(&0), end)).filter(|(_, then, end)| then < end);
    Ok(grown.map(|(partition, then, end)| format!("{}: offsets {then} to {} are only on the source", named(partition), end - 1)).collect())
}

/// Finishes for a command that ended after it had opened the topics. The copy ends where the target's own leader epochs begin.
pub(crate) fn after_the_fact(args: &Options, clusters: &mut Clusters, survey: &Survey, out: &mut dyn Reporter) -> Outcome<()> {
    let names = Vec::from_iter(survey.opened.iter().map(|topic| topic.name.clone()));
    let served = [&names[..], &survey.replaced].concat();
    conclude(out, "open", &served, &format!("already cut over: the target serves {}", count(served.len(), "topic")))?;
    if args.dry_run {
        return Ok(());
    }
    switch(args)?;
    if args.cutover {
        drop_ledger(clusters, survey);
    }
    let epochs = survey.opened.iter().flat_map(|topic| &topic.partitions).map(|p| p.leader_epoch);
    let epochs: BTreeMap<_, _> = partitions(&survey.opened).into_iter().zip(epochs).collect();
    let ends = clusters.target.retry(|target| {
        let (mut ends, mut both) = (Offsets::new(), partitions(&target.metadata(Topics::Named(&names))?.topics));
        both.retain(|partition| epochs.contains_key(partition));
        for (node, led) in target.by_leader(&both)? {
            for (partition, found) in epoch_ends(target, node, &led, |partition| (epochs[partition], -1))? {
                ClientError::check(found.error_code, None, || named(&partition))?;
                ends.insert(partition, found.end_offset.max(0));
            }
        }
        Ok(ends)
    });
    watch(clusters, &ends.on_target()?, if args.cutover { args.watch } else { Duration::ZERO })
}
