//! `PlaceSum`: a checksum of the base offsets, lengths and leader epochs of batches in a row, which their own checksums leave out.
//!
//! It is part of the protocol between nodes and of imports. A change within one field always changes it, because each step is reversible.

/// A header up to its last offset delta.
const FRONT_BYTES: usize = 27;
/// Odd, so that multiplying by it loses nothing.
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// Takes any bytes, in pieces of any size.
#[derive(Clone, Debug, Default)]
pub struct PlaceSum {
    sum: u64,
    offsets: i64,
    /// Bytes of the current batch that are still to come after its front.
    skip: usize,
    /// The first `gathered` bytes of a front that lies in several pieces.
    front: [u8; FRONT_BYTES],
    gathered: usize,
}

impl PlaceSum {
    /// The checksum of batches in one piece.
    #[inline]
    pub fn of(batches: &[u8]) -> u64 {
        let mut places = PlaceSum::default();
        places.add(batches);
        places.sum
    }

    /// Takes the next bytes.
    #[inline]
    pub fn add(&mut self, mut piece: &[u8]) {
        while self.skip < piece.len() {
            piece = &piece[self.skip..];
            match piece.split_first_chunk() {
                Some((front, rest)) if self.gathered == 0 => {
                    self.take(front);
                    piece = rest;
                }
                _ => piece = self.gather(piece),
            }
        }
        self.skip -= piece.len();
    }

    /// The checksum so far.
    pub fn sum(&self) -> u64 {
        self.sum
    }

    /// The number of offsets that the batches span, without the gaps between them.
    pub fn offsets(&self) -> i64 {
        self.offsets
    }

    #[inline]
    fn take(&mut self, front: &[u8; FRONT_BYTES]) {
        let word = |at: usize| u64::from_be_bytes(std::array::from_fn(|index| front[at + index]));
        let (base_offset, length_and_epoch) = (word(0), word(8));
        let last_offset_delta = word(FRONT_BYTES - 8) as i32;
        for field in [base_offset, length_and_epoch] {
            self.sum = (self.sum ^ field).wrapping_mul(MULTIPLIER).rotate_left(29);
        }
        self.offsets = self.offsets.wrapping_add(i64::from(last_offset_delta) + 1);
        self.skip = ((length_and_epoch >> 32) as usize).saturating_sub(FRONT_BYTES - super::batch::LOG_OVERHEAD_BYTES);
    }

    /// Returns what follows the front.
    #[cold]
    fn gather<'a>(&mut self, piece: &'a [u8]) -> &'a [u8] {
        let (part, rest) = piece.split_at(piece.len().min(FRONT_BYTES - self.gathered));
        self.front[self.gathered..][..part.len()].copy_from_slice(part);
        self.gathered = (self.gathered + part.len()) % FRONT_BYTES;
        self.skip = 0;
        if self.gathered == 0 {
            let front = self.front;
            self.take(&front);
        }
        rest
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::BatchBuilder;

    fn batches() -> Vec<Vec<u8>> {
        let batch = |(offset, records): (i64, usize)| {
            let mut builder = BatchBuilder::new().base_offset(offset);
            (0..records).for_each(|_| builder.push(0, None, Some(b"value"), &[]));
            builder.build().unwrap().to_vec()
        };
        [(4, 2), (6, 1), (20, 3)].map(batch).into()
    }

    #[test]
    fn the_pieces_do_not_matter() {
        let all = batches().concat();
        for size in 1..all.len() {
            let mut places = PlaceSum::default();
            all.chunks(size).for_each(|piece| places.add(piece));
            assert_eq!((places.sum(), places.offsets()), (PlaceSum::of(&all), 6), "pieces of {size}");
        }
    }

    #[test]
    fn every_changed_bit_of_an_offset_a_length_or_an_epoch_is_found() {
        let sound = PlaceSum::of(&batches().concat());
        for (batch, bit) in (0..3).flat_map(|batch| (0..16 * 8).map(move |bit| (batch, bit))) {
            let mut changed = batches();
            changed[batch][bit / 8] ^= 1 << (bit % 8);
            assert_ne!(PlaceSum::of(&changed.concat()), sound, "bit {bit} of batch {batch}");
        }
    }
}
