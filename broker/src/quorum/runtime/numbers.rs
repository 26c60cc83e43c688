//! `Numbers`: the consensus library's random numbers, from the same source as the shard's.

use std::convert::Infallible;

use coreline_dataplane::random;
use rand::TryRng;

/// Random numbers from `coreline_dataplane::random`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Numbers;

impl TryRng for Numbers {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        self.try_next_u64().map(|number| number as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        // Zero is harmless: the numbers only spread the elections of several voters. Start-up already fails without random numbers.
        Ok(random::number().unwrap_or_default())
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        let _ = random::fill(bytes);
        Ok(())
    }
}
