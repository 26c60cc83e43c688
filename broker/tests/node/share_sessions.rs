//! Which partitions a share session keeps, if one request both names and forgets them.

use coreline_testkit::frames::ask;
use coreline_testkit::waiting::wait_until;
use kafka_protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::{ApiVersionsRequest, GroupId, ShareFetchRequest};

use crate::security::asking::Client;
use crate::shrink_checks::Node;

#[test]
fn only_librdkafka_keeps_a_partition_that_it_adds_and_forgets_at_once() {
    let node = Node::start();
    node.ok("topic create jobs -p 1");
    let topic_id = Client::admin(node.broker.addr).topic_id("jobs").unwrap();
    let adding = FetchPartition::default();
    let accepting = adding.clone().with_acknowledgement_batches(vec![AcknowledgementBatch::default().with_acknowledge_types(vec![1])]);
    let cases = [
        ("librdkafka", vec![adding.clone()], true),
        ("librdkafka", vec![adding.clone(), accepting.clone()], true),
        ("librdkafka", vec![accepting], false),
        ("librdkafka", vec![], false),
        ("apache-kafka-java", vec![adding.clone()], false),
    ];
    for (case, (software, entries, is_kept)) in cases.into_iter().enumerate() {
        let (mut stream, group) = (node.broker.connect(), format!("workers-{case}"));
        node.ok(&format!("group reset {group} --share --topic jobs --to latest --execute"));
        let hello = ApiVersionsRequest::default().with_client_software_name(software.into()).with_client_software_version("2.15.0".into());
        ask(&mut stream, 3, &hello);
        let mut next = ShareFetchRequest::default().with_group_id(Some(GroupId(group.into()))).with_member_id(Some("one".into()));
        (next.max_records, next.batch_size, next.max_wait_ms) = (10, 10, 100);
        let mut gets_records = |entries: Vec<FetchPartition>, forgotten: Vec<i32>| {
            next.topics = vec![FetchTopic::default().with_topic_id(topic_id).with_partitions(entries)];
            next.forgotten_topics_data = vec![ForgottenTopic::default().with_topic_id(topic_id).with_partitions(forgotten)];
            let response = ask(&mut stream, 1, &next);
            assert_eq!(response.error_code, 0, "case {case}");
            next.share_session_epoch += 1;
            response.responses.iter().flat_map(|topic| &topic.partitions).any(|partition| !partition.acquired_records.is_empty())
        };
        node.feed("produce jobs", "before\n").ok();
        wait_until("the first record", || gets_records(vec![adding.clone()], vec![]));
        assert!(!gets_records(entries, vec![0]), "case {case}");
        node.feed("produce jobs", "after\n").ok();
        if is_kept {
            wait_until(&format!("the second record of case {case}"), || gets_records(vec![], vec![]));
        } else {
            assert!(!gets_records(vec![], vec![]), "case {case}");
        }
    }
}
