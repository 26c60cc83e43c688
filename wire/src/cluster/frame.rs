//! The frames between nodes: a header of fixed size, a body, and raw bytes after it.
//!
//! ```text
//!  u32 body bytes | u32 raw bytes | u16 kind | u16 version | u32 request | u32 crc32c | body | raw
//! ```
//! Numbers are big-endian. The checksum covers the fields before it and the body. A message with raw bytes provides for theirs.

use crate::record::crc32c::crc32c;

/// The first bytes of a connection, in both directions.
pub const PREFACE: [u8; 4] = *b"CLNR";
/// Bytes of a header.
pub const HEADER_BYTES: usize = 20;
/// Most bytes of body and raw part together.
pub const FRAME_BYTES_MAX: usize = 256 * 1024 * 1024;
/// The layout of frames that this build writes and reads.
const VERSION: u16 = 1;
const CHECKSUM_AT: usize = 16;

/// The header of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHeader {
    /// Length of the body.
    pub body_bytes: usize,
    /// Length of the raw part.
    pub raw_bytes: usize,
    /// What the body is.
    pub kind: u16,
    /// The number of a request, repeated by its answer.
    pub request: u32,
}

/// The reason why bytes are not a frame. The connection cannot be used after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The header announces too many bytes.
    #[error("a frame has {bytes} bytes, the limit is {limit}")]
    TooLarge {
        /// The announced length.
        bytes: u64,
        /// The limit.
        limit: usize,
    },
    /// The frame has another layout.
    #[error("a frame has version {0}, this build reads version {VERSION}")]
    Version(u16),
    /// The frame was damaged on its way.
    #[error("a frame does not match its checksum")]
    Checksum,
}

impl FrameHeader {
    /// Reads a header. `limit` bounds body and raw part together.
    ///
    /// # Errors
    /// `TooLarge` or `Version`.
    pub fn read(bytes: &[u8; HEADER_BYTES], limit: usize) -> Result<FrameHeader, FrameError> {
        let short = |at: usize| u16::from_be_bytes([bytes[at], bytes[at + 1]]);
        let long = |at: usize| u32::from(short(at)) << 16 | u32::from(short(at + 2));
        if short(10) != VERSION {
            return Err(FrameError::Version(short(10)));
        }
        let total = u64::from(long(0)) + u64::from(long(4));
        if total > limit as u64 {
            return Err(FrameError::TooLarge { bytes: total, limit });
        }
        Ok(FrameHeader { body_bytes: long(0) as usize, raw_bytes: long(4) as usize, kind: short(8), request: long(12) })
    }

    /// Length of the whole frame.
    pub fn frame_bytes(&self) -> usize {
        HEADER_BYTES + self.body_bytes + self.raw_bytes
    }
}

/// Fills in the header of `head`, which is [`HEADER_BYTES`] of any content followed by the body. A length beyond 32 bits is written as the
/// largest one, which every receiver refuses.
pub fn seal(head: &mut [u8], kind: u16, request: u32, raw_bytes: usize) {
    let length = |bytes: usize| u32::try_from(bytes).unwrap_or(u32::MAX).to_be_bytes();
    let body_bytes = head.len() - HEADER_BYTES;
    head[0..4].copy_from_slice(&length(body_bytes));
    head[4..8].copy_from_slice(&length(raw_bytes));
    head[8..10].copy_from_slice(&kind.to_be_bytes());
    head[10..12].copy_from_slice(&VERSION.to_be_bytes());
    head[12..16].copy_from_slice(&request.to_be_bytes());
    let sum = checksum(head);
    head[CHECKSUM_AT..HEADER_BYTES].copy_from_slice(&sum);
}

/// Compares a header and its body with their checksum.
///
/// # Errors
/// `Checksum`.
pub fn verify(head: &[u8]) -> Result<(), FrameError> {
    if head.len() >= HEADER_BYTES && head[CHECKSUM_AT..HEADER_BYTES] == checksum(head) { Ok(()) } else { Err(FrameError::Checksum) }
}

fn checksum(head: &[u8]) -> [u8; 4] {
    (crc32c(&head[..CHECKSUM_AT]) ^ crc32c(&head[HEADER_BYTES..])).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sealed(raw_bytes: usize) -> Vec<u8> {
        let mut head = [&[0; HEADER_BYTES][..], b"body"].concat();
        seal(&mut head, 7, 0x0102_0304, raw_bytes);
        head
    }

    fn read(head: &[u8], limit: usize) -> Result<FrameHeader, FrameError> {
        FrameHeader::read(head.first_chunk().expect("a header"), limit)
    }

    #[test]
    fn a_header_is_read_as_it_was_written_within_the_limit() {
        assert_eq!(read(&sealed(9), 13), Ok(FrameHeader { body_bytes: 4, raw_bytes: 9, kind: 7, request: 0x0102_0304 }));
        assert_eq!(read(&sealed(9), 12), Err(FrameError::TooLarge { bytes: 13, limit: 12 }));
        assert!(matches!(read(&sealed(usize::MAX), FRAME_BYTES_MAX), Err(FrameError::TooLarge { .. })));
    }

    #[test]
    fn every_changed_bit_is_found() {
        let head = sealed(9);
        assert_eq!(verify(&head), Ok(()));
        for bit in 0..head.len() * 8 {
            let mut changed = head.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(verify(&changed), Err(FrameError::Checksum), "bit {bit}");
        }
    }
}
