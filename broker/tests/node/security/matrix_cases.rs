//! The requests of the authorization matrix, each with the rights that it should need.

use std::fmt::Debug;

use coreline_wire::acl::Operation::{self, *};
use coreline_wire::acl::ResourceType::{self, Cluster, Group, Topic, TransactionalId};
use coreline_wire::acl::{ANY, Acl};
use coreline_wire::message::flexible::Flexible;
use coreline_wire::message::{api_versions, delete_groups, offset_commit, offset_fetch, share, txn_offset_commit};
use coreline_wire::record::BatchBuilder;
use coreline_wire::{TopicId, api};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Encodable, Request};
use uuid::Uuid;

use super::asking::{Client, commit, create_acls, create_topics, fetch, join, produce, s, until, with};

pub(crate) const TOPIC: &str = "m-topic";
pub(crate) const GROUP: &str = "m-group";
pub(crate) const TRANSACTIONAL_ID: &str = "m-txn";

/// What a request names.
#[derive(Clone, Copy)]
pub(crate) struct Names {
    pub(crate) topic: &'static str,
    pub(crate) id: Uuid,
    pub(crate) group: &'static str,
    /// Ask for changes, not only whether they are valid.
    pub(crate) for_real: bool,
}

pub(crate) struct Case {
    pub(crate) key: i16,
    pub(crate) name: String,
    pub(crate) versions: std::ops::RangeInclusive<i16>,
    pub(crate) needs: &'static [(ResourceType, Operation)],
    pub(crate) topic: &'static str,
    pub(crate) group: &'static str,
    /// Run by the administrator before each request.
    pub(crate) prepare: fn(&mut Client, &mut Names),
    /// Sends the request and returns the answer as `Debug` writes it.
    pub(crate) ask: Box<dyn Fn(&mut Client, Names, i16) -> String>,
}

pub(super) fn case<R: Request>(name: &str, needs: &'static [(ResourceType, Operation)], request: impl Fn(Names, i16) -> R + 'static) -> Case
where
    R::Response: Debug,
{
    let spec = api::find(R::KEY).unwrap();
    let ask = Box::new(move |client: &mut Client, names, version| format!("{:?}", client.call(version, &request(names, version))));
    let name = format!("{} {name}", spec.name).trim_end().to_owned();
    Case { key: R::KEY, name, versions: spec.min..=spec.max, needs, topic: TOPIC, group: GROUP, prepare: |_, _| (), ask }
}

impl Case {
    fn from(self, version: i16) -> Case {
        Case { versions: version..=*self.versions.end(), ..self }
    }

    /// In the versions that `kafka-protocol` lacks, the request has a codec of the wire crate.
    fn later(self, ask: impl Fn(&mut Client, Names) -> String + 'static) -> Case {
        let (earlier, known) = (self.ask, api::known_version(self.key, i16::MAX));
        let ask = Box::new(move |client: &mut Client, names, v| if v <= known { earlier(client, names, v) } else { ask(client, names) });
        Case { ask, ..self }
    }
}

pub(crate) fn all() -> Vec<Case> {
    [records(), topics(), settings(), members(), offsets(), transactions(), cluster()]
        .into_iter()
        .flatten()
        .chain(super::group_cases::all())
        .collect()
}

fn records() -> Vec<Case> {
    let transactional = |n: Names, _| {
        let batch = BatchBuilder::new().producer(7, 0, 0).transactional();
        produce(n.topic, n.id, batch).with_transactional_id(Some(s(TRANSACTIONAL_ID)))
    };
    let epochs = |n: Names, _| {
        let topic =
            with!(offset_for_leader_epoch_request::OffsetForLeaderTopic { topic: s(n.topic), partitions: vec![Default::default()] });
        with!(OffsetForLeaderEpochRequest { replica_id: BrokerId(-1), topics: vec![topic] })
    };
    let idempotent = |_, _| with!(InitProducerIdRequest { transactional_id: None });
    vec![
        case("", &[(Topic, Write)], |n, _| produce(n.topic, n.id, BatchBuilder::new())),
        case("transactional", &[(Topic, Write), (TransactionalId, Write)], transactional),
        case("", &[(Topic, Read)], |n, _| fetch(n.topic, n.id)),
        in_share_session(api::ApiKey::ShareFetch),
        in_share_session(api::ApiKey::ShareAcknowledge),
        case("", &[(Topic, Describe)], |n, _| {
            let partitions = vec![with!(list_offsets_request::ListOffsetsPartition { timestamp: -1 })];
            let topics = vec![with!(list_offsets_request::ListOffsetsTopic { name: s(n.topic), partitions: partitions })];
            with!(ListOffsetsRequest { replica_id: BrokerId(-1), topics: topics })
        }),
        case("", &[(Topic, Describe)], epochs),
        case("by the cluster", &[(Cluster, ClusterAction)], epochs),
        case("", &[(Topic, Read)], |n, _| {
            let topic = with!(describe_producers_request::TopicRequest { name: s(n.topic), partition_indexes: vec![0] });
            with!(DescribeProducersRequest { topics: vec![topic] })
        }),
        case("", &[(Topic, Delete)], |n, _| {
            let partitions = vec![with!(delete_records_request::DeleteRecordsPartition { offset: -i64::from(n.for_real) })];
            let topics = vec![with!(delete_records_request::DeleteRecordsTopic { name: s(n.topic), partitions: partitions })];
            with!(DeleteRecordsRequest { topics: topics, timeout_ms: 30_000 })
        }),
        case("", &[(Topic, Write)], idempotent),
        case("by the cluster", &[(Cluster, IdempotentWrite)], idempotent),
        case("transactional", &[(TransactionalId, Write)], |_, _| {
            with!(InitProducerIdRequest { transactional_id: Some(s(TRANSACTIONAL_ID)) })
        }),
    ]
}

/// Opens a session and names a partition that the topic does not have, so that the answer depends on the rights alone.
fn in_share_session(key: api::ApiKey) -> Case {
    let ask = move |client: &mut Client, n: Names, version| {
        let mut call = |key: api::ApiKey, request: &share::ShareRequest| {
            let mut body = Vec::new();
            request.write(key, version, &mut body);
            client.send_body(key.code(), version, &body);
            share::ShareResponse::decode(key, &client.receive_body(key.code(), version), version).unwrap()
        };
        let mut request = share::ShareRequest { group_id: Some(n.group.into()), member_id: Some("member".into()), ..Default::default() };
        call(api::ApiKey::ShareFetch, &request);
        let id = coreline_wire::TopicPartition { topic: TopicId(n.id.into_bytes()), partition: 999 };
        request.partitions = vec![(id, vec![share::Acknowledgement::all(0, 0, share::ACCEPT)])];
        let response = call(key, &share::ShareRequest { session_epoch: 1, limits: coreline_testkit::share::limits(1, 0), ..request });
        let outcomes = response.partitions.iter().flat_map(|p| [&p.fetched, &p.acknowledged]).chain([&response.outcome]);
        outcomes.map(|outcome| format!("error_code: {}", outcome.error.code())).collect::<Vec<_>>().join(" ")
    };
    let shape = case("", &[(Group, Read), (Topic, Read)], |_, _| ShareFetchRequest::default());
    Case { key: key.code(), name: key.name().to_owned(), ask: Box::new(ask), ..shape }
}

fn metadata(topic: Option<metadata_request::MetadataRequestTopic>, version: i16) -> MetadataRequest {
    with!(MetadataRequest {
        topics: topic.map(|topic| vec![topic]).or((version == 0).then(Vec::new)),
        allow_auto_topic_creation: version < 4,
        include_topic_authorized_operations: version >= 8,
        include_cluster_authorized_operations: (8..=10).contains(&version),
    })
}

fn delete_topics(n: Names, version: i16, by_id: bool) -> DeleteTopicsRequest {
    let topic = with!(delete_topics_request::DeleteTopicState {
        name: (!by_id).then(|| s(n.topic)),
        topic_id: if by_id { n.id } else { Uuid::nil() }
    });
    let request = with!(DeleteTopicsRequest { timeout_ms: 30_000 });
    if version < 6 { request.with_topic_names(vec![s(n.topic)]) } else { request.with_topics(vec![topic]) }
}

/// Kafka's Metadata may still have the topic that was just deleted, so the controller is asked.
fn recreate(admin: &mut Client, n: &mut Names) {
    let created = admin.call(7, &create_topics(n.topic, false)).topics.remove(0);
    n.id = until("the new topic", || admin.topic_id(n.topic).filter(|id| created.error_code != 0 || *id == created.topic_id));
}

fn topics() -> Vec<Case> {
    let named = |n: Names| Some(with!(metadata_request::MetadataRequestTopic { name: Some(s(n.topic)) }));
    let by_id = |n: Names| Some(with!(metadata_request::MetadataRequestTopic { name: None, topic_id: n.id }));
    let doomed = |case| Case { topic: "m-doomed", prepare: recreate, ..case };
    let remove = |admin: &mut Client, n: &mut Names| {
        until("a deletion", || {
            (admin.call(5, &delete_topics(*n, 5, false)).responses[0].error_code == 3 && admin.topic_id(n.topic).is_none()).then_some(())
        });
    };
    let new = |case| Case { topic: "m-new", ..case };
    vec![
        case("", &[(Topic, Describe)], move |n, v| metadata(named(n), v)),
        case("by id", &[(Topic, Describe)], move |n, v| metadata(by_id(n), v)).from(12),
        case("of all", &[(Topic, Describe)], |_, v| metadata(None, v)),
        Case {
            topic: "m-automatic",
            prepare: remove,
            ..case("creating", &[(Topic, Describe), (Topic, Create)], move |n, v| {
                metadata(named(n), v).with_allow_auto_topic_creation(true)
            })
            .from(12)
        },
        case("", &[(Topic, Describe)], |n, _| {
            with!(DescribeTopicPartitionsRequest {
                topics: vec![with!(describe_topic_partitions_request::TopicRequest { name: s(n.topic) })]
            })
        }),
        case("of all", &[(Topic, Describe)], |_, _| DescribeTopicPartitionsRequest::default()),
        new(case("", &[(Topic, Create), (Topic, DescribeConfigs)], |n, _| create_topics(n.topic, !n.for_real))),
        new(case("by the cluster", &[(Cluster, Create)], |n, _| create_topics(n.topic, !n.for_real))),
        case("", &[(Topic, Alter)], |n, _| {
            let topic = with!(create_partitions_request::CreatePartitionsTopic { name: s(n.topic), count: 2, assignments: None });
            with!(CreatePartitionsRequest { topics: vec![topic], timeout_ms: 30_000, validate_only: !n.for_real })
        }),
        doomed(case("", &[(Topic, Delete)], |n, v| delete_topics(n, v, false))),
        doomed(case("by id", &[(Topic, Delete)], |n, v| delete_topics(n, v, true)).from(6)),
        doomed(case("by the cluster", &[(Cluster, Delete)], |n, v| delete_topics(n, v, false)).from(6)),
    ]
}

fn settings() -> Vec<Case> {
    type Needs = &'static [(ResourceType, Operation)];
    let kinds: [(&str, i8, (&str, &str), Needs, Needs); 5] = [
        ("of a topic", 2, ("retention.ms", "86400000"), &[(Topic, DescribeConfigs)], &[(Topic, AlterConfigs)]),
        ("of a group", 32, ("consumer.session.timeout.ms", "50000"), &[(Group, DescribeConfigs)], &[(Group, AlterConfigs)]),
        ("of a broker", 4, ("log.retention.ms", "86400000"), &[(Cluster, DescribeConfigs)], &[(Cluster, AlterConfigs)]),
        ("of loggers", 8, ("root", "WARN"), &[(Cluster, DescribeConfigs)], &[(Cluster, AlterConfigs)]),
        ("of a subscription", 16, ("interval.ms", "60000"), &[(Cluster, DescribeConfigs)], &[(Cluster, AlterConfigs)]),
    ];
    let mut cases = Vec::new();
    for (what, kind, (key, value), describe, alter) in kinds {
        let name = move |n: Names| {
            s(if kind == 2 {
                n.topic
            } else if kind == 32 {
                n.group
            } else {
                "1"
            })
        };
        cases.push(case(what, describe, move |n, _| {
            let keys = Some(vec![s(key)]);
            let resource = with!(describe_configs_request::DescribeConfigsResource {
                resource_type: kind,
                resource_name: name(n),
                configuration_keys: keys
            });
            with!(DescribeConfigsRequest { resources: vec![resource] })
        }));
        cases.push(case(what, alter, move |n, _| {
            use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
            let configs = vec![with!(AlterableConfig { name: s(key), value: Some(s(value)) })];
            let resource = with!(AlterConfigsResource { resource_type: kind, resource_name: name(n), configs: configs });
            with!(IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: !n.for_real })
        }));
        cases.extend((kind != 8).then(|| {
            case(what, alter, move |n, _| {
                use alter_configs_request::{AlterConfigsResource, AlterableConfig};
                let configs = vec![with!(AlterableConfig { name: s(key), value: Some(s(value)) })];
                let resource = with!(AlterConfigsResource { resource_type: kind, resource_name: name(n), configs: configs });
                with!(AlterConfigsRequest { resources: vec![resource], validate_only: !n.for_real })
            })
        }));
    }
    cases
}

fn members() -> Vec<Case> {
    let coordinator = |key_type: i8, key: fn(Names) -> &'static str| {
        move |n, version| {
            let request = with!(FindCoordinatorRequest { key_type: key_type });
            if version < 4 { request.with_key(s(key(n))) } else { request.with_coordinator_keys(vec![s(key(n))]) }
        }
    };
    let assigned = |admin: &mut Client, n: &mut Names| {
        let request = join(n.group).with_subscribed_topic_names(Some(vec![s(TOPIC)]));
        until("an assignment", || admin.call(1, &request).assignment.filter(|assignment| !assignment.topic_partitions.is_empty()));
    };
    let describe = |n: Names, _| with!(ConsumerGroupDescribeRequest { group_ids: vec![s(n.group)], include_authorized_operations: true });
    vec![
        case("of a group", &[(Group, Describe)], coordinator(0, |n| n.group)),
        case("of a transaction", &[(TransactionalId, Describe)], coordinator(1, |_| TRANSACTIONAL_ID)).from(1),
        case("", &[(Group, Read)], |n, _| {
            with!(JoinGroupRequest { group_id: s(n.group), session_timeout_ms: 1, protocol_type: s("consumer") })
        }),
        case("", &[(Group, Read)], |n, v| {
            let named = |text| (v >= 5).then(|| s(text));
            with!(SyncGroupRequest {
                group_id: s(n.group),
                member_id: s("x"),
                protocol_type: named("consumer"),
                protocol_name: named("range")
            })
        }),
        case("", &[(Group, Read)], |n, _| with!(HeartbeatRequest { group_id: s(n.group), member_id: s("x") })),
        case("", &[(Group, Read)], |n, v| {
            let (request, member) =
                (with!(LeaveGroupRequest { group_id: s(n.group) }), with!(leave_group_request::MemberIdentity { member_id: s("x") }));
            if v < 3 { request.with_member_id(s("x")) } else { request.with_members(vec![member]) }
        }),
        case("", &[(Group, Read), (Topic, Describe)], |n, _| {
            join(n.group).with_subscribed_topic_names(Some(vec![s(n.topic)])).with_rebalance_timeout_ms(-1)
        }),
        Case { group: "m-live", prepare: assigned, ..case("", &[(Group, Describe), (Topic, Describe)], describe) },
        case("", &[(Group, Describe)], |n, v| {
            with!(DescribeGroupsRequest { groups: vec![s(n.group)], include_authorized_operations: v >= 3 })
        }),
        case("", &[(Group, Describe)], |_, _| ListGroupsRequest::default()),
        case("by the cluster", &[(Cluster, Describe)], |_, _| ListGroupsRequest::default()),
    ]
}

/// Makes sure that the group has an offset.
pub(crate) fn committed(admin: &mut Client, n: &mut Names) {
    until("a commit", || {
        admin.call(3, &with!(FindCoordinatorRequest { key: s(n.group) }));
        (admin.call(8, &commit(n.group, TOPIC)).topics[0].partitions[0].error_code == 0).then_some(())
    });
}

fn offset_fetch(name: &str, is_named: bool) -> Case {
    use offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics};
    let by_name = case(name, &[(Group, Describe), (Topic, Describe)], move |n, version| match version {
        ..8 => {
            let topics = is_named.then(|| vec![with!(OffsetFetchRequestTopic { name: s(n.topic), partition_indexes: vec![0] })]);
            with!(OffsetFetchRequest { group_id: s(n.group), topics: topics })
        }
        _ => {
            let topics = is_named.then(|| vec![with!(OffsetFetchRequestTopics { name: s(n.topic), partition_indexes: vec![0] })]);
            with!(OffsetFetchRequest { groups: vec![with!(OffsetFetchRequestGroup { group_id: s(n.group), topics: topics })] })
        }
    });
    by_name.later(move |client, n| {
        let topics = is_named.then(|| vec![(TopicId(n.id.into_bytes()), vec![0])]);
        let group = offset_fetch::OffsetFetchGroup { group_id: n.group.into(), member_id: None, member_epoch: -1, topics };
        let mut body = Vec::new();
        offset_fetch::OffsetFetchRequest { groups: vec![group], require_stable: false }.write(&mut body, 10);
        client.send_body(9, 10, &body);
        let group = offset_fetch::OffsetFetchResponse::decode(&client.receive_body(9, 10), 10).unwrap().groups.remove(0);
        let partitions = group.topics.iter().flat_map(|(_, partitions)| partitions);
        let partitions: String =
            partitions.map(|p| format!(" error_code: {} committed_offset: {}", p.error_code.code(), p.offset)).collect();
        format!("error_code: {}{partitions}", group.error_code.code())
    })
}

fn commit_by_id(n: Names) -> offset_commit::OffsetCommitRequest {
    let partitions = vec![offset_commit::OffsetCommitPartition { index: 0, offset: 1, leader_epoch: -1, metadata: None }];
    let topics = vec![offset_commit::OffsetCommitTopic { topic_id: TopicId(n.id.into_bytes()), partitions }];
    offset_commit::OffsetCommitRequest { group_id: n.group.into(), generation_id_or_member_epoch: -1, topics, ..Default::default() }
}

fn ask_commit(client: &mut Client, (key, version): (i16, i16), body: &[u8]) -> String {
    client.send_body(key, version, body);
    let answer = offset_commit::OffsetCommitResponse::decode(&client.receive_body(key, version), 10).unwrap();
    format!("error_code: {}", answer.topics[0].partitions[0].1.code())
}

fn offsets() -> Vec<Case> {
    let commit_by_id = |client: &mut Client, n: Names| {
        let mut body = Vec::new();
        commit_by_id(n).write(&mut body, 10);
        ask_commit(client, (8, 10), &body)
    };
    let doomed = |case| Case { group: "m-ended", prepare: committed, ..case };
    vec![
        case("", &[(Group, Read), (Topic, Read)], |n, _| commit(n.group, n.topic)).later(commit_by_id),
        offset_fetch("", true),
        offset_fetch("of all", false).from(2),
        doomed(case("", &[(Group, Delete), (Topic, Read)], |n, _| {
            let topic = with!(offset_delete_request::OffsetDeleteRequestTopic { name: s(n.topic), partitions: vec![Default::default()] });
            with!(OffsetDeleteRequest { group_id: s(n.group), topics: vec![topic] })
        })),
        doomed(case("", &[(Group, Delete)], |n, _| with!(DeleteGroupsRequest { groups_names: vec![s(n.group)] })).later(|client, n| {
            client.send(3, &with!(DeleteGroupsRequest { groups_names: vec![s(n.group)] }));
            format!("{:?}", delete_groups::DeleteGroupsResponse::decode(&client.receive_body(42, 3), 3).unwrap().results)
        })),
    ]
}

/// Makes sure that the coordinator knows the transactional id. The cases name another producer id, so that none opens a transaction.
pub(crate) fn initialized(admin: &mut Client) {
    until("a transactional id", || {
        admin.call(3, &with!(FindCoordinatorRequest { key: s(TRANSACTIONAL_ID), key_type: 1 }));
        let request = with!(InitProducerIdRequest { transactional_id: Some(s(TRANSACTIONAL_ID)), transaction_timeout_ms: 900_000 });
        (admin.call(4, &request).error_code == 0).then_some(())
    });
}

fn transactions() -> Vec<Case> {
    const STRANGER: ProducerId = ProducerId(900_000);
    let add = |n: Names, version| {
        use add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction};
        let (id, topics) = (s(TRANSACTIONAL_ID), vec![with!(AddPartitionsToTxnTopic { name: s(n.topic), partitions: vec![0] })]);
        if version < 4 {
            let request = with!(AddPartitionsToTxnRequest { v3_and_below_transactional_id: id, v3_and_below_producer_id: STRANGER });
            return request.with_v3_and_below_topics(topics);
        }
        let transaction = with!(AddPartitionsToTxnTransaction { transactional_id: id, producer_id: STRANGER, topics: topics });
        with!(AddPartitionsToTxnRequest { transactions: vec![transaction] })
    };
    let markers = |name, needs| {
        let request = |n: Names| {
            use write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
            let topics = vec![with!(WritableTxnMarkerTopic { name: s(n.topic), partition_indexes: vec![0] })];
            with!(WriteTxnMarkersRequest { markers: vec![with!(WritableTxnMarker { producer_id: STRANGER, topics: topics })] })
        };
        let ask = move |client: &mut Client, n: Names, version| {
            let mut body = Vec::new();
            request(n).encode(&mut body, 1).unwrap();
            if version == 2 {
                // The version of the transaction is the last field of the marker, before its tags and those of the request.
                body.insert(body.len() - 2, 0);
            }
            client.send_body(WriteTxnMarkersRequest::KEY, version, &body);
            format!("{:?}", client.receive::<WriteTxnMarkersRequest>(version))
        };
        Case { ask: Box::new(ask), ..case(name, needs, move |n, _| request(n)) }
    };
    // The description of an open transaction names only the topics that may be described.
    let open = |admin: &mut Client, n: &mut Names| {
        let request = with!(DescribeTransactionsRequest { transactional_ids: vec![s(TRANSACTIONAL_ID)] });
        let state = admin.call(0, &request).transaction_states.remove(0);
        let topic = with!(add_partitions_to_txn_request::AddPartitionsToTxnTopic { name: s(n.topic), partitions: vec![0] });
        let request =
            with!(AddPartitionsToTxnRequest { v3_and_below_transactional_id: s(TRANSACTIONAL_ID), v3_and_below_topics: vec![topic] });
        admin.call(3, &request.with_v3_and_below_producer_id(state.producer_id).with_v3_and_below_producer_epoch(state.producer_epoch));
    };
    let describe = |_, _| with!(DescribeTransactionsRequest { transactional_ids: vec![s(TRANSACTIONAL_ID)] });
    vec![
        Case { versions: 0..=3, ..case("", &[(TransactionalId, Write), (Topic, Write)], add) },
        case("of brokers", &[(Cluster, ClusterAction)], add).from(4),
        case("", &[(TransactionalId, Write), (Group, Read)], |n, _| {
            with!(AddOffsetsToTxnRequest { transactional_id: s(TRANSACTIONAL_ID), producer_id: STRANGER, group_id: s(n.group) })
        }),
        case("", &[(TransactionalId, Write), (Group, Read), (Topic, Read)], |n, _| {
            let topic =
                with!(txn_offset_commit_request::TxnOffsetCommitRequestTopic { name: s(n.topic), partitions: vec![Default::default()] });
            let request =
                with!(TxnOffsetCommitRequest { transactional_id: s(TRANSACTIONAL_ID), producer_id: STRANGER, group_id: s(n.group) });
            request.with_topics(vec![topic])
        })
        .later(|client, n| {
            let (mut body, transactional_id) = (Vec::new(), TRANSACTIONAL_ID.into());
            txn_offset_commit::TxnOffsetCommitRequest {
                transactional_id,
                producer_id: STRANGER.0,
                producer_epoch: 0,
                commit: commit_by_id(n),
            }
            .write(&mut body, 6);
            ask_commit(client, (28, 6), &body)
        }),
        case("", &[(TransactionalId, Write)], |_, _| with!(EndTxnRequest { transactional_id: s(TRANSACTIONAL_ID), producer_id: STRANGER })),
        markers("", &[(Cluster, Alter)]),
        markers("of brokers", &[(Cluster, ClusterAction)]),
        Case { prepare: open, ..case("", &[(TransactionalId, Describe), (Topic, Describe)], describe) },
        case("of all", &[(TransactionalId, Describe)], |_, _| ListTransactionsRequest::default()),
    ]
}

/// Selects the rules of one principal, or all.
pub(crate) fn describe_acls(principal: Option<&str>) -> DescribeAclsRequest {
    let any = with!(DescribeAclsRequest { resource_type_filter: ANY, pattern_type_filter: ANY, operation: ANY, permission_type: ANY });
    any.with_resource_name_filter(None).with_host_filter(None).with_principal_filter(principal.map(s))
}

fn cluster() -> Vec<Case> {
    vec![
        case("", &[], |_, _| with!(ApiVersionsRequest { client_software_name: s("a"), client_software_version: s("1") })).later(
            |client, _| {
                let mut body = Vec::new();
                api_versions::ApiVersionsRequest { software_name: "a".into(), software_version: "1".into(), cluster_id: None, node_id: -1 }
                    .write(&mut body, 5);
                client.send_body(18, 5, &body);
                format!("{:?}", client.receive::<ApiVersionsRequest>(5))
            },
        ),
        case("", &[(Cluster, Describe)], |_, _| with!(DescribeClusterRequest { include_cluster_authorized_operations: true })),
        case("", &[(Cluster, Describe)], |_, _| describe_acls(Some("User:other"))),
        case("", &[(Cluster, Alter)], |n, _| create_acls(&[Acl::allow("User:other", if n.for_real { All } else { Read }, Topic, "other")])),
        case("", &[(Cluster, Alter)], |n, _| {
            let any = with!(delete_acls_request::DeleteAclsFilter {
                resource_type_filter: ANY,
                pattern_type_filter: ANY,
                operation: ANY,
                permission_type: ANY
            });
            let filter =
                any.with_resource_name_filter(None).with_host_filter(None).with_principal_filter((!n.for_real).then(|| s("User:nobody")));
            with!(DeleteAclsRequest { filters: vec![filter] })
        }),
        case("", &[(Cluster, DescribeConfigs)], |_, _| ListConfigResourcesRequest::default()),
        case("", &[(Cluster, DescribeConfigs)], |_, _| DescribeClientQuotasRequest::default()),
        case("", &[(Cluster, AlterConfigs)], |n, _| {
            use alter_client_quotas_request::{EntityData, EntryData, OpData};
            let entity = vec![with!(EntityData { entity_type: s("user"), entity_name: Some(s("other")) })];
            let entry = with!(EntryData { entity: entity, ops: vec![with!(OpData { key: s("producer_byte_rate"), value: 1000.0 })] });
            with!(AlterClientQuotasRequest { entries: vec![entry], validate_only: !n.for_real })
        }),
        case("", &[(Cluster, Describe)], |_, _| {
            with!(DescribeUserScramCredentialsRequest {
                users: Some(vec![with!(describe_user_scram_credentials_request::UserName { name: s("other") })])
            })
        }),
        case("", &[(Cluster, Describe)], |_, _| with!(DescribeLogDirsRequest { topics: None })),
        case("", &[(Cluster, Describe)], |_, _| {
            let topic =
                with!(describe_quorum_request::TopicData { topic_name: s("__cluster_metadata"), partitions: vec![Default::default()] });
            with!(DescribeQuorumRequest { topics: vec![topic] })
        }),
        case("", &[(Cluster, Describe)], |_, _| ListPartitionReassignmentsRequest::default()),
        case("", &[(Cluster, Alter)], |n, _| {
            use alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
            let topic = with!(ReassignableTopic { name: s(n.topic), partitions: vec![with!(ReassignablePartition { replicas: None })] });
            with!(AlterPartitionReassignmentsRequest { topics: vec![topic] })
        }),
        case("", &[(Cluster, Alter)], |n, _| {
            with!(ElectLeadersRequest {
                topic_partitions: Some(vec![with!(elect_leaders_request::TopicPartitions { topic: s(n.topic), partitions: vec![0] })])
            })
        }),
        case("", &[(Cluster, Alter)], |n, _| {
            use alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
            let topics = vec![with!(AlterReplicaLogDirTopic { name: s(n.topic), partitions: vec![0] })];
            with!(AlterReplicaLogDirsRequest { dirs: vec![with!(AlterReplicaLogDir { path: s("/nowhere"), topics: topics })] })
        }),
        case("", &[(Cluster, Alter)], |_, _| {
            with!(UpdateFeaturesRequest {
                feature_updates: vec![with!(update_features_request::FeatureUpdateKey { feature: s("none"), max_version_level: 1 })]
            })
        }),
        case("", &[(Cluster, Alter)], |_, _| with!(UnregisterBrokerRequest { broker_id: BrokerId(99) })),
        case("", &[(Cluster, Alter)], |n, _| {
            use alter_user_scram_credentials_request::ScramCredentialUpsertion;
            let user = with!(ScramCredentialUpsertion { name: s("other"), mechanism: 1, iterations: if n.for_real { 4096 } else { 1 } });
            let user = user.with_salt(vec![1; 16].into()).with_salted_password(vec![2; 32].into());
            with!(AlterUserScramCredentialsRequest { upsertions: vec![user] })
        }),
        case("", &[], |_, _| GetTelemetrySubscriptionsRequest::default()),
        case("", &[], |_, _| PushTelemetryRequest::default()),
    ]
}
