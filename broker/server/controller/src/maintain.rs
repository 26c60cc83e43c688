//! Decides the work that is due without a request: leaders return or leave drained nodes and bad disks, waiting reassignments start,
//! nodes are emptied for `decommission.rs`, and the topics of coordinators grow with the cluster.
//!
//! One round reads all partitions and changes a bounded number of them; the rest waits for the next round.

use coreline_metadata::image::{GROUP_OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTION_STATE_TOPIC};
use coreline_metadata::racks::RackRules;
use coreline_metadata::{MetadataImage, PartitionImage};
use coreline_wire::ids::{BrokerId, TopicId, TopicPartition};

use super::changes::Changes;
use super::decision::{ControllerLimits, Decision};
use super::decommission;
use super::disks::avoid_bad_disks;
use super::reassign::Moves;
use super::replica_state::Nodes;
use super::spread::Spread;
use crate::api::ControllerResponse;

/// Most partitions whose leader one round changes, and most whose replicas it changes.
pub(super) const CHANGES_PER_ROUND_MAX: usize = 500;

/// Decides one round.
pub(super) fn maintain(
    image: &MetadataImage,
    steady: &[BrokerId],
    voters: &[u64],
    limits: &ControllerLimits,
) -> Decision<ControllerResponse> {
    let mut records = Vec::new();
    if image.is_cluster() {
        let nodes = Nodes::of(image);
        let mut changes = Changes::new(image, &nodes);
        let leaving: Vec<BrokerId> = image.brokers().map(|broker| broker.id).filter(|id| image.is_decommissioning(*id)).collect();
        records = decommission::purge_stranded(image, &leaving);
        if !records.is_empty() {
            return Decision { records, answer: ControllerResponse::Maintained };
        }
        move_leaders(&mut changes, steady, limits.leaders_return);
        avoid_bad_disks(&mut changes);
        super::set_aside::relieve_all(&mut changes, None);
        decommission::cancel_endangered_copies(&mut changes, &leaving, &limits.room);
        move_replicas(&mut changes, &leaving, limits);
        records = super::former::forget_settled(image);
        records.extend(changes.into_records());
        records.extend(decommission::forget_emptied(image, &leaving, voters));
    }
    Decision { records, answer: ControllerResponse::Maintained }
}

/// A lead goes to a better rack also without `leaders_return`, because the topic has asked for that.
fn move_leaders(changes: &mut Changes<'_>, steady: &[BrokerId], leaders_return: bool) {
    let (image, nodes) = (changes.image, changes.nodes);
    for topic in image.topics().filter(|topic| !image.is_inert(topic)) {
        let racks = RackRules::of(image, &topic.name);
        for (index, partition) in (0..).zip(&topic.partitions) {
            if changes.len() == CHANGES_PER_ROUND_MAX {
                return;
            }
            let tp = TopicPartition { topic: topic.id, partition: index };
            let may_return = |id: BrokerId| leaders_return || racks.rank(id) < racks.rank(partition.leader);
            let is_due = |id: &BrokerId| nodes.is_preferred(tp, partition, &racks, *id) && may_return(*id) && steady.contains(id);
            let preferred = || partition.replicas.iter().copied().filter(is_due).min_by_key(|id| racks.rank(*id));
            // A node may have come back with another rack.
            let is_misordered = || racks.reordered(&partition.replicas, partition.leader, 0).is_some();
            match nodes.relief(tp, partition, &racks).or_else(preferred) {
                Some(leader) => changes.edit(tp, |state| state.pass_lead(leader)),
                // An edit drops a successor that is no longer wanted, and orders the replicas.
                None if partition.successor().is_some() || is_misordered() => changes.edit(tp, |_| ()),
                None => None,
            };
        }
    }
}

fn move_replicas(changes: &mut Changes<'_>, leaving: &[BrokerId], limits: &ControllerLimits) {
    let (image, nodes) = (changes.image, changes.nodes);
    let staying = image.brokers().count() - leaving.len();
    let own = [GROUP_OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC, SHARE_STATE_TOPIC]
        .map(|name| image.topic_id(name).zip(limits.coordinator_factor(name, staying)));
    let own_factor = |topic: TopicId| own.iter().flatten().find(|(id, _)| *id == topic).map(|(_, factor)| *factor);
    let factor_min = |topic: TopicId| own_factor(topic).unwrap_or(0).min(staying);
    let is_due = |(tp, partition): &(TopicPartition, &PartitionImage)| {
        !partition.planned.is_empty()
            || partition.replicas.iter().any(|id| leaving.contains(id) && !partition.removing.contains(id))
            || partition.replicas.len() < factor_min(tp.topic) && !partition.is_moving()
    };
    let mut due = image.all_partitions().filter(is_due).peekable();
    if due.peek().is_none() {
        return;
    }
    let (mut moves, mut spread, mut topic) = (Moves::of(image), Spread::of(image, &limits.room), None);
    let end = changes.len() + CHANGES_PER_ROUND_MAX;
    let has_room =
        |moves: &Moves| image.brokers().any(|node| nodes.is_active(node.id) && !leaving.contains(&node.id) && moves.has_room(node.id));
    for (tp, partition) in due {
        if changes.len() == end || !has_room(&moves) {
            break;
        }
        if topic.replace(tp.topic) != Some(tp.topic) {
            spread.begin(image, tp.topic);
        }
        let mut target = partition.target().to_vec();
        while let Some(place) = target.iter().position(|id| leaving.contains(id)) {
            match spread.one_more(tp, &target, &[]).ok() {
                Some(other) => target[place] = other,
                // The topics of coordinators shrink with the cluster, as they have grown with it. A deleted one must not hold it up.
                None if (own_factor(tp.topic).is_some() || image.deleted_topic(tp.topic).is_some()) && target.len() > staying.max(1) => {
                    target.remove(place);
                }
                None => break,
            }
        }
        while target.len() < factor_min(tp.topic)
            && let Ok(other) = spread.one_more(tp, &target, &[])
        {
            target.push(other);
        }
        let is_new = !partition.planned.is_empty() || target != partition.target();
        if is_new && moves.admit(partition, &target) {
            let note = image.topic(tp.topic).filter(|_| image.is_resting(tp)).and_then(|topic| image.note_of(topic));
            changes.edit(tp, |state| {
                if let (true, Some(note)) = (state.move_to(&target), note) {
                    state.wake(image, note.deleted_in);
                }
            });
        }
    }
}
