//! Where a share group starts: in partitions that are added, in those that it fetches late, and with the state of earlier releases.

use coreline_dataplane::shard::share::admin;
use coreline_testkit::share::{ShareSession, delivered};
use coreline_wire::TopicPartition;
use coreline_wire::record::BatchBuilder;
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, CreatePartitionsRequest, DeleteGroupsRequest, DescribeShareGroupOffsetsRequest, ProduceRequest,
    ShareGroupHeartbeatRequest,
};
use kafka_protocol::protocol::Request;

use super::client::{Client, Network, text};
use super::nodes::Loss;
use super::replicas::newest_image;
use super::scene::{Scene, TOPIC, play, produced, sleep_ms};
use super::share_load::{GROUP, on_node};

const JOBS: &str = "jobs";
/// The states of a group are on several nodes.
const SETTINGS: [&str; 1] = ["share.coordinator.state.topic.num.partitions=3"];

/// The topic `jobs` and its share group.
struct Queue(Scene);

impl Queue {
    /// Each partition has two records from before the group's time.
    async fn new(scene: Scene, partitions: i32, replicas: i16) -> Queue {
        Client::new(&scene.nodes).create_topic(JOBS, partitions, replicas, &[]).await.unwrap();
        sleep_ms(500).await;
        let queue = Queue(scene);
        for partition in 0..partitions {
            queue.put(partition, 2).await;
        }
        queue
    }

    fn id(&self, partition: i32) -> TopicPartition {
        TopicPartition { topic: newest_image(&self.0.nodes).unwrap().topic_id(JOBS).unwrap(), partition }
    }

    fn leader(&self, partition: i32) -> usize {
        self.0.nodes.with_id(newest_image(&self.0.nodes).unwrap().partition(self.id(partition)).unwrap().leader).unwrap()
    }

    /// The records have a time long past, so that no search by time finds them.
    async fn put(&self, partition: i32, records: usize) {
        self.put_at(partition, records, coreline_dataplane::time::now_ms() - 3_600_000).await;
    }

    async fn put_at(&self, partition: i32, records: usize, timestamp: i64) {
        let mut batch = BatchBuilder::new();
        (0..records).for_each(|_| batch.push(timestamp, None, Some(b"job"), &[]));
        let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch.build().unwrap()));
        let topic = TopicProduceData::default().with_name(text(JOBS).into()).with_partition_data(vec![data]);
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(10_000).with_topic_data(vec![topic]);
        produced(&self.0.call(self.leader(partition), 11, request).await).unwrap();
    }

    async fn grow(&self, to: i32) {
        let topic = CreatePartitionsTopic::default().with_name(text(JOBS).into()).with_count(to).with_assignments(None);
        let request = CreatePartitionsRequest::default().with_topics(vec![topic]).with_timeout_ms(10_000);
        assert_eq!(self.0.call(self.0.outsider, 2, request).await.results[0].error_code, 0);
        sleep_ms(500).await;
    }

    async fn ask_coordinator<R: Request + 'static>(&self, version: i16, request: R) -> R::Response {
        let mut client = Client::new(&self.0.nodes);
        let address = loop {
            client.refresh().await;
            match client.coordinator(GROUP).await {
                Ok(address) => break address,
                Err(_) => client = Client::new(&self.0.nodes),
            }
            sleep_ms(200).await;
        };
        sleep_ms(500).await;
        let node = self.0.nodes.addresses().iter().position(|known| *known == address).unwrap();
        self.0.call(node, version, request).await
    }

    /// A member joins, and leaves without a fetch.
    async fn visit(&self) {
        for epoch in [0, -1] {
            let request = ShareGroupHeartbeatRequest::default().with_group_id(text(GROUP).into()).with_member_id(text("m"));
            let request = request.with_member_epoch(epoch).with_subscribed_topic_names(Some(vec![text(JOBS).into()]));
            let answer = self.ask_coordinator(1, request).await;
            assert_eq!(answer.error_code, 0, "{answer:?}");
        }
    }

    async fn reset(&self, partition: i32, offset: i64) {
        let partition = AlterShareGroupOffsetsRequestPartition::default().with_partition_index(partition).with_start_offset(offset);
        let topic = AlterShareGroupOffsetsRequestTopic::default().with_topic_name(text(JOBS).into()).with_partitions(vec![partition]);
        let request = AlterShareGroupOffsetsRequest::default().with_group_id(text(GROUP).into()).with_topics(vec![topic]);
        assert_eq!(self.ask_coordinator(0, request).await.error_code, 0);
    }

    /// The start offsets of all partitions that the group lists.
    async fn described(&self) -> Vec<i64> {
        let group = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(text(GROUP).into()).with_topics(None);
        let answer = self.ask_coordinator(0, DescribeShareGroupOffsetsRequest::default().with_groups(vec![group])).await;
        answer.groups[0].topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.start_offset).collect()
    }

    async fn lag(&self, partition: i32) -> i64 {
        let id = self.id(partition);
        let found = on_node(&self.0.nodes, self.0.outsider, async move |shard| admin::offsets(&shard, GROUP, &[id]).await[0]).await;
        found.unwrap().unwrap().unwrap().lag
    }

    /// The offsets that a fetch gets, without a heartbeat before it.
    async fn fetch(&self, partition: i32) -> Vec<i64> {
        let address = self.0.nodes.addresses().swap_remove(self.leader(partition));
        let mut session = ShareSession::connect(&self.0.nodes, &address, (GROUP, "m"), &[self.id(partition)]).await.unwrap();
        delivered(&session.fetch(100, 2_000).await.unwrap()).into_iter().map(|(offset, _)| offset).collect()
    }
}

#[test]
fn added_partitions_start_at_their_first_record_also_after_a_restart_without_members() {
    play(&SETTINGS, &[], async |scene| {
        let queue = Queue::new(scene, 1, 3).await;
        queue.visit().await;
        for (partition, records) in [(1, 3), (2, 1)] {
            queue.grow(partition + 1).await;
            queue.put(partition, records).await;
        }
        assert_eq!((queue.described().await, queue.lag(1).await), (vec![2, 0, 0], 3));
        queue.0.nodes.all().for_each(|node| queue.0.nodes.kill(node, Loss::Process));
        queue.0.nodes.start_all();
        sleep_ms(15_000).await;
        assert_eq!(queue.fetch(1).await, [0, 1, 2], "before any heartbeat has seen the growth");
        queue.visit().await;
        assert_eq!((queue.fetch(2).await, queue.fetch(0).await), (vec![0], vec![]));

        queue.grow(4).await;
        queue.put(3, 1).await;
        assert_eq!(queue.fetch(3).await, [0]);
        let deleted = queue.ask_coordinator(2, DeleteGroupsRequest::default().with_groups_names(vec![text(GROUP).into()])).await;
        assert_eq!(deleted.results[0].error_code, 0);
        queue.visit().await;
        assert_eq!(queue.described().await, [2, 3, 1, 1], "a new group of that name meets the topic anew");
    });
}

#[test]
fn the_start_is_that_of_the_join_however_late_the_first_fetch_comes() {
    for (setting, first) in [("latest", 3), ("earliest", 0), ("by_duration:PT10S", 2)] {
        play(&SETTINGS, &[], async move |scene| {
            let queue = Queue::new(scene, 2, 3).await;
            let mut client = Client::new(&queue.0.nodes);
            client.configure_group(GROUP, &[("share.auto.offset.reset", setting)]).await.unwrap();
            queue.put_at(1, 1, coreline_dataplane::time::now_ms()).await;
            queue.visit().await;
            queue.put(1, 2).await;
            client.configure_group(GROUP, &[("share.auto.offset.reset", "latest")]).await.unwrap();
            sleep_ms(20_000).await;
            assert_eq!(queue.fetch(1).await, Vec::from_iter(first..5), "{setting}");
        });
    }
}

#[test]
fn a_partition_without_a_leader_at_the_join_starts_where_its_log_ended() {
    play(&SETTINGS, &[], async |scene| {
        let queue = Queue::new(scene, 5, 1).await;
        let away = queue.0.replicas[0];
        let partition = (0..5).find(|partition| queue.leader(*partition) == away).unwrap();
        queue.0.nodes.kill(away, Loss::Process);
        sleep_ms(15_000).await;
        queue.visit().await;
        queue.0.nodes.start(away);
        sleep_ms(15_000).await;
        queue.put(partition, 2).await;
        assert_eq!(queue.fetch(partition).await, [2, 3]);
    });
}

#[test]
fn a_member_whose_assignment_is_put_off_misses_nothing() {
    play(&SETTINGS, &[], async |scene| {
        let queue = Queue::new(scene, 1, 3).await;
        Client::new(&queue.0.nodes).configure_group(GROUP, &[("share.assignment.interval.ms", "15000")]).await.unwrap();
        for (member, topic) in [TOPIC; 17].into_iter().chain([JOBS]).enumerate() {
            let request = ShareGroupHeartbeatRequest::default().with_group_id(text(GROUP).into()).with_member_id(text(&member.to_string()));
            let answer = queue.ask_coordinator(1, request.with_subscribed_topic_names(Some(vec![text(topic).into()]))).await;
            assert_eq!(answer.assignment.unwrap().topic_partitions.is_empty(), member >= 16);
        }
        queue.put(0, 1).await;
        assert!(queue.described().await.contains(&2));
        assert_eq!(queue.fetch(0).await, [2]);
    });
}

/// A restore, a migration and a shrink leave such state, and so does a release that knows no origins.
#[test]
fn a_group_with_offsets_and_no_origin_skips_nothing_in_the_other_partitions() {
    play(&SETTINGS, &[], async |scene| {
        let queue = Queue::new(scene, 2, 3).await;
        queue.reset(1, 1).await;
        queue.grow(3).await;
        queue.put(2, 2).await;
        assert_eq!((queue.described().await, queue.lag(2).await), (vec![0, 1, 0], 2));
        assert_eq!((queue.fetch(2).await, queue.fetch(1).await), (vec![0, 1], vec![1]));

        queue.reset(0, -1).await;
        queue.visit().await;
        queue.put(0, 1).await;
        assert_eq!(queue.fetch(0).await, [2], "after an offset of -1 the setting applies at the next join");
    });
}

#[test]
fn a_topic_that_a_member_waits_for_starts_at_its_first_record() {
    // Java names its topics once, and librdkafka until it has a partition.
    for repeats in [false, true] {
        play(&SETTINGS, &[], async move |scene| {
            let (queue, topics) = (Queue(scene), Some(vec![text(JOBS).into()]));
            let beat = ShareGroupHeartbeatRequest::default().with_group_id(text(GROUP).into()).with_member_id(text("m"));
            let joined = queue.ask_coordinator(1, beat.clone().with_subscribed_topic_names(topics.clone())).await;
            let queue = Queue::new(queue.0, 2, 3).await;
            let beat = beat.with_member_epoch(joined.member_epoch).with_subscribed_topic_names(topics.filter(|_| repeats));
            let answer = queue.ask_coordinator(1, beat).await;
            assert!(answer.assignment.is_some_and(|assignment| !assignment.topic_partitions.is_empty()));
            assert_eq!((queue.fetch(0).await, queue.fetch(1).await), (vec![0, 1], vec![0, 1]));
        });
    }
}
