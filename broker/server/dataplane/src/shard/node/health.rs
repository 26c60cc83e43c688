//! Gathers the facts of health on the metadata shard: from the metadata, this node's shards and the other nodes. Nothing runs unless
//! somebody asks. The rules are in `coreline_health::health`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coreline_health::health::clocks::AGREE_WITHIN_MS;
use coreline_health::health::links::Link;
use coreline_health::health::{self, Condition, Facts, Health, Node, Placed, Probation, Report, UnequalDefault};
use coreline_storage::io::in_flight::{self, Work};
use coreline_storage::io::{Disk, shortage};
use coreline_storage::log::producer_state::PRODUCERS_MAX;
use coreline_wire::TopicPartition;
use coreline_wire::acl::{GROUP_PREFIX, Permission};
use coreline_wire::ids::BrokerId;
use futures_util::future::{join, join_all, join3};

use super::limit_uses;
use crate::config::authorization::Mode;
use crate::config::keeping::{self, Difference};
use crate::config::promise::Promise;
use crate::config::unapplied;
use crate::config::{Config, HostPort, effective};
use crate::metadata::disks::Disks;
use crate::metadata::probation::Effect;
use crate::metadata::racks::RackRules;
use crate::metadata::{Endpoint, MetadataImage};
use crate::planted::planted;
use crate::runtime::yield_budget::{Pace, STEPS_PER_TURN};
use crate::runtime::{blocking, clock, simulation};
use crate::shard::lifecycle::Phase;
use crate::shard::topic::id_reuse;
use crate::shard::{Shard, ShardReply, ShardRequest};
use crate::sys;
use crate::time;

/// Time for the answer of a shard.
const SHARD_WITHIN: Duration = Duration::from_secs(2);
/// A partition that waits this long without a commit has stalled, and a node that needs longer for new metadata is behind.
pub const STALLED_AFTER: Duration = Duration::from_millis(1_500);
/// No shorter silence of a disk is a hang.
const HUNG_AFTER_MIN: Duration = Duration::from_secs(3);
/// No kind of work may take more times as long as a write.
const PATIENCE_MAX: u32 = 12;
/// Most damaged replicas that a shard names.
const DAMAGED_MAX: usize = 1_000;
/// Most bad links that a node names.
const BAD_LINKS_MAX: usize = 16;
/// Most unknown racks that are named.
const UNKNOWN_RACKS_MAX: usize = 8;
/// Most troubles of tiered storage that a shard names.
const TIER_TROUBLES_MAX: usize = 3;

/// A sentence, if the disk has neither completed nor failed its work for too long.
pub fn hung_disk(config: &Config) -> Option<String> {
    let limit = hung_after(config);
    // A read of records may wait for an index or checksums, which are small files.
    silent_work(limit).map(describe_silence).or_else(|| silent_for(2 * limit, [Work::Read, Work::Lookup]))
}

/// A sentence about a stuck shard, whose open calls make any disk seem hung; or [`hung_disk`], unless other disks of the node go on.
pub fn hung_node(shard: &Shard) -> Option<String> {
    let stuck = shard.lifecycle.vitals.stuck().map(|(id, time)| format!("shard {id} has had no turn for {} s", time.as_secs()));
    let hung = hung_disk(&shard.config).filter(|_| !shard.disks.can_do_without_one());
    match (stuck, hung) {
        (Some(stuck), Some(hung)) => Some(format!("{stuck}; as far as it knows, {hung}")),
        (stuck, hung) => stuck.or(hung),
    }
}

/// For how long a disk has answered none of its writes, or of other work with its longer patience. Zero below `limit`.
pub fn disk_silence(limit: Duration) -> Duration {
    silent_work(limit).map_or(Duration::ZERO, |(_, silence)| silence)
}

/// [`hung_disk`] for a node whose metadata stand still. They may wait for a small file or a directory, so these get the time of a write.
pub fn hung_files(config: &Config) -> Option<String> {
    silent_for(hung_after(config), [Work::FileSystem, Work::Lookup])
}

/// True if what hangs is a read. Readers give up, so its end does not show that the disk answers.
pub fn has_hung_read(config: &Config) -> bool {
    silent_for(hung_after(config), [Work::Read, Work::Lookup]).is_some()
}

/// How long a disk may be silent before it counts as hung.
pub fn hung_after(config: &Config) -> Duration {
    // A leader has to report its disk before it blames its followers and drops them from the ISR.
    Duration::from_millis(u64::try_from(config.replica_lag_time_max_ms / 2).unwrap_or(0)).max(HUNG_AFTER_MIN)
}

fn silent_for(time: Duration, kinds: [Work; 2]) -> Option<String> {
    silent_work(time / PATIENCE_MAX).filter(|(work, silence)| kinds.contains(work) && *silence >= time).map(describe_silence)
}

fn silent_work(limit: Duration) -> Option<(Work, Duration)> {
    if simulation::is_running() { simulation::disk()?.hung(limit) } else { in_flight::hung(limit) }
}

fn describe_silence((work, silence): (Work, Duration)) -> String {
    format!("the disk has not answered {} for {} s", work.name(), silence.as_secs())
}

/// One shard's part of [`condition`].
pub(in crate::shard) async fn of_shard(shard: &Shard) -> Box<Condition> {
    // A scrape must not count as allocations of the requests that it measures.
    sys::uncounted_polls(async { Box::new(gather(shard).await) }).await
}

async fn gather(shard: &Shard) -> Condition {
    let stalled = async { if planted!(StallUnreported) { 0 } else { shard.partitions.stalled(STALLED_AFTER).await } };
    // Side by side, because each turn of a busy shard delays the answer.
    let (stalled, survey, mut limits) = join3(stalled, shard.partitions.survey(), limit_uses::measure(shard)).await;
    limits.note(&health::limits::PRODUCERS, (survey.most_producers, PRODUCERS_MAX));
    limits.note(&health::limits::LOST_BYTES, super::tails::use_of_limit(shard, survey.lost_bytes_needed));
    let ((damaged, stats), image) = (shard.partitions.condition(), shard.image());
    let damaged = damaged.into_iter().filter_map(|tp| label(&image, tp)).take(DAMAGED_MAX).collect();
    let emptied_to = image.imports.reborn.values().max().copied().filter(|_| has_forgotten_earlier_lives(shard));
    let tier = shard.partitions.tier_condition().await;
    let setbacks = survey.setbacks.into_iter().map(|failed| health::Setback {
        work: failed.chore.name().to_owned(),
        partition: image.topic_name(failed.partition.topic).map(|topic| (topic.to_string(), failed.partition.partition)),
        error: failed.error,
    });
    Condition {
        limits,
        setbacks: setbacks.collect(),
        stuck_queues: crate::shard::share::dead_letters::stuck(shard),
        leaderless_ends: survey.leaderless.into_iter().filter_map(|(tp, end)| Some((label(&image, tp)?, end.get()))).collect(),
        tier_troubles: tier.troubles.into_iter().take(TIER_TROUBLES_MAX).collect(),
        tier_pending_bytes: tier.pending_bytes,
        damaged,
        stalled,
        emptied_to,
        full: stats.space_low,
        free_bytes: i64::try_from(stats.free_bytes).ok(),
        ..Condition::default()
    }
}

/// True if this shard is sure that it has no log, offset or delivery state of a deleted topic whose id has returned.
fn has_forgotten_earlier_lives(shard: &Shard) -> bool {
    let image = shard.image();
    let is_reborn = |topic| image.imports.reborn.contains_key(&topic);
    let has_offsets = shard.coordinator.as_ref().is_some_and(|groups| groups.inspect(|groups| groups.may_have_offsets(&is_reborn)));
    let has_share_state = shard.share.driver.inspect(|shares| shares.may_have_state(&is_reborn));
    shard.disks.offline().is_none() && !shard.partitions.has_earlier_life() && !has_offsets && !has_share_state
}

/// What this node knows of itself.
pub async fn condition(shard: &Shard) -> Condition {
    let ask = async |id| (id, clock::within(SHARD_WITHIN, shard.mesh.call(id, ShardRequest::Condition)).await);
    let (own, replies) = join(of_shard(shard), join_all(shard.mesh.shards().filter(|id| *id != shard.id).map(ask))).await;
    let is_named = shard.disks.volumes().iter().any(|volume| volume.hangs());
    let (futile_denials, ignores_groups) = survey_denials(shard).await;
    let mode = shard.authorizer.borrow().mode;
    let mut all = Condition {
        futile_denials,
        ignores_groups,
        is_not_serving: shard.lifecycle.phase() != Phase::Serving,
        // Writes that stand still show as stalled partitions; reads show only here.
        failure: hung_node(shard).or_else(|| silent_for(STALLED_AFTER, [Work::Read, Work::Lookup]).filter(|_| !is_named)),
        directories: shard
            .disks
            .volumes()
            .iter()
            .filter(|_| shard.disks.are_several())
            .filter_map(|volume| super::disks::describe(volume))
            .collect(),
        offline_directory: shard.disks.offline().map(|disk| shard.disks.volumes()[disk].dir.absolute()),
        kept_tails: super::tails::kept(shard),
        bad_certificates: shard.net.certificates().in_trouble(),
        open: shard.config.open_ports().into_iter().map(|port| port.name).collect(),
        unenforced_mode: (mode != Mode::On && shard.config.has_logins()).then(|| mode.word().to_owned()),
        unapplied: unapplied::of(&shard.config, &shard.image()).into_iter().map(|note| (note.what, note.next)).collect(),
        has_slow_disk: shard.image().is_slow(shard.node_id()),
        slow_followers: shard.quotas.objective.slow_followers(),
        is_short: if simulation::is_running() { simulation::disk().is_some_and(|disk| disk.is_short()) } else { shortage::is_waiting() },
        bad_links: shard.quorum.iter().flat_map(|quorum| quorum.links()).filter(Link::is_bad).take(BAD_LINKS_MAX).collect(),
        clock_ahead_ms: Some(time::system_ms() - time::now_ms()).filter(|ms| shard.quorum.is_some() && ms.unsigned_abs() > AGREE_WITHIN_MS),
        expires_nothing: shard.quorum.is_some() && time::passed_ms() == 0 && time::jump_ms().is_none(),
        clock_jump_ms: time::jump_ms(),
        io: crate::program::io_mode().map(str::to_owned),
        runs: Some(shard.lifecycle.attendance.runs()),
        ..*own
    };
    for (id, reply) in replies {
        if let Some(Ok(ShardReply::Condition(part))) = reply {
            all.full |= part.full;
            all.damaged.extend(part.damaged);
            all.stalled += part.stalled;
            all.limits.merge(part.limits);
            all.setbacks.extend(part.setbacks);
            all.stuck_queues.extend(part.stuck_queues);
            all.leaderless_ends.extend(part.leaderless_ends);
            all.tier_troubles.extend(part.tier_troubles);
            all.tier_pending_bytes += part.tier_pending_bytes;
            all.emptied_to = all.emptied_to.min(part.emptied_to);
        } else {
            all.emptied_to = None;
            all.failure.get_or_insert_with(|| format!("shard {id} does not respond"));
        }
    }
    if !all.tier_troubles.is_empty() {
        all.tier_growth_bytes_per_s = shard.partitions.tiering().and_then(|tiering| tiering.node.growth(all.tier_pending_bytes));
    }
    if let Some(position) = all.emptied_to {
        all.is_stamped = id_reuse::stamp(shard, position).await;
        all.emptied_to = all.is_stamped.then_some(position);
    }
    all
}

/// See [`Condition::futile_denials`] and [`Condition::ignores_groups`].
async fn survey_denials(shard: &Shard) -> (usize, bool) {
    let (image, policy, mut pace) = (shard.image(), Arc::clone(&shard.authorizer.borrow().policy), Pace::new());
    let (ignores_groups, serves_clients) = (shard.config.ignores_groups(), !shard.config.client_listeners().is_empty());
    let (mut futile, mut binds_all) = (0, false);
    for acl in image.security.acls.iter().take_while(|_| serves_clients) {
        if ignores_groups && acl.permission == Permission::Deny && acl.principal.starts_with(GROUP_PREFIX) {
            binds_all = true;
        } else {
            futile += usize::from(policy.futility(acl, &image).is_some());
        }
        pace.step().await;
    }
    (futile, binds_all)
}

/// The facts of the whole cluster, with the nodes' addresses on this listener.
pub async fn facts(shard: &Shard, listener: &str) -> Facts {
    let of_others = async {
        match &shard.quorum {
            Some(quorum) => quorum.survey().await,
            None => Facts { state: health::State { controller: Some(shard.node_id().get()), ..Default::default() }, ..Facts::default() },
        }
    };
    let last_run = shard.image().imports.last_run;
    let (mut facts, own) = join(of_others, condition(shard)).await;
    (facts.last_run, facts.now_ms) = (last_run, time::now_ms());
    facts.reports.insert(shard.node_id().get(), Report::Given(own));
    let image = shard.image();
    (facts.standbys, facts.standby_age_max_ms) = (image.imports.site.standbys.clone(), shard.config.effective(&image).standby_age_max_ms);
    (facts.state.is_coreline, facts.partitions) = (true, image.live_partition_count());
    let shape = |topic: &crate::metadata::TopicImage| (topic.partitions.len(), image.topic_config(&topic.name));
    for (name, topic) in image.deletions().filter_map(|(name, note)| Some((name, image.kept(name, note)?))) {
        facts.deleted_topics += 1;
        facts.unlike_successors += usize::from(image.topic_by_name(name).is_some_and(|successor| shape(successor) != shape(topic)));
    }
    add_nodes(&mut facts, &image, listener);
    add_partitions(&mut facts, &image).await;
    add_defaults(&mut facts, &shard.config, &image).await;
    facts
}

/// Judges, and turns the verdict into what the caller sends. With many partitions that runs on the pool, unless a disk holds the pool up.
pub async fn verdict<T: Send + 'static>(facts: Facts, render: impl Fn(Health) -> T + Clone + Send + 'static) -> T {
    let (is_small, facts) = (facts.state.partitions.len() <= STEPS_PER_TURN, Arc::new(facts));
    let work = move || render(health::judge(&facts));
    if is_small { work() } else { blocking::compute_soon(work).await }
}

fn add_nodes(facts: &mut Facts, image: &MetadataImage, listener: &str) {
    let (disks, address) = (Disks::of(image), |endpoint: &Endpoint| HostPort { host: endpoint.host.clone(), port: endpoint.port });
    for broker in image.brokers() {
        let id = broker.id;
        facts.state.nodes.push(Node {
            id: id.get(),
            address: broker.endpoint(listener).or(broker.endpoints.first()).map(|own| address(own).to_string()).unwrap_or_default(),
            rack: broker.rack.as_deref().map(str::to_owned),
            fenced: broker.fenced,
            drained: image.is_drained(id),
            leaving: image.is_decommissioning(id),
            full: image.is_full(id),
            cordoned: image.is_cordoned(id),
            damaged: disks.damaged_on(id).filter_map(|tp| label(image, tp)).collect(),
        });
        if let Some(verdict) = image.probation(id) {
            facts.probations.insert(id.get(), Probation { reason: verdict.reason, is_enforced: verdict.effect == Effect::Enforced });
        }
        facts.drained_now.extend(image.is_drained_now(id).then_some(id.get()));
        // A further listener on loopback is for tools on the node's own host.
        for own in broker.endpoints.iter().map(address).filter(|own| !broker.fenced && (own.is_public() || broker.endpoints.len() == 1)) {
            facts.advertised.entry(own.to_string().to_ascii_lowercase()).or_default().insert(id.get());
        }
    }
}

async fn add_partitions(facts: &mut Facts, image: &MetadataImage) {
    let reported = facts.reports.values().filter_map(|report| if let Report::Given(own) = report { Some(&own.damaged) } else { None });
    let damaged = facts.state.nodes.iter().map(|node| &node.damaged).chain(reported).flatten();
    let damaged_topics: BTreeSet<&str> = damaged.filter_map(|label| label.split(':').next()).collect();
    let numbers = |ids: &[BrokerId]| ids.iter().map(|id| id.get()).collect::<Vec<i32>>();
    let (mut pace, mut sorted) = (Pace::new(), std::collections::BTreeMap::new());
    let racks = image.open_racks().len();
    let known_racks = BTreeSet::from_iter(image.brokers().filter_map(|node| node.rack.as_deref()));
    for topic in image.topics().filter(|topic| !topic.is_deleted()) {
        if let Some(closure) = image.closure(topic.id).filter(|_| !image.is_hidden(topic)) {
            facts.closed.insert(topic.name.to_string(), health::Closed::of(closure));
        }
        let (mut promise, is_damaged) = (None, damaged_topics.contains(&*topic.name));
        let rules = RackRules::of(image, &topic.name);
        let unknown = rules.leader_racks().iter().filter(|rack| !known_racks.contains(rack.as_str()));
        facts.unknown_racks.extend(unknown.take(UNKNOWN_RACKS_MAX - facts.unknown_racks.len()).cloned());
        for (index, p) in (0..).zip(&topic.partitions) {
            pace.step().await;
            if racks > 1 && is_crowded(image, p.target(), racks) {
                facts.crowded.get_or_insert_with(|| (0, (image.public_name(topic).to_string(), index))).0 += 1;
            }
            let (leader, moves) = (Some(p.leader.get()).filter(|id| *id >= 0), p.is_moving() || !p.planned.is_empty());
            let is_short = leader.is_none() || p.isr.len() < p.replicas.len() && !planted!(ShortIsrUnreported);
            let lacks_rack = leader.is_some() && !rules.are_met_by(&p.isr);
            if !(is_short || lacks_rack || moves || is_damaged || p.replicas.len() == 1 && facts.state.nodes.len() > 1) {
                continue;
            }
            let name = (topic.name.to_string(), index);
            facts.min_racks.extend(lacks_rack.then(|| (name.clone(), rules.min())));
            if leader.is_none() {
                facts.awaited.insert(name.clone(), numbers(&p.awaited(|id| image.is_active(id))));
            } else if is_short {
                let promise = promise.get_or_insert_with(|| Promise::of(image, &topic.name));
                facts.min_isr.insert(name.clone(), p.min_isr(promise.min_insync_replicas));
            }
            let (replicas, in_sync, moving_to) = (numbers(&p.origin()), numbers(&p.isr), moves.then(|| numbers(p.target())));
            sorted.insert((&topic.name, index), Placed { name, internal: topic.is_internal(), leader, replicas, in_sync, moving_to });
        }
    }
    facts.state.partitions = Vec::with_capacity(sorted.len());
    for placed in sorted.into_values() {
        facts.state.partitions.push(placed);
        pace.step().await;
    }
    // The ledger of a migration stays closed between its waves, and no client waits for it.
    facts.closed.retain(|name, _| !name.starts_with(coreline_client::metadata::LEDGER_PREFIX));
}

/// True if two replicas share a rack, although another of so many racks has none. A node without a rack shares it with no other.
fn is_crowded(image: &MetadataImage, replicas: &[BrokerId], racks: usize) -> bool {
    let named = || replicas.iter().filter_map(|id| image.broker(*id)?.rack.as_deref());
    let used = named().enumerate().filter(|(place, rack)| !named().take(*place).any(|earlier| earlier == *rack)).count();
    used < named().count().min(racks)
}

async fn add_defaults(facts: &mut Facts, config: &Config, image: &MetadataImage) {
    for Difference { name, applied, nodes } in keeping::differences(image) {
        let nodes = nodes.into_iter().map(|(value, ids)| (value, ids.into_iter().map(BrokerId::get).collect())).collect();
        facts.unequal_defaults.push(UnequalDefault { name: name.to_owned(), applied, nodes });
    }
    facts.unknown_defaults = keeping::unknown_nodes(image).map(BrokerId::get).collect();
    if image.tiers.topics.is_empty() || !effective::topic_settings(config, image, "").is_compacted() {
        return;
    }
    let mut pace = Pace::new();
    for name in image.tiers.topics.keys().filter_map(|id| Some(&image.live_topic(*id)?.name)) {
        pace.step().await;
        if image.topic_config(name).is_none_or(|own| !own.contains_key("cleanup.policy")) {
            facts.compacted_tiers.push(name.to_string());
        }
    }
}

fn label(image: &MetadataImage, tp: TopicPartition) -> Option<String> {
    Some(format!("{}:{}", image.live_topic(tp.topic)?.name, tp.partition))
}
