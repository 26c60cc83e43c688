//! Writes a lost or damaged pack again from the batches of a replica, under its name and as its catalogs describe it.
//!
//! The metadata and the later packs therefore stay as they are. The new index is padded to the length of the old one. What neither the
//! replica nor the old object has becomes an extent beyond the end of the object, so every reader and every check finds the pack too short.

use std::ops::Range;

use bytes::Bytes;
use coreline_wire::ids::Offset;

use crate::catalog::{Catalog, Pack};
use crate::library::{Library, MISSING};
use crate::name::Folder;
use crate::pack::{self, Context, EXTENT_BYTES, Extent, HEADER_BYTES, Index, Label, Part};
use crate::{Flaw, unless_outage};

/// What is left of a pack.
pub struct Remains {
    /// The old index, if it can be read.
    pub context: Option<Context>,
    /// The old producers, likewise.
    pub producers: Option<Bytes>,
    /// All of its offsets, in order.
    pieces: Vec<Piece>,
    is_missing: bool,
}

enum Piece {
    Batches(Bytes),
    /// The records up to this offset.
    Lost(Offset),
}

impl Remains {
    /// The batches that there are.
    pub fn batches(&self) -> Vec<Bytes> {
        self.pieces.iter().filter_map(|piece| if let Piece::Batches(bytes) = piece { Some(bytes.clone()) } else { None }).collect()
    }

    /// True if no record from this offset on is lost.
    pub fn is_whole_from(&self, offset: Offset) -> bool {
        !self.pieces.iter().any(|piece| matches!(piece, Piece::Lost(end) if *end > offset))
    }
}

impl Library {
    /// Completes a replica's batches, which follow each other within the pack, with what the store still has. Fails only in an outage.
    pub fn remains(&self, folder: Folder, pack: &Pack, own: Vec<Bytes>) -> Result<Remains, Flaw> {
        let first = own.iter().flat_map(|piece| pack::batches(piece)).next().map_or(pack.end(), |(first, _)| first.base_offset.into());
        let end = own.last().and_then(|piece| pack::batches(piece).last()).map_or(pack.end(), |(last, _)| last.next_offset().into());
        let index = self.index(folder, pack);
        let is_missing = matches!(&index, Err(Flaw::Damage { why, .. }) if why == MISSING);
        let index = unless_outage(index)?.ok();
        let mut pieces = self.stored_pieces(folder, pack, index.as_deref(), pack.from..first)?;
        pieces.extend(own.into_iter().map(Piece::Batches));
        pieces.extend(self.stored_pieces(folder, pack, index.as_deref(), end..pack.end())?);
        let producers = index.as_ref().map(|index| unless_outage(self.part(folder, pack, index.producers))).transpose()?;
        let producers = producers.and_then(Result::ok).filter(|bytes| !bytes.is_empty());
        Ok(Remains { context: index.map(|index| index.context.clone()), producers, pieces, is_missing })
    }

    fn stored_pieces(&self, folder: Folder, pack: &Pack, index: Option<&Index>, offsets: Range<Offset>) -> Result<Vec<Piece>, Flaw> {
        let index = match index {
            _ if offsets.is_empty() => return Ok(Vec::new()),
            None => return Ok(vec![Piece::Lost(offsets.end)]),
            Some(index) => index,
        };
        let mut pieces = Vec::new();
        for extent in index.extents_from(offsets.start).iter().take_while(|extent| extent.from < offsets.end) {
            let Ok(bytes) = unless_outage(self.part(folder, pack, extent.part))? else {
                pieces.push(Piece::Lost(extent.to.min(offsets.end)));
                continue;
            };
            let wanted =
                pack::batches(&bytes).filter(|(one, _)| one.next_offset() > offsets.start.get() && one.base_offset < offsets.end.get());
            let positions = wanted.map(|(_, positions)| positions).reduce(|first, last| first.start..last.end);
            pieces.extend(positions.map(|positions| Piece::Batches(bytes.slice(positions))));
        }
        Ok(pieces)
    }

    /// Writes the pack again. `log_start` is the partition's.
    pub fn mend(
        &self,
        folder: Folder,
        pack: &Pack,
        remains: &Remains,
        (context, producers): (Context, &[u8]),
        log_start: Offset,
    ) -> Result<(), Flaw> {
        let name = folder.object(pack.name);
        let refusal = |why: &str| self.damage(&name, &format!("cannot be uploaded again: {why}"));
        if remains.context.is_none() && !remains.is_missing && !remains.is_whole_from(log_start) {
            return Err(refusal("its index is damaged, and it may have records that this replica lacks"));
        }
        let object = encode_again(folder, pack, &remains.pieces, context, producers).map_err(refusal)?;
        // A part of the records must not replace all of them, which another replica may have uploaded meanwhile.
        let is_new = remains.is_missing && !remains.is_whole_from(Offset::MIN);
        self.objects.write(&name, &object, is_new).map_err(|error| self.outage("written", &error))?;
        self.forget(folder);
        Ok(())
    }
}

fn encode_again(folder: Folder, pack: &Pack, pieces: &[Piece], context: Context, producers: &[u8]) -> Result<Vec<u8>, &'static str> {
    const OTHER_BATCHES: &str = "this replica has other batches at its offsets";
    let mut object = Vec::with_capacity(pack.index_bytes as usize + pack.bytes as usize + producers.len());
    object.resize(pack.index_bytes as usize, 0);
    let mut extents = cut(pack, pieces, &mut object);
    let stored = &object[pack.index_bytes as usize..];
    let lost_bytes = u32::try_from(stored.len()).ok().and_then(|bytes| pack.bytes.checked_sub(bytes)).ok_or(OTHER_BATCHES)?;
    let is_whole = extents.iter().all(|extent| extent.part.bytes > 0);
    for Extent { part, .. } in &mut extents {
        *part = match part.bytes {
            0 => Part { position: pack.bytes - lost_bytes, bytes: lost_bytes, crc: 0 },
            bytes => Part { crc: crc32fast::hash(&stored[part.position as usize..][..bytes as usize]), ..*part },
        };
    }
    let producers = if is_whole { producers } else { &[] };
    object.extend_from_slice(producers);
    let label = Label { folder, name: pack.name, from: pack.from, position: pack.position, written_ms: pack.written_ms };
    let producers = Part { position: pack.bytes, bytes: producers.len() as u32, crc: crc32fast::hash(producers) };
    let index = Index { label, extents, producers, context };
    if is_whole != (lost_bytes == 0)
        || index.pack(pack.index_bytes) != *pack
        || index.extents.last().map(|last| last.to) != Some(pack.end())
    {
        return Err(OTHER_BATCHES);
    }
    let mut head = Vec::new();
    pack::push_index(&mut head, &fit(index, pack).ok_or("its new index is longer than the old one")?);
    object[..head.len()].copy_from_slice(&head);
    Ok(object)
}

/// Adds the batches to the object, and returns as few extents as possible. They have no checksums yet, and those of lost records no bytes.
fn cut(pack: &Pack, pieces: &[Piece], object: &mut Vec<u8>) -> Vec<Extent> {
    let mut extents: Vec<Extent> = Vec::new();
    let mut add = |to: Offset, newest_ms: i64, part: Part| match extents.last_mut() {
        Some(last) if (last.part.bytes == 0) == (part.bytes == 0) && last.part.bytes.saturating_add(part.bytes) <= EXTENT_BYTES => {
            last.to = to;
            last.newest_ms = last.newest_ms.max(newest_ms);
            last.part.bytes += part.bytes;
        }
        last => {
            let from = last.map_or(pack.from, |last| last.to);
            extents.push(Extent { from, to, newest_ms, part });
        }
    };
    for piece in pieces {
        match piece {
            Piece::Lost(to) => add(*to, pack.newest_ms, Part::default()),
            Piece::Batches(bytes) => {
                for (header, positions) in pack::batches(bytes) {
                    let position = (object.len() - pack.index_bytes as usize) as u32;
                    add(header.next_offset().into(), header.max_timestamp, Part { position, bytes: positions.len() as u32, crc: 0 });
                    object.extend_from_slice(&bytes[positions]);
                }
            }
        }
    }
    extents
}

/// The index in the length of the old one. If the topic's settings or the catalog have grown, it gives up what no reader of records needs.
fn fit(mut index: Index, pack: &Pack) -> Option<Vec<u8>> {
    let room = (pack.index_bytes as usize).checked_sub(HEADER_BYTES)?;
    // A restore would delete records if it lacked these.
    index.context.settings.sort_by_key(|(key, _)| !key.starts_with("retention."));
    loop {
        let mut body = postcard::to_stdvec(&index).expect("an index is plain data");
        if body.len() <= room {
            body.resize(room, 0);
            return Some(body);
        }
        let context = &mut index.context;
        if context.settings.pop_if(|(key, _)| !key.starts_with("retention.")).is_some() {
            continue;
        }
        if context.earlier.groups.len() + context.earlier.recent.len() > 1 {
            context.earlier = Catalog::unknown(context.log_start.min(pack.from)..pack.from, pack.position, pack.newest_ms);
        } else if context.epochs.len() > 1 {
            context.epochs.remove(0);
        } else {
            context.settings.pop()?;
        }
    }
}
