//! The model of a follower's log: batches with the leader's offsets and epochs, truncations and resets, with readers beside them.

use std::rc::Rc;

use coreline_storage::io::sim::SimDisk;
use coreline_storage::{Log, ReadError};
use coreline_wire::ids::Offset;
use futures_lite::future::{yield_now, zip};

use super::{Life, ModelLog, World, check_retries, look_up_time, read_all, span_bytes};

/// Base offset and leader epoch of the next batch.
pub(super) fn next_place(world: &World, model: &ModelLog) -> (i64, i32) {
    if !world.follows {
        return (model.end(), world.epoch);
    }
    let gap = match world.below(100) {
        0 => 3 << 30,
        1..=15 => 1 + world.below(20) as i64,
        _ => 0,
    };
    (model.end() + gap, model.batches.last().map_or(0, |b| b.epoch) + i32::from(world.below(5) == 0))
}

/// Every batch has its epoch, and the log has no newer one.
pub(super) fn check_epochs(log: &Log<SimDisk>, model: &ModelLog) {
    for batch in model.batches.iter().filter(|b| b.next_offset > model.log_start) {
        assert_eq!(log.leader_epoch_at(Offset::new(batch.next_offset - 1)).get(), batch.epoch, "epoch at {}", batch.base_offset);
    }
    assert!(log.latest_epoch().get() <= model.batches.last().map_or(-1, |b| b.epoch), "epoch {}", log.latest_epoch());
}

/// The log after `truncate(offset)`, which removes something.
fn truncated(model: &ModelLog, offset: i64) -> ModelLog {
    let mut cut = model.clone();
    cut.floor = cut.floor.min(offset);
    cut.keep_up_to(offset);
    if offset < model.log_start || cut.end() <= model.log_start {
        let removed = model.batches.iter().find(|b| b.next_offset > offset).map_or(offset, |b| b.base_offset);
        cut.log_start = if offset < model.log_start { offset } else { model.log_start.min(removed) };
        cut.floor = cut.log_start;
    }
    // A producer's five newest batches are remembered; if all are cut, the last one that stays is found in the log.
    for (index, batch) in cut.batches.iter_mut().enumerate().filter(|(_, b)| b.producer.is_some()) {
        let later = || model.batches[index + 1..].iter().filter(|b| b.producer.map(|p| p.0) == batch.producer.map(|p| p.0));
        let is_found = later().all(|b| b.next_offset > offset) && batch.next_offset > model.log_start;
        let forgotten = (batch.forgotten || later().nth(4).is_some()) && !is_found;
        if forgotten != batch.forgotten {
            Rc::make_mut(batch).forgotten = forgotten;
        }
    }
    (cut.log_start_asked, cut.acked_end) = (cut.log_start, cut.end());
    cut
}

/// Truncates or resets a log.
pub(super) async fn cut(world: &World, life: &Life, p: i32) {
    let (log, before) = (&life.logs[&p], world.model(p));
    let near = |back: u64| before.batches.iter().rev().nth(world.below(back) as usize).map_or(before.end(), |b| b.base_offset);
    let offset = match world.below(10) {
        0 => world.below(before.end() as u64 + 20) as i64,
        1..=3 => near(100) + world.below(3) as i64 - 1,
        _ => near(4) + world.below(3) as i64 - 1,
    }
    .max(0);
    let resets = world.below(8) == 0 && offset != before.log_start;
    if !resets && offset >= before.end() {
        assert_eq!(log.truncate(Offset::new(offset)).await.expect("nothing to cut").get(), before.end());
        return;
    }
    let empty = ModelLog { log_start: offset, log_start_asked: offset, acked_end: offset, floor: offset, ..ModelLog::default() };
    let after = if resets { empty } else { truncated(&before, offset) };
    let cutting = ModelLog { cutting: Some(Rc::new(after.clone())), ..before.clone() };
    world.models.borrow_mut().insert(p, cutting);
    log.set_high_watermark(Offset::new(before.end()));
    let cut = async {
        match resets {
            true => log.reset(Offset::new(offset)).await.expect("reset"),
            false => assert_eq!(log.truncate(Offset::new(offset)).await.expect("truncate").get(), after.end(), "cut at {offset}"),
        }
        world.models.borrow_mut().insert(p, after.clone());
    };
    zip(cut, read_beside(world, log, p, &before)).await;
    world.cuts.set(world.cuts.get() + 1);
    let ends = [log.log_end_offset(), log.durable_end_offset(), log.ack_end_offset(), log.recovered_high_watermark()];
    assert_eq!((log.log_start_offset().get(), ends.map(Offset::get)), (after.log_start, [after.end(); 4]), "cut at {offset}");
    check_epochs(log, &after);
    check_retries(world, log, &after).await;
    for producer in log.producers().await.expect("loaded") {
        let next = after.next_sequence.get(&producer.producer_id.get());
        assert_eq!(next, Some(&(producer.last_sequence + 1)), "{producer:?} after a cut at {offset}");
    }
    if world.below(4) == 0 {
        read_all(log, &after).await;
        look_up_time(world, life, p).await;
    }
}

/// Readers that meet a cut get batches that the log had, or nothing, but no error of a damaged log.
async fn read_beside(world: &World, log: &Log<SimDisk>, p: i32, before: &ModelLog) {
    while world.models.borrow()[&p].cutting.is_some() && !before.batches.is_empty() {
        let batch = &before.batches[world.below(before.batches.len() as u64) as usize];
        match log.read(Offset::new(batch.base_offset), 3000, Offset::MAX, true).await {
            Ok(plan) => assert!(span_bytes(&plan.spans) == before.bytes_between(batch.base_offset, plan.next_offset.get())),
            Err(error) => assert!(matches!(error, ReadError::OffsetOutOfRange { .. }), "{error}"),
        }
        if world.below(4) == 0 {
            log.offset_for_timestamp(batch.timestamps[0], Offset::MAX).await.expect("a lookup");
        }
        for _ in 0..1 + world.below(40) {
            yield_now().await;
        }
    }
}
