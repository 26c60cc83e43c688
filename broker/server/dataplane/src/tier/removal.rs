//! Removes objects: the packs below a committed log start, and the folders of dropped tiers. Nothing goes for being unknown.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use coreline_controller::tiers::TierRequest;
use coreline_tier::Flaw;
use coreline_tier::name::{Folder, Id};
use coreline_wire::ids::Offset;

use super::lease::Images;
use super::{Lane, Tiering, ownership};
use crate::metadata::MetadataImage;
use crate::metrics::Counter;
use crate::planted::planted;
use crate::time;

/// Objects that are removed after one look at the marker.
const REMOVED_AT_ONCE: usize = 32;
/// The folder of a dropped tier is emptied again after so many periods of the lease, for uploads that were still on their way.
const SECOND_PASS_PERIODS: u32 = 60;
const TICK_MAX: Duration = Duration::from_secs(1);

impl Tiering {
    /// Whether objects may be removed at the moment.
    pub fn may_remove(&self) -> bool {
        self.node.may_remove() || planted!(CopyRemovesObjects)
    }

    /// Removes the packs of a folder that end at or below this offset, committed or not.
    pub async fn sweep(&self, images: &dyn Fn() -> std::sync::Arc<MetadataImage>, folder: Folder, end: Offset) -> Result<(), Flaw> {
        let unwanted = self.run(Lane::Upkeep, move |library| library.list_up_to(folder, end)).await?;
        // Also without any: the empty listing of another store says nothing.
        for some in unwanted.chunks(REMOVED_AT_ONCE).chain(unwanted.is_empty().then_some(&[][..])) {
            let (check, objects, is_checked) = (ownership(&images()), some.to_vec(), !planted!(CopyRemovesObjects));
            let removal = self.run(Lane::Upkeep, move |library| {
                if is_checked {
                    check(library)?;
                }
                objects.iter().try_for_each(|object| library.remove(object))
            });
            removal.await?;
            self.metrics.add(Counter::TierObjectsRemoved, some.len() as u64);
        }
        Ok(())
    }
}

/// When the folder of a dropped tier is emptied next.
struct Pass {
    at: Instant,
    is_last: bool,
    /// Why the last try has failed.
    trouble: Option<String>,
}

/// Empties the folders of dropped tiers while this node is the controller. Runs on the metadata shard until that stops.
pub async fn empty_dropped(tiering: Rc<Tiering>, images: Images) {
    let mut passes: BTreeMap<Id, Pass> = BTreeMap::new();
    let period = tiering.node.lease_period;
    while tiering.sleep(period.min(TICK_MAX)).await {
        let image = images();
        passes.retain(|tier, _| image.tiers.dropped.contains_key(tier));
        for (&tier, &partitions) in &image.tiers.dropped {
            let pass =
                passes.entry(tier).or_insert(Pass { at: time::now() + tiering.settings().delete_delay, is_last: false, trouble: None });
            let is_in_charge = tiering.is_in_charge(&image);
            pass.trouble.take_if(|_| !is_in_charge);
            if !is_in_charge || !tiering.may_remove() || time::now() < pass.at {
                continue;
            }
            match empty(&tiering, &images, tier, partitions).await {
                Ok(()) if pass.is_last => _ = tiering.ask(TierRequest::Emptied(tier)).await,
                Ok(()) => *pass = Pass { at: time::now() + period * SECOND_PASS_PERIODS, is_last: true, trouble: None },
                Err(flaw) => {
                    tracing::warn!(%tier, "cannot remove the objects of a deleted tier, trying again: {flaw}");
                    pass.at = time::now() + period;
                    pass.trouble = Some(format!("the objects of a deleted topic cannot be removed: {flaw}"));
                }
            }
        }
        tiering.removal_trouble.replace(passes.values().find_map(|pass| pass.trouble.clone()));
    }
}

async fn empty(tiering: &Tiering, images: &Images, tier: Id, partitions: i32) -> Result<(), Flaw> {
    for partition in 0..partitions {
        tiering.sweep(&**images, Folder { tier, partition }, Offset::MAX).await?;
    }
    let check = ownership(&images());
    tiering.run(Lane::Upkeep, move |library| check(library).and_then(|()| library.remove_description(tier))).await
}
