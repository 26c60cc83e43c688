//! The fuzz target of replica connections: the leader's side under any messages of a follower. See `net/fuzz_input.rs`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use coreline_wire::TopicPartition;
use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};

use super::messages::{ANSWERS_AHEAD_MAX, Change, Fetch, Histories, News};
use super::session_state::{LedPartitions, SessionState, Step};
use crate::net::fuzz_input::{Input, travels};
use crate::partition::replica::changes::{Changes, Number};
use crate::partition::replica::divergence::LogPosition;
use crate::partition::replica::leader::{Refusal, Subscriber};
use crate::partition::replica::subscribers::Standing;

const LOG_END: Offset = Offset::new(100);

/// Records are sent without gaps, a follower is never believed to have more than it got, and no subscription outlives its connection.
pub fn session(bytes: &[u8]) -> usize {
    Input(bytes).count::<Fetch>();
    Input(bytes).count::<Histories>();
    Input(bytes).count::<Vec<News>>();
    let (mut input, leader) = (Input(bytes), Leader::default());
    let mut session = SessionState::new(BrokerId::new(2), 1, 1, 0);
    let (mut now_us, mut sent, mut confirmed, mut reads) = (0, 0, 0, 0);
    while let Some((taken, pause_us, change)) = input.message::<(u64, u64, Change)>() {
        now_us += 100_000;
        // A violation closes a real connection. Going on tries more states.
        let taken = taken.wrapping_add(confirmed);
        assert_eq!(session.confirm(taken, pause_us, now_us).is_ok(), (confirmed..=sent).contains(&taken));
        confirmed = if taken <= sent { taken.max(confirmed) } else { confirmed };
        let _ = session.change(change, &leader);
        if session.answer_due_us(0).is_some_and(|due_us| due_us <= now_us) {
            session.begin_answer(0, now_us);
            while let Some(step) = session.step(&leader) {
                let Step::Read(read) = step else { continue };
                let news = session.have_read(&read, Some((read.from + 1, read.max_bytes)), &leader);
                travels(&news);
                let News::Records(records) = news else { panic!("a sound read has ended its subscription: {news:?}") };
                assert_eq!(leader.sent_to.borrow_mut().insert(records.number, read.from + 1), Some(records.from));
                reads += 1;
            }
            sent += u64::from(session.end_answer());
            assert!(sent - confirmed <= ANSWERS_AHEAD_MAX);
        }
    }
    while session.end_one(&leader) {}
    assert_eq!(leader.sent_to.take(), BTreeMap::new());
    reads
}

/// Leads every partition, and knows how far each subscription has got.
#[derive(Default)]
struct Leader {
    sent_to: RefCell<BTreeMap<Number, Offset>>,
}

impl LedPartitions for Leader {
    fn subscribe(&self, _: TopicPartition, who: Subscriber, _: LeaderEpoch, at: LogPosition, _: &Rc<Changes>) -> Result<Offset, Refusal> {
        assert!(Offset::ZERO <= at.start && at.start <= at.ack_end && at.ack_end <= at.end, "{at:?}");
        if at.end > LOG_END {
            return Err(Refusal::NotLeader);
        }
        assert_eq!(self.sent_to.borrow_mut().insert(who.number, at.end), None);
        Ok(at.end)
    }

    fn progress(&self, _: TopicPartition, who: Subscriber, ack_end: Offset, _: Offset) {
        assert!(Offset::ZERO <= ack_end && ack_end <= self.sent_to.borrow()[&who.number], "offset {ack_end} was never sent");
    }

    fn unsubscribe(&self, _: TopicPartition, who: Subscriber) {
        assert!(self.sent_to.borrow_mut().remove(&who.number).is_some());
    }

    fn standing(&self, id: TopicPartition, _: Subscriber) -> Option<Standing> {
        let (in_sync, throttled) = (id.partition == 0, id.partition < 0);
        Some(Standing { log_start: Offset::ZERO, high_watermark: LOG_END, log_end: LOG_END, appended_bytes: 0, in_sync, throttled })
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn seeded_followers_are_believed_only_what_they_were_sent() {
        assert!(crate::net::fuzz_input::seeded(500, super::session) > 500);
    }
}
