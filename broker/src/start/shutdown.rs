//! The main thread: advances the phases as shards arrive, and reacts to signals and to failures of shards.
//!
//! `Supervisor` decides without I/O, `supervise` runs it. A stop signal drains and stops the broker with exit code 0; further ones have no
//! effect. If a shard fails or panics the process exits with an error, because the shard's partitions would be unavailable.

pub mod notify;
pub mod signals;

use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Instant;

use coreline_dataplane::error::Fatal;
use coreline_dataplane::shard::lifecycle::{Event, Lifecycle, Phase};

/// The next step of the main thread.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Enter this phase.
    Advance(Phase),
    /// Read the configuration again.
    Reload,
    /// End the process, successfully or with an error.
    End(Result<(), Fatal>),
}

/// Tracks the phases of all shards.
#[derive(Debug)]
pub(super) struct Supervisor {
    shards: usize,
    /// The node is one of a cluster.
    clustered: bool,
    phase: Phase,
    /// Number of shards that are ready for the next phase.
    arrived: usize,
    ended: usize,
    signalled: bool,
}

impl Supervisor {
    pub(super) fn new(shards: usize, clustered: bool) -> Self {
        Supervisor { shards, clustered, phase: Phase::Boot, arrived: 0, ended: 0, signalled: false }
    }

    pub(super) fn on(&mut self, event: Event) -> Option<Action> {
        match event {
            Event::Arrived(_, phase) => {
                if phase <= self.phase {
                    return None;
                }
                self.arrived += 1;
                (self.arrived == self.shards).then(|| self.advance(phase))
            }
            Event::Failed(fatal) => Some(Action::End(Err(fatal))),
            Event::Panicked(shard, text) => Some(Action::End(Err(Fatal::new(format!(
                "shard {shard} panicked: {text}; exiting, because its partitions would stay unavailable"
            ))))),
            Event::Ended(shard) if self.phase < Phase::Flushed => {
                Some(Action::End(Err(Fatal::new(format!("shard {shard} stopped unexpectedly")))))
            }
            Event::Ended(_) => {
                self.ended += 1;
                (self.ended == self.shards).then_some(Action::End(Ok(())))
            }
            Event::Signal(_) if self.signalled => None,
            Event::Waiting(_) | Event::CaughtUp => None,
            Event::Reload => (!self.signalled).then_some(Action::Reload),
            Event::Signal(_) => {
                self.signalled = true;
                // During the start nothing is acknowledged yet, and the next start recovers.
                match self.phase {
                    Phase::Serving => Some(self.advance(if self.clustered { Phase::Leaving } else { Phase::Draining })),
                    // Waiting for the other nodes is no failure.
                    _ if self.clustered => Some(Action::End(Ok(()))),
                    _ => Some(Action::End(Err(Fatal::new("interrupted by a signal during start-up")))),
                }
            }
        }
    }

    fn advance(&mut self, phase: Phase) -> Action {
        self.phase = phase;
        self.arrived = 0;
        Action::Advance(phase)
    }
}

/// Runs the process from its first phase to its last. Returns when every shard has ended, or immediately on a failure.
pub fn supervise(
    events: &Receiver<Event>,
    lifecycle: &Arc<Lifecycle>,
    (shards, clustered): (usize, bool),
    started: Instant,
    before_serving: impl Fn(),
    reload: impl Fn(),
) -> Result<(), Fatal> {
    let mut supervisor = Supervisor::new(shards, clustered);
    let mut caught_up = !clustered;
    loop {
        let event = events.recv().map_err(|_| Fatal::new("all shards have stopped"))?;
        match &event {
            Event::Signal(why) => notify::if_decommissioned(why),
            Event::Failed(fatal) => notify::if_decommissioned(&fatal.sentence),
            _ => {}
        }
        match &event {
            Event::Signal(name) if supervisor.signalled => {
                tracing::info!("{name}: already stopping; SIGKILL ends the process immediately, and the next start recovers");
            }
            Event::Signal(name) => tracing::info!("{name}: stopping"),
            Event::Waiting(why) => notify::status(why),
            Event::CaughtUp if !supervisor.signalled => {
                caught_up = true;
                notify::status("");
                notify::ready();
            }
            _ => {}
        }
        match supervisor.on(event) {
            None => {}
            Some(Action::Reload) => {
                // In earlier phases, `notify::ready` would be premature.
                let serving = caught_up && lifecycle.phase() == Phase::Serving;
                if serving {
                    notify::reloading();
                }
                reload();
                if serving {
                    notify::ready();
                }
            }
            Some(Action::Advance(phase)) => {
                if phase == Phase::Serving {
                    before_serving();
                }
                lifecycle.advance(phase);
                match phase {
                    Phase::Serving => {
                        tracing::info!(shards, start_ms = started.elapsed().as_millis() as u64, "ready");
                        if caught_up {
                            notify::ready();
                        }
                    }
                    Phase::Leaving => notify::stopping(),
                    Phase::Draining if !clustered => notify::stopping(),
                    Phase::Stopping => tracing::info!("all requests answered; flushing"),
                    phase => tracing::debug!(?phase, "all shards reached a phase"),
                }
            }
            Some(Action::End(outcome)) => return outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use coreline_dataplane::runtime::ShardId;

    use super::*;

    fn arrive(supervisor: &mut Supervisor, phase: Phase) {
        for shard in 0..supervisor.shards {
            let action = supervisor.on(Event::Arrived(ShardId(shard as u16), phase));
            let last = shard + 1 == supervisor.shards;
            assert_eq!(action, last.then_some(Action::Advance(phase)));
        }
    }

    fn serving(shards: usize) -> Supervisor {
        let mut supervisor = Supervisor::new(shards, false);
        for phase in [Phase::Recovered, Phase::Meshed, Phase::Serving] {
            arrive(&mut supervisor, phase);
        }
        supervisor
    }

    fn sentence(action: Option<Action>) -> String {
        match action {
            Some(Action::End(Err(fatal))) => fatal.sentence,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_signal_drains_stops_and_ends_well() {
        for shards in [1, 3] {
            let mut supervisor = serving(shards);
            assert_eq!(supervisor.on(Event::Signal("SIGTERM")), Some(Action::Advance(Phase::Draining)));
            arrive(&mut supervisor, Phase::Stopping);
            arrive(&mut supervisor, Phase::Flushed);
            for shard in 0..shards {
                let action = supervisor.on(Event::Ended(ShardId(shard as u16)));
                assert_eq!(action, (shard + 1 == shards).then_some(Action::End(Ok(()))));
            }
        }
    }

    #[test]
    fn further_signals_change_nothing_about_a_stop() {
        let mut supervisor = serving(2);
        assert_eq!(supervisor.on(Event::Reload), Some(Action::Reload));
        assert_eq!(supervisor.on(Event::Signal("SIGTERM")), Some(Action::Advance(Phase::Draining)));
        for event in [Event::Signal("SIGTERM"), Event::Signal("SIGINT"), Event::Reload] {
            assert_eq!(supervisor.on(event), None);
        }
        arrive(&mut supervisor, Phase::Stopping);
        assert_eq!(supervisor.on(Event::Signal("SIGINT")), None);
    }

    #[test]
    fn a_signal_during_the_start_ends_at_once() {
        assert!(sentence(Supervisor::new(2, false).on(Event::Signal("SIGINT"))).contains("during start-up"));
        assert_eq!(Supervisor::new(2, true).on(Event::Signal("SIGINT")), Some(Action::End(Ok(()))));
    }

    #[test]
    fn a_dead_shard_ends_the_process() {
        let mut supervisor = serving(2);
        assert!(sentence(supervisor.on(Event::Ended(ShardId(1)))).contains("shard 1 stopped"));
        assert!(sentence(serving(2).on(Event::Panicked(ShardId(0), "boom".into()))).contains("boom"));
        assert_eq!(sentence(serving(2).on(Event::Failed(Fatal::new("the disk is full")))), "the disk is full");
    }
}
