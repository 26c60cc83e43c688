//! A log and a tier that do not meet. The tier wins.
//!
//! | the log | what happens |
//! |---|---|
//! | is elected, and lacks uploaded records or has others | it begins anew at the tier end, with the next markers |
//! | leads, and begins above the tier end | the metadata adopt the packs in between, if the store has them |
//! | has begun above the log start | it learns the producers of the records before it (`producers.rs`) |
//!
//! Records that the tier contradicts, or that the store is not known to have, go to `lost/`.

use std::rc::Rc;
use std::sync::Arc;

use coreline_storage::io::Disk;
use coreline_storage::log::producer_state::ProducerTable;
use coreline_storage::{AppendContext, AppendError, AppendOrigin};
use coreline_tier::Flaw;
use coreline_tier::entry::{Change, Entry};
use coreline_tier::library::Library;
use coreline_tier::name::{Folder, PackName};
use coreline_tier::pack::Open;
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::record::control::EndTransactionMarker;
use coreline_wire::record::{Origin, RawBatch};

use super::Tier;
use crate::partition::election::succession::Trust;
use crate::partition::{Partition, PartitionManager};
use crate::planted::planted;
use crate::tier::{Lane, Tiering, ownership};
use crate::time;

/// Most packs that are tried for closing a gap.
const CANDIDATES_MAX: usize = 16;

/// What a partition needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    Reset,
    Adoption,
    Producers,
}

impl<D: Disk> Partition<D> {
    /// Reads nothing.
    pub(super) fn recovery_need(&self, tier: &Tier) -> Option<Need> {
        let (is_elected, leads) = (self.assigned.borrow().leader == self.broker, self.as_leader(|_| ()).is_some());
        let local_start = self.log.log_start_offset();
        if self.repairing.get() || self.closed().is_some_and(|closed| closed.is_reborn) {
            None
        } else if is_elected && !leads && self.is_behind_tier() {
            // Another replica may have more, and then leads instead.
            (!self.is_in_doubt()).then_some(Need::Reset)
        } else if leads && local_start > tier.entry.end {
            Some(Need::Adoption)
        } else {
            self.can_learn_producers(tier).then_some(Need::Producers)
        }
    }

    /// Must not be cancelled.
    pub(super) async fn recover(&self, partitions: &PartitionManager<D>, tiering: &Rc<Tiering>) -> Result<(), String> {
        let Some(tier) = self.tier() else { return Ok(()) };
        match self.recovery_need(&tier) {
            Some(Need::Reset) => self.begin_at_tier_end(partitions, tiering, &tier).await,
            Some(Need::Adoption) => self.close_gap(partitions, tiering, &tier).await,
            Some(Need::Producers) => self.learn_producers(tiering, &tier).await,
            None => Ok(()),
        }
    }

    async fn begin_at_tier_end(&self, partitions: &PartitionManager<D>, tiering: &Tiering, tier: &Tier) -> Result<(), String> {
        let (epoch, end) = (self.leader_epoch(), tier.entry.end);
        let needs_markers = tier.entry.has_open_transactions && !self.is_filling() && !planted!(TierMarkersNotWritten);
        let (producers, open) = match self.producers_before(tiering, tier, end).await {
            Ok((producers, open)) => (Some(producers), open),
            Err(flaw) if needs_markers => return Err(format!("the leader's log lacks uploaded records, and {flaw}")),
            Err(_) => Default::default(),
        };
        let is_secured = self.secure_held(partitions, tiering, tier).await;
        let is_same = self.tier().is_some_and(|now| now.entry.end == end && self.recovery_need(&now) == Some(Need::Reset));
        if !is_same || !self.begin_repair(epoch) {
            return Ok(());
        }
        let (partition, topic, log_end) = (self.id, &self.topic, self.log.log_end_offset());
        if let Err(why) = self.keep_what_tier_lacks(&tier.entry, is_secured).await {
            self.end_repair();
            partitions.assigned(self);
            return Err(why);
        }
        tracing::warn!(%partition, %topic, %log_end, tier_end = %end, "the log lacks records of the tier: it goes on at the tier end");
        let outcome = self.reset_log(epoch, end, producers, if needs_markers { &open } else { &[] }).await;
        if matches!(*self.trust.borrow(), Trust::InDoubt(_)) {
            // The others are compared with the new log.
            self.trust.replace(Trust::Unproven);
        }
        self.end_repair();
        partitions.assigned(self);
        outcome.map_err(|error| format!("the log cannot begin at the tier end: {error}"))
    }

    /// Copies the records that the tier is not proven to have to `lost/`.
    async fn keep_what_tier_lacks(&self, entry: &Entry, is_secured: bool) -> Result<(), String> {
        let from = if is_secured { entry.agrees_up_to(&self.log.newest_epochs(usize::MAX)) } else { entry.log_start };
        let from = from.max(self.log.log_start_offset());
        let to = self.log.log_end_offset().previous();
        let state = Some((self.log.latest_epoch(), self.log.log_end_offset()));
        if from > to || self.tiered.kept.get() == state {
            return Ok(());
        }
        let kept = self.log.copy_to_lost(from).await;
        let folder =
            kept.map_err(|error| format!("offsets {from} to {to} of the leader are not in the tier, and cannot be kept: {error}"))?;
        self.tiered.kept.set(state);
        tracing::warn!(
            partition = %self.id, topic = %self.topic, %from, %to,
            "the tier does not have these records of the log: their segments stay in {} until you remove them", folder.display()
        );
        Ok(())
    }

    async fn reset_log(
        &self,
        epoch: LeaderEpoch,
        start: Offset,
        producers: Option<ProducerTable>,
        open: &[Open],
    ) -> Result<(), AppendError> {
        self.log.reset(start).await?;
        self.log.set_high_watermark(start);
        self.high_watermark.reset(start);
        self.stable.interrupt();
        self.ack_end.reset(start);
        if let Some(producers) = producers {
            self.log.adopt_producers(producers);
        }
        for open in open {
            let marker = EndTransactionMarker { committed: open.is_committed, coordinator_epoch: 0 };
            let batch = RawBatch::new(marker.batch(open.producer_id.get(), open.epoch.get(), time::now_ms()));
            let batch = batch.validate(Origin::Log).expect("this process has built it");
            let context = AppendContext { now_ms: time::now_ms(), leader_epoch: epoch, origin: AppendOrigin::Coordinator };
            while let Err(error) = self.log.append(&batch, context) {
                match error {
                    AppendError::Backpressure => self.log.wait_space(batch.size_bytes()).await?,
                    error => return Err(error),
                }
            }
        }
        Ok(self.log.wait_durable(self.log.log_end_offset()).await?)
    }

    async fn close_gap(&self, partitions: &PartitionManager<D>, tiering: &Tiering, tier: &Tier) -> Result<(), String> {
        let (epoch, local_start, log_end) = (self.leader_epoch(), self.log.log_start_offset(), self.log.log_end_offset());
        let (folder, entry) = (tier.folder, Arc::clone(&tier.entry));
        if !tiering.node.may_upload() {
            return Ok(());
        }
        let check = ownership(&partitions.image());
        let job = move |library: &Library| check(library).and_then(|()| candidates(library, folder, &entry, local_start..=log_end));
        let (found, listed) = tiering.run(Lane::Upkeep, job).await.map_err(|flaw| flaw.to_string())?;
        let change = match found.into_iter().find(|found| !self.contradicts(found)) {
            Some(found) => {
                tracing::warn!(partition = %self.id, from = %tier.entry.end, to = %found.end, "adopting remote segments that the metadata have lost");
                Change::Adopt { after: tier.entry.newest(), found: Box::new(found) }
            }
            // Retention has removed these records before the topic had a tier.
            None if tier.entry.packs.is_none() && listed == 0 => Change::Trim { log_start: local_start, first: None },
            None => {
                let (from, to) = (tier.entry.end, local_start.previous());
                return Err(format!("neither the leader nor {folder} has offsets {from} to {to}; `coreline topic trim` gives them up"));
            }
        };
        tiering.commit(vec![self.tier_change(tier, epoch, change)]).await;
        Ok(())
    }
}

/// The entries of the packs that end within a log, those of the latest leader first, and how many packs reach its start.
fn candidates(
    library: &Library,
    folder: Folder,
    entry: &Entry,
    log: std::ops::RangeInclusive<Offset>,
) -> Result<(Vec<Entry>, usize), Flaw> {
    let listed = library.list(&folder.to_string())?;
    let packs = listed.keys().filter_map(|object| Folder::of_object(object)).map(|(_, name)| name);
    let mut names: Vec<PackName> = packs.filter(|name| name.end >= *log.start()).collect();
    let reaching = names.len();
    names.retain(|name| log.contains(&name.end));
    names.sort_unstable_by_key(|name| std::cmp::Reverse((name.epoch, name.end)));
    let mut found = Vec::new();
    for name in names.into_iter().take(CANDIDATES_MAX) {
        let complete = library.entry_at(folder, name).and_then(|(mut found, _)| {
            found.log_start = found.log_start.max(entry.log_start);
            if let Some(packs) = found.packs.as_mut().filter(|_| found.log_start < found.end) {
                packs.first = library.pack_with(folder, &packs.newest, found.log_start)?;
            }
            Ok(found)
        });
        match complete {
            Ok(entry) => found.push(entry),
            Err(Flaw::Damage { .. }) => {}
            Err(outage) => return Err(outage),
        }
    }
    Ok((found, reaching))
}
