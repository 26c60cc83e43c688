//! The stages of a request, as used in code, metrics and reports, and the time that a request spends in each.
//!
//! Time is charged to a stage when the stage ends, so the stages of a request always add up to its total. Only `throttle` comes on
//! top, because the client serves that time after the response.

use coreline_wire::TopicPartition;
use coreline_wire::ids::BrokerId;
use strum::{IntoStaticStr, VariantArray};

/// A shorter wait for the shard or for earlier requests stays in the stage around it, so that a quick request pays nothing for them.
pub(crate) const LONG_WAIT_US: u64 = 500;

/// The stages in the order of processing, then the waits that only some requests have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
#[repr(u8)]
pub enum Stage {
    /// From the first byte of the frame to the last. Requests other than Produce that wait for earlier ones are timed from then.
    Receive,
    /// Decoding header and body.
    Decode,
    /// Transfer over the mesh to the owner shard and back.
    ShardHop,
    /// Validation, assigning offsets, and copying records to the tail and the journal frame; for a fetch, planning the read.
    Validate,
    /// Waiting for the journal to start writing the frame.
    JournalWait,
    /// Writing the frame to the device.
    DeviceWrite,
    /// Flushing the device.
    Flush,
    /// Waiting for other replicas.
    ReplicaWait,
    /// Waiting for a condition or a deadline: a long poll, a group rebalance, a controller commit.
    Park,
    /// Encoding the response and writing it to the socket.
    Send,
    /// Waiting for a shard that runs other tasks or has no CPU, see `runtime/busy.rs`.
    ShardWait,
    /// Waiting behind earlier requests: for room on the connection or the mesh, or for their responses.
    OrderWait,
    /// Waiting for the coordinator of a transaction.
    CoordinatorWait,
    /// Reading records that are not in memory.
    DiskRead,
    /// Waiting for the client to take the response.
    ReaderWait,
    /// The time for which a quota holds the client back after the response.
    Throttle,
    /// Lying in the socket while the shard stood still, see `runtime/gap.rs`.
    SocketWait,
    /// Records that a reader of committed records may not get while a transaction is open.
    TransactionWait,
}

impl Stage {
    /// All stages in order.
    pub const ALL: [Stage; STAGE_COUNT] = *Stage::VARIANTS.first_chunk().expect("that is their number");

    /// Name in metrics and reports.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// Number of stages.
pub(crate) const STAGE_COUNT: usize = Stage::VARIANTS.len();

/// Time that a request has spent in each stage, in microseconds. Small and `Copy`, since it is sent with the request, also over the mesh.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StageStamps {
    start_us: u64,
    last_us: u64,
    spent_us: [u32; STAGE_COUNT],
    /// The part of `shard_wait` that was spent on the owner.
    owner_wait_us: u32,
    /// The partition that stands for the request, and its owner shard.
    place: Option<(TopicPartition, u16)>,
    follower: Option<BrokerId>,
}

impl StageStamps {
    /// Starts timing. `now_us` must come from one monotonic clock for the whole process, such as [`monotonic_us`].
    pub fn start(now_us: u64) -> StageStamps {
        StageStamps { start_us: now_us, last_us: now_us, spent_us: [0; STAGE_COUNT], owner_wait_us: 0, place: None, follower: None }
    }

    /// Ends a stage and charges it the time since the last mark. Times before the last mark charge nothing.
    #[inline]
    pub fn mark(&mut self, stage: Stage, now_us: u64) {
        if now_us > self.last_us {
            let slot = &mut self.spent_us[stage as usize];
            *slot = slot.saturating_add(u32::try_from(now_us - self.last_us).unwrap_or(u32::MAX));
            self.last_us = now_us;
        }
    }

    /// Charges a stage a part of the time between the last mark and `now_us`.
    pub fn spend(&mut self, stage: Stage, us: u64, now_us: u64) {
        self.mark(stage, now_us.min(self.last_us + us));
    }

    /// Moves time that was charged to one stage to another.
    #[inline]
    pub fn shift(&mut self, from: Stage, to: Stage, us: u64) {
        let us = u32::try_from(us).unwrap_or(u32::MAX).min(self.spent_us(from));
        self.spent_us[from as usize] -= us;
        self.spent_us[to as usize] = self.spent_us(to).saturating_add(us);
    }

    /// Charges a stage the time for which the records of a fetch could not be read. That is a part of its `park`; if it is more, the
    /// request counts from so much earlier.
    #[inline]
    pub fn backdate(&mut self, stage: Stage, us: u32) {
        let before_us = u64::from(us.saturating_sub(self.spent_us(Stage::Park))).min(self.start_us);
        self.shift(Stage::Park, stage, us.into());
        self.start_us -= before_us;
        self.spent_us[stage as usize] = self.spent_us(stage).saturating_add(before_us as u32);
    }

    /// Call before a request is parked. If it was parked before, it was not ready then, so no wait for its shard has delayed it so far.
    #[inline]
    pub(crate) fn park_again(&mut self) {
        if self.spent_us(Stage::Park) > 0 {
            self.shift(Stage::ShardWait, Stage::Park, u64::MAX);
            self.owner_wait_us = 0;
        }
    }

    /// Takes time out of a stage because a quota has intended it, so that it is no longer part of the request's own time.
    pub(crate) fn excuse(&mut self, stage: Stage, us: u64) {
        self.shift(stage, Stage::Park, us);
        self.owner_wait_us = self.owner_wait_us.min(self.spent_us(Stage::ShardWait));
    }

    /// Notes the throttle time of the response.
    pub fn throttle(&mut self, ms: u64) {
        self.spent_us[Stage::Throttle as usize] = u32::try_from(ms.saturating_mul(1000)).unwrap_or(u32::MAX);
    }

    /// Names the partition that stands for the request, its owner shard, and the follower that it has waited for.
    pub fn locate(&mut self, partition: TopicPartition, owner: u16, follower: Option<BrokerId>) {
        (self.place, self.follower) = (Some((partition, owner)), follower);
    }

    /// See [`StageStamps::locate`].
    pub fn partition(&self) -> Option<TopicPartition> {
        self.place.map(|(partition, _)| partition)
    }

    /// See [`StageStamps::locate`].
    pub fn follower(&self) -> Option<BrokerId> {
        self.follower
    }

    /// The shard that the request counts on: the owner, unless the shard of its connection has taken most of a long time.
    #[inline]
    pub fn shard(&self, of_connection: u16) -> u16 {
        if self.place.is_none_or(|(_, owner)| owner == of_connection) {
            return of_connection;
        }
        let own = [Stage::SocketWait, Stage::ShardWait, Stage::Decode, Stage::Send].map(|stage| u64::from(self.spent_us(stage)));
        let own_us = own.iter().sum::<u64>() - u64::from(self.owner_wait_us);
        let all_us = self.active_us().saturating_sub(self.spent_us(Stage::OrderWait).into());
        self.place.filter(|_| own_us < LONG_WAIT_US || 2 * own_us <= all_us).map_or(of_connection, |(_, owner)| owner)
    }

    /// One bit for each stage in which it has spent any time.
    #[inline]
    pub(crate) fn stages_with_time(&self) -> u32 {
        (0..STAGE_COUNT).fold(0, |bits, stage| bits | u32::from(self.spent_us[stage] > 0) << stage)
    }

    /// Empty stamps for the same partition, from the last mark on.
    pub fn continued(&self) -> StageStamps {
        StageStamps { place: self.place, ..StageStamps::start(self.last_us) }
    }

    /// Uses the times of a part of this request that ran elsewhere, if it ended later than the others. Of concurrent parts, the slowest one
    /// counts, because the response waited for it.
    #[inline]
    pub fn adopt(&mut self, part: &StageStamps) {
        if part.last_us >= self.last_us {
            let own_wait_us = self.spent_us(Stage::ShardWait) - self.owner_wait_us;
            let owner_wait_us = part.spent_us(Stage::ShardWait).saturating_sub(own_wait_us);
            *self = StageStamps { start_us: self.start_us, owner_wait_us, ..*part };
        }
    }

    /// Time charged to a stage, in microseconds.
    pub(crate) fn spent_us(&self, stage: Stage) -> u32 {
        self.spent_us[stage as usize]
    }

    /// Time from the start to the last mark, in microseconds: the sum of all stages but `throttle`.
    pub fn total_us(&self) -> u64 {
        self.last_us - self.start_us
    }

    /// The sum of all stages but `park`, which waits for external events, in microseconds.
    pub(crate) fn active_us(&self) -> u64 {
        self.total_us().saturating_sub(u64::from(self.spent_us(Stage::Park))) + u64::from(self.spent_us(Stage::Throttle))
    }

    /// Whether a quota intends most of its time.
    #[inline]
    pub(crate) fn is_mostly_throttled(&self) -> bool {
        self.spent_us(Stage::Throttle) > 0 && 2 * u64::from(self.spent_us(Stage::Throttle)) > self.active_us()
    }

    /// Time of the last mark, on the clock of `start`.
    pub(crate) fn last_us(&self) -> u64 {
        self.last_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_of_the_records_comes_out_of_the_park_or_from_before_the_request() {
        for (waited_us, park_us, total_us) in [(300, 700, 1_000), (5_000, 0, 5_000)] {
            let mut stamps = StageStamps::start(9_000);
            stamps.mark(Stage::Park, 10_000);
            stamps.backdate(Stage::ReplicaWait, waited_us);
            assert_eq!((stamps.active_us(), stamps.spent_us(Stage::Park), stamps.total_us()), (waited_us.into(), park_us, total_us));
        }
    }
    use crate::time::monotonic_us;

    fn sum(stamps: &StageStamps) -> u64 {
        Stage::ALL.iter().map(|s| u64::from(stamps.spent_us(*s))).sum()
    }

    #[test]
    fn a_long_poll_that_is_woken_too_early_has_waited_for_records_and_not_for_its_shard() {
        let mut stamps = StageStamps::start(0);
        for round in 0..50 {
            stamps.park_again();
            stamps.mark(Stage::ShardWait, round * 10_000 + 6_000);
            stamps.mark(Stage::Park, (round + 1) * 10_000);
        }
        assert_eq!((stamps.active_us(), sum(&stamps)), (6_000, 500_000));
    }

    #[test]
    fn stages_sum_to_the_total() {
        let mut stamps = StageStamps::start(100);
        for (stage, at) in
            [(Stage::Receive, 110), (Stage::Decode, 111), (Stage::ShardHop, 150), (Stage::Validate, 149), (Stage::ShardHop, 170)]
        {
            stamps.mark(stage, at);
        }
        assert_eq!((stamps.spent_us(Stage::ShardHop), stamps.spent_us(Stage::Validate)), (59, 0));
        assert_eq!((stamps.total_us(), sum(&stamps)), (70, 70));
        stamps.mark(Stage::Park, 1_170);
        assert_eq!((stamps.total_us(), stamps.active_us()), (1_070, 70));
    }

    #[test]
    fn the_slowest_part_counts() {
        let mut stamps = StageStamps::start(0);
        stamps.mark(Stage::Decode, 10);
        let (mut fast, mut slow) = (stamps, stamps);
        fast.mark(Stage::Flush, 20);
        slow.mark(Stage::JournalWait, 50);
        stamps.adopt(&slow);
        stamps.adopt(&fast);
        stamps.mark(Stage::Send, 60);
        assert_eq!((stamps.spent_us(Stage::Flush), stamps.spent_us(Stage::JournalWait), stamps.total_us(), sum(&stamps)), (0, 40, 60, 60));
    }

    #[test]
    fn a_request_counts_on_the_owner_unless_the_shard_of_its_connection_held_it_up() {
        for (own_us, stage, expected) in [(900, Stage::Flush, 5), (900, Stage::ShardWait, 5), (1_100, Stage::ShardWait, 2)] {
            let mut stamps = StageStamps::start(0);
            stamps.mark(Stage::ShardWait, own_us);
            let mut part = stamps;
            part.mark(stage, own_us + 1_000);
            part.locate(TopicPartition { topic: coreline_wire::TopicId::ZERO, partition: 0 }, 5, None);
            stamps.adopt(&part);
            assert_eq!(stamps.shard(2), expected, "{own_us} us before {stage:?}");
        }
    }

    #[test]
    fn stage_names_are_unique_and_in_order() {
        let mut names: Vec<_> = Stage::ALL.iter().map(|s| s.name()).collect();
        assert!(Stage::ALL.iter().enumerate().all(|(i, s)| *s as usize == i));
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), STAGE_COUNT);
    }

    #[test]
    fn the_clock_never_gives_zero() {
        assert!(monotonic_us() > 0);
    }
}
