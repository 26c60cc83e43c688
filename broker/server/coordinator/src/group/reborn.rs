//! Tells whether the offsets of a deleted topic are gone for good, so that its id may be used again.

use coreline_wire::TopicId;

use super::{GroupCoordinator, Slot, SlotState};

impl GroupCoordinator {
    /// False once the partitions that this node leads are known to have no offset in these topics.
    pub fn may_have_offsets(&self, is_meant: &dyn Fn(TopicId) -> bool) -> bool {
        self.slots.iter().any(|slot| match slot.state {
            SlotState::Elsewhere => false,
            SlotState::Loading | SlotState::Unreadable => true,
            SlotState::Loaded => has_offsets(slot, is_meant),
        })
    }
}

fn has_offsets(slot: &Slot, is_meant: &dyn Fn(TopicId) -> bool) -> bool {
    let committed = slot.image.offsets.values().flat_map(|topics| topics.values()).flat_map(|partitions| partitions.values());
    // A removal that is still to be repeated would take the offsets of the new life.
    let to_be_removed = slot.deleted_topics.iter().map(|deletion| deletion.topic.id);
    committed.map(|value| value.topic_id).chain(to_be_removed).any(is_meant)
}
