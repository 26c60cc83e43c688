//! `Handles`: the topics that a connection has been allowed to write to, so that its next requests need no lookup. Pure.

use std::sync::Arc;

use coreline_wire::TopicId;

/// Further topics are looked up for each request.
const HANDLES_MAX: usize = 16;

/// A topic that the client may write to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Writable {
    pub(crate) id: TopicId,
    pub(crate) partitions: usize,
}

/// The writable topics of one connection, by name. They are valid for one metadata generation of its shard.
#[derive(Debug, Default)]
pub(crate) struct Handles {
    /// The value of `Shard::metadata_generation` when the topics were looked up.
    metadata_generation: u64,
    topics: Vec<(Arc<str>, Writable)>,
}

impl Handles {
    /// Forgets all topics if the shard's metadata have changed since they were looked up. Call before [`Handles::find`].
    #[inline]
    pub(crate) fn follow(&mut self, metadata_generation: u64) {
        if self.metadata_generation != metadata_generation {
            self.metadata_generation = metadata_generation;
            self.topics.clear();
        }
    }

    /// True after the first Produce request.
    pub(crate) fn are_used(&self) -> bool {
        self.metadata_generation > 0
    }

    /// The topic with a name or an id.
    #[inline]
    pub(crate) fn find(&self, is_it: impl Fn(&str, TopicId) -> bool) -> Option<Writable> {
        self.topics.iter().find(|(name, topic)| is_it(name, topic.id)).map(|(_, topic)| *topic)
    }

    /// Adds a topic that [`Handles::find`] has not found, if there is room.
    pub(crate) fn keep(&mut self, name: &Arc<str>, topic: Writable) {
        debug_assert!(self.find(|known, id| *known == **name || id == topic.id).is_none(), "topic {name} has a handle already");
        if self.topics.len() < HANDLES_MAX {
            self.topics.push((Arc::clone(name), topic));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handle_lasts_for_one_metadata_generation() {
        let partitions = |handles: &Handles| handles.find(|name, _| name == "orders").map(|topic| topic.partitions);
        let mut handles = Handles::default();
        handles.follow(7);
        handles.keep(&"orders".into(), Writable { id: TopicId([1; 16]), partitions: 3 });
        handles.follow(7);
        assert_eq!(partitions(&handles), Some(3));
        handles.follow(8);
        assert_eq!(partitions(&handles), None);
    }
}
