//! `coreline backup verify`, and the same check before a restore: every file is there, matches its checksums, and no offset is left out.

use std::collections::{BTreeMap, BTreeSet};

use coreline_reports::failure::Failure;
use coreline_reports::meter::Meter;
use coreline_text::figures::list;
use coreline_text::visible::harmless;
use coreline_tier::pack;

use super::Summary;
use super::catalog::Catalog;
use super::flaw::Flaw;
use super::manifest::{Cursors, Manifest};
use super::store::Store;
use crate::some_of;

/// What reading a backup's packs has shown.
#[derive(Default)]
pub(super) struct Findings {
    /// The files whose damage was reported.
    pub(super) damaged: BTreeSet<String>,
    /// The files that could not be read, and may be sound.
    pub(super) unread: BTreeSet<String>,
    /// The topics that cannot be restored.
    pub(super) incomplete: BTreeSet<String>,
    /// By log: its needed bytes, and its oldest timestamp.
    pub(super) logs: BTreeMap<u64, (u64, i64)>,
    /// By log: an offset at or below its first gap, if it has any.
    pub(super) gaps: BTreeMap<u64, i64>,
}

impl Findings {
    fn report(&mut self, name: &str, flaw: &Flaw) {
        report(flaw);
        match flaw {
            Flaw::Damaged(_) => self.damaged.insert(name.to_owned()),
            Flaw::Unreadable(_) => self.unread.insert(name.to_owned()),
        };
    }
}

/// Checks one backup or all, and returns the newest of them with the bytes of all. A dry run only looks whether the files are there.
pub fn verify(place: &Store, backup: Option<u32>, dry_run: bool) -> Result<Summary, Failure> {
    let catalog = Catalog::read(place)?;
    let newest = catalog.choose(backup)?;
    let mut seen = BTreeSet::new();
    let mut all = Findings::default();
    let mut damaged = Vec::new();
    let mut unread = Vec::new();
    let mut summary = None;
    let mut bytes = 0;
    for number in catalog.finished.iter().rev().copied().filter(|number| backup.is_none_or(|only| only == *number)) {
        let opened = catalog.manifest(number).inspect_err(report).inspect_err(|flaw| match flaw {
            Flaw::Damaged(_) => damaged.push(number),
            Flaw::Unreadable(_) => unread.push(number),
        });
        let Ok(mut manifest) = opened else { continue };
        let needed = Vec::from_iter(manifest.packs.iter().map(|pack| pack.name.clone()));
        // Backups share most of their packs, which are read once.
        manifest.packs.retain(|pack| seen.insert(pack.name.clone()));
        let mut findings = if dry_run { look(&catalog, &manifest) } else { read(&catalog, &manifest, manifest.starts(), true) };
        bytes += manifest.packs.iter().map(|pack| pack.bytes).sum::<u64>();
        // The records may be in a file that was not read.
        let lacks_records = number == newest && findings.unread.is_empty() && !findings.incomplete.is_empty();
        if lacks_records {
            note!("backup {number} lacks records of {}", some_of(&Vec::from_iter(&findings.incomplete)));
        }
        all.damaged.append(&mut findings.damaged);
        all.unread.append(&mut findings.unread);
        if lacks_records || needed.iter().any(|name| all.damaged.contains(name)) {
            damaged.push(number);
        } else if needed.iter().any(|name| all.unread.contains(name)) {
            unread.push(number);
        }
        summary.get_or_insert_with(|| Summary::of(&manifest, 0));
    }
    let mut verdicts = Vec::new();
    if !damaged.is_empty() {
        verdicts.push(format!("damaged backups in {place}: {}; `coreline backup create --full` makes a sound one", list(&damaged)));
    }
    if !unread.is_empty() {
        verdicts.push(format!("cannot tell whether these backups in {place} are sound, because files cannot be read: {}", list(&unread)));
    }
    let Some(summary) = summary.filter(|_| verdicts.is_empty()) else { return Err(Failure::Failed(verdicts.join("; "))) };
    Ok(Summary { bytes, ..summary })
}

/// Reports the packs that are missing or archived.
fn look(catalog: &Catalog<'_>, manifest: &Manifest) -> Findings {
    let mut findings = Findings::default();
    for pack in &manifest.packs {
        if let Err(flaw) = catalog.check_online(pack) {
            findings.report(&pack.name, &flaw);
        }
    }
    findings
}

/// Reads the batches after the cursors, or with `reads_all` every byte, and reports damage.
pub(super) fn read(catalog: &Catalog<'_>, manifest: &Manifest, mut cursors: Cursors, reads_all: bool) -> Findings {
    let names: BTreeMap<_, _> = manifest.logs().map(|(topic, index, log)| (log.id, (topic, index))).collect();
    let (mut findings, mut meter, mut done) = (Findings::default(), Meter::new("verified"), 0);
    let total = manifest.packs.iter().map(|pack| pack.bytes).sum();
    for pack in &manifest.packs {
        meter.show(done, total);
        done += pack.bytes;
        let extents = catalog.check(pack).and_then(|()| pack.read(catalog.place, |extent| reads_all || cursors.need(extent)));
        if let Err(flaw) = &extents {
            meter.end();
            findings.report(&pack.name, flaw);
        }
        for (extent, batches) in extents.unwrap_or_default() {
            let Some(batches) = batches else {
                let of = names.get(&extent.log).map(|(topic, index)| format!(" of topic '{topic}' partition {index}")).unwrap_or_default();
                let why = format!("checksum mismatch in offsets {} to {}{of}", extent.from, extent.to - 1);
                meter.end();
                findings.report(&pack.name, &catalog.place.damage(&pack.name, why));
                continue;
            };
            let Some(cursor) = cursors.0.get_mut(&extent.log).filter(|cursor| (extent.from..extent.to).contains(*cursor)) else { continue };
            let (bytes, oldest) = findings.logs.entry(extent.log).or_insert((0, i64::MAX));
            let mut offsets_left = extent.to - *cursor;
            for (header, at) in pack::batches(&batches).filter(|(header, _)| header.next_offset() > *cursor) {
                let is_whole = header.intact_offsets() > header.last_offset_delta.into();
                offsets_left -= if is_whole { header.next_offset() - header.base_offset.max(*cursor) } else { 0 };
                *bytes += at.len() as u64;
                *oldest = if header.max_timestamp < 0 { *oldest } else { header.max_timestamp.min(*oldest) };
            }
            if offsets_left > 0 {
                findings.gaps.entry(extent.log).or_insert(*cursor);
            }
            *cursor = extent.to;
        }
    }
    meter.end();
    findings.incomplete =
        manifest.logs().filter(|(.., log)| cursors.is_before((log.id, log.end))).map(|(topic, ..)| topic.to_owned()).collect();
    findings
}

fn report(flaw: &Flaw) {
    note!("{}", harmless(&flaw.to_string()));
}
