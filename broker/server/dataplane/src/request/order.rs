//! The order of requests: decides which requests of a connection may run at the same time.
//!
//! Kafka starts a request only when the previous one is answered, and clients rely on this: an answer never shows an older state than the
//! answers before it. Requests wait here in the same way, with two exceptions that keep this guarantee. Appends overlap each other, and an
//! append overlaps earlier requests that only wait for other clients. `dispatch` has the `RequestKind` of each API.

/// The kind of work that a request does, which decides what it may overlap with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequestKind {
    /// Appends records, in the order of the requests.
    Append,
    /// Waits for other clients, for any length of time.
    LongPoll,
    /// Reads or changes the broker's state.
    Other,
}

/// Counts the requests of a connection that have started but are not answered.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Unanswered {
    all: usize,
    other: usize,
    long_polls: usize,
}

impl Unanswered {
    /// Returns whether a request of this kind may start while these are unanswered.
    pub fn may_start(self, next: RequestKind) -> bool {
        match next {
            RequestKind::Append => self.other == 0,
            RequestKind::LongPoll | RequestKind::Other => self.all == 0,
        }
    }

    /// Whether one of them waits for other clients.
    pub(crate) fn has_long_poll(self) -> bool {
        self.long_polls > 0
    }

    /// Whether one of them does work, and waits for no other client.
    pub(crate) fn has_work(self) -> bool {
        self.all > self.long_polls
    }

    /// Whether one of them appends records.
    pub(crate) fn has_append(self) -> bool {
        self.all > self.long_polls + self.other
    }

    /// Counts a request that starts.
    pub fn started(&mut self, kind: RequestKind) {
        self.all += 1;
        self.long_polls += usize::from(kind == RequestKind::LongPoll);
        self.other += usize::from(kind == RequestKind::Other);
    }

    /// Removes a request that is answered.
    pub fn answered(&mut self, kind: RequestKind) {
        self.all -= 1;
        self.long_polls -= usize::from(kind == RequestKind::LongPoll);
        self.other -= usize::from(kind == RequestKind::Other);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_append_begins_before_the_answers_ahead_of_it() {
        use RequestKind::{Append, LongPoll, Other};
        let may_start = |before: &[RequestKind]| {
            let mut unanswered = Unanswered::default();
            before.iter().for_each(|kind| unanswered.started(*kind));
            let begin = [Append, LongPoll, Other].map(|next| unanswered.may_start(next));
            before.iter().for_each(|kind| unanswered.answered(*kind));
            assert_eq!(unanswered, Unanswered::default());
            begin
        };
        assert_eq!(may_start(&[]), [true; 3]);
        for ahead in [&[Append][..], &[LongPoll], &[LongPoll, Append, Append]] {
            assert_eq!(may_start(ahead), [true, false, false], "{ahead:?}");
        }
        for ahead in [&[Other][..], &[Other, Append]] {
            assert_eq!(may_start(ahead), [false; 3], "{ahead:?}");
        }
    }
}
