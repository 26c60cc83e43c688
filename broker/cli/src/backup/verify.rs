//! `coreline backup verify`, and the same check before a restore: every file is there, matches its checksums, and no offset is left out.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;

use super::Summary;
use super::catalog::Catalog;
use super::manifest::{Cursors, Manifest};
use super::pack::headers;
use super::place::PlaceArgs;
use crate::failure::Failure;
use crate::out::{Out, harmless};
use crate::transfer::meter::Meter;

#[derive(Args, Debug)]
pub(super) struct Verify {
    #[command(flatten)]
    place: PlaceArgs,
    /// Only this backup [default: all].
    #[arg(long, value_name = "N")]
    backup: Option<u32>,
    /// Check only that all files are there, and show how much would be read.
    #[arg(long)]
    dry_run: bool,
}

/// What reading a backup's packs has shown.
#[derive(Default)]
pub(super) struct Findings {
    /// The files whose damage was reported.
    pub(super) damaged: BTreeSet<String>,
    /// The topics that cannot be restored.
    pub(super) incomplete: BTreeSet<String>,
    /// By log: its needed bytes, and its oldest timestamp.
    pub(super) logs: BTreeMap<u64, (u64, i64)>,
}

pub(super) fn run(args: &Verify, out: &mut Out) -> Result<(), Failure> {
    let place = args.place.open()?;
    let catalog = Catalog::read(&place)?;
    let newest = catalog.choose(args.backup)?;
    let (mut is_sound, mut bad, mut summary, mut bytes) = (BTreeMap::new(), Vec::new(), None, 0);
    for number in catalog.finished.iter().rev().copied().filter(|number| args.backup.is_none_or(|only| only == *number)) {
        let Ok(mut manifest) = catalog.manifest(number).inspect_err(report) else {
            bad.push(number);
            continue;
        };
        // Backups share most of their packs, which are read once.
        let shares_damage = manifest.packs.iter().any(|pack| is_sound.get(&pack.name) == Some(&false));
        manifest.packs.retain(|pack| !is_sound.contains_key(&pack.name));
        let findings = if args.dry_run {
            let damaged = manifest.packs.iter().filter(|pack| catalog.check(pack).inspect_err(report).is_err());
            Findings { damaged: damaged.map(|pack| pack.name.clone()).collect(), ..Findings::default() }
        } else {
            read(&catalog, &manifest, manifest.starts(), true)
        };
        is_sound.extend(manifest.packs.iter().map(|pack| (pack.name.clone(), !findings.damaged.contains(&pack.name))));
        bytes += manifest.packs.iter().map(|pack| pack.bytes).sum::<u64>();
        let lacks_records = number == newest && !findings.incomplete.is_empty();
        if lacks_records {
            note!("backup {number} lacks records of {}", super::some_of(&Vec::from_iter(&findings.incomplete)));
        }
        bad.extend((shares_damage || lacks_records || !findings.damaged.is_empty()).then_some(number));
        summary.get_or_insert_with(|| Summary::of(&manifest, 0));
    }
    let Some(summary) = summary.filter(|_| bad.is_empty()) else {
        let bad = crate::out::list(&bad);
        return Err(Failure::Failed(format!("damaged backups in {place}: {bad}; `coreline backup create --full` makes a sound one")));
    };
    let (state, verb) = if args.dry_run { ("has all its files", "to read") } else { ("is sound", "verified") };
    Summary { bytes, ..summary }.print(out, state, verb)
}

/// Reads the batches after the cursors, or with `reads_all` every byte, and reports damage.
pub(super) fn read(catalog: &Catalog<'_>, manifest: &Manifest, mut cursors: Cursors, reads_all: bool) -> Findings {
    let names = BTreeMap::from_iter(manifest.logs().map(|(topic, index, log)| (log.id, (topic, index))));
    let (mut findings, mut meter, mut done) = (Findings::default(), Meter::new("verified"), 0);
    let total = manifest.packs.iter().map(|pack| pack.bytes).sum();
    for pack in &manifest.packs {
        meter.show(done, total);
        done += pack.bytes;
        let mut fail = |failure: &Failure| {
            meter.end();
            report(failure);
            findings.damaged.insert(pack.name.clone());
        };
        let extents = catalog.check(pack).and_then(|()| pack.read(catalog.place, |extent| reads_all || cursors.need(extent)));
        for (extent, batches) in extents.inspect_err(&mut fail).unwrap_or_default() {
            let Some(batches) = batches else {
                let of = names.get(&extent.log).map(|(topic, index)| format!(" of topic '{topic}' partition {index}")).unwrap_or_default();
                fail(&catalog.place.damage(&pack.name, format!("checksum mismatch in offsets {} to {}{of}", extent.from, extent.to - 1)));
                continue;
            };
            let Some(cursor) = cursors.0.get_mut(&extent.log).filter(|cursor| (extent.from..extent.to).contains(*cursor)) else { continue };
            let (bytes, oldest) = findings.logs.entry(extent.log).or_insert((0, i64::MAX));
            for (header, at) in headers(&batches).filter(|(header, _)| header.next_offset() > *cursor) {
                *bytes += at.len() as u64;
                *oldest = if header.max_timestamp < 0 { *oldest } else { header.max_timestamp.min(*oldest) };
            }
            *cursor = extent.to;
        }
    }
    meter.end();
    findings.incomplete =
        manifest.logs().filter(|(.., log)| cursors.is_before((log.id, log.end))).map(|(topic, ..)| topic.to_owned()).collect();
    findings
}

fn report(failure: &Failure) {
    note!("{}", harmless(failure.sentence().unwrap_or_default()));
}
