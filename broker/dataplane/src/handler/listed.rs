//! `Listed`: the topics and partitions of a Produce or Fetch request, decoded into two flat lists.

use coreline_wire::TopicId;
use coreline_wire::message::Listing;
use coreline_wire::primitive::WireString;

use crate::spare::List;

/// A topic by name or by id, with the number of its partitions in the request.
pub(super) struct ListedTopic {
    pub(super) name: WireString,
    pub(super) id: TopicId,
    pub(super) partitions: usize,
}

/// See the module documentation. Topics without partitions are left out.
#[derive(Default)]
pub(super) struct Listed<P: 'static> {
    pub(super) topics: List<ListedTopic>,
    pub(super) partitions: List<P>,
}

impl<P> Listed<P> {
    /// Each topic with its partitions.
    pub(super) fn by_topic(&self) -> impl Iterator<Item = (&ListedTopic, &[P])> {
        let mut rest = &*self.partitions;
        self.topics.iter().map_while(move |topic| Some((topic, rest.split_off(..topic.partitions)?)))
    }
}

impl<P: 'static> Listing<P> for Listed<P> {
    fn topic(&mut self, name: WireString, id: TopicId, partitions: usize) {
        if partitions > 0 {
            self.topics.push(ListedTopic { name, id, partitions });
        }
    }

    fn partition(&mut self, partition: P) {
        self.partitions.push(partition);
    }
}
