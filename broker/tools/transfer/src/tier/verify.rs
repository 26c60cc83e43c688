//! `coreline tier verify`: reads the store itself, and compares it with the entries that the cluster has committed.
//!
//! The entries are read before the store is listed, so a pack that is uploaded meanwhile is never missed. They are read again afterwards,
//! and what retention has removed or an upload has committed by then is no finding.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use coreline_client::{Cluster, To};
use coreline_reports::failure::Failure;
use coreline_reports::meter::Meter;
use coreline_reports::tier::reports::{self, Reports};
use coreline_text::visible::harmless;
use coreline_tier::chain::Chain;
use coreline_tier::entry::Entry;
use coreline_tier::lease::MARKER;
use coreline_tier::library::Library;
use coreline_tier::name::{Folder, Id, TIERS};
use coreline_tier::report::{Question, SUSPECTS_MAX, Suspect, TieredTopic};
use coreline_tier::{Flaw, unless_outage};
use coreline_wire::ids::Offset;
use serde::Serialize;

use super::store::{self, Listing, check_pack};
use crate::address::StoreAddress;
use crate::selection::Selection;
use crate::some_of;

/// What the command has found.
#[derive(Debug, Default, Serialize)]
#[allow(missing_docs)] // The manual has the fields.
pub struct Findings {
    pub store: String,
    pub topics: Vec<String>,
    pub partitions: usize,
    pub packs: usize,
    pub bytes: u64,
    pub damage: Vec<Damage>,
    /// Why the check has ended early.
    pub outage: Option<String>,
    /// Objects in the folders of this cluster's topics that no catalog lists.
    pub orphans: Vec<String>,
    /// Folders and objects that belong to no topic of this cluster.
    pub unknown: BTreeSet<String>,
    /// Why the store does not count as sound.
    #[serde(skip)]
    pub failures: Vec<String>,
}

/// Offsets that cannot be read from the store.
#[derive(Debug, Serialize)]
#[allow(missing_docs)] // The manual has the fields.
pub struct Damage {
    pub topic: String,
    pub partition: i32,
    pub first_offset: i64,
    pub last_offset: i64,
    pub why: String,
}

type Topics = BTreeMap<String, TieredTopic>;

/// Checks the chosen topics in a store, or in the nodes' own if the URL is empty. With `reads_all` it reads every byte.
pub fn verify(cluster: &mut Cluster, store: &StoreAddress, selection: &Selection, reads_all: bool) -> Result<Findings, Failure> {
    let reports = Reports::gather(cluster)?;
    let library = open(store, &reports)?;
    let known = reports.topics();
    selection.check(&Vec::from_iter(known.keys().cloned()), "the cluster's tiered storage")?;
    let chosen = Vec::from_iter(known.values().filter(|topic| selection.has(&topic.name)));
    let cannot_tell = |flaw: Flaw| Failure::Failed(format!("cannot tell whether remote storage is sound: {flaw}"));
    let listing = list(&library, &chosen, selection.is_all()).map_err(cannot_tell)?;
    let lacks_marker = check_marker(&library, &chosen, &listing).map_err(cannot_tell)?;

    let mut findings = Findings { store: library.url(), ..Findings::default() };
    let checked = findings.check(&library, &listing, &chosen, reads_all);
    findings.outage = checked.err().map(|outage| outage.to_string());

    let later = Reports::gather(cluster)?;
    findings.forget_expired(&known, &later.topics());
    // Damage in a copy of the store does not concern the nodes.
    if store.url.is_empty() || Some(&store.url) == later.with_store().and_then(|report| report.url.as_ref()) {
        findings.tell_nodes(cluster, &later);
    }
    findings.add_gaps_below_logs(&later);
    if findings.outage.is_none() {
        let named = findings.name_strays(&library, &listing, [&reports, &later]);
        findings.outage = named.err().map(|outage| outage.to_string());
    }
    if later.given.iter().any(|report| report.hides_topics) {
        note!("warning: the tiered topics that this user may not describe are not checked, and their folders count as unknown");
    }
    findings.conclude(lacks_marker);
    Ok(findings)
}

fn open(address: &StoreAddress, reports: &Reports) -> Result<Library, Failure> {
    let own = reports.with_store();
    let own_url = own.and_then(|report| report.url.as_ref());
    let Some(url) = Some(&address.url).filter(|url| !url.is_empty()).or(own_url) else {
        return Err(Failure::Failed("there is no remote storage to verify: no node has remote.log.storage.url".into()));
    };
    let usual_endpoint = own.filter(|_| Some(url) == own_url).and_then(|report| report.endpoint.clone());
    store::open(&StoreAddress { url: url.clone(), ..address.clone() }, usual_endpoint)
}

fn list(library: &Library, chosen: &[&TieredTopic], is_all: bool) -> Result<Listing, Flaw> {
    if is_all {
        return library.list(TIERS);
    }
    let mut listing = Listing::new();
    for topic in chosen {
        listing.append(&mut library.list(&format!("{TIERS}/{}", topic.tier))?);
    }
    Ok(listing)
}

/// Returns what is wrong with the marker. Fails for a place that has nothing at all, whose packs would all be called missing.
fn check_marker(library: &Library, chosen: &[&TieredTopic], listing: &Listing) -> Result<Option<Flaw>, Flaw> {
    if chosen.iter().flat_map(|topic| &topic.entries).all(|entry| entry.packs.is_none()) {
        return Ok(None);
    }
    match unless_outage(library.marker())? {
        Ok(Some(_)) => Ok(None),
        Ok(None) if listing.is_empty() => Err(Flaw::Outage(format!(
            "{} has no marker and no remote segment, so it may be another place, or not mounted here",
            library.url()
        ))),
        Ok(None) => Ok(Some(library.damage(MARKER, "is missing"))),
        Err(damage) => Ok(Some(damage)),
    }
}

impl Findings {
    /// Fails at the first outage, and keeps what it has found until then.
    fn check(&mut self, library: &Library, listing: &Listing, topics: &[&TieredTopic], reads_all: bool) -> Result<(), Flaw> {
        let total = topics.iter().flat_map(|topic| &topic.entries).map(Entry::bytes).sum();
        let mut meter = Meter::new("verified");
        for topic in topics {
            self.topics.push(topic.name.clone());
            for (partition, entry) in (0..).zip(&topic.entries) {
                let folder = Folder { tier: topic.tier, partition };
                let chain = Chain::of(library, folder, entry)?;
                self.partitions += 1;
                for gap in chain.gaps(entry.log_start..entry.end) {
                    self.add_damage(&topic.name, partition, gap, "no catalog that can be read lists a remote segment with them".to_owned());
                }
                for pack in &chain.packs {
                    meter.show(self.bytes, total);
                    if let Err(damage) = unless_outage(check_pack(library, listing, folder, pack, entry.log_start, reads_all))? {
                        self.add_damage(&topic.name, partition, pack.from..pack.end(), damage.to_string());
                    }
                    self.packs += 1;
                    self.bytes += u64::from(pack.bytes);
                }
            }
        }
        Ok(())
    }

    fn add_damage(&mut self, topic: &str, partition: i32, offsets: Range<Offset>, why: String) {
        let (first_offset, last_offset) = (offsets.start.get(), offsets.end.previous().get());
        self.damage.push(Damage { topic: topic.to_owned(), partition, first_offset, last_offset, why });
    }

    /// Drops the findings about offsets that were deleted while the store was read.
    fn forget_expired(&mut self, before: &Topics, now: &Topics) {
        self.damage.retain_mut(|damage| {
            let same = now.get(&damage.topic).filter(|topic| before.get(&damage.topic).is_some_and(|was| was.tier == topic.tier));
            let Some(topic) = same else { return false };
            let log_start = topic.entries.get(damage.partition as usize).map_or(0, |entry| entry.log_start.get());
            damage.first_offset = damage.first_offset.max(log_start);
            damage.first_offset <= damage.last_offset
        });
    }

    /// Has the replicas read the damaged packs themselves, so that they upload them again and health names what stays lost.
    fn tell_nodes(&self, cluster: &mut Cluster, reports: &Reports) {
        let suspect = |damage: &Damage| Suspect { topic: damage.topic.clone(), partition: damage.partition, offset: damage.last_offset };
        let question = Question::Check(self.damage.iter().take(SUSPECTS_MAX).map(suspect).collect());
        for node in reports.given.iter().map(|report| report.node).filter(|_| !self.damage.is_empty()) {
            if let Err(error) = cluster.briefly(|cluster| reports::ask(cluster, &To::Node(node), &question)) {
                note!("warning: node {node} was not told of the damage: {error}");
            }
        }
    }

    fn add_gaps_below_logs(&mut self, reports: &Reports) {
        for ((topic, partition), (_, row)) in reports.led() {
            let gap = Offset::new(row.tier_end.max(row.log_start))..Offset::new(row.local_start);
            if !gap.is_empty() && self.topics.contains(&topic) {
                let why = "they are neither in a committed remote segment nor in the leader's log";
                self.add_damage(&topic, partition, gap, why.to_owned());
            }
        }
    }

    /// Sorts the listed objects that no catalog has, by the reports from before and after the listing.
    fn name_strays(&mut self, library: &Library, listing: &Listing, reports: [&Reports; 2]) -> Result<(), Flaw> {
        let now = reports[1].topics();
        let topics: BTreeMap<_, _> = now.values().map(|topic| (topic.tier, topic)).collect();
        let given = reports.iter().flat_map(|reports| &reports.given);
        let own = given.flat_map(|report| report.topics.iter().map(|topic| topic.tier).chain(report.dropped.iter().copied()));
        let own: BTreeSet<Id> = own.into_iter().collect();
        // A listing has the objects of a folder in a row.
        let mut last: Option<(Folder, Chain)> = None;
        for object in listing.keys() {
            let Some((folder, name)) = Folder::of_object_or_part(object) else {
                self.unknown.insert(object.clone());
                continue;
            };
            if !own.contains(&folder.tier) {
                self.unknown.insert(format!("{TIERS}/{}/", folder.tier));
            }
            let Some(topic) = topics.get(&folder.tier).filter(|topic| self.topics.contains(&topic.name)) else { continue };
            let entry = usize::try_from(folder.partition).ok().and_then(|index| topic.entries.get(index));
            let Some(entry) = entry else {
                self.unknown.insert(format!("{folder}/"));
                continue;
            };
            // The leader is about to remove it.
            if name.end <= entry.log_start {
                continue;
            }
            let chain = match last.take().filter(|(of, _)| *of == folder) {
                Some((_, chain)) => chain,
                None => Chain::of(library, folder, entry)?,
            };
            if !chain.may_have(name) {
                self.orphans.push(object.clone());
            }
            last = Some((folder, chain));
        }
        Ok(())
    }

    fn conclude(&mut self, marker_flaw: Option<Flaw>) {
        for Damage { topic, partition, first_offset, last_offset, why } in &self.damage {
            note!("{}", harmless(&format!("topic '{topic}' partition {partition}, offsets {first_offset} to {last_offset}: {why}")));
        }
        let mut failures = Vec::from_iter(marker_flaw.map(|flaw| format!("{flaw}, so the nodes do not use remote storage")));
        if !self.damage.is_empty() {
            let names = Vec::from_iter(self.damage.iter().map(|damage| &damage.topic).collect::<BTreeSet<_>>());
            let next = "replicas upload again what they still have. If a later check finds the same, put the objects back, or give the \
                        records up with `coreline topic trim`";
            failures.push(format!("{} lacks records of {}; {next}", self.store, some_of(&names)));
        }
        failures.extend(self.outage.as_ref().map(|why| format!("cannot tell whether the rest is sound: {why}")));
        self.failures = failures;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_deleted_during_the_check_is_no_damage() {
        let topics = |tier, log_start| {
            let entries = vec![Entry { log_start: Offset::new(log_start), ..Entry::default() }];
            Topics::from([("t".to_owned(), TieredTopic { is_deleted: false, name: "t".into(), tier: Id([tier; 16]), entries })])
        };
        let left = |now: Topics| {
            let mut findings = Findings::default();
            findings.add_damage("t", 0, Offset::new(10)..Offset::new(20), "is missing".into());
            findings.forget_expired(&topics(1, 0), &now);
            findings.damage.first().map(|damage| damage.first_offset)
        };
        assert_eq!([left(topics(1, 0)), left(topics(1, 19)), left(topics(1, 20))], [Some(10), Some(19), None]);
        assert_eq!([left(topics(2, 0)), left(Topics::new())], [None, None], "the topic was replaced or deleted");
    }
}
