//! `coreline client list` on three nodes: exact figures, filters, clients that have gone, mistakes, and a node that does not answer.

use std::net::TcpStream;

use coreline_testkit::client::text;
use coreline_testkit::frames::{ask_as, connect, framed, http};
use coreline_testkit::nodes::Cluster;
use coreline_wire::record::BatchBuilder;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ApiVersionsRequest, MetadataRequest, ProduceRequest, TopicName};
use serde_json::{Value, json};

use crate::CORELINE;

const FORGED: &str = "a\u{1b}[2J\n\"b\"\u{202e}";

fn request(topic: &str, partition: i32, records: usize, value_bytes: usize) -> ProduceRequest {
    let mut batch = BatchBuilder::new();
    (0..records).for_each(|_| batch.push(1_700_000_000_000, None, Some(&vec![b'x'; value_bytes]), &[]));
    let partition = PartitionProduceData::default().with_index(partition).with_records(Some(batch.build().unwrap()));
    let topic = TopicProduceData::default().with_name(TopicName(text(topic))).with_partition_data(vec![partition]);
    ProduceRequest::default().with_acks(1).with_timeout_ms(60_000).with_topic_data(vec![topic])
}

/// Returns the code of the answer.
fn send(stream: &mut TcpStream, client_id: &str, request: &ProduceRequest) -> i16 {
    ask_as(stream, client_id, 7, request).responses[0].partition_responses[0].error_code
}

fn list(cluster: &Cluster, options: &[&str]) -> Value {
    serde_json::from_str(&cluster.try_coreline(0, &[&["client", "list", "--json"], options].concat(), "").unwrap()).unwrap()
}

fn column(list: &Value, pointer: &str) -> Value {
    list["clients"].as_array().unwrap().iter().map(|client| client.pointer(pointer).cloned().unwrap_or_default()).collect()
}

#[test]
fn the_list_adds_up_all_nodes_and_shards_and_says_what_it_does_not_know() {
    let mut cluster = Cluster::start(CORELINE, 3);
    cluster.coreline(&["topic", "create", "orders", "-p", "3", "-r", "1"]);
    cluster.coreline(&["topic", "create", "small", "-p", "1", "-r", "1", "-c", "max.message.bytes=1000"]);
    let addresses = [0, 1, 2].map(|node| cluster.address(node).parse().unwrap());
    let (leaders, of_small) = ([0, 1, 2].map(|partition| cluster.leader("orders", partition)), cluster.leader("small", 0));
    for (node, topic, partition) in (0..3).map(|n| (leaders[n], "orders", n as i32)).chain([(of_small, "small", 0)]) {
        let first = request(topic, partition, 1, 1);
        cluster.wait_for("a leader", |_| {
            Some(send(&mut connect(addresses[node]), "x", &first)).filter(|code| *code == 0).ok_or(String::new())
        });
    }

    // Its connections begin on the shard that has accepted them, and may move.
    let hello = ApiVersionsRequest::default().with_client_software_name(text("till")).with_client_software_version(text("1.2"));
    let (mut shop, mut bytes_in) = (leaders.map(|node| connect(addresses[node])), 0);
    for (partition, stream) in (0..).zip(&mut shop) {
        let records = request("orders", partition, 4, 5_000);
        ask_as(stream, "shop", 3, &hello);
        (0..20).for_each(|_| assert_eq!(send(stream, "shop", &records), 0));
        bytes_in += framed("shop", 0, 3, &hello).len() + 20 * framed("shop", 0, 7, &records).len();
    }
    let figures = |list: &Value| {
        let row = &list["clients"][0];
        let totals = ["bytes_in", "requests", "batches", "records"].map(|name| row["total"][name].clone());
        json!([row["client_id"], row["software"], row["topics"], totals])
    };
    let (all, expected) = (list(&cluster, &["--sort", "in"]), json!(["shop", "till 1.2", ["orders"], [bytes_in, 63, 60, 240]]));
    assert_eq!((figures(&all), &all["clients"][0]["connections"], &all["missing"]), (expected.clone(), &json!(3), &json!([])));
    let mut ports = Vec::from_iter(shop.iter().map(|stream| u64::from(stream.local_addr().unwrap().port())));
    let mut listed: Vec<u64> =
        serde_json::from_value(column(&list(&cluster, &["--connections", "--client", "sh*"]), "/connection/port")).unwrap();
    [&mut ports, &mut listed].into_iter().for_each(|ports| ports.sort_unstable());
    assert_eq!(listed, ports);
    let metrics = http(cluster.admin_address(leaders[0]).parse().unwrap(), "GET /metrics HTTP/1.1").1;
    assert!(metrics.contains(r#"coreline_client_connections{user="ANONYMOUS",client_id="shop",address="127.0.0.1"} "#), "{metrics}");

    drop(shop);
    let gone = cluster.wait_for("the end of the connections", |cluster| {
        let list = list(cluster, &["--client", "shop"]);
        if column(&list, "/total/closed_connections") == json!([3]) { Ok(list) } else { Err(list.to_string()) }
    });
    assert_eq!((figures(&gone), column(&gone, "/connections")), (expected, json!([0])));

    // A reader of the topic, a refused writer of another, and one that asks for a topic that does not exist.
    cluster.coreline(&["consume", "orders", "-e", "-f", "%o", "-X", "client.id=reader"]);
    let (mut forger, large) = (connect(addresses[of_small]), request("small", 0, 1, 2_000));
    (0..5).for_each(|_| assert_eq!(send(&mut forger, FORGED, &large), 10));
    let missing = MetadataRequestTopic::default().with_name(Some(TopicName(text("absent"))));
    let metadata = MetadataRequest::default().with_topics(Some(vec![missing])).with_allow_auto_topic_creation(false);
    let mut asker = connect(addresses[1]);
    ask_as(&mut asker, "asker", 9, &metadata);
    let of_orders = list(&cluster, &["--topic", "orders", "--client", "reader"]);
    assert!(of_orders["clients"][0]["total"]["bytes_out"].as_u64() > Some(1_200_000), "{of_orders}");
    let of_orders = column(&list(&cluster, &["--topic", "orders"]), "/client_id");
    assert_eq!(
        ["reader", "shop", "asker", FORGED].map(|id| of_orders.as_array().unwrap().contains(&json!(id))),
        [true, true, false, false]
    );
    assert_eq!(column(&list(&cluster, &["--topic", "absent"]), "/last_error/error"), json!(["UNKNOWN_TOPIC_OR_PARTITION"]));
    let shown = cluster.coreline(&["client", "list", "--client", FORGED]);
    assert!(shown.contains(r#"a\u{1b}[2J\n"b"\u{202e}"#) && shown.contains("MESSAGE_TOO_LARGE in Produce for small"), "{shown}");
    let log = cluster
        .wait_for("a line", |cluster| Some(cluster.log(of_small)).filter(|log| log.contains("MESSAGE_TOO_LARGE")).ok_or(String::new()));
    let line = log.lines().find(|line| line.contains("MESSAGE_TOO_LARGE")).unwrap();
    assert!(["[2J", "ANONYMOUS", "127.0.0.1:", "small"].iter().all(|part| line.contains(part)) && !log.contains('\u{1b}'), "{line}");
    let metrics = http(cluster.admin_address(of_small).parse().unwrap(), "GET /metrics HTTP/1.1").1;
    assert!(metrics.contains(r#"client_id="a\\u{1b}[2J\n\"b\"\\u{202e}""#), "{metrics}");
    assert!(metrics.contains(r#"failedproducerequests_total{topic="small"} "#), "{metrics}");

    // They go on until they are named, so that a slow host does not matter.
    let one = request("small", 0, 1, 10);
    cluster.wait_for("the mistakes", |cluster| {
        (0..20).for_each(|_| _ = send(&mut connect(addresses[of_small]), "cron", &one));
        (0..200).for_each(|_| drop(ask_as(&mut asker, "asker", 9, &metadata)));
        let shown = cluster.coreline(&["client", "list"]);
        let wanted = [("cron", "connects anew"), ("asker", "sends a storm of Metadata")];
        let has = |(id, what): &(&str, &str)| shown.contains(&format!("Client {id} of user ANONYMOUS at 127.0.0.1 {what}"));
        if wanted.iter().all(has) { Ok(()) } else { Err(shown) }
    });

    let id = cluster.id(2);
    cluster.kill(&[2]);
    assert_eq!(list(&cluster, &[])["missing"][0]["node"], id);
    let alone = cluster.try_coreline(0, &["client", "list", "--node", &id.to_string()], "").unwrap_err();
    assert!(alone.contains(&format!("the clients of node {id} are not known")), "{alone}");
}
