//! `History`: a node's samples of latency over the last 15 minutes, and their sum over a window. Pure.
//!
//! The samples of all shards are merged, because each shard's requests may count on every other: apart, they would grow with the square of
//! the shards. Merged they take 80 bytes for each band in use, so at most 1 MB per shard, and 4 MB for the node's slowest requests.
//! Each scope that somebody watches takes at most as much again.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use coreline_health::latency::samples::{
    self, Api, BANDS, Band, INTERVAL_MS, Interval, KEPT_MS, NodeSamples, Scope, Scoped, ShardSamples, SlowRequest, StageTimes, Window,
};
use coreline_storage::space::bandwidth::Saturation;

use crate::stage::{STAGE_COUNT, Stage, StageStamps};

/// The slowest requests of each API that a shard, and then the node, keeps of an interval; and as many that a quota has delayed.
pub(super) const SLOWEST_PER_INTERVAL: usize = 16;
/// The same in an answer.
const SLOWEST_PER_ANSWER: usize = 64;
/// Names of pauses for each shard; the longest stay.
pub(super) const PAUSES_MAX: usize = 4;

/// The samples by their start. Readers share them, and add them up on another thread.
#[derive(Clone, Debug, Default)]
pub struct History {
    samples: BTreeMap<i64, Arc<Sample>>,
    /// The number of the last part from each shard.
    added: BTreeMap<u16, u64>,
}

/// One shard's sample of one interval.
#[derive(Debug)]
pub struct Part {
    /// The shard.
    pub shard: u16,
    /// Counts that shard's parts from 1.
    pub number: u64,
    /// What it has recorded.
    pub sample: Sample,
}

/// The requests of one interval.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    pub(super) at_ms: i64,
    /// Sorted by key.
    pub(super) rows: Vec<Row<f32>>,
    pub(super) slowest: Vec<Arc<Slow>>,
    /// One for each shard.
    pub loads: Vec<Load>,
    /// The requests of each watched scope, once more.
    pub(super) scopes: Vec<(Arc<Scope>, Sample)>,
}

/// The requests of one shard, API and band.
#[derive(Clone, Copy, Debug)]
pub(super) struct Row<T> {
    pub(super) key: (u16, Api, u8),
    pub(super) requests: u32,
    pub(super) stage_us: [T; STAGE_COUNT],
}

/// One of the slowest requests.
#[derive(Debug)]
pub(super) struct Slow {
    pub(super) api: Api,
    pub(super) at_ms: i64,
    pub(super) shard: u16,
    pub(super) stamps: StageStamps,
    pub(super) topic: Option<Arc<str>>,
    pub(super) client_id: Option<String>,
    pub(super) user: String,
    pub(super) peer: SocketAddr,
}

/// What a shard did while it was sampled.
#[derive(Clone, Debug, Default)]
pub struct Load {
    /// The shard.
    pub shard: u16,
    /// For how long it was sampled.
    pub sampled: Duration,
    /// For how long it had tasks to run.
    pub worked: Duration,
    /// For how long it waited for its CPU.
    pub without_cpu: Duration,
    /// When the bandwidth of the node's disks was used up, added up over them.
    pub saturation: Saturation,
    /// Its longest pauses.
    pub pauses: Vec<Pause>,
}

/// The pauses of one task and cause.
#[derive(Clone, Copy, Debug)]
pub struct Pause {
    pub(super) name: (&'static str, &'static str),
    pub(super) count: u32,
    pub(super) longest_us: u64,
}

impl History {
    /// Adds a part, unless it is here already.
    pub fn add(&mut self, part: &Part) {
        let (added, at_ms) = (self.added.entry(part.shard).or_default(), part.sample.at_ms);
        if *added >= part.number {
            return;
        }
        *added = part.number;
        let sample = Arc::make_mut(self.samples.entry(at_ms).or_default());
        sample.add(&part.sample, SLOWEST_PER_INTERVAL);
        for (scope, more) in &part.sample.scopes {
            match sample.scopes.iter_mut().find(|(own, _)| own == scope) {
                Some((_, own)) => own.add(more, SLOWEST_PER_INTERVAL),
                None => sample.scopes.push((Arc::clone(scope), more.clone())),
            }
        }
        // In both directions, because the clock may be set back.
        self.samples.retain(|other_ms, _| (other_ms - at_ms).abs() <= KEPT_MS);
    }

    /// The sum over a window on a node with so many shards.
    pub fn sum(&self, window: Window, shards: u16, now_ms: i64) -> NodeSamples {
        let until_ms = window.until_ms.unwrap_or(i64::MAX).clamp(now_ms - KEPT_MS, now_ms + 1);
        // A window that ends with the unfinished interval must not slide back into the one before it.
        let asked_ms = window.until_ms.map_or(until_ms, |ms| ms.clamp(until_ms, interval_of(now_ms) + INTERVAL_MS));
        let from_ms = interval_of(asked_ms - window.last_ms.clamp(1, KEPT_MS)).max(interval_of(now_ms - KEPT_MS));
        let (mut all, mut intervals) = (Sample::default(), Vec::new());
        for (&at_ms, sample) in self.samples.range(from_ms..until_ms) {
            all.add(sample, SLOWEST_PER_ANSWER);
            intervals.extend(Api::ALL.into_iter().filter_map(|api| Some(Interval { at_ms, api, requests: sample.by_band(api)? })));
        }
        let (shards, slowest) = ((0..shards).map(|shard| all.of_shard(shard)).collect(), all.slowest.iter().map(|s| s.export()).collect());
        NodeSamples { from_ms, until_ms, intervals, shards, slowest, ..NodeSamples::default() }
    }

    /// The same for a scope that is counted since a time. The loads are those of the whole shards.
    pub fn sum_of(&self, scope: &Scope, since_ms: i64, window: Window, shards: u16, now_ms: i64) -> NodeSamples {
        let narrowed = |(at_ms, sample): (&i64, &Arc<Sample>)| {
            let own = sample.scopes.iter().find(|(own, _)| **own == *scope).map(|(_, own)| own.clone());
            (*at_ms, Arc::new(Sample { loads: sample.loads.clone(), ..own.unwrap_or_default() }))
        };
        let counted = History { samples: self.samples.range(interval_of(since_ms)..).map(narrowed).collect(), added: BTreeMap::new() };
        let sum = counted.sum(window, shards, now_ms);
        let is_earlier = |slow: &&Arc<Slow>| {
            let has_topic = scope.topic.is_none() || scope.topic.as_deref() == slow.topic.as_deref();
            slow.at_ms < since_ms && has_topic && scope.has_client(slow.client_id.as_deref())
        };
        let mut earlier = Sample::default();
        for sample in self.samples.range(sum.from_ms..sum.until_ms).map(|(_, sample)| sample) {
            earlier.add(
                &Sample { slowest: sample.slowest.iter().filter(is_earlier).cloned().collect(), ..Sample::default() },
                SLOWEST_PER_ANSWER,
            );
        }
        let scoped = Scoped { is_new: false, earlier: earlier.slowest.iter().map(|slow| slow.export()).collect() };
        NodeSamples { started_ms: since_ms, scoped: Some(scoped), ..sum }
    }
}

/// The start of the interval that holds this time.
pub(crate) fn interval_of(ms: i64) -> i64 {
    ms - ms.rem_euclid(INTERVAL_MS)
}

impl Sample {
    fn add(&mut self, other: &Sample, slowest_max: usize) {
        for row in &other.rows {
            match self.rows.binary_search_by_key(&row.key, |own| own.key) {
                Err(at) => self.rows.insert(at, *row),
                Ok(at) => {
                    let own = &mut self.rows[at];
                    own.requests = own.requests.saturating_add(row.requests);
                    own.stage_us.iter_mut().zip(row.stage_us).for_each(|(sum, us)| *sum += us);
                }
            }
        }
        self.rows.shrink_to_fit();
        for load in &other.loads {
            match self.loads.iter_mut().find(|own| own.shard == load.shard) {
                None => self.loads.push(load.clone()),
                Some(own) => own.add(load),
            }
        }
        self.slowest.extend(other.slowest.iter().cloned());
        self.slowest.sort_by_key(|slow| Reverse(slow.stamps.active_us()));
        let mut seen = [[0; 2]; 2];
        self.slowest.retain(|slow| {
            let seen = &mut seen[slow.api as usize][usize::from(slow.stamps.is_mostly_throttled())];
            *seen += 1;
            *seen <= slowest_max
        });
    }

    /// For each band of Produce requests that no quota has delayed: their mean time and their number.
    pub(crate) fn produce_times(&self) -> Vec<(u64, u32)> {
        let rows = self.rows.iter().filter(|row| row.key.1 == Api::Produce && row.stage_us[Stage::Throttle as usize] == 0.0);
        rows.map(|row| ((row.stage_us.iter().sum::<f32>() / row.requests as f32) as u64, row.requests)).collect()
    }

    /// Requests up to the highest band that has any.
    fn by_band(&self, api: Api) -> Option<Vec<u32>> {
        let mut requests = [0u32; BANDS];
        for row in self.rows.iter().filter(|row| row.key.1 == api) {
            let sum = &mut requests[usize::from(row.key.2)];
            *sum = sum.saturating_add(row.requests);
        }
        requests.iter().rposition(|count| *count > 0).map(|last| requests[..=last].to_vec())
    }

    fn of_shard(&self, shard: u16) -> ShardSamples {
        let load = self.loads.iter().find(|load| load.shard == shard).cloned().unwrap_or_default();
        let share = |time: Duration| if load.sampled.is_zero() { 0.0 } else { time.div_duration_f64(load.sampled).min(1.0) };
        let band = |&Row { key: (_, api, band), requests, stage_us }: &Row<f32>| Band {
            api,
            band,
            requests,
            stage_us: named(|stage| stage_us[stage as usize] as u64),
        };
        let pause = |&Pause { name, count, longest_us }| samples::Pause { task: name.0.into(), cause: name.1.into(), count, longest_us };
        ShardSamples {
            bands: self.rows.iter().filter(|row| row.key.0 == shard).map(band).collect(),
            busy: share(load.worked),
            cpu_wait: share(load.without_cpu),
            saturated: (!load.saturation.time.is_zero()).then(|| samples::Saturated {
                share: share(load.saturation.time),
                bytes_per_s: load.saturation.written_bytes as f64 / load.saturation.time.as_secs_f64(),
                amplification: load.saturation.written_bytes as f64 / load.saturation.appended_bytes.max(1) as f64,
            }),
            pauses: load.pauses.iter().map(pause).collect(),
            silent: false,
        }
    }
}

impl Slow {
    fn export(&self) -> SlowRequest {
        SlowRequest {
            api: self.api,
            at_ms: self.at_ms,
            shard: self.shard,
            total_us: self.stamps.active_us(),
            stage_us: named(|stage| self.stamps.spent_us(stage).into()),
            topic: self.topic.as_deref().map(str::to_owned),
            partition: self.stamps.partition().map(|partition| partition.partition),
            follower: self.stamps.follower().map(i32::from),
            client: self.client_id.clone(),
            user: Some(self.user.clone()),
            address: Some(self.peer.to_string()),
        }
    }
}

impl Load {
    fn add(&mut self, other: &Load) {
        self.sampled += other.sampled;
        self.worked += other.worked;
        self.without_cpu += other.without_cpu;
        self.saturation = self.saturation.and(other.saturation);
        other.pauses.iter().for_each(|pause| pause.add_to(&mut self.pauses));
    }
}

impl Pause {
    pub(super) fn add_to(self, pauses: &mut Vec<Pause>) {
        if let Some(same) = pauses.iter_mut().find(|pause| pause.name == self.name) {
            (same.count, same.longest_us) = (same.count.saturating_add(self.count), same.longest_us.max(self.longest_us));
        } else if pauses.len() < PAUSES_MAX {
            pauses.push(self);
        } else if let Some(shorter) = pauses.iter_mut().filter(|p| p.longest_us < self.longest_us).min_by_key(|p| p.longest_us) {
            *shorter = self;
        }
    }
}

pub(super) fn named(time_us: impl Fn(Stage) -> u64) -> StageTimes {
    let stages = Stage::ALL.into_iter().filter(|stage| *stage != Stage::Park && time_us(*stage) > 0);
    stages.map(|stage| (stage.name().to_owned(), time_us(stage))).collect()
}

#[cfg(test)]
mod tests {
    use coreline_health::latency::Cause;

    use super::*;

    /// One request for each of four shards.
    fn part(shard: u16, number: u64) -> Part {
        let rows = (0..4).map(|owner| Row { key: (owner, Api::Produce, 5), requests: 1, stage_us: [1.0; STAGE_COUNT] }).collect();
        Part { shard, number, sample: Sample { at_ms: number as i64 * INTERVAL_MS, rows, ..Sample::default() } }
    }

    #[test]
    fn shards_share_their_rows_a_part_counts_once_and_old_samples_go() {
        let mut history = History::default();
        for number in 1..=400 {
            [0, 1, 2, 3, 3].into_iter().for_each(|shard| history.add(&part(shard, number)));
        }
        assert_eq!((history.samples.values().map(|sample| sample.rows.len()).sum::<usize>(), size_of::<Row<f32>>()), (181 * 4, 80));
        let requests = |last_ms, until_ms, now_ms| -> u32 {
            history.sum(Window { last_ms, until_ms }, 4, now_ms).shards[2].bands.iter().map(|band| band.requests).sum()
        };
        let now_ms = 400 * INTERVAL_MS + 10;
        assert_eq!([1, 6_000, i64::MAX, i64::MIN].map(|last_ms| requests(last_ms, None, now_ms)), [4, 12, 181 * 4, 4]);
        assert_eq!([300 * INTERVAL_MS, i64::MIN].map(|until_ms| requests(INTERVAL_MS, Some(until_ms), now_ms)), [4, 4]);
        assert_eq!(requests(KEPT_MS, None, now_ms + KEPT_MS + INTERVAL_MS), 0, "after an idle time");
    }

    #[test]
    fn every_stage_has_a_cause_and_is_in_the_manual() {
        for stage in named(|_| 1).keys() {
            assert_ne!(Cause::of(stage), Cause::Other, "{stage}");
            assert!(include_str!("../../../../docs/operate/monitoring.md").contains(&format!("`{stage}`")), "{stage}");
        }
    }

    #[test]
    fn the_unfinished_interval_has_nothing_of_the_one_before() {
        let (at_ms, window) = (100 * INTERVAL_MS, |until_ms| Window { last_ms: INTERVAL_MS, until_ms });
        let from_ms = |until_ms| History::default().sum(window(until_ms), 1, at_ms + 1_000).from_ms;
        assert_eq!([Some(at_ms + INTERVAL_MS), Some(at_ms), None].map(from_ms), [at_ms, at_ms - INTERVAL_MS, at_ms - INTERVAL_MS]);
    }
}
