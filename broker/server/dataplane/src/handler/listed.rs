//! `Listed`: the topics and partitions of a Produce or Fetch request, decoded into two flat lists, and a cursor in them.

use std::ops::Range;

use coreline_wire::TopicId;

use crate::limits::SPARE_LIST_BYTES;

/// A topic by name or by id, with the number of its partitions in the request.
#[derive(Clone)]
pub(super) struct ListedTopic {
    /// A range of the bytes that have the names.
    pub(super) name: Range<usize>,
    pub(super) id: TopicId,
    pub(super) partitions: usize,
}

/// The topics of a request, and a row for each of their partitions. Topics without partitions are left out.
pub(super) struct Listed<R> {
    pub(super) topics: Vec<ListedTopic>,
    pub(super) rows: Vec<R>,
}

impl<R> Default for Listed<R> {
    fn default() -> Self {
        Listed { topics: Vec::new(), rows: Vec::new() }
    }
}

impl<R> Listed<R> {
    #[inline]
    pub(super) fn add_topic(&mut self, name: Range<usize>, id: TopicId, partitions: usize) {
        if partitions > 0 {
            self.topics.push(ListedTopic { name, id, partitions });
        }
    }

    #[inline]
    pub(super) fn clear(&mut self) {
        self.topics.clear();
        self.rows.clear();
        self.topics.shrink_to(SPARE_LIST_BYTES / size_of::<ListedTopic>());
        self.rows.shrink_to(SPARE_LIST_BYTES / size_of::<R>());
    }
}

/// How far a pass over the rows has come.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cursor {
    pub(super) topic: usize,
    pub(super) row: usize,
    /// The rows of that topic that are behind it.
    pub(super) done: usize,
}

impl Cursor {
    /// Moves past a row. True if that was the last of its topic.
    #[inline]
    pub(super) fn advance(&mut self, partitions: usize) -> bool {
        self.row += 1;
        self.done += 1;
        let is_last = self.done == partitions;
        if is_last {
            self.topic += 1;
            self.done = 0;
        }
        is_last
    }
}
