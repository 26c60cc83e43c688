//! Response slots of a connection. Many requests can be in flight; their responses are sent in request order.
//!
//! Sans-I/O. `request/order.rs` decides which requests may overlap. No request starts while [`IN_FLIGHT_REQUESTS_MAX`] are unanswered or
//! more than [`PENDING_RESPONSE_BYTES_MAX`] bytes of finished responses wait for the socket; until then the connection is not read.

use std::collections::VecDeque;

use crate::limits::{IN_FLIGHT_REQUESTS_MAX, PENDING_RESPONSE_BYTES_MAX};
use crate::request::order::{RequestKind, Unanswered};

/// A request's position in the order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Slot(u64);

impl Slot {
    /// No request has a slot after this one.
    pub(super) const NEVER: Slot = Slot(u64::MAX);
}

/// The slots of one connection. `T` is a value kept for each running request, and `R` a response.
#[derive(Debug)]
pub struct Pipeline<T, R> {
    /// Oldest first; `first` is the number of the oldest slot.
    slots: VecDeque<State<T, R>>,
    first: u64,
    unanswered: Unanswered,
    /// Bytes of finished responses that are not sent yet.
    pending_bytes: usize,
}

#[derive(Debug)]
enum State<T, R> {
    Running(RequestKind, Option<T>),
    Done(R),
}

impl<T, R> Default for Pipeline<T, R> {
    fn default() -> Self {
        Pipeline { slots: VecDeque::new(), first: 0, unanswered: Unanswered::default(), pending_bytes: 0 }
    }
}

impl<T, R> Pipeline<T, R> {
    /// Whether a request of this kind may start: there is room, and the unanswered requests allow it.
    #[inline]
    pub fn may_start(&self, next: RequestKind) -> bool {
        self.slots.len() < IN_FLIGHT_REQUESTS_MAX && self.pending_bytes <= PENDING_RESPONSE_BYTES_MAX && self.unanswered.may_start(next)
    }

    /// Whether all requests are answered and all responses are sent.
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty() && self.pending_bytes == 0
    }

    /// Whether an unanswered request waits for other clients.
    pub(crate) fn has_long_poll(&self) -> bool {
        self.unanswered.has_long_poll()
    }

    /// The requests that have started and are not answered.
    pub(super) fn unanswered(&self) -> Unanswered {
        self.unanswered
    }

    /// The slot of the oldest request, or of the next one if there is none.
    #[inline]
    pub(super) fn front_slot(&self) -> Slot {
        Slot(self.first)
    }

    /// The slot of the unanswered request that waits for other clients. There is at most one.
    pub(super) fn long_poll(&self) -> Option<Slot> {
        let index = self.slots.iter().position(|state| matches!(state, State::Running(RequestKind::LongPoll, _)))?;
        Some(Slot(self.first + index as u64))
    }

    /// Requests whose response is not yet taken for sending.
    pub fn in_flight(&self) -> usize {
        self.slots.len()
    }

    /// Bytes of finished responses that the kernel has not taken yet.
    pub fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }

    /// Whether the oldest request is answered.
    pub(crate) fn front_is_done(&self) -> bool {
        self.front().is_some()
    }

    /// Its response, if it is.
    #[inline]
    pub fn front(&self) -> Option<&R> {
        if let Some(State::Done(response)) = self.slots.front() { Some(response) } else { None }
    }

    /// Adds a slot for the next request.
    #[inline]
    pub fn start(&mut self, kind: RequestKind) -> Slot {
        self.unanswered.started(kind);
        self.slots.push_back(State::Running(kind, None));
        Slot(self.first + self.slots.len() as u64 - 1)
    }

    /// Keeps a value for a request while it runs. The value is dropped if the request is already answered.
    pub fn keep(&mut self, slot: Slot, kept: T) {
        if let Some(State::Running(_, value)) = self.state(slot) {
            *value = Some(kept);
        }
    }

    /// Stores a request's response and returns the value kept for it. Called exactly once per slot.
    #[inline]
    pub(crate) fn finish(&mut self, slot: Slot, bytes: usize, response: R) -> Option<T> {
        self.pending_bytes += bytes;
        let state = self.state(slot)?;
        let State::Running(kind, kept) = state else {
            debug_assert!(false, "two answers in {slot:?}");
            return None;
        };
        let (kind, kept) = (*kind, kept.take());
        *state = State::Done(response);
        self.unanswered.answered(kind);
        kept
    }

    /// Removes the newest slot, whose request gets no response.
    pub(crate) fn withdraw(&mut self, slot: Slot) {
        if slot.0 + 1 == self.first + self.slots.len() as u64
            && let Some(State::Running(kind, _)) = self.slots.pop_back()
        {
            self.unanswered.answered(kind);
        }
    }

    /// Takes the oldest response, if it is finished.
    #[inline]
    pub fn take_ready(&mut self) -> Option<R> {
        let State::Done(outgoing) = self.slots.pop_front_if(|state| matches!(state, State::Done(_)))? else { return None };
        self.first += 1;
        Some(outgoing)
    }

    /// Counts bytes of taken responses that the kernel has accepted.
    pub fn sent(&mut self, bytes: usize) {
        debug_assert!(bytes <= self.pending_bytes);
        self.pending_bytes -= bytes;
    }

    /// Counts all taken responses as sent. `bytes_of` is the length of one that is not taken yet.
    pub(super) fn give_up_taken(&mut self, bytes_of: impl Fn(&R) -> usize) {
        self.pending_bytes = self.slots.iter().map(|state| if let State::Done(response) = state { bytes_of(response) } else { 0 }).sum();
    }

    /// Returns the values kept for all running requests. Called when the connection ends.
    pub fn abandon(&mut self) -> Vec<T> {
        self.slots.iter_mut().filter_map(|state| if let State::Running(_, kept) = state { kept.take() } else { None }).collect()
    }

    fn state(&mut self, slot: Slot) -> Option<&mut State<T, R>> {
        let index = slot.0.checked_sub(self.first)?;
        self.slots.get_mut(usize::try_from(index).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::Chunk;
    use crate::request::Outgoing;
    use crate::spare::List;
    use bytes::Bytes;

    fn answer(n: u8, bytes: usize) -> Outgoing {
        Outgoing { chunks: List::of(Chunk::Bytes(Bytes::from(vec![n; bytes]))), bytes, ..Outgoing::default() }
    }

    fn first_byte(outgoing: &Outgoing) -> u8 {
        match &outgoing.chunks[0] {
            Chunk::Bytes(bytes) => bytes[0],
            _ => unreachable!("the test sends bytes"),
        }
    }

    #[test]
    fn answers_leave_in_request_order_whatever_the_order_of_completion() {
        // All orders in which five requests can finish.
        let mut order = [0usize, 1, 2, 3, 4];
        let mut orders = 0;
        permute(&mut order, 0, &mut |order| {
            orders += 1;
            let mut pipeline: Pipeline<(), Outgoing> = Pipeline::default();
            let slots: Vec<Slot> = (0..5).map(|_| pipeline.start(RequestKind::Append)).collect();
            let mut sent = Vec::new();
            for done in order {
                pipeline.finish(slots[*done], 10, answer(*done as u8, 10));
                while let Some(outgoing) = pipeline.take_ready() {
                    sent.push(first_byte(&outgoing));
                    pipeline.sent(outgoing.bytes);
                }
            }
            assert_eq!(sent, [0, 1, 2, 3, 4]);
            assert!(pipeline.is_empty());
        });
        assert_eq!(orders, 120);
    }

    fn permute(items: &mut [usize; 5], at: usize, visit: &mut dyn FnMut(&[usize; 5])) {
        if at == items.len() {
            return visit(items);
        }
        for i in at..items.len() {
            items.swap(at, i);
            permute(items, at + 1, visit);
            items.swap(at, i);
        }
    }

    #[test]
    fn only_the_newest_slot_is_taken_back() {
        let mut pipeline: Pipeline<(), Outgoing> = Pipeline::default();
        let (older, newest) = (pipeline.start(RequestKind::Append), pipeline.start(RequestKind::Append));
        pipeline.withdraw(older);
        assert_eq!(pipeline.in_flight(), 2);
        pipeline.withdraw(newest);
        assert_eq!(pipeline.in_flight(), 1);
        pipeline.finish(older, 1, answer(0, 1));
        assert_eq!(pipeline.take_ready().map(|o| o.bytes), Some(1));
        pipeline.sent(1);
        assert!(pipeline.is_empty());
    }

    #[test]
    fn too_many_requests_in_flight_stop_the_next() {
        let mut pipeline: Pipeline<(), Outgoing> = Pipeline::default();
        let slots: Vec<Slot> = (0..IN_FLIGHT_REQUESTS_MAX).map(|_| pipeline.start(RequestKind::Append)).collect();
        assert!(!pipeline.may_start(RequestKind::Append));
        pipeline.finish(slots[1], 1, answer(1, 1));
        assert!(!pipeline.may_start(RequestKind::Append), "the oldest is still unanswered");
        pipeline.finish(slots[0], 1, answer(0, 1));
        assert_eq!(pipeline.take_ready().map(|o| o.bytes), Some(1));
        assert!(pipeline.may_start(RequestKind::Append));
    }

    #[test]
    fn a_request_that_has_to_wait_begins_when_all_before_it_are_answered() {
        let mut pipeline: Pipeline<(), Outgoing> = Pipeline::default();
        let slots = [pipeline.start(RequestKind::LongPoll), pipeline.start(RequestKind::Append), pipeline.start(RequestKind::Append)];
        for slot in slots {
            assert!(!pipeline.may_start(RequestKind::Other));
            pipeline.finish(slot, 1, answer(0, 1));
        }
        assert!(pipeline.may_start(RequestKind::Other), "answered is enough: the answers need not be sent");
        let refused = pipeline.start(RequestKind::Other);
        assert!(!pipeline.may_start(RequestKind::Append));
        pipeline.withdraw(refused);
        assert!(pipeline.may_start(RequestKind::Append));
    }

    #[test]
    fn a_consumer_that_does_not_read_stops_the_next_request() {
        let mut pipeline: Pipeline<(), Outgoing> = Pipeline::default();
        let slot = pipeline.start(RequestKind::Append);
        pipeline.finish(slot, PENDING_RESPONSE_BYTES_MAX + 1, answer(0, PENDING_RESPONSE_BYTES_MAX + 1));
        assert!(!pipeline.may_start(RequestKind::Append));
        let outgoing = pipeline.take_ready().unwrap();
        assert!(!pipeline.may_start(RequestKind::Append), "taken is not sent");
        pipeline.sent(outgoing.bytes - 1);
        assert!(pipeline.may_start(RequestKind::Append));
    }

    #[test]
    fn what_is_kept_comes_back_once() {
        let mut pipeline: Pipeline<&str, Outgoing> = Pipeline::default();
        let a = pipeline.start(RequestKind::Append);
        let b = pipeline.start(RequestKind::Append);
        pipeline.keep(a, "a");
        pipeline.keep(b, "b");
        assert_eq!(pipeline.finish(b, 0, Outgoing::default()), Some("b"));
        assert_eq!(pipeline.abandon(), ["a"]);
        assert_eq!(pipeline.finish(a, 0, Outgoing::default()), None);
    }
}
