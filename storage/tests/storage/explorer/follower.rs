//! What happens to the logs of followers: batches with the leader's offsets and epochs, and failovers that truncate or reset several logs.

use std::rc::Rc;

use coreline_wire::TopicPartition;
use coreline_wire::ids::Offset;
use futures_lite::future::{yield_now, zip};
use futures_util::future::try_join_all;

use super::check::check_log;
use super::history::{Batch, LogHistory, Seen, Uncut};
use super::workload::Life;

/// What a cut was asked to do and what it did.
struct Done {
    resets: bool,
    /// The log start before and after it, and the log end after it.
    old_start: i64,
    start: i64,
    end: i64,
    /// Events of the disk.
    asked: usize,
    answered: usize,
}

impl Life<'_> {
    /// Base offset and leader epoch of the next batch from the leader. After a cut the epoch may be lower than those that were removed.
    pub(super) fn place_of_leader(&self, tp: TopicPartition) -> (i64, i32) {
        let gap = match self.world.below(100) {
            0 => 3 << 30,
            1..=15 => 1 + self.world.below(20) as i64,
            _ => 0,
        };
        let is_new = self.world.percent(20);
        self.world.with(tp, |h| (h.end() + gap, h.batches.last().map_or(0, |b| b.epoch) + i32::from(is_new)))
    }

    /// Cuts some of the followers' logs at about the same time and fills them again, while the first log takes appends.
    pub(super) async fn fail_over(&self) -> Result<(), String> {
        let world = self.world;
        let (followers, others): (Vec<_>, Vec<_>) = self.partitions().into_iter().partition(|tp| world.setup.follows(*tp));
        let cuts = followers.into_iter().filter(|_| world.percent(60)).map(async |tp| {
            for _ in 0..world.below(3) {
                self.append(tp, 3000).await?;
            }
            for _ in 0..world.below(3) * world.below(30) {
                yield_now().await;
            }
            self.cut(tp).await?;
            for _ in 0..world.below(4) {
                self.append(tp, [300, 3000, 30_000][world.below(3) as usize]).await?;
            }
            if world.percent(50) { self.acknowledge(tp).await } else { Ok(()) }
        });
        let beside = async {
            for _ in 0..world.below(4) {
                self.append(others[0], 3000).await?;
                self.acknowledge(others[0]).await?;
            }
            Ok(())
        };
        let (cuts, beside) = zip(try_join_all(cuts), beside).await;
        cuts.and(beside)
    }

    async fn cut(&self, tp: TopicPartition) -> Result<(), String> {
        let (world, log) = (self.world, self.log(tp));
        let old = world.with(tp, |h| h.clone());
        let near = |back: u64| old.batches.iter().rev().nth(world.below(back) as usize).map_or(old.end(), |b| b.base_offset);
        let resets = world.percent(20);
        let offset = match world.below(10) {
            0..=2 if resets => old.end() + world.below(50) as i64,
            3..=5 if resets => 0,
            0 => world.below(old.end() as u64 + 1) as i64,
            1..=4 => near(old.batches.len() as u64 + 1) + world.below(3) as i64 - 1,
            _ => near(4) + world.below(3) as i64 - 1,
        }
        .max(0);
        if !resets && offset >= old.end() {
            return Ok(());
        }
        let (old_start, asked) = (log.log_start_offset().get(), self.event());
        let end = match resets {
            true => log.reset(Offset::new(offset)).await.map(|()| offset),
            false => log.truncate(Offset::new(offset)).await.map(Offset::get),
        };
        let end = end.map_err(|e| format!("{tp}: a cut at {offset}: {e}"))?;
        let start = if resets { offset } else { old_start.min(end) };
        // Compaction may have removed whole batches before the cut.
        let last_kept = old.batches.iter().map(|b| b.next_offset).rfind(|next| *next <= offset).unwrap_or(0);
        if end > offset || (end < last_kept && !world.setup.compacts(tp)) {
            return Err(format!("{tp}: a cut at {offset} ends at {end}, the last batch before it at {last_kept}"));
        }
        let counter = if resets { &world.resets } else { &world.truncations };
        counter.set(counter.get() + 1);
        let done = Done { resets, old_start, start, end, asked, answered: self.event() };
        let expected = world.with(tp, |h| {
            *h = after_cut(h, &done);
            h.expected_at(done.answered)
        });
        if world.percent(30) {
            check_log(&log, &world.setup, tp, &expected).await.map_err(|why| format!("{tp}: after a cut at {offset}: {why}"))?;
        }
        Ok(())
    }
}

/// The history of a log from a cut on.
fn after_cut(old: &LogHistory, done: &Done) -> LogHistory {
    let Done { resets, start, end, asked, answered, .. } = *done;
    let compacted_to = old.clean_asked.iter().map(|(_, below, _)| *below).max().unwrap_or(0);
    let mut new = LogHistory {
        acked: vec![(0, end)],
        start_asked: vec![(0, start)],
        start_answered: vec![(0, start)],
        floor: if start == end { end } else { old.floor },
        uncut: Some(Uncut { asked, answered, history: Rc::new(old.clone()) }),
        ..LogHistory::new(old.created_at)
    };
    if resets {
        return new;
    }
    new.clean_asked = old.clean_asked.iter().map(|(at, below, now_ms)| (*at, end.min(*below), *now_ms)).collect();
    new.clean_answered = old.clean_answered.iter().map(|(at, below)| (*at, end.min(*below))).collect();
    new.seen = old.seen.clone().map(|(at, seen)| (at, Seen { end: seen.end.min(end), ..seen }));
    new.superseded_below = if compacted_to > end { end } else { old.superseded_below.min(end) };
    for (index, batch) in old.batches.iter().enumerate().filter(|(_, b)| b.next_offset <= end) {
        // A producer's five newest batches are remembered; if all are cut, the last one that stays is found in the log, if it is there.
        let later = || old.batches[index + 1..].iter().filter(|b| b.producer.map(|p| p.0) == batch.producer.map(|p| p.0));
        let is_found =
            later().all(|b| b.next_offset > end) && batch.next_offset > done.old_start.max(compacted_to).max(old.superseded_below);
        let forgotten = (batch.forgotten || later().count() >= 5) && !is_found;
        new.batches.push(Rc::new(Batch { forgotten, ..(**batch).clone() }));
    }
    new
}
