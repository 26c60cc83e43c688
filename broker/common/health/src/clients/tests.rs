//! Lists from made-up answers of nodes: sums, orders, what is left out, and mistakes.

use super::*;

fn client(id: &str, node: i32, recent: Counts) -> Client {
    let per_second = recent.per_second(20_000);
    Client { client_id: id.into(), nodes: vec![node], connections: 1, total: recent, recent, per_second, ..Client::default() }
}

fn sending(id: &str, node: i32, bytes_in: u64) -> Client {
    client(id, node, Counts { bytes_in, ..Counts::default() })
}

fn list(nodes: Vec<Vec<Client>>, question: &Question) -> List {
    let answer = |(node, clients)| {
        let mut answer = NodeClients { node, clients, ..NodeClients::default() };
        answer.cut(question);
        serde_json::from_str(&serde_json::to_string(&answer).expect("JSON")).expect("JSON")
    };
    List::of((1..).zip(nodes).map(answer).collect(), Vec::new(), question, |ms| ms.to_string())
}

fn failing(from_ms: i64, to_ms: i64) -> LastError {
    LastError { error: "E".into(), api: "Produce".into(), topic: None, at_ms: to_ms, series_since_ms: from_ms }
}

#[test]
fn a_client_that_is_second_on_each_node_is_first_in_the_sum() {
    let nodes = (1..=3).map(|node| vec![sending(&format!("only-{node}"), node, 4_000), sending("spread", node, 2_000)]).collect();
    let list = list(nodes, &Question { rows: 1, ..Question::default() });
    let [first] = &list.clients[..] else { panic!("{list:?}") };
    assert_eq!((&*first.client_id, first.per_second.bytes_in, &first.nodes[..], first.connections), ("spread", 300.0, &[1, 2, 3][..], 3));
    assert_eq!((list.more, list.notes.len()), (3, 0));
}

#[test]
fn a_light_client_with_a_mistake_is_reported_among_thousands_and_the_cut_is_told() {
    let mut all = Vec::from_iter((0..3_000).map(|n| sending(&n.to_string(), 1, 1_000 + n)));
    all.push(client("asks", 1, Counts { metadata_requests: 200, ..Counts::default() }));
    let list = list(vec![all], &Question { rows: 2, ..Question::default() });
    assert_eq!((&*list.clients[0].client_id, list.more), ("2999", 2_999));
    assert_eq!(Vec::from_iter(list.mistakes.iter().map(|one| (one.kind, &*one.client_id))), [(MistakeKind::MetadataStorm, "asks")]);
    assert!(list.notes[0].contains("left out its last 2500 clients"), "{:?}", list.notes);
}

#[test]
fn each_mistake_is_told_from_its_harmless_neighbour() {
    use MistakeKind::*;
    let none = Counts::default();
    let batches = |batches, records, batch_bytes| Counts { batches, records, batch_bytes, ..none };
    let cases: [(&str, Counts, i64, &[MistakeKind]); 11] = [
        (
            "a producer for each record",
            Counts { closed_connections: 40, metadata_requests: 80, ..batches(20, 20, 2_000) },
            0,
            &[ConnectionPerRecord],
        ),
        ("a fleet that restarts", Counts { closed_connections: 40, metadata_requests: 80, ..batches(900, 90_000, 900_000) }, 0, &[]),
        ("commands in a loop", Counts { closed_connections: 40, metadata_requests: 80, ..none }, 0, &[]),
        ("a flush after each record", batches(4_000, 4_000, 400_000), 0, &[TinyBatches]),
        ("large records", batches(4_000, 4_000, 400_000_000), 0, &[]),
        ("a quiet producer", batches(200, 200, 20_000), 0, &[]),
        ("a storm", Counts { metadata_requests: 200, ..none }, 0, &[MetadataStorm]),
        ("a failover", Counts { errors: 900, ..none }, 3_000, &[]),
        ("retries", Counts { errors: 20, ..none }, 12_000, &[EndlessRetries]),
        ("retries that have ended", none, 12_000, &[]),
        ("a quota", Counts { throttle_ms: 300, ..none }, 0, &[OverQuota]),
    ];
    for (case, recent, failing_ms, expected) in cases {
        let client = Client { last_error: Some(failing(0, failing_ms)), ..client("c", 1, recent) };
        assert_eq!(Vec::from_iter(Mistake::all_of(&client).map(|one| one.kind)), expected, "{case}");
    }
}

#[test]
fn a_break_ends_a_series_of_errors_in_whatever_order_they_are_added() {
    for (other, since_ms) in [(failing(0, 7_000), 0), (failing(0, 4_000), 10_000)] {
        for (first, second) in [(other.clone(), failing(10_000, 11_000)), (failing(10_000, 11_000), other)] {
            let mut kept = Some(first);
            LastError::keep_newer(&mut kept, second);
            assert_eq!(kept, Some(failing(since_ms, 11_000)));
        }
    }
}

#[test]
fn brief_clients_with_numbered_ids_are_one_row_and_all_others_keep_their_names() {
    let once = Counts { requests: 5, batches: 1, records: 1, closed_connections: 2, ..Counts::default() };
    let gone = |id: String, recent| Client { connections: 0, ..client(&id, 1, recent) };
    let ids = (0..12).flat_map(|n| [format!("producer-{n}"), format!("app-{:x}1f-77", n + 5), format!("node{n}")]);
    let mut all = Vec::from_iter(ids.chain(["few-1".into(), "few-2".into()]).map(|id| gone(id, once)));
    all.extend([client("producer-98", 1, once), gone("producer-99".into(), Counts { bytes_out: 1 << 30, ..once })]);
    let list = list(vec![join_series(all)], &Question { rows: 20, order: Order::Name, ..Question::default() });
    let ids = Vec::from_iter(list.clients.iter().map(|client| &*client.client_id));
    assert_eq!(ids, ["app-*", "few-1", "few-2", "node*", "producer-*", "producer-98", "producer-99"]);
    assert_eq!(Vec::from_iter(list.mistakes.iter().map(|one| &*one.client_id)), ["app-*", "node*", "producer-*"]);
}
