//! Buffers for requests and responses. A thread keeps an empty handle on each, and uses the memory again when all slices of it are dropped.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use bytes::BytesMut;

use crate::limits::{SPARE_BUFFER_BYTES, SPARES_MAX};

/// Buffers have 2^6 to 2^20 bytes. Larger ones are not kept.
const SMALLEST: u32 = 6;
const SIZES: usize = 15;
/// Buffers in use that are passed over before a new one is allocated.
const TRIES_MAX: usize = 32;

thread_local! {
    /// By size; the last one was used last.
    static HANDLES: RefCell<[VecDeque<BytesMut>; SIZES]> = const { RefCell::new([const { VecDeque::new() }; SIZES]) };
    /// Of one size.
    static KEPT_BYTES_MAX: Cell<usize> = const { Cell::new(SPARE_BUFFER_BYTES) };
}

/// Lets this thread keep buffers of about so many bytes in all. The eight largest sizes make up most of that.
pub fn keep_buffers_within(bytes: usize) {
    KEPT_BYTES_MAX.set(SPARE_BUFFER_BYTES.min(bytes / 8));
}

/// An empty buffer for at least `len` bytes.
pub fn buffer(len: usize) -> BytesMut {
    let size = len.max(1 << SMALLEST).next_power_of_two();
    HANDLES.with_borrow_mut(|all| {
        let Some(handles) = all.get_mut((size.ilog2() - SMALLEST) as usize) else { return BytesMut::with_capacity(len) };
        // First the newest, which is still in the CPU's caches, then the oldest ones.
        for _ in 0..handles.len().min(TRIES_MAX) {
            if let Some(handle) = handles.back_mut()
                && handle.try_reclaim(size)
            {
                return handle.split_off(0);
            }
            handles.rotate_left(1);
        }
        let mut handle = BytesMut::with_capacity(size);
        let buffer = handle.split_off(0);
        if handles.len() < SPARES_MAX.min(KEPT_BYTES_MAX.get() / size) {
            handles.push_back(handle);
        }
        buffer
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_used_again_only_after_its_last_slice() {
        let mut first = buffer(1000);
        first.extend_from_slice(b"request");
        let address = first.as_ptr();
        let slice = first.freeze().slice(2..);
        let second = buffer(1000);
        assert_ne!(second.as_ptr(), address);
        drop(slice);
        let third = buffer(1000);
        assert_eq!((third.as_ptr(), third.len(), third.capacity()), (address, 0, 1024));
    }
}
