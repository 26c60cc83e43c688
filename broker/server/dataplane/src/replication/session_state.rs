//! `SessionState`: the leader's side of one replica connection. It decides what the next answer contains, and when it is due. Pure.
//!
//! Only partitions that have reported a change are looked at, round robin. Answers for replicas in sync alternate with answers for replicas
//! that catch up, which are smaller, keep a pace (`pace.rs`) and get only a part of the window (`window.rs`). Caller: `session.rs`.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use coreline_storage::log::producer_state::ProducerAges;
use coreline_wire::TopicPartition;
use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};

use super::messages::{Change, ENTRIES_MAX, HEARTBEAT_US, News, Records};
use super::pace::{Allowance, PACED_BYTES};
use super::places::Gaps;
use super::throttles::PAUSE_MAX_US;
use super::window::{ShardWindows, Window};
use crate::partition::replica::changes::{Changes, Number, NumberQueue};
use crate::partition::replica::divergence::LogPosition;
use crate::partition::replica::leader::{Refusal, Subscriber};
use crate::partition::replica::subscribers::Standing;

/// Bytes of one read, and of an answer for replicas that catch up. A larger first batch is sent whole.
const PIECE_BYTES: u32 = 1 << 20;
/// Bytes of an answer for replicas in sync.
const ANSWER_BYTES: u32 = 4 << 20;
/// Bytes for throttled replicas in one answer.
const THROTTLED_BYTES: u32 = 256 << 10;
/// Most subscriptions of a connection, and most new ones between two answers. Beyond that the connection is closed.
const SUBSCRIPTIONS_MAX: usize = 1 << 20;

/// The partitions of the leader's shard; see `partition/replica/subscribers.rs`.
pub(super) trait LedPartitions {
    fn subscribe(
        &self,
        id: TopicPartition,
        who: Subscriber,
        epoch: LeaderEpoch,
        at: LogPosition,
        changes: &Rc<Changes>,
    ) -> Result<Offset, Refusal>;
    fn progress(&self, id: TopicPartition, who: Subscriber, ack_end: Offset, log_start: Offset);
    fn unsubscribe(&self, id: TopicPartition, who: Subscriber);
    fn standing(&self, id: TopicPartition, who: Subscriber) -> Option<Standing>;
}

struct Subscription {
    partition: TopicPartition,
    /// Everything below this offset was sent.
    next: Offset,
    /// The high watermark and the log start offset that the follower knows.
    told: (Offset, Offset),
    /// [`Standing::appended_bytes`] at the last read.
    appended_bytes: Option<u64>,
    /// It has got [`News::Producers`].
    knows_ages: bool,
    gaps: Gaps,
}

/// The next part of an answer.
#[derive(Debug)]
pub(super) enum Step {
    /// News without records.
    Tell(News),
    /// Read, and pass the result to [`SessionState::have_read`].
    Read(Read),
}

/// Records to read: at least one batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Read {
    pub(super) number: Number,
    pub(super) partition: TopicPartition,
    pub(super) from: Offset,
    pub(super) max_bytes: u32,
    pub(super) standing: Standing,
    /// The replica catches up at a rate that spares producers.
    pub(super) is_paced: bool,
    pub(super) gaps: Gaps,
}

/// The answer that is being put together, or the last one.
#[derive(Default)]
struct Draft {
    catches_up: bool,
    is_heartbeat: bool,
    bytes_left: u32,
    throttled_bytes_left: u32,
    record_bytes: u64,
    entries: usize,
}

/// See the head of the file.
pub(super) struct SessionState {
    /// The follower, without the number of a subscription.
    follower: Subscriber,
    subscriptions: BTreeMap<Number, Subscription>,
    new_subscriptions: usize,
    changes: Rc<Changes>,
    refused: VecDeque<News>,
    /// Replicas outside the ISR that lack records.
    behind: NumberQueue,
    throttled: NumberQueue,
    /// The follower's throttle allows nothing before this time.
    paused_until_us: u64,
    allowance: Allowance,
    sent: u64,
    taken: u64,
    window: Window,
    heartbeat_us: u64,
    draft: Draft,
}

impl SessionState {
    /// A connection without subscriptions. `session` distinguishes it from all others of the shard.
    pub(super) fn new(replica: BrokerId, broker_epoch: i64, session: u64, now_us: u64) -> SessionState {
        SessionState {
            follower: Subscriber { replica, broker_epoch, session, number: 0 },
            subscriptions: BTreeMap::new(),
            new_subscriptions: 0,
            changes: Rc::default(),
            refused: VecDeque::new(),
            behind: NumberQueue::default(),
            throttled: NumberQueue::default(),
            paused_until_us: 0,
            allowance: Allowance::default(),
            sent: 0,
            taken: 0,
            window: Window::default(),
            heartbeat_us: now_us + HEARTBEAT_US,
            draft: Draft::default(),
        }
    }

    /// Lets the window widen within the memory of this shard.
    pub(super) fn within(self, shard: Rc<ShardWindows>) -> SessionState {
        SessionState { window: Window::new(shard), ..self }
    }

    /// See [`Window::measure`]. Call it before [`SessionState::confirm`].
    pub(super) fn measure(&mut self, round_trip_us: impl FnOnce() -> Option<u64>, now_us: u64) {
        self.window.measure(round_trip_us, now_us);
    }

    pub(super) fn changes(&self) -> &Rc<Changes> {
        &self.changes
    }

    /// Takes the fields of a fetch. An error is a violation of the protocol.
    pub(super) fn confirm(&mut self, taken: u64, pause_us: u64, now_us: u64) -> Result<(), String> {
        if !(self.taken..=self.sent).contains(&taken) {
            return Err(format!("the follower confirms {taken} answers after {}, and {} were sent", self.taken, self.sent));
        }
        let before = self.answer_due_us(0);
        self.window.confirm((taken - self.taken) as usize, now_us);
        self.taken = taken;
        // What is sent now arrives a round trip after the follower has spoken. The longest pause stands for any longer one.
        let pause_us = if pause_us < PAUSE_MAX_US { pause_us.saturating_sub(self.window.round_trip_us()) } else { pause_us };
        self.paused_until_us = if pause_us == 0 { 0 } else { now_us.saturating_add(pause_us) };
        self.check();
        // A wide window may have opened before this call: by a new round trip, or because other connections have left room.
        if self.answer_due_us(0) != before || self.window.round_trip_us() > 0 {
            self.changes.task.wake();
        }
        Ok(())
    }

    /// Takes one change of a fetch. An error is a violation of the protocol.
    pub(super) fn change(&mut self, change: Change, leader: &impl LedPartitions) -> Result<(), String> {
        match change {
            Change::Subscribe { number, partition, epoch, position } => {
                self.new_subscriptions += 1;
                if self.new_subscriptions.max(self.subscriptions.len() + self.refused.len()) > SUBSCRIPTIONS_MAX {
                    return Err(format!("the follower has more than {SUBSCRIPTIONS_MAX} subscriptions"));
                }
                if self.subscriptions.contains_key(&number) || ![Offset::ZERO, position.start, position.ack_end, position.end].is_sorted() {
                    return Err(format!("subscription {number} of partition {partition} exists or has an invalid position: {position:?}"));
                }
                match leader.subscribe(partition, self.who(number), epoch, position, &self.changes) {
                    Ok(next) => {
                        let told = (Offset::NONE, Offset::NONE);
                        let new = Subscription { partition, next, told, appended_bytes: None, knows_ages: false, gaps: Gaps::Unknown };
                        self.subscriptions.insert(number, new);
                        self.changes.push(number);
                    }
                    Err(why) => {
                        self.refused.push_back(News::Ended { number, why });
                        self.changes.task.wake();
                    }
                }
            }
            // The subscription may have ended here while the message was on its way.
            Change::Progress { number, ack_end, log_start } => match self.subscriptions.get(&number) {
                Some(known) if (Offset::ZERO..=known.next).contains(&ack_end) => {
                    leader.progress(known.partition, self.who(number), ack_end, log_start)
                }
                Some(known) => {
                    return Err(format!("the follower reports offset {ack_end} of {}, and has got {}", known.partition, known.next));
                }
                None => {}
            },
            Change::Forget { number } => self.end(number, leader),
        }
        self.check();
        Ok(())
    }

    /// Refuses a subscription that its partition is not to see. The follower, whose log has this `end`, tries again.
    /// A `start` is told as to an accepted log, so that earlier releases delete their records below it too.
    pub(super) fn put_off(&mut self, number: Number, end: Offset, start: Option<Offset>) -> Result<(), String> {
        if self.refused.len() >= SUBSCRIPTIONS_MAX {
            return Err(format!("the follower has more than {SUBSCRIPTIONS_MAX} subscriptions"));
        }
        let offsets = start.map(|start| Records { number, from: end, bytes: 0, high_watermark: start, log_start: start });
        self.refused.extend(offsets.map(News::Records));
        self.refused.push_back(News::Ended { number, why: Refusal::NotLeader });
        self.changes.task.wake();
        self.check();
        Ok(())
    }

    /// Ends one subscription of a connection that is closed; false if none was left.
    pub(super) fn end_one(&mut self, leader: &impl LedPartitions) -> bool {
        self.subscriptions.first_key_value().map(|(number, _)| *number).inspect(|number| self.end(*number, leader)).is_some()
    }

    /// True if a throttled replica waits for records.
    pub(super) fn has_throttled(&self) -> bool {
        !self.throttled.is_empty()
    }

    /// True if a replica waits for old records.
    pub(super) fn is_catching_up(&self) -> bool {
        !self.behind.is_empty() || !self.throttled.is_empty()
    }

    /// Limits catching up to `rate` bytes per second, if any replica waits for that.
    pub(super) fn set_pace(&mut self, rate: impl FnOnce() -> Option<u64>, now_us: u64) {
        if self.is_catching_up() {
            self.allowance.set_rate(rate(), now_us);
        }
    }

    /// When to begin the next answer; `None` until the follower confirms one. The leader's throttle allows nothing before `allowed_us`.
    pub(super) fn answer_due_us(&self, allowed_us: u64) -> Option<u64> {
        let due_us = if self.has_urgent() { 0 } else { self.heartbeat_us.min(self.catch_up_due_us(allowed_us)) };
        self.window.has_room().then_some(due_us)
    }

    /// Begins an answer, whose parts [`SessionState::step`] gives.
    pub(super) fn begin_answer(&mut self, allowed_us: u64, now_us: u64) {
        let is_heartbeat = now_us >= self.heartbeat_us;
        if is_heartbeat {
            self.heartbeat_us = now_us + HEARTBEAT_US;
            self.changes.release_deferred();
        }
        let catches_up = self.catch_up_due_us(allowed_us) <= now_us && !(self.has_urgent() && self.draft.catches_up);
        let throttled_bytes_left = if allowed_us.max(self.paused_until_us) <= now_us { THROTTLED_BYTES } else { 0 };
        let bytes_left = if catches_up { self.allowance.piece(PIECE_BYTES) } else { ANSWER_BYTES };
        self.draft = Draft { catches_up, is_heartbeat, bytes_left, throttled_bytes_left, record_bytes: 0, entries: 0 };
    }

    /// The next part of the answer; `None` when it is complete.
    pub(super) fn step(&mut self, leader: &impl LedPartitions) -> Option<Step> {
        // Partitions without news count too, so that one call is short.
        for _ in 0..ENTRIES_MAX {
            if self.draft.entries >= ENTRIES_MAX || self.draft.bytes_left == 0 {
                break;
            }
            let step = match self.refused.pop_front() {
                Some(refusal) => Some(Step::Tell(refusal)),
                None => {
                    let may_throttled = self.draft.catches_up && self.draft.throttled_bytes_left > 0;
                    let number = match self.draft.catches_up {
                        true => may_throttled.then(|| self.throttled.pop()).flatten().or_else(|| self.behind.pop())?,
                        false => self.changes.pop()?,
                    };
                    self.look_at(number, leader)
                }
            };
            if step.is_some() {
                self.draft.entries += 1;
                return step;
            }
        }
        None
    }

    /// True if this read is for a replica that copies history, and has not been told how old its producers are.
    pub(super) fn owes_ages(&self, read: &Read) -> bool {
        read.from < read.standing.high_watermark && self.subscriptions.get(&read.number).is_some_and(|known| !known.knows_ages)
    }

    /// The news that tells it, to go before the records.
    pub(super) fn tell_ages(&mut self, read: &Read, ProducerAges { known_from, recent_from }: ProducerAges) -> Option<News> {
        self.subscriptions.get_mut(&read.number)?.knows_ages = true;
        self.draft.entries += 1;
        Some(News::Producers { number: read.number, known_from, recent_from })
    }

    /// The last offset that a subscription has got.
    pub(super) fn last_sent(&self, number: Number) -> Option<Offset> {
        Some(self.subscriptions.get(&number)?.next.previous())
    }

    /// Notes what a read into memory has shown. A gap is remembered: where there is one, more will follow.
    pub(super) fn saw(&mut self, read: &Read, has_gap: bool) {
        if let Some(subscription) = self.subscriptions.get_mut(&read.number).filter(|known| known.gaps != Gaps::Seen) {
            subscription.gaps = if has_gap { Gaps::Seen } else { Gaps::NoneSeen };
        }
    }

    /// Takes the offset after the records that were read and their bytes, or `None` after an error. The records belong into the answer only
    /// if the result is [`News::Records`]: the lead may have been lost, and the log truncated, during the read.
    pub(super) fn have_read(&mut self, read: &Read, found: Option<(Offset, u32)>, leader: &impl LedPartitions) -> News {
        let (number, standing) = (read.number, leader.standing(read.partition, self.who(read.number)));
        let (Some(standing), Some(subscription)) = (standing, self.subscriptions.get_mut(&number)) else {
            return self.refuse(number, Refusal::NotLeader, leader);
        };
        let Some((next, bytes)) = found else { return self.refuse(number, Refusal::Unreadable, leader) };
        if bytes > 0 {
            subscription.next = next;
        }
        let before = subscription.appended_bytes.replace(standing.appended_bytes);
        if !standing.in_sync {
            self.allowance.spend(bytes, before.map_or(0, |before| standing.appended_bytes.saturating_sub(before)));
        }
        let (has_more, news) = (subscription.next < standing.log_end, subscription.tell(number, read.from, bytes, standing));
        self.draft.record_bytes += u64::from(bytes);
        self.draft.bytes_left = self.draft.bytes_left.saturating_sub(bytes);
        if self.draft.catches_up && self.draft.bytes_left < PACED_BYTES / 4 {
            // Another read would bring at least one more batch, however little is left.
            self.draft.bytes_left = 0;
        }
        if standing.throttled {
            self.draft.throttled_bytes_left = self.draft.throttled_bytes_left.saturating_sub(bytes);
        }
        match has_more {
            true if bytes == 0 => self.changes.defer(number),
            true => self.queue(number, standing),
            false => {}
        }
        news
    }

    /// Ends the answer; false if it is empty and need not be sent.
    pub(super) fn end_answer(&mut self) -> bool {
        let is_sent = self.draft.entries > 0 || self.draft.is_heartbeat;
        if is_sent {
            self.sent += 1;
            self.window.sent(self.draft.record_bytes);
        }
        self.check();
        self.new_subscriptions = 0;
        is_sent
    }

    /// The standing relations. A message that would break one is refused before, as a violation of the protocol.
    fn check(&self) {
        let SessionState { taken, sent, ref draft, .. } = *self;
        assert!(taken <= sent, "{taken} answers are confirmed and {sent} sent");
        assert!(draft.entries <= ENTRIES_MAX, "an answer has {} entries", draft.entries);
        assert!(draft.bytes_left <= ANSWER_BYTES, "an answer has room for {} bytes", draft.bytes_left);
        let (open, refused) = (self.subscriptions.len(), self.refused.len());
        assert!(open.max(refused) <= SUBSCRIPTIONS_MAX + 1, "{open} subscriptions are open and {refused} refused");
    }

    fn look_at(&mut self, number: Number, leader: &impl LedPartitions) -> Option<Step> {
        let who = self.who(number);
        let subscription = self.subscriptions.get_mut(&number)?;
        let Subscription { partition, next: from, gaps, .. } = *subscription;
        // If retention has overtaken the follower, its next subscription learns where to begin.
        let Some(standing) = leader.standing(partition, who).filter(|standing| standing.log_start <= from) else {
            return Some(Step::Tell(self.refuse(number, Refusal::NotLeader, leader)));
        };
        if from >= standing.log_end {
            let is_news = subscription.told != (standing.high_watermark, standing.log_start);
            return is_news.then(|| Step::Tell(subscription.tell(number, from, 0, standing)));
        }
        let allowed = match standing {
            Standing { in_sync: false, .. } if !self.draft.catches_up => 0,
            Standing { throttled: true, .. } => self.draft.throttled_bytes_left,
            _ => PIECE_BYTES,
        };
        if allowed == 0 {
            self.queue(number, standing);
            return None;
        }
        let is_paced = self.draft.catches_up && self.allowance.is_limited();
        Some(Step::Read(Read { number, partition, from, max_bytes: allowed.min(self.draft.bytes_left), standing, is_paced, gaps }))
    }

    fn queue(&mut self, number: Number, standing: Standing) {
        match standing {
            Standing { in_sync: true, .. } => self.changes.push(number),
            Standing { throttled: true, .. } => self.throttled.push(number),
            _ => self.behind.push(number),
        }
    }

    fn has_urgent(&self) -> bool {
        !self.refused.is_empty() || !self.changes.is_empty()
    }

    fn catch_up_due_us(&self, allowed_us: u64) -> u64 {
        match (self.behind.is_empty(), self.throttled.is_empty()) {
            _ if !self.window.has_room_to_catch_up() => u64::MAX,
            (false, _) => self.allowance.due_us(),
            (true, false) => allowed_us.max(self.paused_until_us).max(self.allowance.due_us()),
            (true, true) => u64::MAX,
        }
    }

    fn refuse(&mut self, number: Number, why: Refusal, leader: &impl LedPartitions) -> News {
        self.end(number, leader);
        News::Ended { number, why }
    }

    fn end(&mut self, number: Number, leader: &impl LedPartitions) {
        if let Some(ended) = self.subscriptions.remove(&number) {
            leader.unsubscribe(ended.partition, self.who(number));
        }
    }

    pub(super) fn who(&self, number: Number) -> Subscriber {
        Subscriber { number, ..self.follower }
    }
}

impl Subscription {
    fn tell(&mut self, number: Number, from: Offset, bytes: u32, standing: Standing) -> News {
        let Standing { high_watermark, log_start, .. } = standing;
        self.told = (high_watermark, log_start);
        News::Records(Records { number, from, bytes, high_watermark, log_start })
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::super::messages::ANSWERS_AHEAD_MAX;
    use super::*;

    const RECORD_BYTES: u32 = 1024;
    const IDLE: Standing = Standing {
        log_start: Offset::ZERO,
        high_watermark: Offset::ZERO,
        log_end: Offset::ZERO,
        appended_bytes: 0,
        in_sync: true,
        throttled: false,
    };
    const EMPTY: LogPosition = LogPosition { start: Offset::ZERO, ack_end: Offset::ZERO, end: Offset::ZERO, last_epoch: LeaderEpoch::NONE };

    /// Partitions by their number, which is that of their subscription too.
    struct Partitions {
        standings: RefCell<Vec<Standing>>,
        looks: Cell<usize>,
    }

    impl LedPartitions for Partitions {
        fn subscribe(&self, _: TopicPartition, _: Subscriber, _: LeaderEpoch, at: LogPosition, _: &Rc<Changes>) -> Result<Offset, Refusal> {
            Ok(at.end)
        }
        fn progress(&self, _: TopicPartition, _: Subscriber, _: Offset, _: Offset) {}
        fn unsubscribe(&self, _: TopicPartition, _: Subscriber) {}
        fn standing(&self, id: TopicPartition, _: Subscriber) -> Option<Standing> {
            self.looks.set(self.looks.get() + 1);
            Some(self.standings.borrow()[id.partition as usize])
        }
    }

    fn subscription(number: u64) -> Change {
        let partition = TopicPartition { partition: number as i32, ..TopicPartition::default() };
        Change::Subscribe { number, partition, epoch: LeaderEpoch::ZERO, position: EMPTY }
    }

    fn session(standings: Vec<Standing>) -> (SessionState, Partitions) {
        let (count, leader) = (standings.len() as u64, Partitions { standings: standings.into(), looks: Cell::new(0) });
        let mut session = SessionState::new(BrokerId::new(2), 1, 1, 0);
        (0..count).for_each(|number| session.change(subscription(number), &leader).unwrap());
        (session, leader)
    }

    /// The answers that are due without a confirmation, each as subscriptions with their KiB.
    fn answers(session: &mut SessionState, leader: &Partitions, allowed_us: u64, now_us: u64) -> Vec<Vec<(Number, u32)>> {
        let mut answers = Vec::new();
        while session.answer_due_us(allowed_us).is_some_and(|due_us| due_us <= now_us) {
            session.begin_answer(allowed_us, now_us);
            let mut answer = Vec::new();
            while let Some(step) = session.step(leader) {
                let news = match step {
                    Step::Tell(news) => news,
                    Step::Read(read) => {
                        let count = (read.standing.log_end - read.from).min(i64::from(read.max_bytes / RECORD_BYTES));
                        session.have_read(&read, Some((read.from + count, count as u32 * RECORD_BYTES)), leader)
                    }
                };
                let News::Records(records) = news else { panic!("{news:?}") };
                answer.push((records.number, records.bytes / RECORD_BYTES));
            }
            answers.extend(session.end_answer().then_some(answer));
        }
        answers
    }

    #[test]
    fn among_ten_thousand_idle_partitions_an_answer_costs_what_changed() {
        let (mut session, leader) = session(vec![IDLE; 10_000]);
        assert_eq!(answers(&mut session, &leader, 0, 0).iter().map(Vec::len).collect::<Vec<_>>(), [4096, 4096, 1808]);
        leader.looks.set(0);
        leader.standings.borrow_mut()[77].log_end = Offset::new(3);
        session.changes().push(77);
        assert_eq!(answers(&mut session, &leader, 0, 1), [[(77, 3)]]);
        leader.standings.borrow_mut()[77].high_watermark = Offset::new(3);
        session.changes().defer(77);
        assert!(answers(&mut session, &leader, 0, 2).is_empty(), "a high watermark alone waits for the heartbeat");
        assert_eq!(answers(&mut session, &leader, 0, HEARTBEAT_US), [[(77, 0)]]);
        assert_eq!(answers(&mut session, &leader, 0, 2 * HEARTBEAT_US), [[]]);
        assert_eq!(leader.looks.get(), 3);
    }

    #[test]
    fn busy_partitions_take_turns_until_the_follower_has_to_confirm() {
        let (mut session, leader) = session(vec![Standing { log_end: Offset::new(1 << 30), ..IDLE }; 3]);
        let sent = answers(&mut session, &leader, 0, 0);
        assert_eq!(sent[..2], [[0, 1, 2, 0].map(|number| (number, 1024)), [1, 2, 0, 1].map(|number| (number, 1024))]);
        assert_eq!((sent.len() as u64, session.answer_due_us(0)), (ANSWERS_AHEAD_MAX, None));
        session.confirm(2, 0, 0).unwrap();
        assert_eq!(answers(&mut session, &leader, 0, 0).len(), 2);
    }

    #[test]
    fn catching_up_leaves_room_for_replicas_in_sync_and_obeys_both_throttles() {
        let behind = Standing { log_end: Offset::new(1 << 30), in_sync: false, ..IDLE };
        let (mut session, leader) = session(vec![IDLE, behind]);
        assert_eq!(answers(&mut session, &leader, 0, 0), [[(0, 0)], [(1, 1024)], [(1, 1024)], [(1, 1024)]]);
        leader.standings.borrow_mut()[0].log_end = Offset::new(5);
        leader.standings.borrow_mut()[1].throttled = true;
        session.changes().push(0);
        assert_eq!(answers(&mut session, &leader, 100, 1), [[(0, 5)]]);
        session.confirm(5, 0, 1).unwrap();
        assert!(answers(&mut session, &leader, 100, 99).is_empty(), "the leader's throttle");
        session.confirm(5, 50, 100).unwrap();
        assert!(answers(&mut session, &leader, 100, 149).is_empty(), "the follower's throttle");
        assert_eq!(answers(&mut session, &leader, 100, 150), [[(1, 256)]; 4]);
    }

    #[test]
    fn the_pace_holds_back_only_replicas_that_catch_up() {
        let behind = Standing { log_end: Offset::new(1 << 30), in_sync: false, ..IDLE };
        let (mut session, leader) = session(vec![IDLE, behind]);
        answers(&mut session, &leader, 0, 0);
        session.confirm(4, 0, 0).unwrap();
        let mut at = |now_us, changed| {
            session.changes().push(changed);
            session.set_pace(|| Some(1280 << 10), now_us);
            answers(&mut session, &leader, 0, now_us)
        };
        leader.standings.borrow_mut()[0].log_end = Offset::new(500);
        assert_eq!((at(1, 0), at(100_000, 1)), (vec![vec![(0, 500)]], vec![]));
        assert_eq!(at(100_010, 1), [[(1, 128)]]);
    }

    #[test]
    fn a_follower_that_breaks_the_protocol_is_told_apart() {
        let (mut session, leader) = session(vec![IDLE]);
        assert!(session.confirm(1, 0, 0).is_err(), "an answer that was not sent");
        assert!(session.change(subscription(0), &leader).is_err(), "a number in use");
        let progress = |number, ack_end: i64| Change::Progress { number, ack_end: ack_end.into(), log_start: Offset::ZERO };
        assert!(session.change(progress(0, 1), &leader).is_err(), "records that were not sent");
        assert!(session.change(progress(9, 1), &leader).is_ok(), "a subscription that has ended");
    }
}
