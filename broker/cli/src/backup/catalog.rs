//! `Catalog`: the files of a place, which backups they make, and which of them no backup needs.

use std::collections::{BTreeMap, BTreeSet};

use super::manifest::{self, Manifest, Pack};
use super::place::Place;
use crate::failure::Failure;

/// The endings of a backup's manifest, and of the progress of one that is being written.
pub(super) const FINISHED: &str = ".manifest";
pub(super) const PARTIAL: &str = ".partial";
const MANIFEST_BYTES_MAX: u64 = 256 << 20;

pub(super) struct Catalog<'a> {
    pub(super) place: &'a Place,
    files: BTreeMap<String, u64>,
    pub(super) finished: BTreeSet<u32>,
}

pub(super) fn manifest_name(number: u32, ending: &str) -> String {
    format!("backups/{number:08}{ending}")
}

/// `run` is random, so that no two commands write the same file.
pub(super) fn pack_name(number: u32, run: &str, sequence: usize) -> String {
    format!("packs/{number:08}-{run}-{sequence:06}.pack")
}

/// The backup that has written a file with this ending.
fn number_of(name: &str, ending: &str) -> Option<u32> {
    name.strip_suffix(ending)?.split_once('/')?.1.get(..8)?.parse().ok()
}

impl<'a> Catalog<'a> {
    pub(super) fn read(place: &'a Place) -> Result<Catalog<'a>, Failure> {
        let mut files = place.list("backups")?;
        let finished = files.keys().filter_map(|name| number_of(name, FINISHED)).collect();
        files.append(&mut place.list("packs")?);
        Ok(Catalog { place, files, finished })
    }

    pub(super) fn newest(&self) -> Option<u32> {
        self.finished.last().copied()
    }

    /// The backup after the newest that has files with this ending.
    pub(super) fn later(&self, ending: &str) -> Option<u32> {
        self.files.keys().filter_map(|name| number_of(name, ending)).max().filter(|number| Some(*number) > self.newest())
    }

    /// The backup to read. If that is the newest, a later one that cannot be read is named.
    pub(super) fn choose(&self, number: Option<u32>) -> Result<u32, Failure> {
        let place = self.place;
        let partial = |number| format!("backup {number} in {place} is partial: `coreline backup create` has not finished it");
        Err(Failure::Failed(match (number, self.newest(), self.later(PARTIAL), self.later(".pack")) {
            (Some(number), ..) if self.finished.contains(&number) => return Ok(number),
            (Some(number), _, later, _) if later == Some(number) => partial(number),
            (Some(number), ..) => format!("{place} has no backup {number}; see `coreline backup list`"),
            (None, newest, None, Some(lost)) => {
                let other = newest.map(|newest| format!("; --backup {newest} takes the one before")).unwrap_or_default();
                format!("{place}/{} is missing, so backup {lost} is incomplete{other}", manifest_name(lost, FINISHED))
            }
            (None, Some(newest), later, _) => {
                later.into_iter().for_each(|later| note!("{}; the newest complete one is {newest}", partial(later)));
                return Ok(newest);
            }
            (None, None, Some(later), _) => partial(later),
            (None, None, None, None) => format!("{place} has no backup"),
        }))
    }

    pub(super) fn manifest(&self, number: u32) -> Result<Manifest, Failure> {
        self.open(number, FINISHED)
    }

    pub(super) fn open(&self, number: u32, ending: &str) -> Result<Manifest, Failure> {
        let name = manifest_name(number, ending);
        let bytes = self.place.read(&name, 0..self.size(&name)?.min(MANIFEST_BYTES_MAX))?;
        let manifest: Manifest = manifest::unseal(&bytes).map_err(|why| self.place.damage(&name, why))?;
        if manifest.number != number {
            return Err(self.place.damage(&name, format!("it is a copy of backup {}", manifest.number)));
        }
        Ok(manifest)
    }

    /// Fails unless the pack is there in its full length.
    pub(super) fn check(&self, pack: &Pack) -> Result<(), Failure> {
        match self.size(&pack.name)? {
            size if size == pack.bytes => Ok(()),
            size => Err(self.place.damage(&pack.name, format!("it has {size} bytes instead of {}", pack.bytes))),
        }
    }

    fn size(&self, name: &str) -> Result<u64, Failure> {
        self.files.get(name).copied().ok_or_else(|| Failure::Failed(format!("{}/{name} is missing", self.place)))
    }

    /// After `new` was added to these files: removes all but `keep` backups, and the files that none of the others needs.
    pub(super) fn prune(&self, new: &Manifest, keep: Option<u32>) -> Result<(), Failure> {
        let mut unused = BTreeSet::from_iter(self.files.keys().map(String::as_str).filter(|name| {
            let of_pack = number_of(name, ".pack").filter(|number| keep.is_some() || *number == new.number);
            of_pack.or(number_of(name, PARTIAL)).is_some_and(|number| number <= new.number)
        }));
        let mut spare = |manifest: &Manifest| manifest.packs.iter().for_each(|pack| _ = unused.remove(pack.name.as_str()));
        spare(new);
        for (rank, number) in (2..).zip(self.finished.iter().rev()) {
            match keep {
                Some(keep) if rank > keep => self.place.remove(&manifest_name(*number, FINISHED))?,
                Some(_) => spare(&self.manifest(*number)?),
                None => break,
            }
        }
        unused.into_iter().try_for_each(|name| self.place.remove(name))
    }
}
