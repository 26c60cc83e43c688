//! Journal entries outside a journal: whole, one after the other, each as in a frame. Pure. Caller: `recovery/deferred.rs`.

use bytes::Bytes;

use super::EntryHeader;
use super::frame::{Fragment, entry_bytes, put_entry, take_entry};

/// Appends an entry to `out`.
pub(crate) fn append(out: &mut Vec<u8>, header: &EntryHeader, data: &[u8]) {
    let start = out.len();
    out.resize(start + entry_bytes(data.len()), 0);
    let whole = Fragment { at: 0, total: data.len() as u32 };
    put_entry(&mut out[start..], header, whole, data.into(), <[u8]>::copy_from_slice);
}

/// Gives each entry to `visit`. The error says what [`append`] cannot have written.
pub(crate) fn each(entries: &Bytes, mut visit: impl FnMut(&EntryHeader, &Bytes)) -> Result<(), String> {
    let mut rest = &entries[..];
    while !rest.is_empty() {
        let (header, _, data) = take_entry(&mut rest)?;
        visit(&header, &entries.slice_ref(data));
    }
    Ok(())
}
