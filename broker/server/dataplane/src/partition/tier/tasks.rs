//! The loops of a shard for its tiered partitions, and what they report. Each has its own task, so a store that hangs holds up only those
//! that need it.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_storage::io::Disk;
use coreline_tier::entry::Change;
use coreline_tier::report::LedPartition;
use coreline_wire::TopicPartition;
use coreline_wire::ids::Offset;
use futures_util::stream::{self, StreamExt};

use super::recovery::Need;
use super::release::move_local_starts;
use super::upload_loop::upload;
use crate::config::live::LiveConfig;
use crate::metrics::Gauge;
use crate::partition::{Partition, PartitionManager};
use crate::runtime::task_queue::{self, Queue, Task};
use crate::runtime::yield_budget::{Pace, STEPS_PER_TURN};
use crate::tier::reads::Wanted;
use crate::tier::{Duty, TierSettings, Tiering};
use crate::time;

/// Longest time between two looks for work that needs no reading.
const TICK_MAX: Duration = Duration::from_secs(1);
const TICK_MIN: Duration = Duration::from_millis(10);
/// Partitions of a shard that recover at the same time.
const RECOVERIES_AT_ONCE: usize = 16;
/// The same for those that read records back before they remove them, and for those that look at their packs.
const PROOFS_AT_ONCE: usize = 8;
const AUDITS_AT_ONCE: usize = 4;
/// Most changes in one request to the controller.
const CHANGES_MAX: usize = 256;
/// Listing and catalog are compared after so many periods of the lease: a day.
const AUDIT_PERIODS: u32 = 1_440;
/// A partition takes about as long as this number of lookups.
const STEPS_OF_A_PARTITION: usize = 8;

pub(super) type Partitions<D> = Rc<PartitionManager<D>>;

/// A shard's part of the node's health.
#[derive(Clone, Debug, Default)]
pub struct TierCondition {
    /// Each sentence once, without the names of topics.
    pub troubles: std::collections::BTreeSet<String>,
    /// About so many bytes of its replicas are not uploaded.
    pub pending_bytes: u64,
}

/// Starts the loops. They end after [`Tiering::stop`].
pub fn start<D: Disk>(partitions: &Partitions<D>, tiering: &Rc<Tiering>, config: Rc<LiveConfig>) -> Vec<Task<()>> {
    let known = Rc::downgrade(partitions);
    tiering.on_arrival.get_or_init(|| {
        Box::new(move |id| {
            if let Some(partition) = known.upgrade().and_then(|partitions| partitions.get(id).ok()) {
                partition.high_watermark.interrupt();
            }
        })
    });
    let own = || (Rc::clone(partitions), Rc::clone(tiering));
    vec![
        task_queue::spawn(Queue::Background, "tier_upload", upload(own())),
        task_queue::spawn(Queue::Background, "tier_recovery", recover(own())),
        task_queue::spawn(Queue::Background, "tier_retention", retain_locally(own(), config)),
        task_queue::spawn(Queue::Background, "tier_retention", retain_in_tier(own())),
        task_queue::spawn(Queue::Background, "tier_retention", release(own())),
        task_queue::spawn(Queue::Background, "tier_retention", audit(own())),
    ]
}

/// Waits for the next look; false if the shard is stopping.
pub(super) async fn tick(tiering: &Tiering) -> bool {
    tiering.sleep(look_every(tiering)).await
}

pub(super) fn look_every(tiering: &Tiering) -> Duration {
    tiering.settings().round.clamp(TICK_MIN, TICK_MAX)
}

/// Says when a round is due, by the setting of the moment.
struct Rounds(Instant);

impl Rounds {
    fn is_due(&mut self, every: Duration) -> bool {
        let is_due = time::now() - self.0 >= every;
        if is_due {
            self.0 = time::now();
        }
        is_due
    }
}

impl<D: Disk> PartitionManager<D> {
    /// The partitions that have a tier and pass a test.
    pub(super) async fn tiered(&self, is_wanted: impl Fn(&Partition<D>) -> bool) -> Vec<Rc<Partition<D>>> {
        if self.image().tiers.topics.is_empty() {
            return Vec::new();
        }
        let (mut found, mut pace) = (Vec::new(), Pace::new());
        let mut walk = self.walk();
        while let Some(partition) = walk.next().await {
            let has_tier = partition.config.borrow().tier.is_some();
            if has_tier && is_wanted(&partition) {
                found.push(partition);
            }
            pace.steps(if has_tier { STEPS_OF_A_PARTITION } else { 0 }).await;
        }
        found
    }

    /// The tiered partitions that this node is elected to lead.
    pub(crate) async fn tier_report(&self) -> Vec<LedPartition> {
        let troubles = self.tiering.get().map(|tiering| tiering.troubles()).unwrap_or_default();
        let elected = self.tiered(|partition| partition.assigned.borrow().leader == self.broker).await;
        let rows = elected.iter().filter_map(|partition| {
            let (entry, log) = (partition.tier()?.entry, &partition.log);
            let first_trouble = troubles.range((partition.id, Duty::Recovery)..=(partition.id, Duty::Read(Offset::MAX))).next();
            Some(LedPartition {
                topic: partition.name().to_string(),
                partition: partition.id.partition,
                log_start: partition.log_start().get(),
                local_start: log.log_start_offset().get(),
                tier_end: entry.end.get(),
                high_watermark: partition.high_watermark.get().get(),
                tier_bytes: entry.bytes(),
                local_bytes: log.size_bytes(),
                pending_bytes: log.estimate_bytes_from(entry.end),
                trouble: first_trouble.map(|(_, why)| why.clone()),
            })
        });
        rows.collect()
    }

    /// This shard's part of the node's health.
    pub(crate) async fn tier_condition(&self) -> TierCondition {
        let pending_bytes = Cell::new(0);
        let count = |partition: &Partition<D>| {
            pending_bytes.set(pending_bytes.get() + partition.tier().map_or(0, |tier| partition.log.estimate_bytes_from(tier.entry.end)));
            false
        };
        self.tiered(count).await;
        let troubles = match self.tiering.get() {
            Some(tiering) => match tiering.node.outage() {
                Some(outage) => [outage].into(),
                None => tiering.troubles().into_values().chain(tiering.general_troubles()).collect(),
            },
            None if self.image().tiers.topics.is_empty() => Default::default(),
            None => ["it has no remote storage: set remote.log.storage.system.enable and remote.log.storage.url".to_owned()].into(),
        };
        TierCondition { troubles, pending_bytes: pending_bytes.get() }
    }
}

async fn recover<D: Disk>((partitions, tiering): (Partitions<D>, Rc<Tiering>)) {
    let mut retries = Rounds(time::now());
    while tick(&tiering).await {
        let has_need = |partition: &Partition<D>| partition.tier().is_some_and(|tier| partition.recovery_need(&tier).is_some());
        let mut needy = partitions.tiered(|partition| has_need(partition) && !partition.log.is_disk_hung()).await;
        // A gap stays until somebody acts, and each look at it is a listing.
        if !retries.is_due(tiering.settings().round) {
            let has_gap =
                |partition: &Partition<D>| partition.tier().and_then(|tier| partition.recovery_need(&tier)) == Some(Need::Adoption);
            needy.retain(|partition| !has_gap(partition) || !tiering.has_trouble(partition.id, Duty::Recovery));
        }
        let (own, tiering) = (Rc::clone(&partitions), Rc::clone(&tiering));
        let round = async move {
            let one = async |partition: Rc<Partition<D>>| {
                tiering.note(partition.id, Duty::Recovery, &Box::pin(partition.recover(&own, &tiering)).await)
            };
            stream::iter(needy).for_each_concurrent(RECOVERIES_AT_ONCE, &one).await;
        };
        partitions.unless_a_disk_hangs("tier_recovery", round).await;
    }
}

/// Never waits for the store. Also keeps settings, troubles and metrics up to date.
async fn retain_locally<D: Disk>((partitions, tiering): (Partitions<D>, Rc<Tiering>), config: Rc<LiveConfig>) {
    let (mut rounds, mut samples, mut settings_of) = (Rounds(time::now()), Rounds(time::now()), None);
    while tick(&tiering).await {
        let image = partitions.image();
        tiering.drop_unused_extents();
        tiering.keep_troubles(|id, duty| still_matters(&partitions, id, duty));
        // Resolving the settings takes long, and each pack of the cluster makes a new image.
        let effective = config.effective(&image);
        if settings_of.as_ref().is_none_or(|known| !Arc::ptr_eq(known, &effective)) && !image.tiers.is_idle() {
            settings_of = Some(effective);
            tiering.set_settings(TierSettings::of(&config, &image));
        }
        drop(image);
        let led = partitions.tier_report().await;
        tiering.metrics.set(Gauge::TierBytes, led.iter().map(|row| row.tier_bytes as i64).sum());
        tiering.metrics.set(Gauge::TierPendingBytes, led.iter().map(|row| row.pending_bytes as i64).sum());
        if samples.is_due(tiering.node.lease_period) {
            let due = partitions.tiered(|partition| partition.led_tier().is_some()).await;
            tiering.backlog.set(tiering.backlog.get().with(due.iter().map(|partition| partition.bytes_due()).sum()));
        }
        let is_behind = tiering.backlog.get().trouble().is_some();
        let is_troubled =
            |row: &&LedPartition| row.trouble.is_some() || tiering.node.outage().is_some() || is_behind && row.pending_bytes > 0;
        tiering.metrics.set(Gauge::TierTroubledPartitions, led.iter().filter(is_troubled).count() as i64);
        if !rounds.is_due(tiering.settings().round) {
            continue;
        }
        let (own, tiering) = (Rc::clone(&partitions), Rc::clone(&tiering));
        let round = async move {
            let (mut due, mut pace) = (Vec::new(), Pace::new());
            for partition in own.tiered(|partition| !partition.log.is_disk_hung()).await {
                let Some(tier) = partition.tier().filter(|_| !tiering.is_stopping()) else { continue };
                partition.review_outrun(&tiering, &tier);
                match partition.review_local_retention(&tiering, &tier).await {
                    Ok(start) => due.push((partition, start, tier.rules.id)),
                    Err(error) if partition.should_log_error() => {
                        tracing::error!(partition = %partition.id, %error, "cannot apply local retention")
                    }
                    Err(_) => {}
                }
                pace.steps(STEPS_OF_A_PARTITION).await;
            }
            // A tier that was switched off meanwhile no longer has a copy.
            due.retain(|(partition, _, id)| partition.tier().is_some_and(|tier| tier.rules.id == *id));
            move_local_starts(&own, &Vec::from_iter(due.into_iter().map(|(partition, start, _)| (partition, start)))).await;
        };
        partitions.unless_a_disk_hangs("tier_retention", round).await;
    }
}

/// Applies local retention, as far as the store proves that it has the records.
async fn release<D: Disk>((partitions, tiering): (Partitions<D>, Rc<Tiering>)) {
    let mut has_progress = false;
    while !tiering.is_stopping() && (has_progress || tick(&tiering).await) {
        let is_due = |partition: &Partition<D>| partition.tier().is_some_and(|tier| partition.proof_due(&tier).is_some());
        let due = partitions.tiered(|partition| is_due(partition) && !partition.log.is_disk_hung()).await;
        let (own, tiering) = (Rc::clone(&partitions), Rc::clone(&tiering));
        let round = async move {
            let proofs = stream::iter(due).map(|partition| Box::pin(partition.prove(&tiering))).buffer_unordered(PROOFS_AT_ONCE);
            let (mut proofs, mut has_moved) = (proofs.ready_chunks(CHANGES_MAX), false);
            while let Some(ready) = proofs.next().await {
                let moves = Vec::from_iter(ready.into_iter().flatten().filter_map(|proof| proof.into_move(&tiering)));
                has_moved |= move_local_starts(&own, &moves).await;
            }
            has_moved
        };
        has_progress = partitions.unless_a_disk_hangs("tier_retention", round).await == Some(true);
    }
}

/// Has every replica look at the store in each round, and at once after news of damage.
async fn audit<D: Disk>((partitions, tiering): (Partitions<D>, Rc<Tiering>)) {
    let (mut rounds, mut days) = (Rounds(time::now()), Rounds(time::now()));
    while tick(&tiering).await {
        let sight = tiering.node.sight();
        if !sight.is_own || sight.is_silent {
            continue;
        }
        let suspects = tiering.node.take_suspects(|id| partitions.get(id).is_ok());
        for (id, offset) in &suspects {
            partitions.get(*id).iter().for_each(|partition| partition.knowledge().suspect(*offset));
        }
        let is_new_day = days.is_due(tiering.node.lease_period * AUDIT_PERIODS);
        let is_round = rounds.is_due(tiering.settings().round) || is_new_day;
        let is_suspected = |id| suspects.binary_search_by_key(&id, |(id, _)| *id).is_ok();
        let is_due = |partition: &Partition<D>| is_round || partition.has_fresh_damage() || is_suspected(partition.id);
        let due = partitions.tiered(|partition| is_due(partition) && !partition.log.is_disk_hung()).await;
        let (own, tiering) = (Rc::clone(&partitions), Rc::clone(&tiering));
        let round = async move {
            let one = async |partition: Rc<Partition<D>>| {
                if is_new_day {
                    partition.knowledge().grow_old();
                }
                Box::pin(partition.audit(&own, &tiering)).await;
            };
            // Most partitions have nothing to look at, and so never wait.
            for some in due.chunks(STEPS_PER_TURN / STEPS_OF_A_PARTITION) {
                stream::iter(some).map(Rc::clone).for_each_concurrent(AUDITS_AT_ONCE, &one).await;
                task_queue::reactor_turn().await;
            }
        };
        partitions.unless_a_disk_hangs("tier_retention", round).await;
    }
}

fn still_matters<D: Disk>(partitions: &PartitionManager<D>, id: TopicPartition, duty: Duty) -> bool {
    let Some((tier, partition)) = partitions.get(id).ok().and_then(|partition| Some((partition.tier()?, partition))) else { return false };
    match duty {
        Duty::Recovery => partition.recovery_need(&tier).is_some(),
        // The audit takes the damage over.
        Duty::Proof => partition.proof_due(&tier).is_some() || partition.has_fresh_damage(),
        Duty::Audit if partition.knowledge().has_found_loss() => true,
        _ if partition.led_tier().is_none() => false,
        Duty::Upload => partition.upload_due_to(&tier).is_some(),
        Duty::Read(offset) => tier.entry.packs.is_some_and(|packs| offset >= packs.first.from),
        Duty::Retention | Duty::Sweep | Duty::Audit => true,
    }
}

async fn retain_in_tier<D: Disk>((partitions, tiering): (Partitions<D>, Rc<Tiering>)) {
    let mut rounds = Rounds(time::now());
    while tick(&tiering).await {
        if !rounds.is_due(tiering.settings().round) {
            continue;
        }
        let (own, tiering) = (Rc::clone(&partitions), Rc::clone(&tiering));
        let round = async move {
            let mut pace = Pace::new();
            for some in own.tiered(|partition| partition.led_tier().is_some() && !partition.log.is_disk_hung()).await.chunks(CHANGES_MAX) {
                let (mut changes, mut trims) = (Vec::new(), Vec::new());
                for partition in some {
                    let Some((tier, epoch)) = partition.led_tier().filter(|_| !tiering.is_stopping()) else { continue };
                    let expired = partition.expire(&tiering, &tier, epoch).await;
                    tiering.note(partition.id, Duty::Retention, &expired);
                    if let Ok(Some(change)) = expired {
                        if let Change::Trim { log_start, .. } = change.change {
                            trims.push((changes.len(), partition, tier.entry.log_start..log_start));
                        }
                        changes.push(change);
                    }
                    changes.extend(partition.sweep(&own, &tiering).await);
                    pace.steps(STEPS_OF_A_PARTITION).await;
                }
                let granted = tiering.commit(changes).await;
                for (_, partition, offsets) in
                    trims.into_iter().filter(|(place, _, offsets)| granted.get(*place) == Some(&true) && !offsets.is_empty())
                {
                    crate::partition::log_retention(&partition.name(), partition.id.partition, offsets);
                }
            }
            read_again(&own, &tiering);
        };
        partitions.unless_a_disk_hangs("tier_retention", round).await;
    }
}

/// Repeats failed reads, so that health notices a repair without a consumer.
fn read_again<D: Disk>(partitions: &PartitionManager<D>, tiering: &Rc<Tiering>) {
    for (id, duty) in tiering.troubles().into_keys() {
        if let Duty::Read(from) = duty
            && let Some(remote) = partitions.get(id).ok().and_then(|partition| partition.remote_with(from))
        {
            tiering.offer(remote, Wanted { from, upper: from, max_bytes: 0, at_least_one: false });
        }
    }
}
