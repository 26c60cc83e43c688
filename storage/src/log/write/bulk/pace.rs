//! `Pace`: decides which batches are worth placing. Pure.
//!
//! Placing saves a write and costs a flush. So a batch must be large compared with the time of that flush, which the start has
//! measured. If the device's bandwidth is the limit, much smaller ones gain too. No short probe shows that, because caps allow bursts and
//! shards share the device: it shows when the flusher is busy and slow and frames take long, or the journal's writes stall.

use std::time::Duration;

use crate::config::{Bypass, DurabilityClass};
use crate::journal::Waits;

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct Pace {
    setting: Bypass,
    /// The time of a small durable write into reserved space.
    placing: Duration,
    /// Size of a large batch while the device keeps up.
    large_bytes: usize,
    last_large: Option<Duration>,
    /// When the full batches of class `Replicated` so far would have ended at the slowest rate that is a flood.
    flood_until: Duration,
    window: Window,
    /// The window before, if the device was slow in it.
    slow: Option<Window>,
    /// The flusher's writes in flight, and the time up to which they are counted.
    writes: (usize, Duration),
    /// Since when the device is the limit, and its bytes per second then.
    limit: Option<(Duration, f64)>,
    /// How long that counts before the device has to show it again, and when it last did count.
    term: (Duration, Duration),
    /// Windows in a row in which writing twice was fast, and until when slow ones count as a hiccup.
    fast: (u32, Duration),
    /// The node has further disks. Producers that wait for one of those leave this one idle, which says nothing about its limit.
    pub(crate) is_one_of_several: bool,
    /// The next batch is one of a run of so many bytes, and is judged by that size.
    pub(crate) announced: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct Window {
    began: Duration,
    /// All that the shard had written then.
    written: u64,
    /// How long its journal had waited then.
    waits: Waits,
    flusher_time: Duration,
    flusher_bytes: u64,
}

impl Pace {
    /// `placing_ns` is the time of a small durable write into reserved space, 0 if it was not measured.
    pub(crate) fn new(setting: Bypass, placing_ns: u64) -> Pace {
        Pace {
            setting,
            placing: placing_time(placing_ns),
            large_bytes: large_bytes(placing_ns),
            last_large: None,
            flood_until: Duration::ZERO,
            window: Window::default(),
            slow: None,
            writes: Default::default(),
            limit: None,
            term: Default::default(),
            fast: Default::default(),
            is_one_of_several: false,
            announced: 0,
        }
    }

    /// Another store has measured the same device.
    pub(crate) fn set_placing_ns(&mut self, placing_ns: u64) {
        self.placing = placing_time(placing_ns);
        self.large_bytes = large_bytes(placing_ns);
    }

    /// Whether a batch is to be loose, although its acknowledgement then waits for the segment's flush.
    pub(crate) fn is_large(&mut self, class: DurabilityClass, bytes: usize, now: impl FnOnce() -> Duration) -> bool {
        let is_full = bytes as u64 >= LARGE_BYTES_MAX;
        let (own_bytes, bytes) = (bytes, bytes.max(std::mem::take(&mut self.announced)));
        if class == DurabilityClass::Memory || bytes < self.run_bytes_min(false) {
            return false;
        }
        if self.setting != Bypass::Auto {
            return true;
        }
        if class == DurabilityClass::Replicated && is_full {
            return self.floods(own_bytes, now()) || self.limit.is_some();
        }
        if self.limit.is_some() {
            // A producer that waits for no flush so far, and has few small batches in flight, would lose more than the device gains.
            return class == DurabilityClass::Durable || bytes >= self.large_bytes.max(LIMITED_REPLICATED_BYTES);
        }
        // A large batch now and then would also wait for its anchor, and save little.
        let now = now();
        class == DurabilityClass::Durable
            && self.last_large.replace(now).is_some_and(|last| now.saturating_sub(last) < LARGE_GAP_PER_BYTE * bytes as u32)
    }

    /// Whether a batch of a weaker class is to wait in the arena. `is_busy`: its log gets enough for a run in each round.
    pub(crate) fn suits_arena(&self, class: DurabilityClass, bytes: usize, is_busy: bool) -> bool {
        match self.setting {
            Bypass::Never => false,
            Bypass::From(least) => class == DurabilityClass::Replicated && bytes >= least.min(ARENA_BYTES_MIN),
            Bypass::Auto => is_busy,
        }
    }

    /// The shortest run that is placed.
    pub(crate) fn run_bytes_min(&self, is_in_arena: bool) -> usize {
        match self.setting {
            Bypass::Never => usize::MAX,
            Bypass::From(bytes) => bytes,
            Bypass::Auto if is_in_arena || self.limit.is_some() => LIMITED_BYTES,
            Bypass::Auto => self.large_bytes,
        }
    }

    /// The flusher begins a write.
    pub(crate) fn write_began(&mut self, now: Duration) {
        self.count_time(now);
        self.writes.0 += 1;
    }

    /// That write has ended.
    pub(crate) fn write_ended(&mut self, now: Duration, bytes: u64) {
        self.count_time(now);
        self.writes.0 -= 1;
        self.window.flusher_bytes += bytes;
    }

    /// Judges the device, to which the shard has `written` so many bytes by now, while its journal has had these `waits`.
    pub(crate) fn observe(&mut self, now: Duration, written: u64, waits: Waits) {
        let took = now.saturating_sub(self.window.began);
        if took < if self.limit.is_some() { LIMITED_WINDOW } else { WINDOW } {
            return;
        }
        self.count_time(now);
        let window = std::mem::replace(&mut self.window, Window { began: now, written, waits, ..Window::default() });
        let rate_since = |window: Window| (written - window.written) as f64 / (now - window.began).as_secs_f64();
        let before = self.slow.take();
        let is_slow = |time: Duration, bytes| time >= took / BUSY_PART && bytes >= WINDOW_BYTES_MIN;
        let is_flusher_slow = is_slow(window.flusher_time, window.flusher_bytes)
            && (window.flusher_bytes as f64) < window.flusher_time.as_secs_f64() * SLOW_BYTES_PER_S;
        if let Some((since, rate)) = self.limit {
            if rate_since(window) < rate * USED_SHARE_MIN && !self.is_one_of_several || now - since >= self.term.0 {
                (self.limit, self.term.1) = (None, now);
            }
            return;
        }
        self.fast.0 = if rate_since(window) >= FAST_BYTES_PER_S { self.fast.0.saturating_add(1) } else { 0 };
        if self.fast.0 >= FAST_WINDOWS {
            self.fast.1 = now + FAST_COUNTS_FOR;
        }
        // A flusher is also slow on a device that is busy with flushes, and placing would add to those.
        let frames = (waits.frames - window.waits.frames) as f64;
        let are_frames_slow = waits.total - window.waits.total >= self.placing.mul_f64(frames * PLACINGS_PER_SLOW_FRAME);
        let has_stalled = is_slow(waits.stalled - window.waits.stalled, written - window.written);
        if now >= self.fast.1 && ((is_flusher_slow && are_frames_slow) || has_stalled) {
            self.slow = Some(window);
            self.limit = before.map(|before| (now, rate_since(before))).filter(|(_, rate)| *rate < FAST_BYTES_PER_S);
            if self.limit.is_some() {
                let term = if now - self.term.1 < LIMITED_WINDOW { self.term.0 * TERM_GROWTH } else { Duration::ZERO };
                self.term.0 = if self.is_one_of_several { LIMITED_MAX } else { term.clamp(LIMITED_WINDOW, LIMITED_MAX) };
            }
        }
    }

    /// Counts a full batch, and says whether these arrive so densely that the device's bandwidth matters more than a flush for each.
    fn floods(&mut self, bytes: usize, now: Duration) -> bool {
        let lead = self.flood_until.saturating_sub(now);
        self.flood_until = now + (lead + FLOOD_GAP_PER_BYTE * bytes as u32).min(FLOOD_LEAD_MAX);
        lead >= FLOOD_LEAD_MIN
    }

    fn count_time(&mut self, now: Duration) {
        if self.writes.0 > 0 {
            self.window.flusher_time += now.saturating_sub(self.writes.1);
        }
        self.writes.1 = now;
    }
}

fn placing_time(placing_ns: u64) -> Duration {
    Duration::from_nanos(if placing_ns == 0 { PLACING_NS_ASSUMED } else { placing_ns })
}

fn large_bytes(placing_ns: u64) -> usize {
    let placing_ns = placing_time(placing_ns).as_nanos() as u64;
    (placing_ns.saturating_mul(LARGE_BYTES_PER_US) / 1000).clamp(LARGE_BYTES_MIN, LARGE_BYTES_MAX) as usize
}

/// Placing pays from so many bytes for each microsecond of its write. The runs of a round share flushes, so that is below a disk's rate.
const LARGE_BYTES_PER_US: u64 = 170;
const PLACING_NS_ASSUMED: u64 = 1_200_000;
const LARGE_BYTES_MIN: u64 = 48 << 10;
/// Below the 1 MB to which clients fill their largest batches.
const LARGE_BYTES_MAX: u64 = 768 << 10;
/// Large batches are a stream from 4 MB/s on.
const LARGE_GAP_PER_BYTE: Duration = Duration::from_nanos(250);
/// Full batches are a flood once they are 8 MB ahead of 40 MB/s. It outlasts a pause of the difference between the two leads.
const FLOOD_GAP_PER_BYTE: Duration = Duration::from_nanos(25);
const FLOOD_LEAD_MIN: Duration = Duration::from_millis(200);
const FLOOD_LEAD_MAX: Duration = Duration::from_millis(600);
/// Placing writes about four blocks besides the records, so shorter runs save next to nothing.
const LIMITED_BYTES: usize = 32 << 10;
const LIMITED_REPLICATED_BYTES: usize = 192 << 10;
/// Producers of smaller batches are not in a hurry.
const ARENA_BYTES_MIN: usize = 8 << 10;
/// The device is the limit if, in two such windows in a row, the flusher writes for this part of the time, this much, and this slowly.
/// A cap that pauses all writes may hit only the journal's, so stalls for the same part count too.
const WINDOW: Duration = Duration::from_millis(150);
const BUSY_PART: u32 = 4;
const WINDOW_BYTES_MIN: u64 = 1 << 20;
const SLOW_BYTES_PER_S: f64 = 400e6;
/// Under load, placing adds about so many times its quickest write to a request. It can win that back only from frames that take longer.
const PLACINGS_PER_SLOW_FRAME: f64 = 10.0;
/// It no longer is if the shard writes less than this share of what it did then: at a half, writing twice would do as well.
const USED_SHARE_MIN: f64 = 0.6;
const LIMITED_WINDOW: Duration = Duration::from_secs(1);
/// A shard that writes this fast gains nothing from placing short runs, each with its own flush.
const FAST_BYTES_PER_S: f64 = 250e6;
const FAST_WINDOWS: u32 = 3;
const FAST_COUNTS_FOR: Duration = Duration::from_secs(5);
/// The first term is one window, so that a hiccup costs little. It grows while the device is at once the limit again.
const TERM_GROWTH: u32 = 4;
const LIMITED_MAX: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays steps of (ms, ms in the flusher, its MB, all MB) and returns whether 64 KiB are large after each.
    fn play(steps: &[(u64, u64, u64, u64)]) -> Vec<bool> {
        play_with_frames(Duration::from_millis(20), steps)
    }

    /// The same with frames that take so long each. Placing takes 1.2 ms.
    fn play_with_frames(frame: Duration, steps: &[(u64, u64, u64, u64)]) -> Vec<bool> {
        let (mut pace, mut now, mut written) = (Pace::new(Bypass::Auto, 0), Duration::ZERO, 0);
        let mut waits = Waits::default();
        let step = |&(ms, busy_ms, flushed, all): &(u64, u64, u64, u64)| {
            pace.write_began(now);
            pace.write_ended(now + Duration::from_millis(busy_ms), flushed * 1_000_000);
            (now, written) = (now + Duration::from_millis(ms), written + all * 1_000_000);
            waits.frames += 10;
            waits.total += 10 * frame;
            pace.observe(now, written, waits);
            assert!(!pace.is_large(DurabilityClass::Replicated, 64 << 10, || now));
            let is_large = pace.is_large(DurabilityClass::Durable, 64 << 10, || now);
            assert_eq!(pace.is_large(DurabilityClass::Replicated, 1 << 20, || now), is_large);
            is_large
        };
        steps.iter().map(step).collect()
    }

    #[test]
    fn the_device_is_the_limit_while_it_is_slow_and_in_demand() {
        let (capped, fast, idle) = ((200, 180, 20, 40), (200, 150, 150, 300), (200, 20, 2, 4));
        assert_eq!(play(&[fast, fast, idle, idle, capped, fast, capped]), [false; 7]);
        let (used, half_used, busy) = ((1000, 0, 0, 200), (1000, 0, 0, 100), (200, 200, 35, 70));
        assert_eq!(play(&[capped, capped, used, capped, capped, used, half_used]), [false, true, false, false, true, true, false]);
        assert_eq!(play(&[busy, busy, busy, capped, capped]), [false; 5], "a hiccup of a fast device");
        assert_eq!(play(&[capped, capped, (31_000, 0, 0, 6200)]), [false, true, false]);
    }

    #[test]
    fn but_not_while_frames_are_quicker_than_placing_would_be() {
        let busy = (200, 180, 20, 40);
        assert_eq!(play_with_frames(Duration::from_millis(11), &[busy; 4]), [false; 4]);
        assert_eq!(play_with_frames(Duration::from_millis(13), &[busy; 2]), [false, true]);
    }

    #[test]
    fn the_device_is_also_the_limit_while_the_journal_stalls_under_load() {
        for (stalled_ms, bytes, expected) in [(120, 40_000_000, true), (20, 40_000_000, false), (120, 50_000, false)] {
            let mut pace = Pace::new(Bypass::Auto, 0);
            for n in 1..=2 {
                let stalled = Duration::from_millis(stalled_ms * n);
                pace.observe(Duration::from_millis(200 * n), bytes * n, Waits { frames: 100 * n, total: stalled, stalled });
            }
            assert_eq!(pace.is_large(DurabilityClass::Durable, 64 << 10, || Duration::ZERO), expected, "{stalled_ms} {bytes}");
        }
    }

    #[test]
    fn a_flood_of_full_replicated_batches_is_placed_while_it_lasts() {
        let (mut pace, mut now) = (Pace::new(Bypass::Auto, 0), Duration::ZERO);
        let mut placed = |batches: usize, bytes, gap_ms| {
            let is_large = |_: &usize| {
                now += Duration::from_millis(gap_ms);
                pace.announced = 4 << 20;
                pace.is_large(DurabilityClass::Replicated, bytes, || now)
            };
            (0..batches).filter(is_large).count()
        };
        assert_eq!(placed(1000, 1_000_000, 30), 0, "33 MB/s");
        assert_eq!(placed(1000, 64 << 10, 1), 0, "a follower's runs of small batches");
        assert_eq!(placed(1000, 1_000_000, 5), 990);
        assert_eq!(placed(1, 1_000_000, 300), 1, "a pause of a capped device");
        assert_eq!(placed(1, 1_000_000, 500), 0);
    }

    #[test]
    fn batches_of_64_kib_are_large_only_where_new_extents_are_cheap() {
        let kib = [0, 100, 230, 360, 480, 900, 10_000].map(|placing_us| large_bytes(placing_us * 1000) >> 10);
        assert_eq!(kib, [199, 48, 48, 59, 79, 149, 768]);
    }

    #[test]
    fn otherwise_only_a_stream_of_large_durable_batches_is_placed() {
        let mut pace = Pace::new(Bypass::Auto, 5_000_000);
        let mut is_large = |class, bytes, ms| pace.is_large(class, bytes, || Duration::from_millis(ms));
        assert!(!is_large(DurabilityClass::Durable, 1_000_000, 0));
        assert!(is_large(DurabilityClass::Durable, 1_000_000, 10));
        assert!(!is_large(DurabilityClass::Durable, 500_000, 20));
        assert!(!is_large(DurabilityClass::Replicated, 1_000_000, 30));
        assert!(!is_large(DurabilityClass::Durable, 1_000_000, 1000));
    }
}
