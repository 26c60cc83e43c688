//! Writes a tiered topic's name, partitions, settings and ends to the store when they change. A restore then does not depend on a later
//! pack, and notices when the newest ones are lost.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_tier::Flaw;
use coreline_tier::description::Description;
use coreline_tier::name::Id;

use super::lease::Images;
use super::{Lane, Tiering, ownership};
use crate::metadata::config::keeping;
use crate::metadata::deleted::former_name;
use crate::metadata::image::ConfigMap;
use crate::runtime::yield_budget::Pace;
use crate::time;

const TICK_MAX: Duration = Duration::from_secs(1);
/// New packs alone cause at most one description of a topic in this time.
const ENDS_EVERY: Duration = Duration::from_secs(5);

/// What this node has written last of each tier.
type Written = BTreeMap<Id, Described>;

struct Described {
    name: Arc<str>,
    partitions: usize,
    settings: Option<Arc<ConfigMap>>,
    defaults: Vec<(String, String)>,
    ends: BTreeMap<i32, i64>,
    at: Instant,
}

/// Acts while this node is the controller. Runs on the metadata shard until that stops.
pub async fn keep(tiering: Rc<Tiering>, images: Images) {
    let mut written = Written::new();
    while tiering.sleep(tiering.node.lease_period.min(TICK_MAX)).await {
        let outcome = if tiering.is_in_charge(&images()) && tiering.node.may_upload() {
            write_changed(&tiering, &images, &mut written).await
        } else {
            // Another node writes meanwhile, or the store may come back empty.
            written.clear();
            Ok(())
        };
        tiering.describing_trouble.replace(outcome.err().map(|flaw| format!("the settings of a tiered topic cannot be stored: {flaw}")));
    }
}

async fn write_changed(tiering: &Tiering, images: &Images, written: &mut Written) -> Result<(), Flaw> {
    let (image, mut pace) = (images(), Pace::new());
    let (mut before, mut outcome) = (std::mem::take(written), Ok(()));
    let default = |name: &str| Some((name.to_owned(), keeping::of_cluster(&image, name)?.to_string()));
    let defaults = Vec::from_iter(Description::DEFAULTS.into_iter().filter_map(default));
    // A topic without packs cannot be restored.
    for (id, tier) in image.tiers.topics.iter().filter(|(_, tier)| !tier.entries.is_empty()) {
        pace.step().await;
        let Some(topic) = image.topic(*id) else { continue };
        let ends = tier.entries.iter().filter(|(_, entry)| entry.packs.is_some()).map(|(partition, entry)| (*partition, entry.end.get()));
        let (tier, settings) = (tier.id, image.topic_config(&topic.name));
        let present = Described {
            name: Arc::clone(image.public_name(topic)),
            partitions: topic.partitions.len(),
            settings: settings.cloned(),
            defaults: defaults.clone(),
            ends: ends.collect(),
            at: time::now(),
        };
        let is_recent = |last: &Described| present.at - last.at < tiering.node.lease_period.min(ENDS_EVERY);
        let is_up_to_date = |last: &Described| {
            (&last.name, last.partitions) == (&present.name, present.partitions)
                && (&last.settings, &last.defaults) == (&present.settings, &present.defaults)
                && (last.ends == present.ends || is_recent(last))
        };
        if let Some(last) = before.remove(&tier).filter(is_up_to_date) {
            written.insert(tier, last);
            continue;
        }
        if outcome.is_err() || tiering.is_stopping() {
            continue;
        }
        let settings = settings.into_iter().flat_map(|own| own.iter()).map(|(key, value)| (key.to_string(), value.to_string()));
        let description = Description {
            name: Some(former_name(&present.name).to_owned()),
            is_deleted: topic.is_deleted(),
            partitions: present.partitions as i32,
            settings: settings.chain(defaults.iter().cloned()).collect(),
            written_ms: time::now_ms(),
            ends: present.ends.clone(),
        };
        let check = ownership(&images());
        outcome = tiering.run(Lane::Upkeep, move |library| check(library).and_then(|()| library.describe(tier, &description))).await;
        if outcome.is_ok() {
            written.insert(tier, present);
        }
    }
    outcome
}
