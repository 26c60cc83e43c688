//! `CatchUp`: brings a shard's metadata up to what the controller has committed, with one call for all who wait.
//!
//! A waiter needs a call that starts after it came, so there are rounds. Callers: the APIs for schemas, and validation on produce.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use super::Shard;
use crate::controller::schemas::{SchemaRequest, check_feature};
use crate::controller::{ControllerError, ControllerRequest};
use crate::partition::append::schema_check::CatchUpForAppend;
use crate::purgatory::Watermark;
use crate::runtime::clock;
use crate::runtime::task_queue::{self, Queue};
use crate::time;

/// The rounds of one shard, numbered from 1.
#[derive(Debug, Default)]
pub struct CatchUp {
    wanted: Cell<i64>,
    started: Cell<i64>,
    finished: Watermark<i64>,
    succeeded: Cell<i64>,
    /// When the first round began that has not succeeded.
    behind_since: Cell<Option<Instant>>,
    /// When the last round ended.
    ended_at: Cell<Option<Instant>>,
    /// When the last round began that has succeeded.
    current_at: Cell<Option<Instant>>,
}

/// True if the shard's image now has everything that was committed before this call. It outlasts an election.
pub async fn for_request(shard: &Rc<Shard>) -> bool {
    wait(shard, ROUND_WITHIN, Duration::from_millis(250)).await
}

/// The same for a batch, which holds up the answers of its connection: once the controller is overdue, it does not wait.
pub fn for_appends(shard: &Rc<Shard>) -> CatchUpForAppend {
    let shard = Rc::downgrade(shard);
    Box::new(move |arrived| {
        let shard = shard.upgrade();
        Box::pin(async move {
            match shard {
                // It shares the round of an earlier batch.
                Some(shard) if shard.catch_up.current_at.get() > Some(arrived) => true,
                Some(shard) => wait(&shard, Duration::from_millis(500), Duration::ZERO).await,
                None => false,
            }
        })
    })
}

/// Waits until the controller has been silent for `patience`, and at least for `least`.
async fn wait(shard: &Rc<Shard>, patience: Duration, least: Duration) -> bool {
    let image = shard.image();
    // The registry may be about to come on, so no schema counts as unknown yet.
    if check_feature(&image).is_err() {
        return false;
    }
    // A node that runs alone answers a change only when all its shards have it.
    if !image.is_cluster() {
        return true;
    }
    let rounds = &shard.catch_up;
    let round = rounds.started.get() + 1;
    if rounds.wanted.replace(round) == rounds.finished.get() {
        // A failure long ago says nothing about the controller now.
        if rounds.ended_at.get().is_some_and(|ended| time::now() > ended + ROUND_WITHIN) {
            rounds.behind_since.set(None);
        }
        task_queue::spawn(Queue::Net, "catch-up", run(Rc::clone(shard))).detach();
    }
    let silent = rounds.behind_since.get().map_or(Duration::ZERO, |since| time::now().saturating_duration_since(since));
    clock::within(patience.saturating_sub(silent).max(least), rounds.finished.at_least(round)).await;
    rounds.succeeded.get() >= round
}

async fn run(shard: Rc<Shard>) {
    let rounds = &shard.catch_up;
    while rounds.started.get() < rounds.wanted.get() {
        let round = rounds.wanted.get();
        rounds.started.set(round);
        let began = time::now();
        rounds.behind_since.update(|since| since.or(Some(began)));
        if clock::within(ROUND_WITHIN, ask(&shard)).await == Some(true) {
            rounds.succeeded.set(round);
            rounds.current_at.set(Some(began));
            rounds.behind_since.set(None);
        }
        rounds.ended_at.set(Some(time::now()));
        rounds.finished.advance(round);
    }
}

async fn ask(shard: &Shard) -> bool {
    loop {
        match shard.controller.submit(ControllerRequest::Schemas(SchemaRequest::CatchUp)).await {
            Ok(_) => return true,
            Err(ControllerError::Stopping | ControllerError::Failed(_)) => return false,
            Err(_) => clock::sleep(Duration::from_millis(50)).await,
        }
    }
}

/// A round that takes longer has failed.
const ROUND_WITHIN: Duration = Duration::from_secs(3);
