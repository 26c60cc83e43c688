//! Offsets that are committed in transactions: when they count, who may commit them, and what removes them.

use kafka_protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use kafka_protocol::messages::{DeleteGroupsRequest, DeleteTopicsRequest, DescribeGroupsRequest, OffsetDeleteRequest};

use super::session::{Session, s};
use super::txn_client::{Client, Protocol, Step};
use super::{consumer_groups, groups, later};

/// All of this file.
pub fn cases(session: &mut Session) {
    for protocol in Protocol::BOTH {
        ordered(session, protocol);
    }
    odd(session);
    members(session);
    removed(session);
}

fn look(client: &mut Client<'_>, case: &str) {
    let told = client.committed();
    client.record(case, &told);
}

fn commit_outside(client: &mut Client<'_>, offset: i64) {
    let answer = client.call(8, &groups::commit(client.session, &client.topic, &client.topic, 0, offset, None));
    assert_eq!(answer.topics[0].partitions[0].error_code, 0);
}

/// The offset that was written last counts, whichever transaction ends last.
fn ordered(session: &mut Session, protocol: Protocol) {
    let mut client = Client::new(session, &format!("ordered-{protocol:?}"), 2);
    let [mut a, mut b] = ["first", "second"].map(|name| client.producer(&format!("{name}-{protocol:?}")));
    client.write_offset(&mut a, protocol, 1);
    look(&mut client, "pending in a new group");
    let topic = client.topic.clone();
    for is_required in [false, true] {
        for (case, topics) in [("all", None), ("two", Some(&[(&*topic, &[0, 1][..])][..]))] {
            let request = groups::new_fetch(client.session, &[(&topic, topics)]).with_require_stable(is_required);
            client.session.ask_as(&format!("{topic}: pending, {case}, stable {is_required}"), 9, &request, groups::tell);
        }
    }
    client.run(&mut a, &[protocol.end(false)]);
    look(&mut client, "aborted");
    client.write_offset(&mut a, protocol, 2);
    client.write_offset(&mut a, protocol, 3);
    client.run(&mut a, &[protocol.end(true)]);
    look(&mut client, "two in a transaction");
    client.write_offset(&mut a, protocol, 4);
    commit_outside(&mut client, 5);
    look(&mut client, "a plain commit after a pending one");
    client.run(&mut a, &[protocol.end(true)]);
    look(&mut client, "which is then committed");
    client.write_offset(&mut a, protocol, 6);
    client.write_offset(&mut b, protocol, 7);
    client.run(&mut b, &[protocol.end(true)]);
    look(&mut client, "the later of two committed");
    client.run(&mut a, &[protocol.end(true)]);
    look(&mut client, "then the earlier");
    client.write_offset(&mut a, protocol, 8);
    let mut old = a.clone();
    client.run(&mut a, &[Step::Init(5)]);
    let (answer, told) = (client.step(&mut old, protocol.offset(9)), client.committed());
    client.record("fenced", &format!("{answer}, {told}"));
}

fn odd(session: &mut Session) {
    let mut client = Client::new(session, "odd-offsets", 1);
    let mut producer = client.producer("committing");
    client.run(&mut producer, &[Step::AddOffsets(3)]);
    for version in 0..=5 {
        let mut request = client.offset_request(&producer, 10 + i64::from(version));
        let partition = &mut request.topics[0].partitions[0];
        (partition.committed_metadata, partition.committed_leader_epoch) = (Some(s("note")), if version < 2 { -1 } else { 3 });
        client.session.ask("plain", version, &request);
    }
    for version in [3, 5, 6] {
        let good = client.offset_request(&producer, 20);
        let mut ask = |case: &str, change: &dyn Fn(&Session, &mut kafka_protocol::messages::TxnOffsetCommitRequest)| {
            let mut request = good.clone();
            change(client.session, &mut request);
            if version == 6 {
                return later::ask_txn_commit(client.session, case, &request);
            }
            let answer = client.commit(version, &request);
            client.record(&format!("v{version}, {case}"), &answer);
        };
        ask("no topics", &|_, request| request.topics.clear());
        ask("unknown topic", &|session, request| request.topics[0].name = session.topic("nowhere"));
        ask("metadata too large", &|_, request| request.topics[0].partitions[0].committed_metadata = Some(s(&"x".repeat(4097))));
        ask("empty group", &|_, request| request.group_id.0 = s(""));
        ask("a generation of an empty group", &|_, request| (request.generation_id, request.member_id) = (3, s("m")));
        ask("a known and an unknown partition", &|_, request| {
            let other = request.topics[0].partitions[0].clone().with_partition_index(1);
            request.topics[0].partitions.push(other);
        });
    }
    let mut request = client.offset_request(&producer, 30).with_generation_id(3).with_member_id(s("m"));
    request.group_id = groups::group(client.session, "unknown");
    let answer = client.commit(5, &request);
    client.record("a generation of an unknown group", &answer);
    later::ask_txn_commit(client.session, "a generation of an unknown group", &request);
    later::ask_txn_commit(client.session, "a later epoch", &request.with_producer_epoch(producer.epoch + 1));
    let mut request = client.offset_request(&producer, 31);
    (request.topics[0].partitions[0].committed_metadata, request.topics[0].partitions[0].committed_leader_epoch) = (Some(s("last")), 4);
    client.commit(5, &request);
    client.run(&mut producer, &[Protocol::Tv2.end(true)]);
    client.session.ask_as("odd-offsets: at the end", 9, &groups::new_fetch(client.session, &[("odd-offsets", None)]), groups::tell);
}

/// A commit that names a member must be that of the group's generation.
fn members(session: &mut Session) {
    for kind in ["classic", "consumer"] {
        let mut client = Client::new(session, kind, 1);
        let (member, generation) = if kind == "classic" {
            let request = groups::join(client.session, kind, "").with_group_instance_id(Some(s("here"))).with_session_timeout_ms(600_000);
            let joined = client.call(5, &request);
            let sync = groups::sync(client.session, kind, joined.generation_id, &joined.member_id, &[]);
            assert_eq!(client.call(3, &sync.with_group_instance_id(Some(s("here")))).error_code, 0);
            (joined.member_id.to_string(), joined.generation_id)
        } else {
            let request = consumer_groups::enter(client.session, kind, "member", &[kind]).with_instance_id(Some(s("here")));
            ("member".to_owned(), client.call(1, &request).member_epoch)
        };
        let mut producer = client.producer(&format!("of-{kind}"));
        client.run(&mut producer, &[Step::AddOffsets(3)]);
        let answer = client.step(&mut producer, Step::Offset(2, 1));
        client.record("v2", &answer);
        for (case, member, generation, instance) in [
            ("no member", "", -1, None),
            ("the member", &*member, generation, Some("here")),
            ("the member without its instance", &member, generation, None),
            ("the member without a generation", &member, -1, None),
            ("an earlier generation", &member, generation - 1, None),
            ("a later generation", &member, generation + 1, None),
            ("a generation alone", "", generation, None),
            ("an unknown member", "stranger", generation, None),
            ("another member of the instance", "stranger", generation, Some("here")),
            ("an unknown instance", &member, generation, Some("there")),
        ] {
            let request = client.offset_request(&producer, 2).with_member_id(s(member)).with_generation_id(generation);
            let request = request.with_group_instance_id(instance.map(s));
            let answers = [3, 5].map(|version| client.commit(version, &request));
            client.record(case, &answers.join(" "));
            later::ask_txn_commit(client.session, &format!("{kind}: {case}"), &request);
        }
    }
}

/// What is deleted while an offset is pending.
fn removed(session: &mut Session) {
    for what in ["offset", "group", "topic"] {
        let mut client = Client::new(session, &format!("removed-{what}"), 1);
        let (group, topic) = (groups::group(client.session, &client.topic), client.session.topic(&client.topic));
        let mut producer = client.producer(&format!("loses-{what}"));
        commit_outside(&mut client, 1);
        client.write_offset(&mut producer, Protocol::Tv2, 2);
        let code = match what {
            "offset" => {
                let topic =
                    OffsetDeleteRequestTopic::default().with_name(topic).with_partitions(vec![OffsetDeleteRequestPartition::default()]);
                client.call(0, &OffsetDeleteRequest::default().with_group_id(group.clone()).with_topics(vec![topic])).error_code
            }
            "group" => client.call(2, &DeleteGroupsRequest::default().with_groups_names(vec![group.clone()])).results[0].error_code,
            _ => {
                client.call(5, &DeleteTopicsRequest::default().with_topic_names(vec![topic]).with_timeout_ms(60_000)).responses[0]
                    .error_code
            }
        };
        client.session.settle();
        if what == "topic" {
            client.session.create(&client.topic, 1, &[]);
        }
        let pending = client.committed();
        client.run(&mut producer, &[Protocol::Tv2.end(true)]);
        let committed = client.committed();
        let state = client.call(5, &DescribeGroupsRequest::default().with_groups(vec![group])).groups.remove(0).group_state;
        client.record("deleted", &format!("{code}, {pending}; after the commit {committed}, {}", &*state));
    }
}
