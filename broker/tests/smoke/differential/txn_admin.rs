//! Requests to the transaction coordinator that name nothing or too much, and what operators ask it.

use kafka_protocol::messages::*;

use super::session::{Session, all, s};
use super::txn_client::{Client, LONG_MS, Producer, Protocol, Step};

/// All of this file.
pub fn cases(session: &mut Session) {
    let mut client = Client::new(session, "admin", 3);
    listed(&mut client);
    coordinators(&mut client);
    strangers(&mut client);
    added(&mut client);
}

fn coordinators(client: &mut Client<'_>) {
    for version in 1..=6 {
        for key in ["some", ""] {
            let request = FindCoordinatorRequest::default().with_key_type(1);
            let request = if version < 4 { request.with_key(s(key)) } else { request.with_coordinator_keys(vec![s(key), s("other")]) };
            client.session.ask_as(&format!("transaction {key:?}"), version, &request, |_, found| {
                let places: Vec<_> = found.coordinators.iter().map(|one| (one.key.to_string(), one.error_code, *one.node_id)).collect();
                format!("{} {} {places:?}", found.error_code, *found.node_id)
            });
        }
    }
    let topic = metadata_request::MetadataRequestTopic::default().with_name(Some(TopicName(s("__transaction_state"))));
    client.session.ask_as("the coordinator's topic", 12, &MetadataRequest::default().with_topics(Some(vec![topic])), |_, metadata| {
        format!(
            "{} internal {} partitions {}",
            metadata.topics[0].error_code,
            metadata.topics[0].is_internal,
            metadata.topics[0].partitions.len()
        )
    });
    let mut request = super::produce::request(client.session, "admin", 0, Some(super::produce::batch(1).build().unwrap()));
    request.topic_data[0].name = TopicName(s("__transaction_state"));
    client
        .session
        .ask_as("the coordinator's topic", 9, &request, |_, answer| answer.responses[0].partition_responses[0].error_code.to_string());
    client.session.ask_as(
        "transaction.version",
        4,
        &ApiVersionsRequest::default().with_client_software_name(s("a")).with_client_software_version(s("1")),
        |_, told| {
            let supported = told.supported_features.iter().find(|feature| &*feature.name == "transaction.version").map(|f| f.max_version);
            let finalized = told.finalized_features.iter().find(|feature| &*feature.name == "transaction.version");
            let finalized = finalized.map(|feature| (feature.min_version_level, feature.max_version_level));
            format!("supported {supported:?} finalized {finalized:?} has an epoch {}", told.finalized_features_epoch >= 0)
        },
    );
}

/// Ids that are empty or unknown, and timeouts out of range.
fn strangers(client: &mut Client<'_>) {
    use Step::*;
    for (case, name) in [("empty id", ""), ("unknown id", "nobody")] {
        let steps =
            [Add(0, 0), Add(3, 0), Add(5, 0), Verify(5, 0), AddOffsets(0), AddOffsets(4), End(0, true), End(4, false), End(5, true)];
        for step in steps.into_iter().chain([Produce(9, 0), Produce(11, 0), Produce(12, 0), Offset(3, 1), Offset(4, 1), Offset(5, 1)]) {
            let answer = client.step(&mut Producer { id: 900_000, epoch: 0, ..Producer::named(name) }, step);
            client.record(&format!("{case}, {step:?}"), &answer);
        }
    }
    for (place, timeout_ms) in [i32::MIN, -1, 0, 1, LONG_MS, LONG_MS + 1].into_iter().enumerate() {
        let answer = client.step(&mut Producer { timeout_ms, ..Producer::named(&format!("timeout{place}")) }, Init(4));
        client.record(&format!("timeout {timeout_ms}"), &answer);
    }
    for (place, (id, epoch)) in [(900_000, 7), (900_000, -1), (-1, 7)].into_iter().enumerate() {
        let answer = client.step(&mut Producer { id, epoch, ..Producer::named(&format!("returning{place}")) }, Bump(4));
        client.record(&format!("an unknown id with producer id {id} and epoch {epoch}"), &answer);
    }
}

fn added(client: &mut Client<'_>) {
    let cases: [(&str, &[(&str, &[i32])]); 7] = [
        ("no topics", &[]),
        ("no partitions", &[("admin", &[])]),
        ("unknown topic", &[("admin", &[0]), ("nowhere", &[0])]),
        ("invalid topic", &[("admin", &[0]), ("no where", &[0])]),
        ("unknown partition", &[("admin", &[0, 3, -1])]),
        ("partition twice", &[("admin", &[1, 1])]),
        ("three partitions", &[("admin", &[2, 0, 1])]),
    ];
    let tell = |topics: &[add_partitions_to_txn_response::AddPartitionsToTxnTopicResult]| {
        let of = |topic: &add_partitions_to_txn_response::AddPartitionsToTxnTopicResult| -> Vec<String> {
            topic
                .results_by_partition
                .iter()
                .map(|p| format!("{}-{} {}", &*topic.name.0, p.partition_index, p.partition_error_code))
                .collect()
        };
        let mut all: Vec<String> = topics.iter().flat_map(of).collect();
        all.sort();
        all.join(", ")
    };
    for (version, verify) in [(3, false), (5, false), (5, true)] {
        for (place, (case, topics)) in cases.iter().enumerate() {
            let mut producer = client.producer(&format!("adding{version}{verify}{place}"));
            if verify {
                client.run(&mut producer, &[Step::Add(3, 1)]);
            }
            let answer = client.call(version, &client.add_request(&producer, version, verify, topics));
            let of_brokers: Vec<String> = answer.results_by_transaction.iter().map(|result| tell(&result.topic_results)).collect();
            let (of_client, state) = (tell(&answer.results_by_topic_v3_and_below), client.state(&producer.name));
            let case = format!("{} v{version}, {case}", if verify { "verify" } else { "add" });
            client.record(&case, &format!("{} [{of_client}{}], then {state}", answer.error_code, of_brokers.concat()));
        }
    }
    let (one, two) = (client.producer("one-of-two"), client.producer("two-of-two"));
    let mut request = client.add_request(&one, 4, false, &[("admin", &[0])]);
    request.transactions.extend(client.add_request(&two.shifted(1), 4, false, &[("admin", &[1])]).transactions);
    client.session.ask_as("two transactions", 4, &request, |_, answer| {
        let mut all: Vec<_> =
            answer.results_by_transaction.iter().map(|r| (r.transactional_id.to_string(), tell(&r.topic_results))).collect();
        all.sort();
        format!("{} {all:?}", answer.error_code)
    });
}

fn listed(client: &mut Client<'_>) {
    let [_, mut open, mut committed, mut aborted] = ["empty", "open", "committed", "aborted"].map(|name| client.producer(name));
    for producer in [&mut open, &mut committed, &mut aborted] {
        client.write(producer, Protocol::Tv2, 2);
        client.write(producer, Protocol::Tv2, 0);
    }
    client.run(&mut committed, &[Protocol::Tv2.end(true)]);
    client.run(&mut aborted, &[Protocol::Tv2.end(false)]);
    for (case, names) in [
        ("every state", &["empty", "open", "committed", "aborted"][..]),
        ("nothing", &[]),
        ("unknown and empty", &["nobody", ""]),
        ("twice", &["empty", "empty"]),
    ] {
        let request = DescribeTransactionsRequest::default().with_transactional_ids(names.iter().map(|name| client.id(name)).collect());
        client.session.ask_as(case, 0, &request, |_, answer| {
            let mut answer = answer.clone();
            for state in answer.transaction_states.iter_mut().filter(|state| state.error_code == 0) {
                state.producer_id = ProducerId(1);
                state.topics.iter_mut().for_each(|topic| topic.partitions.sort_unstable());
            }
            format!("{answer:?}")
        });
    }
    let any = ListTransactionsRequest::default;
    let states = |names: &[&str]| any().with_state_filters(names.iter().map(|name| s(name)).collect());
    let pattern = |pattern: &str| any().with_transactional_id_pattern(Some(s(pattern)));
    let mut requests: Vec<_> = all::<ListTransactionsRequest>().map(|version| ("all", version, any())).collect();
    requests.extend([
        ("open ones", 0, states(&["Ongoing"])),
        ("complete ones", 0, states(&["CompleteCommit", "CompleteAbort", "PrepareCommit", "PrepareAbort"])),
        ("states without members", 0, states(&["Dead", "PrepareEpochFence"])),
        ("an unknown state", 0, states(&["ongoing"])),
        ("a known and an unknown state", 0, states(&["Empty", "Open"])),
        ("by producer id", 0, any().with_producer_id_filters(vec![ProducerId(open.id), ProducerId(900_000)])),
        ("by producer id and another state", 0, states(&["Empty"]).with_producer_id_filters(vec![ProducerId(open.id)])),
        ("older than an hour", 1, any().with_duration_filter(3_600_000)),
        ("a negative age", 1, any().with_duration_filter(-5)),
        ("a whole name", 2, pattern(".*-(open|empty)")),
        ("a part of a name", 2, pattern("open")),
        ("an empty pattern", 2, pattern("")),
        ("no regular expression", 2, pattern("(open")),
    ]);
    for (case, version, request) in requests {
        let answer = client.call(version, &request);
        let mine = answer.transaction_states.iter().filter(|one| client.session.is_mine(&one.transactional_id));
        let mut all: Vec<String> = mine
            .map(|one| format!("{} {} {}", &*one.transactional_id.0, client.owner(*one.producer_id), &*one.transaction_state))
            .collect();
        all.sort();
        client.record(
            &format!("list v{version}, {case}"),
            &format!("{} unknown {:?} {all:?}", answer.error_code, answer.unknown_state_filters),
        );
    }
}
