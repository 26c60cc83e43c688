//! `Guard`: finds a shard that has no turns, from the watchdog's thread. It needs no shard, disk, log or lock.
//!
//! Every shard that serves has a turn at least once a second, for the sweep of its connections. The finding goes to `vitals.rs`: the
//! heartbeats then have the node fenced, and the guard's caller hangs up on its clients.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::config::Config;
use crate::planted::planted;
use crate::runtime::ShardId;
use crate::runtime::watchdog::{Alertness, Pulse};
use crate::shard::lifecycle::{Lifecycle, Phase};

/// No shorter time without a turn makes a shard stuck.
const STUCK_AFTER_MIN: Duration = Duration::from_secs(2);
/// An idle shard has a turn within this time.
const USUAL_MAX: Duration = Duration::from_millis(1_200);
/// If a look is later than this, the whole process stood still, and that time counts against no shard.
const OVERDUE_MAX: Duration = Duration::from_millis(250);

/// See the head of the file.
#[derive(Debug)]
pub struct Guard {
    lifecycle: Arc<Lifecycle>,
    shards: Vec<Watched>,
    stuck_after: Duration,
    looked_at: Option<Instant>,
}

#[derive(Debug)]
struct Watched {
    pulse: Arc<Pulse>,
    turns: u64,
    still_for: Duration,
}

impl Guard {
    /// The guard of a node with these shards. Who allows a node a longer silence allows its shards one too.
    pub fn new(config: &Config, lifecycle: Arc<Lifecycle>, pulses: &[Arc<Pulse>]) -> Guard {
        let session = Duration::from_millis(config.broker_session_timeout_ms.unsigned_abs().into());
        let watched = |pulse: &Arc<Pulse>| Watched { pulse: Arc::clone(pulse), turns: 0, still_for: Duration::ZERO };
        Guard {
            lifecycle,
            shards: pulses.iter().map(watched).collect(),
            stuck_after: STUCK_AFTER_MIN.max(session * 2 / 3),
            looked_at: None,
        }
    }

    /// Looks at all shards, after a sleep that was to last at most `planned`.
    pub fn look(&mut self, planned: Duration, now: Instant) -> Alertness {
        let passed = self.looked_at.replace(now).map(|before| now - before).filter(|passed| *passed <= planned + OVERDUE_MAX);
        let phase = self.lifecycle.phase();
        let is_serving = (Phase::Serving..Phase::Draining).contains(&phase) && !planted!(StuckShardUnnoticed);
        for shard in &mut self.shards {
            let turns = shard.pulse.turns();
            let has_run = std::mem::replace(&mut shard.turns, turns) != turns;
            shard.still_for = if has_run || !is_serving { Duration::ZERO } else { shard.still_for + passed.unwrap_or_default() };
        }
        let longest = (0..).map(ShardId).zip(self.shards.iter().map(|shard| shard.still_for)).max_by_key(|(_, still_for)| *still_for);
        let stuck = longest.filter(|(_, still_for)| *still_for >= self.stuck_after);
        let before = self.lifecycle.vitals.stuck();
        self.lifecycle.vitals.set_stuck(stuck);
        // After the finding is out, because the log may be what the shard hangs in.
        match (before, stuck) {
            (None, Some((shard, time))) => tracing::warn!("shard {shard} is stuck: it has had no turn for {} s", time.as_secs()),
            (Some((shard, _)), None) if is_serving => tracing::info!("shard {shard} runs again"),
            _ => {}
        }
        if phase > Phase::Serving {
            Alertness::Stopping
        } else if longest.is_some_and(|(_, still_for)| still_for > USUAL_MAX) || self.lifecycle.are_clients_shut_out() {
            Alertness::Watchful
        } else {
            Alertness::Calm
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(500);

    /// A guard of two shards on a node that serves.
    fn guard() -> (Guard, Arc<Lifecycle>, Vec<Arc<Pulse>>) {
        let (lifecycle, pulses) = (Arc::new(Lifecycle::new(std::sync::mpsc::channel().0)), Pulse::for_shards(2));
        lifecycle.advance(Phase::Serving);
        (Guard::new(&Config::with(&[]).unwrap(), Arc::clone(&lifecycle), &pulses), lifecycle, pulses)
    }

    #[test]
    fn a_shard_is_stuck_after_two_seconds_and_only_a_node_with_peers_withdraws() {
        let ((mut guard, lifecycle, pulses), start) = (guard(), crate::time::now());
        for step in 0..=4 {
            assert_eq!(lifecycle.vitals.stuck(), None, "step {step}");
            pulses[0].turn();
            guard.look(STEP, start + step * STEP);
        }
        assert_eq!((lifecycle.vitals.stuck(), lifecycle.are_clients_shut_out()), (Some((ShardId(1), 4 * STEP)), false));
        lifecycle.vitals.set_company(true, false);
        assert!(lifecycle.are_clients_shut_out());
        pulses[1].turn();
        guard.look(STEP, start + 5 * STEP);
        assert!(!lifecycle.are_clients_shut_out());
    }

    #[test]
    fn a_pause_of_the_whole_process_is_no_stuck_shard() {
        let ((mut guard, lifecycle, _pulses), start) = (guard(), crate::time::now());
        for step in [0, 1, 2, 100, 101] {
            guard.look(STEP, start + step * STEP);
        }
        assert_eq!(lifecycle.vitals.stuck(), None);
    }
}
