//! The input of the fuzz targets: bytes that are read as choices or as messages.
//!
//! The targets are the `fuzz.rs` files, in builds with debug assertions. `broker/fuzz` gives them to libFuzzer, and their tests give them
//! seeded bytes. Each returns how much of its input got through to its checks, so that a test notices when nothing does.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// What is left of an input. After its end every choice is 0.
pub struct Input<'a>(pub &'a [u8]);

impl<'a> Input<'a> {
    /// The next byte.
    pub fn byte(&mut self) -> u8 {
        self.0.split_off_first().copied().unwrap_or(0)
    }

    /// A number below `bound`.
    pub fn below(&mut self, bound: usize) -> usize {
        let low = self.byte();
        usize::from(u16::from_le_bytes([low, if bound > 256 { self.byte() } else { 0 }])) % bound
    }

    /// One of `all`.
    pub fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }

    /// Up to 255 bytes.
    pub fn bytes(&mut self) -> &'a [u8] {
        let len = usize::from(self.byte()).min(self.0.len());
        self.0.split_off(..len).unwrap_or_default()
    }

    /// A length, often near the size of a buffer or a record.
    pub fn length(&mut self) -> usize {
        self.pick(&[0, 0, 4094, 16_382, 32_766]) + usize::from(self.byte())
    }

    /// The next message, after any bytes that begin none. It must survive another trip between nodes.
    pub fn message<M: Serialize + DeserializeOwned>(&mut self) -> Option<M> {
        loop {
            if let Ok((message, rest)) = postcard::take_from_bytes(self.0) {
                self.0 = rest;
                travels(&message);
                return Some(message);
            }
            self.0.split_off_first()?;
        }
    }

    /// Reads all messages of one type.
    pub fn count<M: Serialize + DeserializeOwned>(mut self) -> usize {
        std::iter::from_fn(|| self.message::<M>()).count()
    }
}

/// Asserts that the receiver of a message reads what was sent.
pub fn travels<M: Serialize + DeserializeOwned>(message: &M) {
    let sent = postcard::to_stdvec(message).expect("a message can be written");
    let received: M = postcard::from_bytes(&sent).expect("a written message can be read");
    assert_eq!(postcard::to_stdvec(&received), Ok(sent));
}

/// Bytes in which a shift shows.
pub fn pattern(from: usize, len: usize) -> Vec<u8> {
    let period: Vec<u8> = (0..251).collect();
    period.repeat(len / 251 + 2)[from % 251..][..len].to_vec()
}

/// Runs a target on inputs of small numbers, extreme ones, names and ids, and adds up its results.
pub fn seeded(seeds: u64, target: fn(&[u8]) -> usize) -> usize {
    use rand::{RngExt, SeedableRng};
    let run = |seed| {
        let (mut random, mut input) = (rand::rngs::StdRng::seed_from_u64(seed), Vec::new());
        while input.len() < 1000 {
            match random.random_range(0..40) {
                0 => input.extend([random.random_range(0..8u8); 16]),
                1 => input.extend([random.random_range(254..=255u8), 255, 255, 255, 15]),
                2 => input.extend([random.random_range(254..=255u8), 255, 255, 255, 255, 255, 255, 255, 255, 1]),
                3..6 => input.extend([1, random.random_range(b'a'..=b'c')]),
                6..9 => input.push(random.random()),
                9..13 => input.push(random.random_range(0..26)),
                13..22 => input.push(random.random_range(2..7)),
                _ => input.push(random.random_range(0..2)),
            }
        }
        std::panic::catch_unwind(|| target(&input)).unwrap_or_else(|_| panic!("with seed {seed}"))
    };
    (0..seeds).map(run).sum()
}
