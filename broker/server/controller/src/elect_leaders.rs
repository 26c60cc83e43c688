//! Decides ElectLeaders requests (KIP-183, KIP-460), which elect the preferred replica or any live one.
//! `replica_state.rs` has the rules of all elections.
//!
//! A preferred replica only becomes the leader's successor here (`handover.rs`), and the handler waits until it leads.
//! Error codes and messages are those of Apache Kafka 4.3.1.

use coreline_metadata::protocol_text;
use coreline_metadata::{MetadataImage, TopicImage};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, PartitionIndex, TopicPartition};

use super::changes::Changes;
use super::decision::Decision;
use super::replica_state::Nodes;
use crate::api::{ApiError, ElectionType, Elections, TopicPartitions};

/// Elects leaders of the named partitions. Without a list, it elects leaders of all partitions that need one.
pub fn elect_leaders(image: &MetadataImage, kind: ElectionType, topics: Option<&[TopicPartitions]>) -> Decision<Vec<Elections>> {
    let nodes = Nodes::of(image);
    let mut changes = Changes::new(image, &nodes);
    let answer = match topics {
        Some(topics) => topics
            .iter()
            .map(|(name, partitions)| {
                let results = partitions.iter().map(|index| (*index, elect(&mut changes, kind, name, *index)));
                (name.clone(), results.collect())
            })
            .collect(),
        None => image
            .topics_sorted()
            .into_iter()
            .filter(|topic| !topic.is_deleted())
            .map(|topic| elect_in_topic(&mut changes, kind, topic))
            .collect(),
    };
    Decision { records: changes.into_records(), answer }
}

/// Elects leaders in one topic. Partitions that need no election are not in the answer.
fn elect_in_topic(changes: &mut Changes<'_>, kind: ElectionType, topic: &TopicImage) -> Elections {
    let results = (0..topic.partitions.len() as PartitionIndex).filter_map(|index| match elect(changes, kind, &topic.name, index) {
        Err(error) if error.code == ErrorCode::ElectionNotNeeded => None,
        result => Some((index, result)),
    });
    (topic.name.to_string(), results.collect())
}

fn elect(changes: &mut Changes<'_>, kind: ElectionType, name: &str, index: PartitionIndex) -> Result<(), ApiError> {
    let unknown = |what: String| ApiError::new(ErrorCode::UnknownTopicOrPartition, what);
    let topic = changes.image.topic_id(name).ok_or_else(|| unknown(protocol_text::election_in_unknown_topic(name)))?;
    let tp = TopicPartition { topic, partition: index };
    let partition = changes.get(tp).ok_or_else(|| unknown(format!("Topic {name} has no partition {index}")))?;
    let nodes = changes.nodes;
    let preferred = partition.replicas.first().copied().unwrap_or(BrokerId::NONE);
    match kind {
        _ if partition.leader != BrokerId::NONE && (partition.leader == preferred || kind == ElectionType::Unclean) => {
            return Err(ApiError::new(ErrorCode::ElectionNotNeeded, "The partition already has the leader that it would get."));
        }
        ElectionType::Preferred if nodes.is_welcome(tp, partition, preferred) => {
            changes.edit(tp, |state| state.pass_lead(preferred));
        }
        ElectionType::Unclean if partition.replicas.iter().any(|id| nodes.is_active(*id)) => {
            changes.edit(tp, |state| state.elect(true));
        }
        ElectionType::Preferred => {
            return Err(ApiError::new(ErrorCode::PreferredLeaderNotAvailable, protocol_text::no_preferred_leader()));
        }
        ElectionType::Unclean => {
            return Err(ApiError::new(ErrorCode::EligibleLeadersNotAvailable, "None of the partition's replicas is live."));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::World;

    fn codes(elections: &[Elections]) -> Vec<(String, Vec<(i32, ErrorCode)>)> {
        let code = |result: &Result<(), ApiError>| result.as_ref().map_or_else(|error| error.code, |()| ErrorCode::None);
        let of_topic = |(name, results): &Elections| (name.clone(), results.iter().map(|(index, result)| (*index, code(result))).collect());
        elections.iter().map(of_topic).collect()
    }

    #[test]
    fn who_leads_already_needs_no_election() {
        let world = World::with_topics(&["a"]);
        for kind in [ElectionType::Preferred, ElectionType::Unclean] {
            let asked = [("a".to_owned(), vec![0, 9]), ("b".to_owned(), vec![0])];
            let decision = elect_leaders(&world.image, kind, Some(&asked));
            let expected = vec![
                ("a".to_owned(), vec![(0, ErrorCode::ElectionNotNeeded), (9, ErrorCode::UnknownTopicOrPartition)]),
                ("b".to_owned(), vec![(0, ErrorCode::UnknownTopicOrPartition)]),
            ];
            assert_eq!((codes(&decision.answer), decision.records.len()), (expected, 0));
            let all = elect_leaders(&world.image, kind, None);
            assert_eq!(codes(&all.answer), vec![("a".to_owned(), vec![])]);
        }
        assert_eq!(ElectionType::from_code(2), None);
    }

    #[test]
    fn the_preferred_replica_leads_again_after_it_was_away() {
        let mut world = World::new();
        world.register(2);
        world.create_with_assignment("t", vec![vec![2, 1]]);
        let epoch = world.image.broker(BrokerId::new(2)).expect("registered").epoch;
        let fenced = super::super::broker::fence(&world.image, BrokerId::new(2), epoch).records;
        world.apply(&fenced);
        let preferred = |world: &World| elect_leaders(&world.image, ElectionType::Preferred, None);
        assert_eq!(codes(&preferred(&world).answer), [("t".to_owned(), vec![(0, ErrorCode::PreferredLeaderNotAvailable)])]);
        world.register(2);
        let decision = preferred(&world);
        assert_eq!(codes(&decision.answer), [("t".to_owned(), vec![(0, ErrorCode::None)])]);
        world.apply(&decision.records);
        assert_eq!(world.image.topics_sorted()[0].partitions[0].leader, BrokerId::new(2));
    }

    #[test]
    fn where_nobody_is_live_nobody_is_elected() {
        let mut world = World::with_topics(&["t"]);
        let epoch = world.image.broker(BrokerId::new(1)).expect("registered").epoch;
        let fenced = super::super::broker::fence(&world.image, BrokerId::new(1), epoch).records;
        world.apply(&fenced);
        let decision = elect_leaders(&world.image, ElectionType::Unclean, Some(&[("t".to_owned(), vec![0])]));
        assert_eq!(codes(&decision.answer), [("t".to_owned(), vec![(0, ErrorCode::EligibleLeadersNotAvailable)])]);
    }
}
