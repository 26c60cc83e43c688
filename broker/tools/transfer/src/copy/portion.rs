//! `Portion`: how many bytes a fetch asks for. On a thin link a large response would keep every other request waiting. Pure.

use std::time::Duration;

use coreline_client::batches::RESPONSE_BYTES;

const BYTES_MIN: usize = 32 << 10;
/// A response should take about this time.
const AIM: Duration = Duration::from_secs(1);

/// See the module documentation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Portion(usize);

impl Default for Portion {
    fn default() -> Portion {
        Portion(256 << 10)
    }
}

impl Portion {
    pub(super) fn bytes(self) -> usize {
        self.0
    }

    /// After a response of this size. One partition gets only a quarter of it, and a smaller response says nothing about the link.
    pub(super) fn learn(&mut self, bytes: usize, took: Duration) {
        if bytes >= self.0 / 8 {
            let factor = AIM.div_duration_f64(took).clamp(0.25, 4.0);
            self.0 = ((self.0 as f64 * factor) as usize).clamp(BYTES_MIN, RESPONSE_BYTES);
        }
    }

    /// After a response that was lost. The link may be reset more often than one takes.
    pub(super) fn shrink(&mut self) {
        self.0 = (self.0 / 4).max(BYTES_MIN);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fetch_comes_to_take_a_second_of_the_link_and_idle_ones_change_nothing() {
        for (rate, bytes) in [(1e9, RESPONSE_BYTES), (1e5, 100_000), (1e3, BYTES_MIN)] {
            let mut portion = Portion::default();
            (0..4).for_each(|_| portion.learn(portion.bytes(), Duration::from_secs_f64(portion.bytes() as f64 / rate)));
            portion.learn(100, Duration::from_secs(5));
            assert!(portion.bytes().abs_diff(bytes) < 10, "{portion:?} at {rate}");
        }
    }
}
