//! `Handles`: the topics that a connection has been allowed to write to, so that its next requests need no lookup. Pure.

use std::rc::{Rc, Weak};
use std::sync::Arc;

use coreline_metadata::access::authorizer::Authorizer;
use coreline_wire::TopicId;

/// Further topics are looked up for each request.
const HANDLES_MAX: usize = 16;

/// A topic that the client may write to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Writable {
    pub(crate) id: TopicId,
    pub(crate) partitions: usize,
}

/// See the head of the file.
#[derive(Debug, Default)]
pub(crate) struct Handles {
    authorizer: Weak<Authorizer>,
    topics: Vec<(Arc<str>, Writable)>,
}

impl Handles {
    /// Voids all handles unless this authorizer has made them. A shard makes a new one for each metadata image and each reload.
    #[inline]
    pub(crate) fn follow(&mut self, authorizer: &Rc<Authorizer>) {
        if self.authorizer.as_ptr() != Rc::as_ptr(authorizer) {
            self.authorizer = Rc::downgrade(authorizer);
            self.topics.clear();
        }
    }

    /// The topic with a name or an id.
    #[inline]
    pub(crate) fn find(&self, is_it: impl Fn(&str, TopicId) -> bool) -> Option<Writable> {
        self.topics.iter().find(|(name, topic)| is_it(name, topic.id)).map(|(_, topic)| *topic)
    }

    pub(crate) fn keep(&mut self, name: &Arc<str>, topic: Writable) {
        if self.topics.len() < HANDLES_MAX {
            self.topics.push((Arc::clone(name), topic));
        }
    }
}
