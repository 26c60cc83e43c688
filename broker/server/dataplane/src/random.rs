//! Random numbers. The only place that asks the system for them, so that a simulation can seed those of its thread.

use std::cell::Cell;

pub use getrandom::Error;

thread_local! {
    /// State of the generator of the simulation that runs on this thread.
    static SIMULATED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Fills `bytes`.
///
/// # Errors
/// When the system gives no random numbers.
pub fn fill(bytes: &mut [u8]) -> Result<(), Error> {
    match SIMULATED.get() {
        None => getrandom::fill(bytes),
        Some(mut state) => {
            for part in bytes.chunks_mut(8) {
                part.copy_from_slice(&next(&mut state).to_le_bytes()[..part.len()]);
            }
            SIMULATED.set(Some(state));
            Ok(())
        }
    }
}

/// A number.
///
/// # Errors
/// When the system gives no random numbers.
pub fn number() -> Result<u64, Error> {
    let mut bytes = [0; 8];
    fill(&mut bytes).map(|()| u64::from_le_bytes(bytes))
}

/// Seeds the numbers of this thread, or gives them back to the system.
pub fn simulate(seed: Option<u64>) {
    SIMULATED.set(seed);
}

/// SplitMix64.
fn next(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut z = *state;
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_seed_gives_the_same_numbers_twice() {
        let numbers = |seed| {
            simulate(Some(seed));
            let mut bytes = [0; 13];
            fill(&mut bytes).expect("simulated");
            let all = (bytes, number().expect("simulated"));
            simulate(None);
            all
        };
        assert_eq!(numbers(1), numbers(1));
        assert_ne!(numbers(1), numbers(2));
        assert_ne!(number().ok(), number().ok());
    }
}
