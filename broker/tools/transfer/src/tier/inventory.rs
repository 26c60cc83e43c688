//! Finds the topics of a store without any metadata, and for each partition the run of packs that can be restored.
//!
//! A store also has packs that were never committed. Their records were stable and their catalogs list committed packs, so they do no
//! harm, unless a later leader has written others in their place. So the newest pack is the last one of the highest epoch.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use coreline_tier::catalog::Pack;
use coreline_tier::chain::Chain;
use coreline_tier::description::Description;
use coreline_tier::entry::Entry;
use coreline_tier::library::Library;
use coreline_tier::name::{Folder, Id, PackName, TIERS};
use coreline_tier::pack::{Context, Index, Open};
use coreline_tier::{Flaw, unless_outage};
use coreline_wire::ids::Offset;

use super::store::{Listing, check_pack};
use crate::defaults::keys;
use crate::settings::Values;

/// A store as it was listed.
pub(super) struct Inventory<'a> {
    library: &'a Library,
    listing: Listing,
    /// The packs of each folder, newest first.
    folders: BTreeMap<Folder, Vec<PackName>>,
}

/// The folder of one topic.
#[derive(Default)]
pub(super) struct StoredTopic {
    pub(super) tier: Id,
    /// That of the pack that was written last, with the name, partitions and settings of a later description.
    pub(super) context: Context,
    /// The retention that it inherited, by the names for topics, as far as that is known.
    pub(super) inherited: Values,
    pub(super) written_ms: i64,
    /// It was deleted, and waited for its removal.
    pub(super) is_deleted: bool,
    /// Why the settings may be older than the topic's last ones.
    pub(super) doubt: Option<String>,
    /// How far its description says that the partitions were uploaded; empty if that is not known.
    pub(super) ends: BTreeMap<i32, i64>,
}

/// What can be restored of a partition.
#[derive(Debug, Default)]
pub(super) struct StoredLog {
    /// They follow each other without a gap.
    pub(super) packs: Vec<Pack>,
    pub(super) offsets: Range<i64>,
    /// The highest leader epoch of their batches.
    pub(super) epoch: i32,
    /// The transactions whose markers followed the last pack.
    pub(super) open: Vec<Open>,
    /// Why records before or after those packs are left out, although the store should have them.
    pub(super) damage: Vec<String>,
    /// Offsets before them that the partition had at its last upload. They are lost, or have expired since.
    pub(super) absent: Range<i64>,
}

impl<'a> Inventory<'a> {
    pub(super) fn take(library: &'a Library) -> Result<Inventory<'a>, Flaw> {
        let listing = library.list(TIERS)?;
        let mut folders: BTreeMap<Folder, Vec<PackName>> = BTreeMap::new();
        for (folder, name) in listing.keys().filter_map(|object| Folder::of_object(object)) {
            folders.entry(folder).or_default().push(name);
        }
        folders.values_mut().for_each(|names| names.sort_by_key(|name| Reverse((name.epoch, name.end, name.random))));
        Ok(Inventory { library, listing, folders })
    }

    /// The topics by name and age, and the tiers of which no index can be read.
    pub(super) fn topics(&self) -> Result<(Vec<StoredTopic>, Vec<Id>), Flaw> {
        let mut by_tier: BTreeMap<Id, Option<StoredTopic>> = BTreeMap::new();
        for folder in self.folders.keys() {
            let known = by_tier.entry(folder.tier).or_default();
            let Some((_, Index { label, context, .. })) = self.newest(*folder, None, &mut Vec::new())? else { continue };
            let partitions = known.as_ref().map_or(0, |topic| topic.context.partitions).max(context.partitions);
            let found = StoredTopic { tier: folder.tier, context, written_ms: label.written_ms, ..StoredTopic::default() };
            let mut later = known.take().filter(|topic| topic.written_ms > found.written_ms).unwrap_or(found);
            // The clocks of nodes differ, and a tiered topic only grows.
            later.context.partitions = partitions;
            *known = Some(later);
        }
        let unreadable = by_tier.iter().filter(|(_, topic)| topic.is_none()).map(|(tier, _)| *tier).collect();
        let mut topics = Vec::from_iter(by_tier.into_values().flatten());
        let mut descriptions = self.library.descriptions()?;
        for topic in &mut topics {
            match descriptions.remove(&topic.tier) {
                Some(Ok(description)) => topic.follow(description),
                Some(Err(damage)) => topic.doubt = Some(damage.to_string()),
                None => {}
            }
        }
        topics.sort_by(|a, b| (&a.context.topic, a.written_ms).cmp(&(&b.context.topic, b.written_ms)));
        Ok((topics, unreadable))
    }

    /// The partitions of a topic. With `reads_all` every pack is read to find damage; without, only the listing and the catalogs are.
    pub(super) fn logs(&self, topic: &StoredTopic, reads_all: bool) -> Result<Vec<StoredLog>, Flaw> {
        (0..topic.context.partitions).map(|partition| self.log(Folder { tier: topic.tier, partition }, reads_all)).collect()
    }

    fn log(&self, folder: Folder, reads_all: bool) -> Result<StoredLog, Flaw> {
        let mut damage = Vec::new();
        let Some((entry, index)) = self.newest(folder, Some(reads_all), &mut damage)? else {
            return Ok(StoredLog { damage, ..StoredLog::default() });
        };
        let chain = Chain::of(self.library, folder, &entry)?;
        let mut packs: Vec<Pack> = Vec::new();
        let mut reached = entry.end;
        let mut obstacle = None;
        for pack in chain.packs.iter().rev() {
            if pack.end() != reached {
                break;
            }
            obstacle = if packs.is_empty() { None } else { self.flaw_of(folder, pack, entry.log_start, reads_all)? };
            if obstacle.is_some() {
                break;
            }
            packs.push(*pack);
            reached = pack.from;
        }
        // Retention removes the oldest packs first. So the chain has a hole if any of its packs is left below the break.
        let mut below = self.folders.get(&folder).into_iter().flatten().filter(|name| entry.log_start < name.end && name.end <= reached);
        if below.any(|name| chain.may_have(*name)) {
            let unlisted = || format!("{}/{folder} has no catalog of the remote segments below offset {reached}", self.library.url());
            damage.push(obstacle.unwrap_or_else(unlisted));
        }
        packs.reverse();
        let epoch = entry.last_epoch().max(index.label.name.epoch).get();
        let start = reached.max(entry.log_start).get();
        let absent = entry.log_start.get()..start;
        Ok(StoredLog { packs, offsets: start..entry.end.get(), epoch, open: index.context.open, damage, absent })
    }

    /// The newest pack whose index can be read. With `check` it must also be sound, as far as that value of `reads_all` shows.
    fn newest(&self, folder: Folder, check: Option<bool>, damage: &mut Vec<String>) -> Result<Option<(Entry, Index)>, Flaw> {
        for name in self.folders.get(&folder).into_iter().flatten() {
            let found = self.library.entry_at(folder, *name).and_then(|(entry, index)| {
                if let Some((packs, reads_all)) = entry.packs.zip(check) {
                    check_pack(self.library, &self.listing, folder, &packs.newest.pack, entry.log_start, reads_all)?;
                }
                Ok((entry, index))
            });
            match unless_outage(found)? {
                Ok(found) => return Ok(Some(found)),
                Err(flaw) => damage.push(flaw.to_string()),
            }
        }
        Ok(None)
    }

    fn flaw_of(&self, folder: Folder, pack: &Pack, log_start: Offset, reads_all: bool) -> Result<Option<String>, Flaw> {
        let length = self.listing.get(&folder.object(pack.name));
        if !reads_all && length.is_some_and(|length| *length >= u64::from(pack.index_bytes) + u64::from(pack.bytes)) {
            return Ok(None);
        }
        Ok(unless_outage(check_pack(self.library, &self.listing, folder, pack, log_start, reads_all))?
            .err()
            .map(|damage| damage.to_string()))
    }
}

impl StoredTopic {
    fn follow(&mut self, mut description: Description) {
        let defaults = description.settings.extract_if(.., |(name, _)| Description::DEFAULTS.contains(&name.as_str()));
        self.inherited = defaults.filter_map(|(name, value)| Some((keys::of_brokers(&name)?.name.to_owned(), value))).collect();
        self.context.partitions = self.context.partitions.max(description.partitions);
        self.ends = description.ends;
        // Whatever the clocks say: a pack may have been on its way at the change.
        if let Some(name) = description.name {
            (self.context.topic, self.is_deleted) = (name, description.is_deleted);
        }
        // A controller of an earlier release does not keep it up to date.
        if description.written_ms >= self.written_ms {
            self.context.settings = description.settings;
        }
    }
}

impl StoredLog {
    /// Bytes of the batches in the packs that end above an offset.
    pub(super) fn bytes_above(&self, offset: i64) -> u64 {
        self.packs.iter().filter(|pack| pack.end() > Offset::new(offset)).map(|pack| u64::from(pack.bytes)).sum()
    }
}
