//! Copies that write past the CPU's caches, for bytes that a device reads next or nobody reads soon.
//!
//! An ordinary copy first reads the memory that it overwrites, and pushes the shard's code and buffers out of the caches.

#![allow(unsafe_code)]

/// Fewer bytes are copied in the ordinary way: the wait for the memory at the end would cost more than is saved.
pub(crate) const STREAMED_BYTES_MIN: usize = 8 * 1024;
const LINE_BYTES: usize = 64;

/// As `copy_from_slice`.
pub(crate) fn copy(to: &mut [u8], from: &[u8]) {
    assert_eq!(to.len(), from.len());
    // SAFETY: `to` is as long as `from`, and borrowed exclusively.
    unsafe { copy_to(to.as_mut_ptr(), from) }
}

/// The bytes are in place for other threads and for devices when this returns, as after an ordinary copy.
///
/// # Safety
/// `to` is valid for writes of `from.len()` bytes, which `from` does not overlap.
#[inline]
pub(super) unsafe fn copy_to(to: *mut u8, from: &[u8]) {
    if from.len() < STREAMED_BYTES_MIN {
        // SAFETY: the caller's promise.
        return unsafe { to.copy_from_nonoverlapping(from.as_ptr(), from.len()) };
    }
    // SAFETY: the caller's promise.
    unsafe { copy_many(to, from) }
}

/// # Safety
/// As `copy_to`, for at least [`STREAMED_BYTES_MIN`].
unsafe fn copy_many(to: *mut u8, from: &[u8]) {
    let before = to.addr().wrapping_neg() % LINE_BYTES;
    let (head, rest) = from.split_at(before);
    let (lines, tail) = rest.split_at(rest.len() - rest.len() % LINE_BYTES);
    // SAFETY: the three parts fill the caller's range, and `lines` begin at an aligned address of it.
    unsafe {
        to.copy_from_nonoverlapping(head.as_ptr(), head.len());
        to.add(from.len() - tail.len()).copy_from_nonoverlapping(tail.as_ptr(), tail.len());
        copy_lines(to.add(before), lines);
    }
}

/// # Safety
/// As `copy_to`; the address of `to` and the length are multiples of [`LINE_BYTES`], and the length is not zero.
#[cfg(target_arch = "x86_64")]
unsafe fn copy_lines(to: *mut u8, from: &[u8]) {
    // SAFETY: reads `from` and writes as many bytes at `to`, with instructions that every x86-64 has. The fence orders these stores before
    // later ones.
    unsafe {
        std::arch::asm!(
            "2:",
            "movdqu {a}, [{from}]",
            "movdqu {b}, [{from} + 16]",
            "movdqu {c}, [{from} + 32]",
            "movdqu {d}, [{from} + 48]",
            "movntdq [{to}], {a}",
            "movntdq [{to} + 16], {b}",
            "movntdq [{to} + 32], {c}",
            "movntdq [{to} + 48], {d}",
            "add {from}, 64",
            "add {to}, 64",
            "sub {left}, 64",
            "jnz 2b",
            "sfence",
            from = inout(reg) from.as_ptr() => _,
            to = inout(reg) to => _,
            left = inout(reg) from.len() => _,
            a = out(xmm_reg) _,
            b = out(xmm_reg) _,
            c = out(xmm_reg) _,
            d = out(xmm_reg) _,
            options(nostack),
        );
    }
}

/// # Safety
/// As `copy_to`.
#[cfg(not(target_arch = "x86_64"))]
unsafe fn copy_lines(to: *mut u8, from: &[u8]) {
    // SAFETY: the caller's promise.
    unsafe { to.copy_from_nonoverlapping(from.as_ptr(), from.len()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_arrives_and_none_beside_them_changes_at_any_alignment() {
        let source: Vec<u8> = (0..20_000u32).map(|i| (i % 251) as u8).collect();
        let least = STREAMED_BYTES_MIN;
        for len in [0, 1, least - 1, least, least + 1, least + 63, 19_000] {
            for at in 0..=LINE_BYTES {
                let from = &source[at / 3..][..len];
                let mut memory = vec![255; at + len + 100];
                copy(&mut memory[at..at + len], from);
                assert!(memory == [&vec![255; at], from, &[255; 100]].concat(), "{len} bytes at {at}");
            }
        }
    }
}
