//! `Catalog`: the files of a place, which backups they make, and which of them no backup needs.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use coreline_http::Entry;
use coreline_reports::failure::Failure;
use coreline_text::visible::harmless;

use super::flaw::Flaw;
use super::manifest::{self, Manifest, Pack};
use super::store::Store;

/// The endings of a backup's manifest, and of the progress of one that is being written.
pub(super) const FINISHED: &str = ".manifest";
pub(super) const PARTIAL: &str = ".partial";
const MANIFEST_BYTES_MAX: u64 = 256 << 20;

pub(super) struct Catalog<'a> {
    pub(super) place: &'a Store,
    files: BTreeMap<String, Entry>,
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
    pub(super) fn read(place: &'a Store) -> Result<Catalog<'a>, Failure> {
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

    pub(super) fn manifest(&self, number: u32) -> Result<Manifest, Flaw> {
        self.open(number, FINISHED)
    }

    pub(super) fn open(&self, number: u32, ending: &str) -> Result<Manifest, Flaw> {
        let name = manifest_name(number, ending);
        let bytes = self.manifest_bytes(&name)?;
        let manifest: Manifest = manifest::unseal(&bytes).map_err(|why| match manifest::newer_version(&bytes) {
            Some(_) => self.place.unreadable(&name, why),
            None => self.place.damage(&name, why),
        })?;
        if manifest.number != number {
            return Err(self.place.damage(&name, format!("it is a copy of backup {}", manifest.number)));
        }
        Ok(manifest)
    }

    /// Fails unless the pack is there in its full length.
    pub(super) fn check(&self, pack: &Pack) -> Result<(), Flaw> {
        match self.entry(&pack.name)?.bytes {
            size if size == pack.bytes => Ok(()),
            size => Err(self.place.damage(&pack.name, format!("it has {size} bytes instead of {}", pack.bytes))),
        }
    }

    /// The same, and unless its storage class lets it be read now. If the class does not tell, one byte is read.
    pub(super) fn check_online(&self, pack: &Pack) -> Result<(), Flaw> {
        self.check(pack)?;
        if self.entry(&pack.name)?.is_online() { Ok(()) } else { self.place.read(&pack.name, 0..1).map(drop) }
    }

    /// Fails unless a new backup may depend on these packs.
    pub(super) fn check_lasting(&self, packs: &[Pack]) -> Result<(), Flaw> {
        for pack in packs {
            let entry = self.entry(&pack.name)?;
            // An object that was restored from the archive can be read today, and not next week.
            if entry.is_archived() {
                let class = entry.class.as_deref().unwrap_or_default();
                return Err(self.place.unreadable(&pack.name, format!("it is archived in the storage class {class}")));
            }
            self.check_online(pack)?;
        }
        // A listing shows neither a lost key nor a right that was taken. The oldest pack is the first to suffer.
        packs.first().map_or(Ok(()), |oldest| oldest.index(self.place).map(drop))
    }

    /// After `new` was added to these files: removes all but `keep` backups, and the files that none of the others needs.
    /// Only backups that can be read count as kept, and only those of the same cluster are removed.
    pub(super) fn prune(&self, new: &Manifest, keep: Option<u32>) -> Result<(), Failure> {
        let mut unused: BTreeSet<_> = self
            .files
            .keys()
            .map(String::as_str)
            .filter(|name| {
                let of_pack = number_of(name, ".pack").filter(|number| keep.is_some() || *number == new.number);
                of_pack.or(number_of(name, PARTIAL)).is_some_and(|number| number <= new.number)
            })
            .collect();
        let spare = |unused: &mut BTreeSet<&str>, manifest: &Manifest| {
            manifest.packs.iter().for_each(|pack| _ = unused.remove(pack.name.as_str()));
        };
        spare(&mut unused, new);
        let Some(keep) = keep else { return unused.into_iter().try_for_each(|name| self.place.remove(name)) };
        let mut kept = 1;
        for &number in self.finished.iter().rev() {
            let name = manifest_name(number, FINISHED);
            let is_surplus = kept >= keep;
            match self.manifest(number) {
                Ok(other) if other.cluster_id != new.cluster_id => {
                    note!("warning: backup {number} is not removed, because it is of cluster {}", harmless(&other.cluster_id));
                    spare(&mut unused, &other);
                }
                Ok(_) if is_surplus => self.place.remove(&name)?,
                Ok(own) => {
                    kept += 1;
                    spare(&mut unused, &own);
                }
                Err(Flaw::Damaged(_)) if is_surplus && self.names_cluster(&name, &new.cluster_id) => self.place.remove(&name)?,
                Err(flaw) => {
                    note!("warning: backup {number} stays, with all files that it may need: {}", harmless(&flaw.to_string()));
                    unused.retain(|name| number_of(name, ".pack").is_none_or(|writer| writer > number));
                }
            }
        }
        unused.into_iter().try_for_each(|name| self.place.remove(name))
    }

    fn names_cluster(&self, name: &str, cluster_id: &str) -> bool {
        self.manifest_bytes(name).is_ok_and(|bytes| manifest::names_cluster(&bytes, cluster_id))
    }

    fn manifest_bytes(&self, name: &str) -> Result<Bytes, Flaw> {
        match self.entry(name)?.bytes {
            size if size > MANIFEST_BYTES_MAX => Err(self.place.unreadable(name, format!("it has more than {MANIFEST_BYTES_MAX} bytes"))),
            size => self.place.read(name, 0..size),
        }
    }

    fn entry(&self, name: &str) -> Result<&Entry, Flaw> {
        self.files.get(name).ok_or_else(|| Flaw::Damaged(format!("{}/{name} is missing", self.place)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Backup `number` with one pack of its own, as `edit` leaves its manifest.
    fn store(place: &Store, number: u32, cluster_id: &str, edit: impl Fn(&mut Vec<u8>)) -> Manifest {
        let pack = Pack { name: pack_name(number, "run", 0), bytes: 1, index_bytes: 1, index_crc: 0, needed_for: (1, 1) };
        place.write(&pack.name, &[b"x"], false).unwrap();
        let manifest = Manifest { number, cluster_id: cluster_id.into(), packs: vec![pack], ..Manifest::default() };
        let mut bytes = manifest::seal(&manifest);
        edit(&mut bytes);
        place.write(&manifest_name(number, FINISHED), &[&bytes], true).unwrap();
        manifest
    }

    #[test]
    fn only_backups_that_are_known_to_be_surplus_are_removed() {
        let sound: fn(&mut Vec<u8>) = |_| {};
        let cut: fn(&mut Vec<u8>) = |bytes| bytes.truncate(bytes.len() - 1);
        let emptied: fn(&mut Vec<u8>) = Vec::clear;
        let newer: fn(&mut Vec<u8>) = |bytes| bytes["coreline-backup ".len()] = b'2';
        for (case, cluster_id, edit, keep, manifests, packs) in [
            ("its own", "own", sound, 1, &[3][..], &[3][..]),
            ("its own, of which two are kept", "own", sound, 2, &[2, 3], &[2, 3]),
            ("another cluster's", "other", sound, 1, &[2, 3], &[2, 3]),
            ("another cluster's does not count", "other", sound, 2, &[1, 2, 3], &[1, 2, 3]),
            ("its own, damaged", "own", cut, 1, &[3], &[3]),
            ("a damaged one does not count", "own", cut, 2, &[1, 2, 3], &[1, 2, 3]),
            ("another cluster's, damaged", "other", cut, 1, &[2, 3], &[1, 2, 3]),
            ("nobody's", "own", emptied, 1, &[2, 3], &[1, 2, 3]),
            ("of a newer release", "own", newer, 1, &[2, 3], &[1, 2, 3]),
        ] {
            let root = tempfile::tempdir().unwrap();
            let place = Store::directory(root.path());
            store(&place, 1, "own", sound);
            store(&place, 2, cluster_id, edit);
            let before = Catalog::read(&place).unwrap();
            let new = store(&place, 3, "own", sound);
            before.prune(&new, Some(keep)).unwrap();
            let after = Catalog::read(&place).unwrap();
            let numbers = |ending| Vec::from_iter(after.files.keys().filter_map(|name| number_of(name, ending)));
            assert_eq!(numbers(FINISHED), manifests, "{case}");
            assert_eq!(numbers(".pack"), packs, "{case}");
        }
    }
}
