//! `Library`: reads a store's packs and marker, checks all that it reads, and keeps the indexes that were used last.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use coreline_wire::ids::Offset;

use crate::catalog::{Catalog, GROUP_PACKS, Link, Pack};
use crate::entry::{Entry, Packs};
use crate::lease::{MARKER, MARKER_BYTES, Marker};
use crate::name::{Folder, PackName};
use crate::objects::Objects;
use crate::pack::{self, Index, PART_BYTES_MAX, Part};
use crate::{Flaw, unless_outage};

/// Encoded bytes of the indexes that are kept, which take about twice as much memory. Beyond that the longest unused go.
const INDEX_BYTES_MAX: u64 = 8 << 20;
/// What an index counts at least.
const INDEX_BYTES_MIN: u32 = 1 << 10;
/// Most packs on each side of an offset whose indexes are tried when no catalog names the one that has it.
const CANDIDATES_MAX: usize = 8;
/// Said of an object that the store does not have.
pub(crate) const MISSING: &str = "is missing";

/// A store with the indexes that were read from it. Threads share it.
pub struct Library {
    pub(crate) objects: Arc<dyn Objects>,
    indexes: Mutex<Indexes>,
}

/// One look at the marker.
pub struct Sighting {
    /// The marker, if there is one.
    pub marker: Result<Option<Marker>, Flaw>,
    /// The store has not answered, which says nothing of its content.
    pub is_silent: bool,
    /// See [`Objects::place`].
    pub place: Option<String>,
}

#[derive(Default)]
struct Indexes {
    by_name: BTreeMap<(Folder, PackName), (u64, Arc<Index>)>,
    by_use: BTreeMap<u64, (Folder, Pack)>,
    uses: u64,
    bytes: u64,
}

impl Library {
    /// Asks the store nothing yet.
    pub fn new(objects: Arc<dyn Objects>) -> Library {
        Library { objects, indexes: Mutex::default() }
    }

    /// The store's address.
    pub fn url(&self) -> String {
        self.objects.url()
    }

    /// The same store without the indexes that were read. An index in memory proves nothing about the store.
    pub fn afresh(&self) -> Library {
        Library::new(Arc::clone(&self.objects))
    }

    /// Drops the indexes of a folder, in which a pack may have been written again.
    pub fn forget(&self, folder: Folder) {
        self.indexes().forget(folder);
    }

    /// The marker, if there is one.
    pub fn marker(&self) -> Result<Option<Marker>, Flaw> {
        self.sight().marker
    }

    /// The same, with what else the request shows.
    pub fn sight(&self) -> Sighting {
        let before = self.objects.place();
        let read = self.objects.read(MARKER, 0, MARKER_BYTES);
        let is_silent = read.as_ref().is_err_and(|error| error.kind() == ErrorKind::TimedOut);
        let marker = match read {
            Ok(bytes) => Marker::decode(&bytes).map(Some).ok_or_else(|| self.damage(MARKER, "is not the marker of remote storage")),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.failed_read(MARKER, &error)),
        };
        // A volume may have been mounted or unmounted in between.
        Sighting { marker, is_silent, place: before.filter(|before| self.objects.place().as_ref() == Some(before)) }
    }

    /// Writes the marker.
    pub fn write_marker(&self, marker: &Marker, is_new: bool) -> Result<(), Flaw> {
        let bytes = marker.encode();
        let written = if is_new { self.objects.write(MARKER, &bytes, true) } else { self.objects.replace(MARKER, &bytes) };
        written.map_err(|error| self.outage("written", &error))
    }

    /// Writes a pack, and reads its index back.
    pub fn write_pack(&self, folder: Folder, pack: &Pack, object: &[u8]) -> Result<(), Flaw> {
        self.objects.write(&folder.object(pack.name), object, false).map_err(|error| self.outage("written", &error))?;
        self.index(folder, pack).map(drop)
    }

    /// The names and sizes of the objects below a folder.
    pub fn list(&self, folder: &str) -> Result<BTreeMap<String, u64>, Flaw> {
        self.objects.list(folder).map_err(|error| self.outage("listed", &error))
    }

    /// The names of the packs of a folder that end at or below an offset, with what their interrupted writes have left.
    pub fn list_up_to(&self, folder: Folder, end: Offset) -> Result<Vec<String>, Flaw> {
        let listed = self.objects.list_before(&folder.to_string(), &folder.name_after(end));
        let is_wanted = |object: &String| Folder::of_object_or_part(object).is_some_and(|(of, name)| of == folder && name.end <= end);
        Ok(listed.map_err(|error| self.outage("listed", &error))?.into_keys().filter(is_wanted).collect())
    }

    /// Removes an object.
    pub fn remove(&self, object: &str) -> Result<(), Flaw> {
        self.objects.remove(object).map_err(|error| self.outage("changed", &error))
    }

    /// The index of a pack that a catalog lists.
    pub fn index(&self, folder: Folder, pack: &Pack) -> Result<Arc<Index>, Flaw> {
        if let Some(index) = self.indexes().get(folder, pack) {
            return Ok(index);
        }
        if pack.is_unknown() {
            return Err(self.no_pack(folder, pack.from..pack.end()));
        }
        let index = self.read_index(folder, pack.name, pack.index_bytes)?;
        if index.pack(pack.index_bytes) != *pack {
            return Err(self.damage(&folder.object(pack.name), "is not the remote segment that its catalog lists"));
        }
        let index = Arc::new(index);
        self.indexes().keep(folder, pack, Arc::clone(&index));
        Ok(index)
    }

    /// What the metadata had when this pack was the newest, from the store alone.
    pub fn entry_at(&self, folder: Folder, name: PackName) -> Result<(Entry, Index), Flaw> {
        let object = folder.object(name);
        let header = self.read(&object, 0, pack::HEADER_BYTES as u32)?;
        let (index_bytes, _) = pack::parse_header(&header).map_err(|why| self.damage(&object, &why))?;
        let index = self.read_index(folder, name, index_bytes)?;
        let (pack, context) = (index.pack(index_bytes), &index.context);
        let before = context.earlier.recent.last().copied().or(context.earlier.groups.last().map(|group| group.last.pack));
        let newest = Link { pack, before };
        let entry = Entry {
            log_start: context.log_start,
            end: name.end,
            packs: Some(Packs { first: pack, newest }),
            epochs: context.epochs.clone(),
            has_open_transactions: !context.open.is_empty(),
            swept_to: Offset::ZERO,
        };
        Ok((entry, index))
    }

    /// An extent or the producers of a pack.
    pub fn part(&self, folder: Folder, pack: &Pack, part: Part) -> Result<Bytes, Flaw> {
        if part.bytes == 0 {
            return Ok(Bytes::new());
        }
        let (object, position) = (folder.object(pack.name), u64::from(pack.index_bytes) + u64::from(part.position));
        let bytes = self.read(&object, position, part.bytes)?;
        if crc32fast::hash(&bytes) != part.crc {
            return Err(self.damage(&object, &format!("has a checksum mismatch in the {} bytes from position {position}", part.bytes)));
        }
        Ok(bytes.into())
    }

    /// The packs up to and including the link's.
    pub fn catalog(&self, folder: Folder, link: &Link) -> Result<Catalog, Flaw> {
        if link.pack.is_unknown() {
            return self.catalog_by_listing(folder, link.pack);
        }
        let damage = match self.catalog_up_to(folder, &link.pack) {
            Err(damage @ Flaw::Damage { .. }) => damage,
            catalog => return catalog,
        };
        let Some(before) = link.before else { return Ok(Catalog { groups: Vec::new(), recent: vec![link.pack] }) };
        let earlier = match self.catalog_up_to(folder, &before) {
            Err(Flaw::Damage { .. }) => self.catalog_before(folder, &before).map(|catalog| followed_by(catalog, before)),
            catalog => catalog,
        };
        Ok(followed_by(earlier.map_err(|flaw| if let Flaw::Outage(_) = flaw { flaw } else { damage })?, link.pack))
    }

    /// What the pack after the link's carries. Damage does not keep it from being written.
    pub fn catalog_after(&self, folder: Folder, link: &Link, log_start: Offset) -> Result<Catalog, Flaw> {
        match self.catalog(folder, link) {
            Err(Flaw::Damage { .. }) => Ok(Catalog::behind(*link, log_start)),
            catalog => Ok(catalog?.for_next_pack(log_start)),
        }
    }

    /// The packs up to and including this one, as its own index has them.
    pub fn catalog_up_to(&self, folder: Folder, pack: &Pack) -> Result<Catalog, Flaw> {
        let mut catalog = self.index(folder, pack)?.context.earlier.clone();
        catalog.recent.push(*pack);
        Ok(catalog)
    }

    /// The packs before one whose index is damaged, if only one object in the store can be the last of them.
    fn catalog_before(&self, folder: Folder, pack: &Pack) -> Result<Catalog, Flaw> {
        let unknown = || self.damage(&folder.object(pack.name), "follows no remote segment that is known");
        if pack.position == 0 {
            return Ok(Catalog::default());
        }
        let listed = self.list_up_to(folder, pack.from)?;
        let names = listed.iter().filter_map(|object| Folder::of_object(object)).map(|(_, name)| name);
        let [name] = Vec::from_iter(names.filter(|name| name.end == pack.from))[..] else { return Err(unknown()) };
        let (entry, index) = self.entry_at(folder, name)?;
        let last = entry.packs.map(|packs| packs.newest.pack).filter(|last| last.position + u64::from(last.bytes) == pack.position);
        let mut catalog = index.context.earlier;
        catalog.recent.push(last.ok_or_else(unknown)?);
        Ok(catalog)
    }

    /// The packs that the store has in place of a stand-in. What is left of its offsets stays unknown.
    fn catalog_by_listing(&self, folder: Folder, unknown: Pack) -> Result<Catalog, Flaw> {
        let listed = self.list(&folder.to_string())?;
        let names = listed.keys().filter_map(|object| Folder::of_object(object)).map(|(_, name)| name);
        let mut names = Vec::from_iter(names.filter(|name| name.end > unknown.from));
        names.sort_unstable();
        let (below, above) = names.split_at(names.partition_point(|name| name.end < unknown.end()));
        for name in above.iter().take(CANDIDATES_MAX).chain(below.iter().rev().take(CANDIDATES_MAX)) {
            let Ok((entry, index)) = unless_outage(self.entry_at(folder, *name))? else { continue };
            // A pack that begins later may have this very stand-in in its catalog.
            let Some(last) = entry.packs.map(|packs| packs.newest.pack).filter(|last| last.from < unknown.end()) else { continue };
            let mut catalog = index.context.earlier;
            catalog.recent.push(last);
            catalog.recent.extend(Some(Pack { from: last.end(), ..unknown }).filter(|rest| rest.from < rest.end()));
            return Ok(catalog);
        }
        Ok(Catalog { groups: Vec::new(), recent: vec![unknown] })
    }

    /// The first pack that ends above `offset`, and has a timestamp of at least `since_ms`.
    pub fn find(&self, folder: Folder, newest: &Link, offset: Offset, since_ms: i64) -> Result<Option<Pack>, Flaw> {
        let is_wanted = |pack: &Pack| pack.end() > offset && pack.newest_ms >= since_ms;
        if offset >= newest.pack.from && !newest.pack.is_unknown() {
            return Ok(Some(newest.pack).filter(is_wanted));
        }
        let catalog = self.catalog(folder, newest)?;
        for group in catalog.groups_above(offset).filter(|group| group.newest_ms >= since_ms) {
            if let Some(pack) = self.find(folder, &group.last, offset.max(group.from), since_ms)? {
                return Ok(Some(pack));
            }
        }
        Ok(catalog.recent.into_iter().find(is_wanted))
    }

    /// The pack with this offset, which lies between the log start and the tier end.
    pub fn pack_with(&self, folder: Folder, newest: &Link, offset: Offset) -> Result<Pack, Flaw> {
        let found = self.find(folder, newest, offset, i64::MIN)?.filter(|pack| pack.from <= offset);
        found.ok_or_else(|| self.damage(&folder.object(newest.pack.name), &format!("lists no remote segment with offset {offset}")))
    }

    pub(crate) fn no_pack(&self, folder: Folder, offsets: Range<Offset>) -> Flaw {
        let why = format!("has no remote segment that is known to have offsets {} to {}", offsets.start, offsets.end.previous());
        self.damage(&folder.to_string(), &why)
    }

    /// The flaw of an object that the store has answered for.
    pub fn damage(&self, object: &str, why: &str) -> Flaw {
        Flaw::Damage { object: format!("{}/{object}", self.url()), why: why.to_owned() }
    }

    fn read_index(&self, folder: Folder, name: PackName, bytes: u32) -> Result<Index, Flaw> {
        let object = folder.object(name);
        let index = Index::decode(&self.read(&object, 0, bytes)?).map_err(|why| self.damage(&object, &why))?;
        if (index.label.folder, index.label.name) != (folder, name) {
            return Err(self.damage(&object, &format!("has the content of {}", index.label.folder.object(index.label.name))));
        }
        Ok(index)
    }

    pub(crate) fn read(&self, object: &str, position: u64, bytes: u32) -> Result<Vec<u8>, Flaw> {
        if !(1..=PART_BYTES_MAX).contains(&bytes) {
            return Err(self.damage(object, &format!("is said to have a part of {bytes} bytes")));
        }
        self.objects.read(object, position, bytes as usize).map_err(|error| self.failed_read(object, &error))
    }

    fn failed_read(&self, object: &str, error: &io::Error) -> Flaw {
        match error.kind() {
            ErrorKind::NotFound => self.damage(object, MISSING),
            ErrorKind::UnexpectedEof => self.damage(object, "is too short"),
            _ => self.outage("read", error),
        }
    }

    pub(crate) fn outage(&self, action: &str, error: &io::Error) -> Flaw {
        Flaw::Outage(format!("{} cannot be {action}: {error}", self.url()))
    }

    fn indexes(&self) -> MutexGuard<'_, Indexes> {
        self.indexes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A catalog with one more pack, as that pack's damaged index has it. Otherwise a group that ends with it would lose the others once it is
/// mended.
fn followed_by(mut catalog: Catalog, pack: Pack) -> Catalog {
    if catalog.recent.len() == GROUP_PACKS {
        catalog = catalog.for_next_pack(Offset::MIN);
    }
    catalog.recent.push(pack);
    catalog
}

impl Indexes {
    fn get(&mut self, folder: Folder, pack: &Pack) -> Option<Arc<Index>> {
        let (used, index) = self.by_name.get_mut(&(folder, pack.name))?;
        self.uses += 1;
        let known = self.by_use.remove(used).expect("both tables have the same indexes");
        self.by_use.insert(self.uses, known);
        *used = self.uses;
        Some(Arc::clone(index))
    }

    fn keep(&mut self, folder: Folder, pack: &Pack, index: Arc<Index>) {
        // Another thread has read it meanwhile.
        if self.by_name.contains_key(&(folder, pack.name)) {
            return;
        }
        self.uses += 1;
        self.by_name.insert((folder, pack.name), (self.uses, index));
        self.by_use.insert(self.uses, (folder, *pack));
        self.bytes += weight(pack);
        while self.bytes > INDEX_BYTES_MAX
            && let Some((_, (folder, pack))) = self.by_use.pop_first()
        {
            self.by_name.remove(&(folder, pack.name));
            self.bytes -= weight(&pack);
        }
    }

    fn forget(&mut self, folder: Folder) {
        for (_, (_, pack)) in self.by_use.extract_if(.., |_, (of, _)| *of == folder) {
            self.by_name.remove(&(folder, pack.name));
            self.bytes -= weight(&pack);
        }
    }
}

fn weight(pack: &Pack) -> u64 {
    u64::from(pack.index_bytes.max(INDEX_BYTES_MIN))
}
