//! Decides which shard a connection belongs on, from the shards that its requests use. Pure.
//!
//! Requests are counted in windows. Each move doubles the length of the next ones, so a client that takes turns among partitions is soon
//! judged by its average, and stays. `net/connection/moving.rs` carries the decision out.

use std::time::Duration;

use crate::runtime::ShardId;

/// The first window has so many requests.
const WINDOW_REQUESTS: u64 = 32;
/// After one move a window also lasts at least so long.
const WINDOW_US: u64 = 250_000;
/// Windows stop growing after so many moves, at about a minute.
const MOVES_MAX: u32 = 8;
/// After so long without a move, windows shrink by half. A connection that has left a crowded shard stays away as long.
const REST_US: u64 = 600_000_000;
/// A move must save the hop for one request in so many.
const GAIN_PARTS: u64 = 6;
/// A shard with no more connections is never crowded.
const CROWD_MIN: usize = 8;

/// The use that a connection makes of the shards.
#[derive(Debug, Default)]
pub struct Affinity {
    /// Requests of this window, in all and by shard.
    requests: u64,
    uses: Vec<u64>,
    window_ends_us: u64,
    moves: u32,
    moved_us: u64,
}

impl Affinity {
    /// Counts a request, unless it uses no shard.
    pub fn count(&mut self, shards: impl Iterator<Item = ShardId>) {
        let mut uses_any = false;
        for shard in shards {
            if self.uses.len() <= shard.index() {
                self.uses.resize(shard.index() + 1, 0);
            }
            self.uses[shard.index()] += 1;
            uses_any = true;
        }
        self.requests += u64::from(uses_any);
    }

    /// At the end of a window: the shard to move to, if one is clearly better than `home`. `salt` spreads connections over equal shards.
    #[must_use]
    pub(crate) fn better_shard(&mut self, home: ShardId, salt: usize, now_us: u64) -> Option<ShardId> {
        if self.requests < WINDOW_REQUESTS << self.moves || now_us < self.window_ends_us {
            return None;
        }
        let (most, here) = (*self.uses.iter().max()?, self.uses.get(home.index()).copied().unwrap_or(0));
        let gain = most - here;
        if gain * GAIN_PARTS < self.requests {
            if now_us >= self.moved_us + REST_US {
                (self.moves, self.moved_us) = (self.moves.saturating_sub(1), now_us);
            }
            self.begin_window(now_us);
            return None;
        }
        // Within four standard deviations it may be chance, and the window goes on.
        if gain.saturating_mul(gain) < 16 * (most + here) {
            return None;
        }
        let best = || (0..).zip(&self.uses).filter(|(_, uses)| **uses == most).map(|(shard, _)| ShardId(shard));
        let best = best().nth(salt % best().count());
        (self.moves, self.moved_us) = ((self.moves + 1).min(MOVES_MAX), now_us);
        self.begin_window(now_us);
        best
    }

    /// Notes that the connection leaves a crowded shard.
    pub(crate) fn retreat(&mut self, now_us: u64) {
        self.begin_window(now_us + REST_US);
    }

    fn begin_window(&mut self, now_us: u64) {
        self.uses.fill(0);
        (self.requests, self.window_ends_us) = (0, now_us + WINDOW_US * ((1 << self.moves) - 1));
    }
}

/// How many connections a shard sends back, after it has `worked` for a part of the `elapsed` time. Without this, all clients of one busy
/// partition would share one core for their sockets and TLS. `average` is the number of connections per shard.
pub fn surplus(connections: usize, average: usize, worked: Duration, elapsed: Duration) -> usize {
    let is_busy = worked * 3 > elapsed * 2;
    if is_busy { connections.saturating_sub(average.max(CROWD_MIN)).min(connections / 4) } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The moves of a connection on shard 0 during 100,000 requests, one per millisecond.
    fn moves(mut affinity: Affinity, shard_of: impl Fn(u64) -> u64) -> Vec<(u64, u16)> {
        let mut home = ShardId(0);
        let request = |number| {
            affinity.count([ShardId(shard_of(number) as u16)].into_iter());
            home = affinity.better_shard(home, 0, number * 1000)?;
            Some((number, home.0))
        };
        (1..=100_000).filter_map(request).collect()
    }

    #[test]
    fn a_connection_goes_to_the_shard_that_it_uses_most_and_follows_a_change() {
        assert_eq!(moves(Affinity::default(), |_| 5), [(32, 5)]);
        assert!(matches!(moves(Affinity::default(), |n| u64::from(n % 5 < 3))[..], [(..1000, 1)]));
        assert!(matches!(moves(Affinity::default(), |n| if n < 50_000 { 5 } else { 9 })[..], [(32, 5), (50_000..50_600, 9)]));
    }

    #[test]
    fn a_connection_that_takes_turns_comes_to_rest() {
        for shards in [2, 3, 64] {
            assert_eq!(moves(Affinity::default(), |n| n % shards), []);
            for burst in [20, 100, 1000] {
                let moves = moves(Affinity::default(), |n| n / burst % shards);
                assert!(moves.len() <= 6, "{shards} shards, bursts of {burst}: {moves:?}");
            }
        }
    }

    #[test]
    fn only_a_busy_shard_with_more_than_its_share_sends_connections_back_and_they_stay_away() {
        let at = |connections, average, ms| surplus(connections, average, Duration::from_millis(ms), Duration::from_secs(1));
        assert_eq!([at(100, 2, 900), at(55, 50, 900), at(100, 2, 500), at(100, 100, 900), at(8, 0, 1000)], [25, 5, 0, 0, 0]);
        let mut affinity = Affinity::default();
        affinity.retreat(0);
        assert_eq!(moves(affinity, |_| 5), []);
    }
}
